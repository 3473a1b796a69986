"""Computes how many consumers a group needs: its incoming rate and backlog, divided by the rate of one busy member.

A member is busy while its commits leave old records unread, and only then does its rate show its capacity. If the age
of those records stays constant, the member probably delays them on purpose, and is not busy. The result applies to the
whole group, because a member divides its time among all topics.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil, inf
from statistics import median
from typing import Final, NamedTuple

from sprawl.base.contract.client_facts import HTTP_CLIENT_ID
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.broker.groups.health.causes import TopicCase
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, GroupFacts
from sprawl.broker.groups.health.progress import TARGET_UTILIZATION, PartitionProgress, members_for
from sprawl.broker.groups.history import MemberPace

_STEP_SECONDS: Final = 55.0
_CATCH_UP_SECONDS: Final = 300.0
_FAILOVER_HOLD_SECONDS: Final = 180.0
"""How long after a failover the estimate cannot decrease, because ages, members and arrivals may be missing."""
_PACE_DOUBLING_MS: Final = 4 * 86_400_000
"""Age at which a measured rate counts double. Otherwise one slow hour would keep a group oversized, so that it is never
busy again."""
_PACE_REFRESH_MS: Final = 3_600_000
_PACE_TOLERANCE: Final = 0.1
_AGE_TOLERANCE_SECONDS: Final = 15.0
_SLOW_MEMBER_RATIO: Final = 0.8
_MIN_GAIN: Final = 0.25
"""Minimum fraction of the expected throughput gain that added members must deliver."""
_MAX_SHARE_MEMBERS: Final = 200
"""The default of `group.share.max.size`."""
_CAPACITY_CAUSES: Final = frozenset({VerdictKind.TOO_FEW_CONSUMERS, VerdictKind.TOO_SLOW, VerdictKind.SLOW_MEMBER})
"""The only causes that more consumers can fix. A member also counts as slow if it has one extra partition."""
_SKEW: Final = frozenset({VerdictKind.HOT_KEY, VerdictKind.HOT_PARTITION})


@dataclass(frozen=True, slots=True)
class _CommitSample:
    """The latest commit of a member, or of a whole share group."""

    at: float
    done: Mapping[PartitionProgress, int]
    age: float
    """Age of the unread records. It is updated only after a significant change, so that slow drift accumulates."""


class _Throughput(NamedTuple):
    members: int
    rate: float


class ConsumerDemand:
    def __init__(self, pace: MemberPace | None, wanted: int | None) -> None:
        """Resumes from the previous coordinator's `pace` and `wanted`, if any."""
        self.pace = pace
        self.wanted = wanted
        """The number of consumers needed, or None until a member has been busy."""
        self._has_taken_over = pace is not None
        self._hold_until = -inf
        self._observed_at = -inf
        self._ends: dict[PartitionProgress, int] = {}
        self._samples: dict[str, _CommitSample] = {}
        self._before_growth: _Throughput | None = None
        """Throughput in the present backlog, before the latest members joined."""

    def observe(self, facts: GroupFacts, cases: Sequence[TopicCase], verdicts: Sequence[Verdict]) -> None:
        if self._has_taken_over or any(facts.unanswered.values()):
            self._has_taken_over = False
            self._hold_until = facts.now + _FAILOVER_HOLD_SECONDS
        seconds = facts.now - self._observed_at
        if seconds < _STEP_SECONDS or (self.pace is None and not any(case.behind for case in cases)):
            return
        if facts.is_share and any(member.client == HTTP_CLIENT_ID for member in facts.members):
            self.wanted = None  # such a member stands for any number of workers
            return
        cases = [case for case in cases if case.members]
        ends_before = self._ends
        self._ends = {part: part.lag.end for case in cases for part in case.partitions}
        self._observed_at = facts.now
        has_other_cause = any(_has_other_cause(verdict) for verdict in verdicts if verdict.topic in facts.subscribed)
        if facts.pause or has_other_cause or any(facts.unanswered.values()) or not self._ends:
            self._samples = {}
            return
        if seconds > 2 * _STEP_SECONDS:
            self._samples, ends_before = {}, {}
        waiting = {
            part for case in cases for part in case.behind if _left_old_records(part) or not part.is_moving(facts.now)
        }
        may_rise = self._measure(facts, cases) or not waiting
        if not waiting:
            self._before_growth = None
        if self.pace is None or ends_before.keys() != self._ends.keys():
            return
        rates = [
            (end - ends_before[part]) / seconds / TARGET_UTILIZATION
            + (part.lag.records / _CATCH_UP_SECONDS if part in waiting else 0.0)
            for part, end in self._ends.items()
        ]
        pace = self.pace.rate * (1 + max(facts.wall_ms - self.pace.measured_ms, 0) / _PACE_DOUBLING_MS)
        maximum = _MAX_SHARE_MEMBERS if facts.is_share else max(len(case.partitions) for case in cases)
        wanted = ceil(sum(rates) / pace) if facts.is_share else members_for(rates, pace, maximum)
        current = self.wanted or len(facts.members)
        if not may_rise:
            wanted = current
        elif waiting:
            wanted = max(wanted, min(current, len(facts.members)))
        wanted = max(min(wanted, maximum), 1)
        if facts.now >= self._hold_until or (self.wanted is not None and wanted > self.wanted):
            self.wanted = wanted

    def added_to(self, verdict: Verdict, facts: GroupFacts, *, is_measuring: bool) -> Verdict:
        """Returns the verdict with the numbers of present and wanted consumers."""
        members, cause = len(facts.members), verdict.cause
        is_relevant = verdict.topic in facts.subscribed and not _has_other_cause(verdict)
        is_premature = is_measuring and verdict.kind is VerdictKind.UNKNOWN
        if self.wanted is not None and self.pace is not None and is_relevant and not is_premature:
            cause += f". Consumers needed: {self.wanted} (the group has {members}; "
            cause += f"a busy consumer reads {self.pace.rate:,.10g} records/s)"
        return with_fields(verdict, cause=cause, members=members, consumers_wanted=self.wanted)

    def _measure(self, facts: GroupFacts, cases: Sequence[TopicCase]) -> bool:
        """Updates the per-member rate. Returns True if members are busy, and adding more would raise throughput."""
        previous_samples, self._samples = self._samples, dict(_commit_samples(facts, cases))
        busy: list[float] = []
        others: list[float] = []
        for reader, sample in self._samples.items():
            before = previous_samples.get(reader)
            if before is not None and before.done.keys() == sample.done.keys() and sample.at > before.at:
                rate = (sum(sample.done.values()) - sum(before.done.values())) / (sample.at - before.at)
                is_behind = min(before.age, sample.age) >= BEHIND_SECONDS
                is_steady = abs(sample.age - before.age) < _AGE_TOLERANCE_SECONDS
                if is_behind and is_steady:
                    self._samples[reader] = replace(sample, age=before.age)
                (busy if is_behind and not is_steady and rate > 0 else others).append(rate)
        if not busy or median(busy) < _SLOW_MEMBER_RATIO * max(others, default=0.0):
            return False
        members = len(facts.members) if facts.is_share else len(self._samples)
        pace = median(busy) / members if facts.is_share else median(busy)
        # A single acquired record gives a share group a high lag age, but does not make it busy.
        if facts.is_share and sum(part.lag.records for part in self._ends) < members * max(
            pace * BEHIND_SECONDS / 2, 2
        ):
            return False
        if not self._scaling_has_helped(_Throughput(members, members * pace)):
            return False
        stored = self.pace  # each change is written to the group's history
        if (
            stored is None
            or abs(pace / stored.rate - 1) > _PACE_TOLERANCE
            or facts.wall_ms - stored.measured_ms > _PACE_REFRESH_MS
        ):
            self.pace = MemberPace(float(f"{pace:.2g}"), facts.wall_ms)
        return True

    def _scaling_has_helped(self, current: _Throughput) -> bool:
        """Returns False if added members have only slowed the others, as when all wait for one database."""
        before = self._before_growth
        if before is not None and current.members > before.members:
            expected_gain = before.rate * (current.members / before.members - 1)
            if current.rate - before.rate < _MIN_GAIN * expected_gain:
                return False
        self._before_growth = current
        return True


