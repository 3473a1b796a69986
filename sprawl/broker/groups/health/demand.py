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
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.broker.groups.health.causes import TopicCase
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, GroupFacts
from sprawl.broker.groups.health.progress import BUSY_PART, PartitionProgress, members_for
from sprawl.broker.groups.history import MemberPace

_STEP_SECONDS: Final = 55.0
_CATCH_UP_SECONDS: Final = 300.0
_UNSURE_SECONDS: Final = 180.0
"""How long after a failover the estimate cannot decrease, because ages, members and arrivals may be missing."""
_DOUBLES_MS: Final = 4 * 86_400_000
"""Age at which a measured rate counts double. Otherwise one slow hour would keep a group oversized, so that it is never
busy again."""
_RENEWED_MS: Final = 3_600_000
_SAME_PACE: Final = 0.1
_SAME_AGE_SECONDS: Final = 15.0
_SLOW_MEMBER: Final = 0.8
_MIN_GAIN: Final = 0.25
"""Part of the expected gain that added members must bring."""
_MAX_SHARE_MEMBERS: Final = 200
"""The default of `group.share.max.size`."""
_CAUSES_OF_PACE: Final = frozenset({VerdictKind.TOO_FEW_CONSUMERS, VerdictKind.TOO_SLOW, VerdictKind.SLOW_MEMBER})
"""The only causes that more consumers can fix. A member also counts as slow if it has one extra partition."""
_SKEW: Final = frozenset({VerdictKind.HOT_KEY, VerdictKind.HOT_PARTITION})


@dataclass(frozen=True, slots=True)
class _ReaderMark:
    """The latest commit of a member, or of a whole share group."""

    at: float
    done: Mapping[PartitionProgress, int]
    age: float
    """Age of the records that it left unread. Stays until it has changed clearly, so that a slow drift adds up."""


class _Throughput(NamedTuple):
    members: int
    rate: float


