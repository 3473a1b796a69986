"""The cluster at a glance: health, traffic, the doctor's findings, voters and events; and other clusters."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final

from sprawl.admin.client_settings import load, profiles_file
from sprawl.admin.operations.cluster.events import events
from sprawl.admin.operations.cluster.hotspots import record_text, when_text
from sprawl.admin.operations.cluster.quorum import describe_quorum
from sprawl.admin.operations.doctor.checks import diagnose
from sprawl.admin.operations.doctor.incidents import incidents_of
from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.operations.layout import Placed, leaders
from sprawl.admin.operations.listings import registered_brokers
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.survey import KEPT, spark
from sprawl.admin.tui.view import ClusterAccess, Note, OneRowView, Plot, View, ViewContent
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import Finding, Level, brokers_named
from sprawl.base.contract.hotspots import ClusterHotspots
from sprawl_protocol.messages import DescribeClusterBroker

_HOTTEST: Final = 50


class PulseView(View):
    name = "pulse"
    command = "cluster describe"
    columns = header("HOT PARTITION", "LEADER>", "RECORDS/S>", "SHARE>", "LAST MINUTE")

    def __init__(self, profile: str | None = None) -> None:
        self.profile = profile

    async def look(self, access: ClusterAccess) -> ViewContent:
        rates = access.survey.rates
        placed, _, (controller, brokers), silent, alerts, hotspots = await asyncio.gather(
            access.layout(),
            access.ends(),
            registered_brokers(access.session),
            access.survey.silent.get(access.session),
            _alerts(access),
            access.survey.hotspots.get(access.session),
        )
        internal = {place.topic for place in placed if place.internal}
        whole = rates.whole(without=internal)
        now = whole[-1] if whole else 0.0
        self.empty = "no incoming records at the moment" if whole else "measuring: the first rates follow in a moment"
        led_by, rows = leaders(placed), []
        for part, rate in rates.hottest(_HOTTEST, without=internal):
            name, share = f"{part[0]}-{part[1]}", f"{100 * rate / now:.0f} %"
            rows.append(Row(name, (name, str(led_by.get(part, "-")), rate, share, spark(rates.of(part), 30))))
        notes = (health_note(placed, controller, brokers, silent), alerts, *hotspot_notes(hotspots))
        title = (
            f"records a second: {now:,.0f} now, {max(whole):,.0f} at most" if whole else "records a second: measuring"
        )
        return ViewContent(tuple(rows), notes, Plot(title, (0.0,) * (KEPT - len(whole)) + whole))

    def open(self, row: Row) -> View:
        return PartitionsView(row.key.rpartition("-")[0])


def health_note(
    placed: Sequence[Placed], controller: int, brokers: Sequence[DescribeClusterBroker], silent: Collection[int]
) -> Note:
    """Older Kafka brokers do not list fenced brokers, so a replica on an unlisted broker counts as down, too."""
    active = {broker.broker_id for broker in brokers if not broker.is_fenced}
    known = {broker.broker_id for broker in brokers}.union(*(partition.replicas for partition in placed))
    down = known - active
    hung = active.intersection(silent)
    offline = sum(each.leader < 0 for each in placed)
    thin = sum(len(each.in_sync) < len(each.replicas) for each in placed)
    own = [partition for partition in placed if not partition.internal]
    topics = len({partition.topic for partition in own})
    told = f"brokers {len(active - hung)} of {len(known)}" if down or hung else f"brokers {len(known)}"
    told += f", topics {topics:,}, partitions {len(own):,}"
    if (offline or thin) and len(own) < len(placed):  # the faults count internal partitions too
        told += f" and {len(placed) - len(own):,} internal"
    faults = []
    if down:
        faults.append(f"{brokers_named(down)} {'is' if len(down) == 1 else 'are'} down")
    if hung:
        faults.append(f"no answer from {brokers_named(hung)}")
    if controller < 0:
        faults.append("no controller")
    if offline:
        faults.append(f"{offline:,} without a leader")
    tone = Tone.BAD if faults else Tone.WARNING
    if thin:
        faults.append(f"{thin:,} under-replicated")
    if not faults:
        return Note("health", f"all in sync; {told}", Tone.GOOD)
    return Note("health", f"{', '.join(faults)}; {told}. :doctor has the next step", tone)


def hotspot_notes(answer: ClusterHotspots) -> list[Note]:
    tone = Tone.WARNING if answer.hotspots else Tone.FAINT if answer.at is None else Tone.PLAIN
    names = ", ".join(f"{hotspot.name} {when_text(hotspot)}" for hotspot in answer.hotspots[:3])
    more = f" and {len(answer.hotspots) - 3} more" if len(answer.hotspots) > 3 else ""
    notes = [Note("hotspot", f"{names}{more}; see :hotspots" if names else answer.summary, tone)]
    if answer.record is not None:
        notes.append(Note("record", record_text(answer.record), Tone.FAINT))
    if answer.note:
        notes.append(Note("note", answer.note))
    return notes


async def _alerts(access: ClusterAccess) -> Note:
    try:
        firing = await access.get("/v1/alerts?of=cluster", answer=list[Alert])
    except ClusterRefusedError as problem:
        return Note("alerts", str(problem), Tone.FAINT)
    if not firing:
        return Note("alerts", "none", Tone.GOOD)
    critical = any(alert.level is Level.CRITICAL for alert in firing)
    return Note("alerts", "; ".join(alert.text for alert in firing), Tone.BAD if critical else Tone.WARNING)


_TONES: Final = {
    Level.CRITICAL: Tone.BAD,
    Level.WARNING: Tone.WARNING,
    Level.UNKNOWN: Tone.FAINT,
    Level.ADVICE: Tone.PLAIN,
    Level.OK: Tone.GOOD,
}


class DoctorView(View):
    name = "doctor"
    command = "cluster doctor"
    every = 10.0
    wraps = True
    columns = header("LEVEL", "CHECK", "FINDING")

    async def look(self, access: ClusterAccess) -> ViewContent:
        findings = diagnose(await access.survey.facts.get(access.session))
        rows = []
        for incident in incidents_of(findings):
            rows += [_finding_row(incident), *(_finding_row(finding, "└ ") for finding in incident.explained)]
        rows += [_finding_row(finding) for finding in findings if finding.level is Level.OK]
        return ViewContent(tuple(rows))


def _finding_row(finding: Finding, indent: str = "") -> Row:
    text = f"{finding.title}: {finding.cause}" if finding.subjects else finding.cause
    if finding.remedy:
        text += f"\nNext: {finding.remedy}"
    cells = finding.level, indent + finding.check, text
    return Row(f"{finding.check} {finding.subject} {finding.cause}", cells, _TONES[finding.level])


class QuorumView(View):
    name = "quorum"
    command = "quorum describe"
    columns = header("NODE>", "ROLE", "END>", "LAG>", "ADDRESS", "(DIRECTORY)")

    async def look(self, access: ClusterAccess) -> ViewContent:
        quorum = await describe_quorum(access.session)
        rows = tuple(
            Row(
                str(member.node),
                (str(member.node), member.role, member.end, member.lag, member.address, member.directory),
                Tone.GOOD if member.role == "leader" else Tone.PLAIN,
            )
            for member in quorum.replicas
        )
        voters = sum(member.role != "observer" for member in quorum.replicas)
        spare = (voters - 1) // 2
        notes = (
            Note("epoch", f"{quorum.epoch}, committed up to {quorum.committed:,}"),
            Note("voters", f"{voters}: {spare or 'none'} may fail", Tone.PLAIN if spare else Tone.WARNING),
        )
        return ViewContent(rows, notes)


_LAST: Final = 500


class EventsView(View):
    """Lists the latest events of the cluster with their reasons, the youngest at the end."""

    name = "events"
    command = f"event list --limit {_LAST}"
    follows = True
    empty = "no events yet"
    columns = header("TIME", "KIND", "SUBJECT", "REASON")

    async def look(self, access: ClusterAccess) -> ViewContent:
        rows = [
            Row(
                f"{event.node} {event.id}",
                (event.time[5:19].replace("T", " "), event.kind, event.subject, event.reason),
            )
            async for event in events(access.session, last=_LAST, follow=False, kinds=())
        ]
        return ViewContent(tuple(rows[-_LAST:]))

    def open(self, row: Row) -> View:
        return OneRowView("event", self.columns, row, f"event list --kind {row.cells[1]}")


class ProfilesView(View):
    """Clusters by name: `enter` changes to another one. Works while the present cluster is down."""

    name = "profiles"
    command = "profile list"
    every = 5.0
    empty = "there are none: `sprawl-admin profile add NAME -b HOST:PORT` adds one"
    columns = header("NAME", "BOOTSTRAP", "PROTOCOL", "USED BY COMMANDS")

    def known(self) -> ViewContent:
        """Raises `ValueError`."""
        profiles, rows = load(profiles_file()), []
        for name, settings in sorted(profiles.by_name.items()):
            address = settings.get("bootstrap.servers"), settings.get("security.protocol", "PLAINTEXT")
            rows.append(Row(name, (name, *address, "yes" if name == profiles.current else "")))
        return ViewContent(tuple(rows))

    def open(self, row: Row) -> View:
        return PulseView(row.key)