def _has_other_cause(verdict: Verdict) -> bool:
    """Returns whether the lag has a cause that more consumers cannot fix.

    Skew is ignored if capacity is also a cause, because more consumers still relieve the other partitions.
    """
    kinds = {cause.kind for cause in verdict.causes}
    return bool(kinds - _CAPACITY_CAUSES - (_SKEW if kinds & _CAPACITY_CAUSES else frozenset()))


def _left_old_records(part: PartitionProgress) -> bool:
    return part.age_at_move >= BEHIND_SECONDS


def _commit_samples(facts: GroupFacts, cases: Sequence[TopicCase]) -> Iterator[tuple[str, _CommitSample]]:
    parts = {(case.topic, part.lag.partition): part for case in cases for part in case.partitions}
    if facts.is_share:
        yield counted(len(facts.members), "member"), _sample(list(parts.values()))
        return
    for member in facts.members:
        keys = [(topic, index) for topic, indexes in member.assigned.items() for index in indexes]
        if owned := [parts[key] for key in keys if key in parts]:
            yield member.id, _sample(owned)


def _sample(parts: Sequence[PartitionProgress]) -> _CommitSample:
    at = max(part.moved_at for part in parts)
    age = max(part.age_at_move for part in parts if part.moved_at == at)
    return _CommitSample(at, {part: part.lag.next_offset for part in parts}, age)
