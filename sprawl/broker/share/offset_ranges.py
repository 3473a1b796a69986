"""Maps offsets to values, and stores consecutive offsets with equal values as one range.

Thousands of in-flight records usually share a few states, so a share partition has few ranges.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import compress, count
from typing import NamedTuple


class OffsetRange[V](NamedTuple):
    first: int
    end: int
    """The offset after the last one."""
    value: V


class OffsetRanges[V]:
    """Covers all offsets from `start` up to, but not including, `end`."""

    __slots__ = ("_end", "_firsts", "_values")

    def __init__(self, start: int) -> None:
        self._firsts: list[int] = []
        """The first offset of each range, in ascending order."""
        self._values: list[V] = []
        self._end = start

    @property
    def start(self) -> int:
        return self._firsts[0] if self._firsts else self._end

    @property
    def end(self) -> int:
        return self._end

    def __len__(self) -> int:
        """Returns the number of ranges."""
        return len(self._firsts)

    def between(self, first: int, end: int) -> Iterator[OffsetRange[V]]:
        """Yields the ranges from `first` up to `end`, clipped to these bounds. Do not modify it while iterating."""
        firsts, values = self._firsts, self._values
        start = firsts[0] if firsts else self._end
        if first < start:
            first = start
        if end > self._end:
            end = self._end
        index = bisect_right(firsts, first)
        while first < end:
            range_end = firsts[index] if index < len(firsts) else end
            if range_end > end:
                range_end = end
            yield OffsetRange(first, range_end, values[index - 1])
            first = range_end
            index += 1

    def at(self, offset: int) -> V | None:
        """Returns the value of one offset; None if it is not covered."""
        index = bisect_right(self._firsts, offset)
        return self._values[index - 1] if index and offset < self._end else None

    def __iter__(self) -> Iterator[OffsetRange[V]]:
        return self.between(self.start, self._end)

    def where(self, accepts: Callable[[V], object]) -> Iterator[OffsetRange[V]]:
        """Yields the ranges with certain values. It passes the others five times as fast as a loop over all ranges."""
        firsts = self._firsts
        for index in compress(count(), map(accepts, self._values)):
            end = firsts[index + 1] if index + 1 < len(firsts) else self._end
            yield OffsetRange(firsts[index], end, self._values[index])

    def put(self, first: int, end: int, value: V) -> None:
        """Sets the value of the offsets from `first` up to `end`. The range may extend past the current end."""
        firsts, values = self._firsts, self._values
        assert (firsts[0] if firsts else self._end) <= first <= self._end, f"{first} leaves a gap after {self._end}"
        assert first < end, f"{first} to {end} is empty"
        low, high = bisect_left(firsts, first), bisect_left(firsts, end)
        new_firsts, new_values = [first], [value]
        if end < self._end and (high == len(firsts) or firsts[high] != end):  # the end lies within a range
            if values[high - 1] != value:
                new_firsts.append(end)
                new_values.append(values[high - 1])
        elif high < len(firsts) and values[high] == value:
            high += 1
        if low > 0 and values[low - 1] == value:
            del new_firsts[0], new_values[0]
        firsts[low:high], values[low:high] = new_firsts, new_values
        self._end = max(self._end, end)

    def drop_before(self, offset: int) -> None:
        """Removes all offsets below `offset`, which may lie beyond the end."""
        if offset <= self.start:
            return
        if offset >= self._end:
            self._firsts.clear()
            self._values.clear()
            self._end = offset
            return
        index = bisect_right(self._firsts, offset) - 1
        del self._firsts[:index], self._values[:index]
        self._firsts[0] = offset
