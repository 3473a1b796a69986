"""Holds the latest offsets of millions of keys in sorted arrays, at 8 bytes per key besides the key itself.

Keys are compared in full, so there are no collisions. Each key length has its own arrays, because NumPy cannot tell
trailing zero bytes from padding.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

_FEW_KEYS: Final = 12
"""Below this count, single searches are faster than building arrays."""
_MANY_KEYS: Final = 100
"""From this count on, keys are searched together, which overlaps their cache misses and takes a third of the time."""
_BLOCK: Final = 64
_MERGED_AT_ONCE: Final = 65_536
"""Entries that a merge copies in one step, so that it needs no second copy of the table."""


class KeyTable:
    def __init__(self) -> None:
        self._by_length: dict[int, _SortedKeys] = {}
        self.size_bytes = 0

    def update(self, latest: Mapping[bytes, int]) -> None:
        """Adds keys, and replaces the offsets of known ones. It takes up to 0.1 s, so call it in a thread."""
        offsets = np.fromiter(latest.values(), np.int64, len(latest))
        for length, indexes, keys in _grouped_by_length(list(latest)):
            self._by_length.setdefault(length, _SortedKeys(keys.dtype)).update(keys, offsets[indexes])
        self.size_bytes = sum(column.keys.nbytes + column.offsets.nbytes for column in self._by_length.values())

    def offsets_of(self, keys: Sequence[bytes]) -> list[int]:
        """Returns the offset of each key, or -1."""
        if len(keys) < _FEW_KEYS:
            return [self._by_length[len(key)].offset_of(key) if len(key) in self._by_length else -1 for key in keys]
        offsets = np.full(len(keys), -1)
        for length, indexes, some in _grouped_by_length(keys):
            if column := self._by_length.get(length):
                places, is_known = column.find(some)
                offsets[indexes[is_known]] = column.offsets[places[is_known]]
        found: list[int] = offsets.tolist()
        return found


class _SortedKeys:
    """Keys of one length."""

    def __init__(self, dtype: np.dtype[np.bytes_]) -> None:
        self.keys = np.empty(0, dtype)
        self.offsets = np.empty(0, np.int64)
        self._block_starts = self.keys.copy()
        """The first key of each block."""

    def find(self, keys: NDArray[np.bytes_]) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
        """Returns where each key is or belongs, and whether it is there."""
        places = (
            self._search_together(keys) if len(keys) >= _MANY_KEYS and len(self.keys) else self.keys.searchsorted(keys)
        )
        is_known = places < len(self.keys)
        is_known[is_known] = self.keys[places[is_known]] == keys[is_known]
        return places, is_known

    def _search_together(self, keys: NDArray[np.bytes_]) -> NDArray[np.intp]:
        """Equals `searchsorted`. It finds each key's block, and then bisects all blocks in lockstep."""
        places = np.maximum(self._block_starts.searchsorted(keys) - 1, 0) * _BLOCK
        step = _BLOCK
        while step := step // 2:
            places += step * (self.keys.take(places + step, mode="clip") < keys)
        places += self.keys.take(places, mode="clip") < keys
        found: NDArray[np.intp] = np.minimum(places, len(self.keys))
        return found

    def offset_of(self, key: bytes) -> int:
        place = self.keys.searchsorted(np.array(key, self.keys.dtype))
        is_known = place < len(self.keys) and self.keys.item(place) == key.rstrip(b"\0")
        return int(self.offsets[place]) if is_known else -1

    def update(self, keys: NDArray[np.bytes_], offsets: NDArray[np.int64]) -> None:
        """`keys` must be distinct."""
        order = keys.argsort()
        keys = keys[order]
        offsets = offsets[order]
        places, is_known = self.find(keys)
        self.offsets[places[is_known]] = offsets[is_known]
        if not is_known.all():
            _insert(self.keys, places[~is_known], keys[~is_known])
            _insert(self.offsets, places[~is_known], offsets[~is_known])
            self._block_starts = self.keys[::_BLOCK].copy()


def _grouped_by_length(keys: Sequence[bytes]) -> Iterator[tuple[int, NDArray[np.intp], NDArray[np.bytes_]]]:
    """Yields each key length with the indexes of its keys, and those keys."""
    lengths = np.fromiter(map(len, keys), np.intp, len(keys))
    padded = np.array(keys, f"S{max(lengths.max(), 1)}")
    for length in np.bincount(lengths).nonzero()[0].tolist():
        indexes = (lengths == length).nonzero()[0]
        yield length, indexes, padded[indexes].astype(f"S{max(length, 1)}")


def _insert(array: NDArray[Any], places: NDArray[np.intp], values: NDArray[Any]) -> None:
    """Does in place what `np.insert` does. `places` must be ascending."""
    size = len(array)
    array.resize(size + len(values), refcheck=False)  # no view of the array outlives a call
    for start in reversed(range(0, size + 1, _MERGED_AT_ONCE)):
        end = min(start + _MERGED_AT_ONCE, size)
        first, last = places.searchsorted([start, start + _MERGED_AT_ONCE])
        array[start + first : end + last] = np.insert(array[start:end], places[first:last] - start, values[first:last])
