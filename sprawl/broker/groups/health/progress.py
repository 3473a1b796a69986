"""Tracks a group's progress through the partitions of one topic.

Lag drops with each commit, and some consumers commit only every ten minutes. Rates and ages are therefore compared only
between samples that follow a commit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import ceil, inf
from typing import Final

from sprawl.base.contract.verdicts import VerdictKind
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, PartitionLag

TARGET_UTILIZATION: Final = 0.85
"""Target utilization of a member, as a fraction of its maximum rate."""
STALL_SECONDS: Final = 120.0
"""Time without progress after which a partition counts as stalled, unless its consumer commits more rarely."""
_SAMPLE_SECONDS: Final = 55.0
_MAX_SAMPLES: Final = 3
_KEEP_UP_RATIO: Final = 0.95
"""Fraction of the arriving records that a group must read, so that its lag does not count as growing."""


@dataclass(frozen=True, slots=True)
class CommitRewinds:
    """Repeated rewinds of the committed offset over the same records, while the group was lagging."""

    reached: int
    """The commit before the first rewind."""
    count: int
    at: float
    """Time of the latest rewind."""


class PartitionProgress:
    def __init__(self, lag: PartitionLag, now: float) -> None:
        self.lag = lag
        """The latest sample."""
        self.seen_at = now
        """Time of the first poll."""
        self.moves = (-inf, -inf, -inf)
        """Times of the last three polls that found a new offset, the latest last."""
        self.gap = 0.0
        """Seconds for which records had been waiting when the offset last changed."""
        self.age_at_move = 0.0
        """Age of the next record after the latest move."""
        self.first_record: int | None = None
        """Offset of the first unread record, if the leader has reported it."""
        self.lost_at: float | None = None
        """Time of the first poll that found unread records deleted."""
        self.done_before = self.done or 0
        """The value of `done` at the previous poll."""
        self.reported_until = 0
        """End offset of the skipped records that were already reported."""
        self.rewinds: CommitRewinds | None = None
        self._failure: tuple[VerdictKind, int] | None = None
        self._end_at_failure = 0
        self._observe_records(now)

    def observe(self, lag: PartitionLag, now: float) -> bool:
        """Records a sample. Returns True if the group's offset has changed."""
        before = self.done
        waited = min(now - self.moved_at, self.lag.seconds or 0.0)
        self._record_rewind(lag, now)
        self.lag = lag
        self.done_before = (self.done or 0) if before is None else before
        has_moved = self.done != before
        if has_moved:
            self.moves = (*self.moves[1:], now)
            self.gap = waited
            self.age_at_move = lag.seconds or 0.0
            self.first_record = None
        self._observe_records(now)
        return has_moved

    def _record_rewind(self, lag: PartitionLag, now: float) -> None:
        before, rewinds = self.lag, self.rewinds
        if lag.is_fetched or before.is_fetched or lag.committed is None or before.committed is None:
            return
        if lag.committed >= before.committed:
            if (lag.seconds or 0.0) < BEHIND_SECONDS:
                self.rewinds = None
        elif rewinds is not None and lag.committed < rewinds.reached:
            self.rewinds = CommitRewinds(rewinds.reached, rewinds.count + 1, now)
        else:
            self.rewinds = CommitRewinds(before.committed, 1, now)

    def _observe_records(self, now: float) -> None:
        lag = self.lag
        if lag.unread is not None and lag.unread.next_record is not None and (lag.committed or 0) >= lag.start:
            self.first_record = lag.unread.next_record.offset
        if not self.deleted:
            self.lost_at = None
        elif self.lost_at is None:
            self.lost_at = now

    @property
    def done(self) -> int | None:
        """Returns the committed offset. For a share group, adds the finished records past it."""
        return None if self.lag.committed is None else self.lag.committed + self.lag.finished

    @property
    def moved_at(self) -> float:
        return max(self.moves[-1], self.seen_at)

    @property
    def deleted(self) -> range:
        """Returns the offsets that are unread and deleted.

        A single unknown offset is assumed to be a transaction marker.
        """
        done, start = self.done, self.lag.start
        if done is None or (self.first_record is None and start - done <= 1):
            return range(0)
        return range(max(done, self.first_record or 0), start)

    def end_at_failure(self, kind: VerdictKind, offset: int) -> int:
        """Returns the log end at the first call for this failure. Later records cannot have caused it."""
        if self._failure != (kind, offset):
            self._failure, self._end_at_failure = (kind, offset), self.lag.end
        return self._end_at_failure

    def stalled_for(self, now: float) -> float:
        """Returns the seconds for which records have been seen waiting without any progress."""
        return min(now - self.moved_at, self.lag.seconds or 0.0)

    def is_stalled(self, now: float) -> bool:
        return self.stalled_for(now) >= max(STALL_SECONDS, 3 * self.gap)

    def is_moving(self, now: float) -> bool:
        return now - self.moves[-1] < max(STALL_SECONDS, 3 * self.gap)


