"""The one health state in the frame's header. It is the worst thing that any source reports."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from sprawl.admin.tui.cells import Styled, Tone, marked
from sprawl.admin.tui.survey import BACKUP, BrokerLiveness
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import Level, brokers_named, counted, some_names
from sprawl.base.contract.loads import ClusterBackup
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.errors import USAGE
from sprawl.operations.layout import Placed
from sprawl.operations.topics.partitions import state_of

_STATES: Final = {Level.CRITICAL: "Critical", Level.WARNING: "Warning", Level.UNKNOWN: "Unknown", Level.OK: "Healthy"}


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    problems: Sequence[tuple[Level, str]]
    """Problems of brokers and partitions, which Kafka's protocol reveals before any alert fires."""
    facts: Sequence[Styled]
    alerts: Styled
    levels: Collection[Level]
    """Levels from other sources: alerts, lag diagnoses and the backup."""
    firing: Sequence[Alert] = ()
    created: float = field(default_factory=monotonic, compare=False)

    @property
    def level(self) -> Level:
        levels = {Level.OK, *self.levels, *(level for level, _ in self.problems)} - {Level.ADVICE}
        return min(levels, key=lambda level: level.rank)

    @property
    def state(self) -> Styled:
        return marked(self.level, _STATES[self.level])


async def fetch_health(access: ClusterAccess) -> ClusterHealth:
    """Summarizes replication, alerts, lag and backup.

    Raises `ClusterRefusedError` if brokers or partitions cannot be listed.
    """
    survey, session = access.survey, access.session
    liveness, placed = await asyncio.gather(survey.liveness(session), survey.layout.get(session))
    alerts, verdicts, backup, _ = await asyncio.gather(
        survey.alerts.peek(session),
        survey.verdicts.peek(session),
        survey.backup.peek(session),
        survey.routes.peek(session),
    )
    problems, facts = replication_health(placed, liveness)
    levels = {Level.WARNING for verdict in verdicts or () if verdict.level is Level.WARNING}
    if backup is not None:
        backup_level, _ = backup_state(backup)
        levels.add(backup_level)
        if backup_level is Level.UNKNOWN:  # no alert explains this state
            problems.append((backup_level, f"Backup age is unknown: {backup.unknown}"))
    elif BACKUP in (survey.paths or ()):
        levels.add(Level.UNKNOWN)
    if alerts is not None:
        summary = alert_summary(alerts, is_complete=not liveness.unreachable)
        return ClusterHealth(problems, facts, summary, levels | alert_levels(alerts), alerts)
    if (failure := survey.alerts.failure) is not None and failure.exit_code == USAGE:
        return ClusterHealth(problems, facts, Styled("no alerts API", Tone.FAINT), levels)
    missing = "loading alerts" if failure is None else "alerts unavailable"
    return ClusterHealth(problems, facts, Styled(missing, Tone.WARNING), {*levels, Level.UNKNOWN})


def backup_state(backup: ClusterBackup) -> tuple[Level, str]:
    if not backup.enabled:
        return Level.ADVICE, "no backup: tiering is off"
    if backup.without_bucket:
        return Level.CRITICAL, f"no backup on {brokers_named(missing.broker for missing in backup.without_bucket)}"
    if backup.problems:
        return Level.CRITICAL, "backup at risk"
    if backup.overdue:
        age = "" if backup.age_seconds is None else f" ({duration_text(backup.age_seconds)} old)"
        return Level.WARNING, f"backup overdue{age}"
    if backup.age_seconds is None:
        return Level.UNKNOWN, "backup age unknown"
    age = duration_text(backup.age_seconds)
    if excluded := len(backup.topics_without_backup):
        return Level.ADVICE, f"backup {age} old, excludes {counted(excluded, 'topic')}"
    return Level.OK, f"backup current ({age} old)"