class ConsumerDemand:
    def __init__(self, pace: MemberPace | None, wanted: int | None) -> None:
        """Resumes from the previous coordinator's `pace` and `wanted`, if any."""
        self.pace = pace
        self.wanted = wanted
        """None until a member has been busy."""
        self._has_taken_over = pace is not None
        self._unsure_until = -inf
        self._observed_at = -inf
        self._ends: dict[PartitionProgress, int] = {}
        self._marks: dict[str, _ReaderMark] = {}
        self._before_growth: _Throughput | None = None
        """Throughput in the present backlog, before the latest members joined."""

    def observe(self, facts: GroupFacts, cases: Sequence[TopicCase], verdicts: Sequence[Verdict]) -> None:
        if self._has_taken_over or any(facts.unanswered.values()):
            self._has_taken_over = False
            self._unsure_until = facts.now + _UNSURE_SECONDS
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
        is_hindered = any(_is_hindered(verdict) for verdict in verdicts if verdict.topic in facts.subscribed)
        if facts.pause or is_hindered or any(facts.unanswered.values()) or not self._ends:
            self._marks = {}
            return
        if seconds > 2 * _STEP_SECONDS:
            self._marks, ends_before = {}, {}
        waiting = {
            part for case in cases for part in case.behind if _left_old_records(part) or not part.is_moving(facts.now)
        }
        may_rise = self._measure(facts, cases) or not waiting
        if not waiting:
            self._before_growth = None
        if self.pace is None or ends_before.keys() != self._ends.keys():
            return
        rates = [
            (end - ends_before[part]) / seconds / BUSY_PART
            + (part.lag.records / _CATCH_UP_SECONDS if part in waiting else 0.0)
            for part, end in self._ends.items()
        ]
        pace = self.pace.rate * (1 + max(facts.wall_ms - self.pace.measured_ms, 0) / _DOUBLES_MS)
        maximum = _MAX_SHARE_MEMBERS if facts.is_share else max(len(case.partitions) for case in cases)
        wanted = ceil(sum(rates) / pace) if facts.is_share else members_for(rates, pace, maximum)
        present = self.wanted or len(facts.members)
        if not may_rise:
            wanted = present
        elif waiting:
            wanted = max(wanted, min(present, len(facts.members)))
        wanted = max(min(wanted, maximum), 1)
        if facts.now >= self._unsure_until or (self.wanted is not None and wanted > self.wanted):
            self.wanted = wanted

    def added_to(self, verdict: Verdict, facts: GroupFacts) -> Verdict:
        """Returns the verdict with the numbers of present and wanted consumers."""
        members, cause = len(facts.members), verdict.cause
        is_relevant = verdict.topic in facts.subscribed and not _is_hindered(verdict)
        if self.wanted is not None and self.pace is not None and is_relevant:
            cause += f". Consumers needed: {self.wanted} (the group has {members}; "
            cause += f"a busy consumer reads {self.pace.rate:,.10g} records/s)"
        return with_fields(verdict, cause=cause, members=members, consumers_wanted=self.wanted)

    def _measure(self, facts: GroupFacts, cases: Sequence[TopicCase]) -> bool:
        """Updates the pace. Returns True if members are busy, and more of them would read more."""
        marks_before, self._marks = self._marks, dict(_reader_marks(facts, cases))
        busy: list[float] = []
        others: list[float] = []
        for reader, mark in self._marks.items():
            before = marks_before.get(reader)
            if before is not None and before.done.keys() == mark.done.keys() and mark.at > before.at:
                rate = (sum(mark.done.values()) - sum(before.done.values())) / (mark.at - before.at)
                is_behind = min(before.age, mark.age) >= BEHIND_SECONDS
                is_steady = abs(mark.age - before.age) < _SAME_AGE_SECONDS
                if is_behind and is_steady:
                    self._marks[reader] = replace(mark, age=before.age)
                (busy if is_behind and not is_steady and rate > 0 else others).append(rate)
        if not busy or median(busy) < _SLOW_MEMBER * max(others, default=0.0):
            return False
        members = len(facts.members) if facts.is_share else len(self._marks)
        pace = median(busy) / members if facts.is_share else median(busy)
        # A single acquired record gives a share group a high lag age, but does not make it busy.
        if facts.is_share and sum(part.lag.records for part in self._ends) < members * max(
            pace * BEHIND_SECONDS / 2, 2
        ):
            return False
        if not self._has_gained(_Throughput(members, members * pace)):
            return False
        known = self.pace  # each change is written to the group's history
        if known is None or abs(pace / known.rate - 1) > _SAME_PACE or facts.wall_ms - known.measured_ms > _RENEWED_MS:
            self.pace = MemberPace(float(f"{pace:.2g}"), facts.wall_ms)
        return True

    def _has_gained(self, present: _Throughput) -> bool:
        """Returns False if added members have only slowed the others, as when all wait for one database."""
        before = self._before_growth
        if before is not None and present.members > before.members:
            expected_gain = before.rate * (present.members / before.members - 1)
            if present.rate - before.rate < _MIN_GAIN * expected_gain:
                return False
        self._before_growth = present
        return True


def _is_hindered(verdict: Verdict) -> bool:
    """Returns whether the lag has a cause that more consumers cannot fix.

    Skew is ignored if capacity is also a cause, because more consumers still relieve the other partitions.
    """
    kinds = {cause.kind for cause in verdict.causes}
    return bool(kinds - _CAUSES_OF_PACE - (_SKEW if kinds & _CAUSES_OF_PACE else frozenset()))


def _left_old_records(part: PartitionProgress) -> bool:
    return part.age_at_move >= BEHIND_SECONDS


def _reader_marks(facts: GroupFacts, cases: Sequence[TopicCase]) -> Iterator[tuple[str, _ReaderMark]]:
    parts = {(case.topic, part.lag.partition): part for case in cases for part in case.partitions}
    if facts.is_share:
        yield f"{len(facts.members)} members", _mark(list(parts.values()))
        return
    for member in facts.members:
        keys = [(topic, index) for topic, indexes in member.assigned.items() for index in indexes]
        if owned := [parts[key] for key in keys if key in parts]:
            yield member.id, _mark(owned)


def _mark(parts: Sequence[PartitionProgress]) -> _ReaderMark:
    at = max(part.moved_at for part in parts)
    age = max(part.age_at_move for part in parts if part.moved_at == at)
    return _ReaderMark(at, {part: part.lag.next_offset for part in parts}, age)
