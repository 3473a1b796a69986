"""Writes the batches of one log from memory to its segment files, and notes in the index where they are.

In: batches as they are appended. Out: segments, written with one `writev` for all batches that wait (group commit), and
rolled where they are full. `log.py` decides when to write, and what follows from an error.

The first batches that wait may be *logged*: the write-ahead log has them, with their place in the active segment. So
they must be written to just this place.
"""

from __future__ import annotations

from typing import Final

from sprawl.config.topics import TopicConfig
from sprawl.runtime import Buffer
from sprawl.storage.index import Change, SegmentFacts
from sprawl.storage.log_state import LogState
from sprawl.storage.recent_places import RecentPlaces
from sprawl.storage.segment import Segment
from sprawl.storage.syncing import LogSync
from sprawl.storage.tail import Tail
from sprawl.storage.write_ahead_frames import Entry
from sprawl_protocol.batches import CONTROL
from sprawl_protocol.records import BatchHeader

LARGE_RUN: Final = 64 * 1024
"""Bytes that are worth a write and a sync of their own. Fewer go to the write-ahead log, and gather to this size."""
_MOST_CHANGES: Final = 64

_Pending = tuple[BatchHeader, memoryview]
"""An appended batch that is not in the file yet."""


class LogWriter:
    def __init__(
        self,
        state: LogState,
        tail: Tail,
        sync: LogSync,
        roll_jitter_ms: int,
        recent: RecentPlaces,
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
            recent.note(active, active.next_offset, 0, state.clock.wall_ms())
        self._pending: list[_Pending] = []
        self.pending_bytes = 0
        """Size of the batches that wait to be written; 0 if there are none."""
        self._logged = 0
        self.logged_bytes = 0
        """Number and size of the logged batches among them."""
        self.unnoted_bytes = 0
        """Bytes written since the last checkpoint."""
        self._changes: list[Change] = []
        """Changes that the index has not got yet."""
        self._index_is_due = False

    @property
    def first_unlogged(self) -> int:
        """The offset of the first batch that only the memory has."""
        return self._pending[self._logged][0].base_offset

    def add(self, header: BatchHeader, view: memoryview, next_offset: int) -> None:
        """Keep a batch in memory until it is written, and as long as there is room."""
        self._pending.append((header, self._tail.append(header.base_offset, next_offset, view)))
        self.pending_bytes += header.size

    def new_entry(self, key: bytes, config: TopicConfig) -> Entry | None:
        """Returns the batches that are not logged; None if there are none, or so many that they need their own write.

        Also returns None for the first batches of a segment, because they decide when it is closed."""
        active = self._segments.all[-1]
        if not 0 < self.pending_bytes - self.logged_bytes < LARGE_RUN or not active.size:
            return None
        data: Buffer
        last, data = self._pending[-1]
        newest = last.max_timestamp
        if len(self._pending) - self._logged > 1:
            batches = self._pending[self._logged :]
            data = b"".join([view for _, view in batches])
            newest = max([header.max_timestamp for header, _ in batches])
        last_offset = last.base_offset + last.last_offset_delta
        if self._segments.is_full(config, self._roll_jitter_ms, self.pending_bytes, last_offset, newest):
            return None
        return key, active.base_offset, active.size + self.logged_bytes, data

    def note_logged(self) -> None:
        """The write-ahead log has all batches that wait."""
        self._logged = len(self._pending)
        self.logged_bytes = self.pending_bytes

    def write_run(self, config: TopicConfig) -> None:
        """Writes the logged batches, or else those up to the end of the segment they fall in. Raises `OSError`."""
        first = self._pending[0][0]
        if self._logged:
            run = self._pending[: self._logged]
        else:
            if self._segments.is_full(config, self._roll_jitter_ms, first.size, first.last_offset, first.max_timestamp):
                self.roll()
            run = self._fitting(self._segments.active, config)
        active = self._segments.active
        written = active.file.append([view for _, view in run])
        active.modified_ms = self._clock.wall_ms()
        for number, (header, _) in enumerate(run):
            # Logged batches get one place in the index together, because a reader skips small ones quickly.
            if not (number and self._logged) or header.attributes & CONTROL:
                self._place(active, header, config.index_interval_bytes)
            active.note(header)
            active.size += header.size
        self._tail.written_offset = active.next_offset
        del self._pending[: len(run)]
        self._logged = self.logged_bytes = 0
        self.pending_bytes -= written
        self.unnoted_bytes += written
        self._index_is_due = self._index_is_due or written >= LARGE_RUN
        self._sync.records += active.next_offset - first.base_offset

    def _fitting(self, active: Segment, config: TopicConfig) -> list[_Pending]:
        """Returns the batches that wait, up to the end of the segment."""
        first = self._pending[0][0]
        run = [self._pending[0]]
        size = active.size + first.size
        began = active.first_timestamp if active.first_timestamp >= 0 else first.max_timestamp
        latest = began + config.roll_ms - self._roll_jitter_ms
        for header, view in self._pending[1:]:
            size += header.size
            if size > config.max_segment_bytes or header.max_timestamp > latest:
                break
            run.append((header, view))
        return run

    def _place(self, segment: Segment, header: BatchHeader, interval: int) -> None:
        if segment.size - segment.last_indexed >= interval:
            self._changes += self._index.place(
                segment.base_offset, header.base_offset, segment.size, segment.max_timestamp
            )
            segment.last_indexed = segment.size
            self._recent.note(segment, header.base_offset, segment.size, segment.modified_ms)
        if header.attributes & CONTROL and (aborted := self._aborted.ended_at(header.base_offset)) is not None:
            self._changes.append(self._index.aborted(aborted))
            self._index_is_due = True

    def roll(self) -> None:
        """Begin a new segment where the old one ends, also if the next batch leaves a gap behind it. Raises `OSError`.

        So there are no gaps between segments, and a missing segment shows.
        """
        assert not self._logged, "logged batches belong to the old segment"
        old = self._segments.active
        facts = SegmentFacts.of(old)
        now_ms = self._clock.wall_ms()
        self._recent.note(self._segments.add(old.next_offset, now_ms), old.next_offset, 0, now_ms)
        self._changes += self._index.closed(old.base_offset, facts)
        self._changes += self._index.began(old.next_offset, self._producers.as_of(old.next_offset).dump())
        self._index_is_due = True
        self._sync.rolled(old)

    def write_index_if_due(self) -> None:
        """Tells the index of small batches together, because each write to it takes 20 µs."""
        if self._index_is_due or len(self._changes) >= _MOST_CHANGES:
            self.write_index()

    def write_index(self) -> None:
        """Tell the index what was written."""
        self._index_is_due = False
        if self._changes:
            changes, self._changes = self._changes, []
            self._index.write(changes)

    def drop_behind(self, offset: int) -> int | None:
        """Drop the first batch that waits, is not logged and ends behind `offset`, and all later ones.

        Returns the offset at which the log ends then; None if there is no such batch.
        """
        unlogged = range(self._logged, len(self._pending))
        first = next((at for at in unlogged if self._pending[at][0].next_offset > offset), None)
        if first is None:
            return None
        del self._pending[first:]
        self.pending_bytes = sum(header.size for header, _ in self._pending)
        end = self._pending[-1][0].next_offset if self._pending else self._segments.active.next_offset
        self._tail.truncate(end)
        return end

    def begin_anew(self) -> None:
        """The index knows nothing of the log any more."""
        self._changes.clear()