def partition_state(partition: Placed, silent: Container[int]) -> str:
    """Returns the state in the metadata, or `unavailable` if the leader does not respond.

    A silent follower does not count as in sync, although the ISR lists it until the controller removes it.
    """
    if partition.leader in silent:
        return "unavailable"
    state = state_of(partition)
    return "under-replicated" if state == "ok" and _is_under_replicated(partition, silent) else state


def _is_under_replicated(partition: Placed, silent: Container[int]) -> bool:
    in_sync = partition.in_sync
    return len(in_sync) < len(partition.replicas) or (bool(silent) and any(broker in silent for broker in in_sync))


def replication_health(
    placed: Sequence[Placed], liveness: BrokerLiveness
) -> tuple[list[tuple[Level, str]], list[Styled]]:
    """Returns the problems, and the figures for the header.

    Older Kafka brokers do not list fenced brokers, so an unlisted broker with replicas counts as offline too.
    """
    brokers = liveness.brokers
    active = {broker.broker_id for broker in brokers if not broker.is_fenced}
    known = {broker.broker_id for broker in brokers}.union(*{partition.replicas for partition in placed})
    unresponsive = active.intersection(liveness.silent)
    offline = sum(partition.leader < 0 for partition in placed)
    unavailable = sum(partition.leader in unresponsive for partition in placed)
    under_replicated = sum(_is_under_replicated(partition, unresponsive) for partition in placed)
    problems = [
        (Level.CRITICAL, f"{_brokers_are(ids)} {state}")
        for ids, state in ((known - active, "offline"), (unresponsive, "not responding"))
        if ids
    ]
    if liveness.has_lost_quorum:
        problems.insert(0, (Level.CRITICAL, "Metadata quorum has no majority"))
    elif liveness.controller is None:
        problems.append((Level.CRITICAL, "No active controller"))
    if offline:
        problems.append((Level.CRITICAL, counted(offline, "offline partition")))
    if unavailable:
        problems.append((Level.CRITICAL, f"{counted(unavailable, 'unavailable partition')}: leader not responding"))
    if under_replicated:
        problems.append((Level.WARNING, counted(under_replicated, "under-replicated partition")))
    online = len(active - unresponsive)
    user_topics = [partition.topic for partition in placed if not partition.internal]
    internal = len(placed) - len(user_topics)  # the counts of problems include them
    return problems, [
        Styled(f"{online}/{len(known)} brokers", Tone.PLAIN if online == len(known) else Tone.BAD),
        Styled(counted(len(set(user_topics)), "topic")),
        Styled(counted(len(user_topics), "partition") + (f" + {internal:,} internal" if internal else "")),
        Styled(f"{offline:,} offline", Tone.BAD if offline else Tone.FAINT),
        *([Styled(f"{unavailable:,} unavailable", Tone.BAD)] if unavailable else []),
        Styled(f"{under_replicated:,} under-replicated", Tone.WARNING if under_replicated else Tone.FAINT),
    ]


def alert_levels(alerts: Sequence[Alert]) -> set[Level]:
    """A silence lowers an alert by one level, so a silenced critical alert still rules out green."""
    lowered = {Level.CRITICAL: Level.WARNING}
    return {lowered.get(alert.level, Level.OK) if alert.silenced_until else alert.level for alert in alerts}


def alert_summary(alerts: Sequence[Alert], *, is_complete: bool) -> Styled:
    """Each broker evaluates its own alerts, so the list is incomplete while any broker is unreachable."""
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
    if not is_complete:
        if not audible:
            return marked(Level.UNKNOWN, "alerts incomplete")
        text = f"≥ {text}"
    if not audible:
        return Styled(text or "no alerts", Tone.FAINT)
    return marked(Level.CRITICAL if critical else Level.WARNING, text)


def _brokers_are(ids: Collection[int]) -> str:
    names = some_names([str(node_id) for node_id in sorted(ids)], 5)
    return f"Broker {names} is" if len(ids) == 1 else f"Brokers {names} are"
