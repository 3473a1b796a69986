"""Alerts about consumer groups."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.diagnosis import DoctorCheck, Level, Subject
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_GROWING: Final = (
    VerdictKind.HOT_KEY,
    VerdictKind.HOT_PARTITION,
    VerdictKind.SLOW_MEMBER,
    VerdictKind.TOO_FEW_CONSUMERS,
    VerdictKind.TOO_SLOW,
    VerdictKind.THROTTLED,
    VerdictKind.BROKER_OVERLOADED,
    VerdictKind.CATCHING_UP,
    VerdictKind.UNKNOWN,
)
_STUCK: Final = (
    VerdictKind.OPEN_TRANSACTION,
    VerdictKind.SLOW_POLL,
    VerdictKind.CRASH_LOOP,
    VerdictKind.STALLED_PARTITION,
    VerdictKind.STOPPED,
    VerdictKind.PAUSED,
    VerdictKind.RETRYING,
    VerdictKind.DENIED,
    VerdictKind.FENCED,
    VerdictKind.SESSION_EXPIRED,
    VerdictKind.COMMITS_REFUSED,
)
_EXPIRING: Final = (VerdictKind.ABOUT_TO_LOSE,)
_LOST: Final = (VerdictKind.LOST, VerdictKind.SKIPPED, VerdictKind.RECORDS_DROPPED)


def _of_verdicts(name: str, kinds: Sequence[VerdictKind], state: str) -> AlertKind:
    """Returns an alert that fires at once, because `sprawl.broker.groups.health` has waited for evidence."""
    return AlertKind(
        name,
        Level.WARNING,
        check=DoctorCheck.LAG,
        expr=f'sprawl_consumergroup_warning{{verdict=~"{"|".join(kinds)}"}} > 0',
        summary=f"Group $consumergroup {state} $topic ($verdict). sprawl-admin group describe shows the next step.",
    )


def _warnings(watch: WatchedNode, kinds: Sequence[VerdictKind]) -> Conditions:
    """Yields the warnings of these kinds. Logs and webhooks get no keys, because keys are users' data."""
    for verdict in watch.health.warnings():
        if verdict.kind in kinds:
            cause = verdict.cause if verdict.key is not None else verdict.full_cause
            subject = Subject.group(verdict.group, verdict.topic)
            yield ActiveCondition(
                subject, verdict.behind_seconds, cause, verdict.step, verdict.command, headline=verdict.headline
            )


@_of_verdicts("SprawlLagGrowing", _GROWING, "is lagging on")
def lag_growing(watch: WatchedNode) -> Conditions:
    """The group's consumer lag, measured as the age of its oldest unread record, exceeds
    [its limit](how-to/consumer-behind.md#the-delay-limit). [The diagnosis](how-to/consumer-behind.md#diagnoses) shows
    whether more consumers would help."""
    return _warnings(watch, _GROWING)


@_of_verdicts("SprawlConsumerStuck", _STUCK, "is stuck on")
def consumer_stuck(watch: WatchedNode) -> Conditions:
    """The group's lag exceeds [its limit](how-to/consumer-behind.md#the-delay-limit), and its consumers have stopped,
    are failing, hang, or are denied access. [The diagnosis](how-to/consumer-behind.md#diagnoses) shows the cause."""
    return _warnings(watch, _STUCK)


@_of_verdicts("SprawlUnreadRecordsExpiring", _EXPIRING, "will soon lose records of")
def unread_records_expiring(watch: WatchedNode) -> Conditions:
    """The group will soon lose unread records to retention or compaction, or because its offsets expire. Start its
    consumers, [extend the retention](how-to/consumer-behind.md#apply-a-fix), or delete the group if it is unused."""
    return _warnings(watch, _EXPIRING)


@_of_verdicts("SprawlUnreadRecordsLost", _LOST, "has lost records of")
def unread_records_lost(watch: WatchedNode) -> Conditions:
    """Records were deleted before the group read them, or the group skipped to the end of the log. `sprawl-admin event
    list` shows the offsets, and the diagnosis offers [a fix](how-to/consumer-behind.md#apply-a-fix). Share groups also
    raise this alert when they keep archiving records without dead letters."""
    return _warnings(watch, _LOST)
