"""The loaded part of a topic. It does no I/O.

In each partition, the window covers one range of offsets, and holds every selected record of that range:

    log start <= low <= high <= log end

Paging extends the ranges at one side, and evicts rows at the other. So no record is missed or repeated, in whichever
order the user pages.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from sprawl.admin.tui.listing import Row

MAX_ROWS: Final = 2000


class WindowEntry(NamedTuple):
    partition: int
    offset: int
    next_offset: int
    size: int
    is_readable: bool
    row: Row


@dataclass(slots=True)
class CoveredRange:
    start: int
    low: int
    high: int
    end: int


class RecordWindow:
    def __init__(self) -> None:
        self.ranges: dict[int, CoveredRange] = {}
        self.entries: list[WindowEntry] = []
        """Oldest first."""

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def rows(self) -> tuple[Row, ...]:
        return tuple(entry.row for entry in self.entries)

    @property
    def older(self) -> int:
        """The number of offsets before the window."""
        return sum(covered.low - covered.start for covered in self.ranges.values())

    @property
    def newer(self) -> int:
        return sum(covered.end - covered.high for covered in self.ranges.values())

    @property
    def total(self) -> int:
        return sum(covered.end - covered.start for covered in self.ranges.values())

    @property
    def unreadable(self) -> int:
        return sum(not entry.is_readable for entry in self.entries)

    @property
    def free_rows(self) -> int:
        return MAX_ROWS - len(self.entries)

    def index_of(self, key: str | None) -> int | None:
        return next((index for index, entry in enumerate(self.entries) if entry.row.key == key), None)

    def observe_log(self, partition: int, start: int, end: int, first_offset: int) -> bool:
        """Records the bounds of a log. An unknown partition starts at `first_offset`.

        Returns True if the covered range has changed, which invalidates running searches.
        """
        before = self.ranges.get(partition)
        if before is None:
            low = high = first_offset
        elif end < before.high:  # the log was truncated, or the topic was created again
            self.entries = [entry for entry in self.entries if entry.partition != partition]
            low = high = start
        else:
            low = max(before.low, start)
            high = max(before.high, start)
        self.ranges[partition] = CoveredRange(start, low, high, end)
        return before is None or end < before.end or (before.low, before.high) != (low, high)

    def prepend(self, entries: Sequence[WindowEntry], lows: Mapping[int, int]) -> bool:
        """Adds older entries, which come newest first. Returns True if it has evicted the newest ones."""
        self.entries[:0] = reversed(entries)
        for partition, low in lows.items():
            self.ranges[partition].low = max(low, self.ranges[partition].start)

        evicted = self.entries[MAX_ROWS:]
        del self.entries[MAX_ROWS:]
        for entry in reversed(evicted):
            covered = self.ranges[entry.partition]
            covered.high = max(entry.offset, covered.low)
        return bool(evicted)

    def append(self, entries: Sequence[WindowEntry], highs: Mapping[int, int]) -> bool:
        """Adds newer entries, which come oldest first. Returns True if it has evicted the oldest ones."""
        self.entries += entries
        for partition, high in highs.items():
            self.ranges[partition].high = high

        evicted = self.entries[:-MAX_ROWS]
        del self.entries[:-MAX_ROWS]
        for entry in evicted:
            covered = self.ranges[entry.partition]
            covered.low = max(entry.next_offset, covered.start)
        return bool(evicted)

    def skip_to_sample(self, size: int) -> int:
        """Moves the window ahead so that about `size` offsets follow it, and returns the number of skipped offsets.

        Partitions share the sample equally, so that a busy one cannot hide a quiet one.
        """
        backlog = self.newer
        lagging = [covered for covered in self.ranges.values() if covered.high < covered.end]
        lagging.sort(key=lambda covered: covered.end - covered.high)
        for index, covered in enumerate(lagging):
            share = max(size // (len(lagging) - index), 1)
            covered.high = max(covered.high, covered.end - share)
            size -= covered.end - covered.high

        if skipped := backlog - self.newer:
            self.entries = []
            for covered in self.ranges.values():
                covered.low = covered.high
        return skipped

    def emptied_at(self, row: Row) -> RecordWindow:
        """Returns an empty window whose next record is that of `row`."""
        offsets = {partition: covered.high for partition, covered in dict(self.ranges).items()}
        offsets |= {entry.partition: entry.offset for entry in reversed(self.entries[self.index_of(row.key) :])}

        window = RecordWindow()
        for partition, offset in offsets.items():
            window.observe_log(partition, self.ranges[partition].start, self.ranges[partition].end, offset)
        return window
