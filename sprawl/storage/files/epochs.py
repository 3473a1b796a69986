"""A log's leader epoch cache, which maps each epoch to its start offset (KIP-101, KIP-279).

Epochs and start offsets both ascend. An epoch without records is superseded by the next one that starts at the same
offset.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable


class LeaderEpochs:
    def __init__(self, entries: Iterable[tuple[int, int]] = ()) -> None:
        self._entries: list[tuple[int, int]] = []
        """(epoch, start offset), ascending in both."""
        for epoch, start in entries:
            self.assign(epoch, start)

    @property
    def entries(self) -> tuple[tuple[int, int], ...]:
        return tuple(self._entries)

    @property
    def latest(self) -> int:
        """The latest epoch, or -1 if there is none."""
        return self._entries[-1][0] if self._entries else -1

    def assign(self, epoch: int, start_offset: int) -> bool:
        """Records that `epoch` starts at `start_offset`. Returns True if the cache changed.

        An older epoch replaces newer ones that have no records, because their leaders were replaced before they wrote
        any.
        """
        if self._entries and self._entries[-1][0] == epoch:  # as for nearly every batch
            return False

        while self._entries and self._entries[-1][0] > epoch and self._entries[-1][1] >= start_offset:
            self._entries.pop()
        if epoch <= self.latest:
            return False

        while self._entries and self._entries[-1][1] >= start_offset:
            self._entries.pop()
        self._entries.append((epoch, start_offset))
        return True

    def precede(self, entries: Iterable[tuple[int, int]]) -> None:
        """Prepends earlier epochs from another source, given in ascending order."""
        if not self._entries:
            for epoch, start in entries:
                self.assign(epoch, start)
            return

        epoch, start = self._entries[0]
        earlier = [entry for entry in entries if entry[1] < start]
        if earlier and earlier[-1][0] == epoch:
            del self._entries[0]
        self._entries[:0] = [entry for entry in earlier if entry[0] <= epoch]

    def epoch_of(self, offset: int) -> int:
        """Returns the epoch that wrote `offset`, or -1 if it is unknown."""
        if self._entries and offset >= self._entries[-1][1]:
            return self._entries[-1][0]
        index = bisect_right(self._entries, offset, key=lambda entry: entry[1]) - 1
        return self._entries[index][0] if index >= 0 else -1

    def end_offset_for(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Returns the largest epoch not above `epoch` and its end offset, or (-1, -1) if there is none."""
        if epoch < 0 or not self._entries:
            return -1, -1
        if epoch == self._entries[-1][0]:  # followers ask for this thousands of times a second
            return epoch, log_end_offset

        index = bisect_right(self._entries, epoch, key=lambda entry: entry[0]) - 1
        if epoch > self.latest:
            return -1, -1
        if index < 0:
            return epoch, self._entries[0][1]
        end = self._entries[index + 1][1] if index + 1 < len(self._entries) else log_end_offset
        return self._entries[index][0], end

    def before(self, offset: int) -> tuple[tuple[int, int], ...]:
        """Returns the entries of the epochs that started below `offset`."""
        return tuple(entry for entry in self._entries if entry[1] < offset)

    def within(self, start: int, end: int) -> tuple[tuple[int, int], ...]:
        """Returns the entries of the epochs with offsets from `start` up to `end`, the first one clipped to `start`."""
        index = max(bisect_right(self._entries, start, key=lambda entry: entry[1]) - 1, 0)
        return tuple((epoch, max(first, start)) for epoch, first in self._entries[index:] if first < end)

    def truncate_end(self, offset: int) -> None:
        """Removes the epochs that started at or after `offset`."""
        while self._entries and self._entries[-1][1] >= offset:
            self._entries.pop()

    def truncate_start(self, offset: int) -> None:
        """Removes the epochs before the new log start `offset`, and clips the one that contains it."""
        index = bisect_right(self._entries, offset, key=lambda entry: entry[1]) - 1
        if index >= 0:
            self._entries[: index + 1] = [(self._entries[index][0], offset)]
