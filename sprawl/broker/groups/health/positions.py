"""Selects the offsets by which a group's lag is measured in one topic: its commits, or else its fetch positions.

Commits are preferred, because clients fetch far ahead of an application that is slow or hangs. Fetch positions are
therefore never used for a group that is known to commit promptly.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.health.countdown import estimate_for_later_offset
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, GroupFacts, PartitionLag

_PROMPT_COMMITS: Final = 2
_PROMPT_SECONDS: Final = 150.0


@dataclass(slots=True)
class _PartitionPosition:
    lag: PartitionLag
    first_end: int
    """The log's end at the first poll. A group without commits may have passed over earlier records."""
    committed_at: float
    prompt_commits: int = 0
    fetched: int | None = None
    """The latest known fetch position. Clients leave a partition out of their fetches while they have its records."""


class ReadPositions:
    """Tracks a group's commits and fetch positions until it is known to commit promptly."""

    def __init__(self, now: float) -> None:
        self._partitions: dict[int, _PartitionPosition] = {}
        self.committed_at = now
        """Time of the latest poll that found a new commit, or of the first poll."""
        self.commits_promptly = False
        self.fetches_ahead = False

    def observe(self, lags: Sequence[PartitionLag], facts: GroupFacts) -> None:
        for lag in lags:
            tracked = self._partitions.get(lag.partition)
            if tracked is None or lag.end < tracked.lag.end:  # a new topic of the same name
                tracked = self._partitions[lag.partition] = _PartitionPosition(lag, lag.end, facts.now)
            if lag.committed != tracked.lag.committed:
                waited = min(facts.now - tracked.committed_at, tracked.lag.seconds or 0.0)
                is_slow = (lag.seconds or 0.0) >= _PROMPT_SECONDS  # a checkpoint would be near the log's end
                tracked.prompt_commits = tracked.prompt_commits + 1 if waited < _PROMPT_SECONDS or is_slow else 0
                tracked.committed_at = self.committed_at = facts.now
                tracked.fetched = None
                self.commits_promptly |= tracked.prompt_commits >= _PROMPT_COMMITS
            tracked.lag = lag
            position = facts.positions.get((lag.topic, lag.partition))
            if position is not None:
                tracked.fetched = position.offset

    def by_fetches(self, lag: PartitionLag, facts: GroupFacts) -> PartitionLag:
        """Returns the lag as if the fetch position were committed. Returns it unchanged if there is none."""
        fetched = self._partitions[lag.partition].fetched
        if fetched is None or (lag.committed is not None and fetched <= lag.committed):
            return lag
        offset = max(fetched, lag.start)
        seconds = facts.age_of(lag.topic, lag.partition, offset)
        self.fetches_ahead |= seconds < BEHIND_SECONDS <= (lag.seconds or 0.0)
        unread = lag.unread
        if unread is not None:  # the leader was asked about the commit
            arrived_ms = facts.wall_ms - int(seconds * 1000)
            retention = unread.retention and estimate_for_later_offset(unread.retention, offset, arrived_ms, lag.end)
            unread = replace(unread, retention=retention, next_record=None)
        records = max(lag.end - offset, 0)
        return with_fields(lag, committed=fetched, records=records, seconds=seconds, unread=unread, is_fetched=True)

    def without_fetches(self, lag: PartitionLag, facts: GroupFacts) -> PartitionLag:
        """Returns the lag of a failing group, whose fetches are not progress. Its age grows even without a commit."""
        if lag.seconds is not None:
            return lag
        offset = min(self._partitions[lag.partition].first_end, lag.end - 1)
        return with_fields(
            lag, seconds=min(facts.age_of(lag.topic, lag.partition, offset), facts.now - self.committed_at)
        )
