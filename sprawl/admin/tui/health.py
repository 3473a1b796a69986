"""The one health state in the frame's header. It is the worst thing that any source reports."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from sprawl.admin.operations.errors import USAGE
from sprawl.admin.operations.layout import Placed
from sprawl.admin.tui.cells import Styled, Tone, marked
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import Level, counted, some_names
from sprawl_protocol.messages import DescribeClusterBroker

_STATES: Final = {Level.CRITICAL: "Critical", Level.WARNING: "Warning", Level.UNKNOWN: "Unknown", Level.OK: "Healthy"}


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    problems: Sequence[tuple[Level, str]]
    """Problems of brokers and partitions, which Kafka's protocol reveals before any alert fires."""
    facts: Sequence[Styled]
    alerts: Styled
    levels: Collection[Level]
    """Levels from other sources: alerts, lag diagnoses and the backup."""
    created: float = field(default_factory=monotonic, compare=False)

    @property
    def level(self) -> Level:
        levels = {Level.OK, *self.levels, *(level for level, _ in self.problems)} - {Level.ADVICE}
        return min(levels, key=lambda level: level.rank)

    @property
    def state(self) -> Styled:
        return marked(self.level, _STATES[self.level])


async def fetch_health(access: ClusterAccess) -> ClusterHealth:
    """Raises `ClusterRefusedError` if brokers or partitions cannot be listed."""
    survey, session = access.survey, access.session
    (controller, brokers), placed, silent = await asyncio.gather(
        survey.brokers.get(session), survey.layout.get(session), survey.silent.get(session)
    )
    alerts, verdicts, backup, _ = await asyncio.gather(
        survey.alerts.peek(session),
        survey.verdicts.peek(session),
        survey.backup.peek(session),
        survey.routes.peek(session),
    )
    problems, facts = replication_health(placed, controller, brokers, silent)
    levels = {Level.WARNING for verdict in verdicts or () if verdict.level is Level.WARNING}
    if backup is not None and (backup.problems or backup.without_bucket):
        levels.add(Level.CRITICAL)
    elif backup is not None and backup.overdue:
        levels.add(Level.WARNING)
    if alerts is not None:
        return ClusterHealth(problems, facts, alert_summary(alerts), levels | alert_levels(alerts))
    if (failure := survey.alerts.failure) is not None and failure.exit_code == USAGE:
        return ClusterHealth(problems, facts, Styled("no alerts API", Tone.FAINT), levels)
    missing = "loading alerts" if failure is None else "alerts unavailable"
    return ClusterHealth(problems, facts, Styled(missing, Tone.WARNING), {*levels, Level.UNKNOWN})


def replication_health(
    placed: Sequence[Placed], controller: int, brokers: Sequence[DescribeClusterBroker], silent: Collection[int]
) -> tuple[list[tuple[Level, str]], list[Styled]]:
    """Returns the problems, and the figures for the header.

    Older Kafka brokers do not list fenced brokers, so an unlisted broker with replicas counts as offline too.
    """
    active = {broker.broker_id for broker in brokers if not broker.is_fenced}
    known = {broker.broker_id for broker in brokers}.union(*{partition.replicas for partition in placed})
    unresponsive = active.intersection(silent)
    offline = sum(partition.leader < 0 for partition in placed)
    under_replicated = sum(len(partition.in_sync) < len(partition.replicas) for partition in placed)
    problems = [
        (Level.CRITICAL, f"{_brokers_are(ids)} {state}")
        for ids, state in ((known - active, "offline"), (unresponsive, "not responding"))
        if ids
    ]
    if controller < 0:
        problems.append((Level.CRITICAL, "No active controller"))
    if offline:
        problems.append((Level.CRITICAL, counted(offline, "offline partition")))
    if under_replicated:
        problems.append((Level.WARNING, counted(under_replicated, "under-replicated partition")))
    online = len(active - unresponsive)
    user_topics = [partition.topic for partition in placed if not partition.internal]
    return problems, [
        Styled(f"{online}/{len(known)} brokers", Tone.PLAIN if online == len(known) else Tone.BAD),
        Styled(counted(len(set(user_topics)), "topic")),
        Styled(counted(len(user_topics), "partition")),
        Styled(f"{offline:,} offline", Tone.BAD if offline else Tone.FAINT),
        Styled(f"{under_replicated:,} under-replicated", Tone.WARNING if under_replicated else Tone.FAINT),
    ]


def alert_levels(alerts: Sequence[Alert]) -> set[Level]:
    """A silence lowers an alert by one level, so a silenced critical alert still rules out green."""
    lowered = {Level.CRITICAL: Level.WARNING}
    return {lowered.get(alert.level, Level.OK) if alert.silenced_until else alert.level for alert in alerts}


def alert_summary(alerts: Sequence[Alert]) -> Styled:
    audible = [alert.level for alert in alerts if not alert.silenced_until]
    critical, warnings, silenced = (
        audible.count(Level.CRITICAL),
        audible.count(Level.WARNING),
        len(alerts) - len(audible),
    )
    counts = (
        critical and f"{critical:,} critical",
        warnings and counted(warnings, "warning"),
        silenced and f"{silenced:,} silenced",
    )
    text = ", ".join(count for count in counts if count)
    if not audible:
        return Styled(text or "no alerts", Tone.FAINT)
    return marked(Level.CRITICAL if critical else Level.WARNING, text)


def _brokers_are(ids: Collection[int]) -> str:
    names = some_names([str(node_id) for node_id in sorted(ids)], 5)
    return f"Broker {names} is" if len(ids) == 1 else f"Brokers {names} are"
