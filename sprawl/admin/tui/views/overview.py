"""The first screen: throughput, hotspots, storage and backup, brokers, consumer lag, and alerts."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Container, Sequence
from datetime import datetime
from typing import Final

from sprawl.admin.client_settings import load, profiles_file
from sprawl.admin.tui.cells import Cell, Styled, Tone, marked, seconds_cell
from sprawl.admin.tui.health import fetch_health
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import ClusterAccess, Note, Plot, TextView, View, ViewContent
from sprawl.admin.tui.views.alerts import DoctorView, alert_view
from sprawl.admin.tui.views.brokers import BrokersPanel
from sprawl.admin.tui.views.groups import GroupOffsetsView, lag_plots, verdict_cell, worst_verdicts
from sprawl.admin.tui.views.hotspots import HotspotsPanel
from sprawl.admin.tui.views.storage import StoragePanel
from sprawl.admin.tui.views.traffic import rate_plots, traffic_plots, traffic_summary
from sprawl.base.contract.alerts import Alert, merge_identical
from sprawl.base.contract.diagnosis import Level, brokers_named, counted
from sprawl.base.contract.events import ListedEvent, subject_text
from sprawl.base.contract.gossip import GossipFinding
from sprawl.base.contract.units import time_text
from sprawl.operations.errors import USAGE

_GETTING_STARTED: Final = (
    Note("Create a topic", "Press 2 for Topics, and then N."),
    Note("Produce a record", "Select the topic and press P, or connect any Kafka client."),
    Note("Follow its records", "Select the topic and press m."),
    Note("List all keys", "Press ?."),
)
_LAG_SAMPLES: Final = 120
_OFFSETS_TOPIC: Final = "__consumer_offsets"
_ALERT_EVENTS: Final = ("alert", "alert-over")


class OverviewView(View):
    """The throughput pane, with the other panes as its companions."""

    name = "pulse"
    title = "Throughput"
    command = "cluster describe"
    is_dashboard = True
    urgency = 50
    empty = ""

    def __init__(self, profile: str | None = None) -> None:
        self.profile = profile

    def companions(self) -> Sequence[View]:
        return HotspotsPanel(), StoragePanel(), BrokersPanel(), LagPanel(), AlertsPanel()

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        """Falls back to log end offsets without the HTTP API, and until a new broker has its first samples."""
        rates = access.survey.rates
        placed, _, traffic = await asyncio.gather(
            access.layout(), access.ends(), access.survey.traffic.peek(access.session)
        )
        if all(partition.internal for partition in placed):
            return ViewContent(notes=_GETTING_STARTED, summary=Styled("no topics yet", Tone.FAINT))
        if traffic is not None and (plots := traffic_plots(traffic)):
            legend = [Styled(f"without {brokers_named(traffic.missing)}", Tone.WARNING)] if traffic.missing else []
            if (records := traffic.points[-1].records_in) is not None:
                legend.append(Styled(f"{'≥ ' * bool(traffic.missing)}{records:,.0f} records/s in", Tone.FAINT))
            return ViewContent(plots=plots, summary=traffic_summary(traffic), legend=tuple(legend))
        total = rates.total(without={partition.topic for partition in placed if partition.internal})
        summary = Styled(f"in {'' if rates.is_complete else '≥ '}{total[-1]:,.0f} records/s" if total else "")
        return ViewContent(plots=rate_plots(total, rates.step), summary=summary)


class LagPanel(View):
    name = "consumer lag"
    command = "group list"
    columns = header("GROUP", "LAG>", "(DELAY>)", "(DIAGNOSIS)")
    interval = 5.0
    urgency = 3
    empty = "No consumer group has committed offsets."

    def __init__(self) -> None:
        self._totals: deque[int] = deque(maxlen=_LAG_SAMPLES)
        """The lag of all groups at each fetch, for clusters that keep no history."""

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        """Uses the lag that coordinators measure anyway. Without the HTTP API, computes it from offsets."""
        survey, session = access.survey, access.session
        measured, verdicts = await asyncio.gather(survey.lags.peek(session), survey.verdicts.peek(session))
        lags: list[tuple[str, int, float | None, bool]]
        if measured is None:
            lags = [
                (lag.name, lag.minimum, None, lag.lag is None) for lag in await access.group_lags() if lag.partitions
            ]
        else:
            lags = [(lag.group, lag.records, lag.seconds, lag.unknown_partitions > 0) for lag in measured]
        worst = worst_verdicts(verdicts or ())
        lags.sort(key=lambda lag: (worst[lag[0]].level.rank if lag[0] in worst else Level.OK.rank, -lag[1]))
        rows = []
        for group, records, seconds, is_partial in lags:
            lag: Cell = Styled(f"≥ {records:,}", order=records) if is_partial else records
            rows.append(Row(group, (group, lag, seconds_cell(seconds), verdict_cell(worst.get(group)))))
        unmeasured = [] if measured is None else await _unmeasured(access, {lag.group for lag in measured})
        rows += [Row(name, (name, None, None, Styled("not measured", Tone.FAINT))) for name in unmeasured]
        gap = await _coordinator_gap(access)
        self.empty = f"Consumer lag is unknown: {gap}." if gap else LagPanel.empty
        notes = (Note("", f"Groups may be missing: {gap}.", Tone.WARNING),) if gap and rows else ()
        if not lags:
            text = f"? lag of {counted(len(unmeasured), 'group')} unknown" if unmeasured else "no groups"
            summary = marked(Level.UNKNOWN, "unavailable") if gap else Styled(text, Tone.FAINT)
            return ViewContent(tuple(rows), notes, summary=summary)
        group, records, _, is_partial = lags[0]
        is_complete = not (gap or unmeasured or any(lag[3] for lag in lags))
        lagging = sum(verdict.level is Level.WARNING for verdict in worst.values())
        if lagging:
            more = f" and {lagging - 1:,} more" if lagging > 1 else ""
            summary = marked(Level.WARNING, f"{group}{more} lagging")
        elif records:
            summary = Styled(f"{counted(len(lags), 'group')}, {group} lags by {'≥ ' * is_partial}{records:,}")
        else:
            summary = Styled(f"{counted(len(lags), 'group')}, {'no lag' if is_complete else 'lag partly unknown'}")
        if unmeasured or gap:
            missing = "incomplete" if gap else f"{len(unmeasured):,} unknown"
            summary = Styled(f"{summary.text}, {missing}", summary.tone)
        self._totals.append(sum(lag[1] for lag in lags))
        own_history = (Plot("total lag in records", tuple(self._totals), self.interval, tone=Tone.ACCENT),)
        plots = own_history if measured is None else await lag_plots(access, group)
        return ViewContent(tuple(rows), notes, plots, summary)

    def open(self, row: Row) -> View:
        return GroupOffsetsView(row.key)


async def _unmeasured(access: ClusterAccess, measured: Container[str]) -> list[str]:
    """Returns groups that are new, or whose coordinator has just changed, so that they do not count as without lag."""
    names = access.survey.group_names
    await names.peek(access.session)
    groups = names.latest  # during an outage, these are the groups from before it
    return [group.name for group in groups or () if group.name not in measured and group.protocol != "connect"]


async def _coordinator_gap(access: ClusterAccess) -> str | None:
    """Returns why some groups may have no coordinator that reports them, or None."""
    placed, silent = await asyncio.gather(access.layout(), access.silent())
    if silent:
        return f"no response from {brokers_named(silent)}"
    offline = sum(partition.leader < 0 for partition in placed if partition.topic == _OFFSETS_TOPIC)
    return f"{_OFFSETS_TOPIC} has {counted(offline, 'offline partition')}" if offline else None


class AlertsPanel(View):
    """Lists problems of brokers and partitions, then firing alerts, then the latest events."""

    name = "alerts and events"
    command = "alert list"
    columns = header("", "", ">")
    urgency = 2
    empty = "No alerts, and no events yet."

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        survey, session = access.survey, access.session
        health, events, gossip = await asyncio.gather(
            fetch_health(access), survey.events.peek(session), survey.gossip.peek(session)
        )
        failure = survey.alerts.failure
        if failure is not None and not health.problems and not events:
            raise failure
        firing = merge_identical(health.firing)
        headlines = {alert.headline for alert in firing if not alert.silenced_until}
        problems = [
            (level, Row(text, (marked(level, ""), text, "")))
            for level, text in health.problems
            if text not in headlines
        ]
        problems += [(Level.ADVICE if alert.silenced_until else alert.level, _alert_row(alert)) for alert in firing]
        rows = [row for _, row in sorted(problems, key=lambda problem: problem[0].rank)]
        history = [
            *(event for event in events or () if event.kind not in _ALERT_EVENTS),
            *map(_gossip_event, gossip or ()),
        ]
        rows += [
            _event_row(event, session.now_ms()) for event in sorted(history, key=lambda event: event.time, reverse=True)
        ]
        summary = health.alerts
        if health.problems and summary.tone is not Tone.BAD:
            summary = marked(*health.problems[0])
        is_incomplete = failure is not None and failure.exit_code != USAGE
        notes = (Note("", f"Alerts are unavailable: {failure}", Tone.FAINT),) if is_incomplete else ()
        return ViewContent(tuple(rows), notes, summary=summary, health=health)

    def open(self, row: Row) -> View:
        if isinstance(row.source, Alert):
            return alert_view(row.source)
        if isinstance(event := row.source, ListedEvent):
            fields = {
                "Time": event.time,
                "Kind": event.kind,
                "Subject": subject_text(event.subject),
                "Reason": event.reason,
            }
            command = "broker gossip" if event.kind == "gossip" else f"event list --kind {event.kind}"
            return TextView("event", [Note(*field) for field in fields.items()], command)
        return DoctorView()


def _alert_row(alert: Alert) -> Row:
    cells = marked(alert.level, ""), alert.title_line, seconds_cell(alert.for_seconds)
    return Row(f"{alert.kind} {alert.subject}", cells, Tone.FAINT if alert.silenced_until else Tone.PLAIN, source=alert)


def _gossip_event(finding: GossipFinding) -> ListedEvent:
    reason = f"{finding.finding}, detected by {brokers_named(finding.seen_by)}"
    key = f"{finding.finding} {finding.life}"
    return ListedEvent(key, time_text(finding.time), finding.node, "gossip", f"broker {finding.node}", reason)


def _event_row(event: ListedEvent, now_ms: int) -> Row:
    age = seconds_cell(max(now_ms / 1000 - datetime.fromisoformat(event.time).timestamp(), 0))
    text = f"{event.kind}: {', '.join(filter(None, (subject_text(event.subject), event.reason)))}"
    return Row(f"{event.node} {event.id}", ("·", text, age), Tone.FAINT, source=event)


class ProfilesView(View):
    """Lists the configured clusters. It needs no connection, so it works while the current cluster is offline."""

    name = "profile"
    title = "Profiles"
    command = "profile list"
    interval = 5.0
    empty = "No profiles. Add one with: sprawl-admin profile add NAME -b HOST:PORT"
    columns = header("NAME", "BOOTSTRAP", "PROTOCOL", "DEFAULT")

    def local_content(self) -> ViewContent:
        profiles, rows = load(profiles_file()), []
        for name, settings in sorted(profiles.by_name.items()):
            address = settings.get("bootstrap.servers"), settings.get("security.protocol", "PLAINTEXT")
            rows.append(Row(name, (name, *address, "yes" if name == profiles.current else "")))
        return ViewContent(tuple(rows))

    def open(self, row: Row) -> View:
        return OverviewView(row.key)
