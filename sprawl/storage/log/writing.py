"""Writes a log's batches from its tail to its segment files, and indexes their positions.

All waiting batches are written with one `writev` (group commit), and segments are rolled when full. `flusher.py`
decides when to write, and how to handle errors.

The first waiting batches may be *logged*. The write-ahead log then has them together with their position in the active
segment, so they must be written at exactly that position.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.config.append_rules import AppendRules
from sprawl.base.config.topics import TopicConfig
from sprawl.storage.files.index import Change, SegmentSummary
from sprawl.storage.files.segment import Segment
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.recent_places import RecentPositions
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.tail import BatchRange, Tail
from sprawl.storage.wal.write_ahead_frames import LoggedBatches

LARGE_RUN: Final = 64 * 1024
"""Minimum size of a direct segment write with its own fsync.

Smaller appends go to the WAL until they add up to this size.
"""
_MAX_PENDING_CHANGES: Final = 64
_MAX_UNINDEXED_BYTES: Final = 512 * 1024
"""Limits what a lookup must scan because index updates are pending."""


class LogWriter:
    def __init__(
        self,
        state: LogState,
        tail: Tail,
        sync: LogSync,
        roll_jitter_ms: int,
        recent: RecentPositions,
    ) -> None:
        self._segments = state.segments
        self._index = state.index
        self._producers = state.producers
        self._aborted = state.aborted
        self._clock = state.clock
        self._tail = tail
        self._sync = sync
        self._roll_jitter_ms = roll_jitter_ms
        self._recent = recent

        active = state.segments.active
        if active.is_empty:
            recent.observe(active, active.next_offset, 0, state.clock.wall_ms())
        self.bytes_since_checkpoint = 0
        """Bytes written since the last checkpoint."""
        self._changes: list[Change] = []
        """Index changes that have not been written yet."""
        self._unindexed_bytes = 0
        self._index_is_due = False

    def new_entry(self, key: bytes, rules: AppendRules, end_offset: int) -> LoggedBatches | None:
        """Returns the unlogged batches, or None if there are none, or so many that they need their own write.

        It also returns None for a segment's first batches, because they determine when it is rolled.
        """
        tail = self._tail
        active = self._segments.all[-1]
        if not 0 < tail.unwritten_bytes - tail.logged_bytes < LARGE_RUN or not active.size:
            return None
        if self._segments.is_full(
            rules, self._roll_jitter_ms, tail.unwritten_bytes, end_offset - 1, tail.max_timestamp
        ):
            return None
        return LoggedBatches(key, active.base_offset, active.size + tail.logged_bytes, tail.unlogged())

    def write_run(self, config: TopicConfig) -> None:
        """Appends one run to the segment: the logged batches if there are any, or else all that fit.

        Logged batches share index entries, because a reader skips small batches quickly. Raises `OSError`.
        """
        run = self._tail.logged() if self._tail.logged_bytes else self._batches_that_fit(config.append_rules)
        active = self._segments.active
        written = active.file.append([stretch.data for stretch in run])
        active.modified_ms = self._clock.wall_ms()

        for stretch in run:
            if active.size - active.last_indexed >= config.index_interval_bytes:
                self._index_position(active, stretch.base_offset)
            active.observe_times(stretch.first_timestamp, stretch.max_timestamp, stretch.max_timestamp_base)
            active.observe_offsets(stretch.base_offset, stretch.next_offset)
            active.size += len(stretch.data)

        aborted = self._aborted.ended_between(run[0].base_offset, active.next_offset)
        self._changes += map(self._index.aborted, aborted)

        self._tail.mark_written(active.next_offset, written)
        self.bytes_since_checkpoint += written
        self._unindexed_bytes += written
        self._index_is_due = self._index_is_due or self._unindexed_bytes >= _MAX_UNINDEXED_BYTES or bool(aborted)
        self._sync.records += active.next_offset - run[0].base_offset

    def _batches_that_fit(self, rules: AppendRules) -> list[BatchRange]:
        """Returns the waiting batches that fit into the segment, rolling first if the first one does not fit."""
        batches = self._tail.unwritten()
        first = next(batches)
        jitter_ms = self._roll_jitter_ms
        if self._segments.is_full(rules, jitter_ms, len(first.data), first.next_offset - 1, first.max_timestamp):
            self.roll()

        active = self._segments.active
        run = [first]
        size = active.size + len(first.data)
        first_timestamp = active.first_timestamp if active.first_timestamp >= 0 else first.max_timestamp
        roll_timestamp = first_timestamp + rules.roll_ms - jitter_ms
        for batch in batches:
            size += len(batch.data)
            if size > rules.max_segment_bytes or batch.max_timestamp > roll_timestamp:
                break
            if batch.next_offset - 1 - active.base_offset > MAX_OFFSET_DELTA:
                break
            run.append(batch)
        return run

    def _index_position(self, segment: Segment, offset: int) -> None:
        self._changes += self._index.position_changes(segment.base_offset, offset, segment.size, segment.max_timestamp)
        segment.last_indexed = segment.size
        self._recent.observe(segment, offset, segment.size, segment.modified_ms)

    def roll(self) -> None:
        """Starts a new segment where the old one ends, even if the next batch follows a gap. Raises `OSError`.

        Segments are therefore contiguous, so that a missing one is detected.
        """
        assert not self._tail.logged_bytes, "logged batches belong to the old segment"
        old = self._segments.active
        summary = SegmentSummary.of(old)
        now_ms = self._clock.wall_ms()
        self._recent.observe(self._segments.add(old.next_offset, now_ms), old.next_offset, 0, now_ms)

        self._changes += self._index.closed(old.base_offset, summary)
        self._changes += self._index.segment_started(old.next_offset, self._producers.as_of(old.next_offset).dump())
        self._index_is_due = True
        self._sync.rolled(old)

    def write_index_if_due(self) -> None:
        """Batches the index updates, because each index write takes 20 µs."""
        if self._index_is_due or len(self._changes) >= _MAX_PENDING_CHANGES:
            self.write_index()

    def write_index(self) -> None:
        """Writes the pending index updates."""
        self._index_is_due = False
        self._unindexed_bytes = 0
        if self._changes:
            changes = self._changes
            self._changes = []
            self._index.write(changes)

    def reset(self) -> None:
        """Resets the writer after the log was removed from the index."""
        self._changes.clear()