@dataclass(frozen=True, slots=True)
class ProgressSample:
    at: float
    age: float
    """The largest age of a next record in the partitions that have just moved."""
    total_age: float
    """Sum of the ages in all partitions. It grows steadily even if a member reads one partition after the other."""
    places: Mapping[int, tuple[int, int]]
    """Next offset and log end, by partition."""


@dataclass(frozen=True, slots=True)
class ReadingRates:
    """Records per second, by partition."""

    read: Mapping[int, float]
    arrived: Mapping[int, float]

    @property
    def total_read(self) -> float:
        return sum(self.read.values())

    @property
    def total_arrived(self) -> float:
        return sum(self.arrived.values())


class TopicProgress:
    def __init__(self) -> None:
        self.partitions: dict[int, PartitionProgress] = {}
        self._samples: list[ProgressSample] = []
        self.growing_since: float | None = None
        """Time since which the lag has grown in each minute, in records and in seconds."""

    def observe(self, lags: Sequence[PartitionLag], now: float) -> None:
        moved = []
        was_moving = any(progress.is_moving(now) for progress in self.partitions.values())
        for lag in lags:
            progress = self.partitions.get(lag.partition)
            if progress is None or lag.end < progress.lag.end:  # a new topic of the same name
                self.partitions[lag.partition] = PartitionProgress(lag, now)
                continue
            has_rewound = (lag.committed or 0) < (progress.lag.committed or 0)
            if progress.observe(lag, now):
                moved.append(progress)
            was_moving = was_moving and not has_rewound
        if not was_moving:
            self.forget_rates()
        if moved and (not self._samples or now - self._samples[-1].at >= _SAMPLE_SECONDS):
            places = {lag.partition: (lag.next_offset, lag.end) for lag in lags}
            age = max(progress.age_at_move for progress in moved)
            self._add_sample(ProgressSample(now, age, sum(lag.seconds or 0.0 for lag in lags), places))

    def forget_rates(self) -> None:
        self._samples.clear()
        self.growing_since = None

    def _add_sample(self, sample: ProgressSample) -> None:
        self._samples = samples = [*self._samples[1 - _MAX_SAMPLES :], sample]
        if len(samples) < _MAX_SAMPLES or not all(_has_grown(*pair) for pair in pairwise(samples)):
            self.growing_since = None
        elif self.growing_since is None:
            self.growing_since = samples[0].at

    @property
    def age(self) -> float:
        """Returns the age of the next record after the latest commits."""
        return self._samples[-1].age if self._samples else 0.0

    @property
    def is_measuring(self) -> bool:
        """Returns True while the lag is too recent for the samples to show whether it keeps growing."""
        samples = self._samples
        is_recent = len(samples) < _MAX_SAMPLES or self.age < BEHIND_SECONDS or _has_grown(samples[-2], samples[-1])
        return is_recent and self.growing_since is None

    def rates(self) -> ReadingRates | None:
        """Returns the rates of the last minutes; None before the group has read for a minute."""
        return _rates(self._samples[0], self._samples[-1]) if len(self._samples) > 1 else None


def _rates(earlier: ProgressSample, later: ProgressSample) -> ReadingRates:
    seconds = later.at - earlier.at
    pairs = {index: (earlier.places[index], place) for index, place in later.places.items() if index in earlier.places}
    return ReadingRates(
        {index: (after[0] - before[0]) / seconds for index, (before, after) in pairs.items()},
        {index: (after[1] - before[1]) / seconds for index, (before, after) in pairs.items()},
    )


def _has_grown(earlier: ProgressSample, later: ProgressSample) -> bool:
    """Returns whether the lag has grown between two samples.

    One partition is enough, because the others may hide it in the sum. Its age must grow too: a consumer that delays
    records on purpose has more lag whenever traffic rises.
    """
    rates = _rates(earlier, later)
    backlog = rates.total_arrived - rates.total_read
    grows = backlog > (1 - _KEEP_UP_RATIO) * max(rates.arrived.values(), default=0.0)
    return grows and later.total_age - earlier.total_age > (1 - _KEEP_UP_RATIO) * (later.at - earlier.at)


def members_for(rates: Sequence[float], pace: float, partitions: int) -> int:
    """Returns the members that these partition rates need. Assignors divide partitions by count and never split one."""
    load = sum(min(rate / pace, 1.0) for rate in rates)
    per_member = max(int(partitions / max(load, 1.0)), 1)
    return ceil(partitions / per_member)
