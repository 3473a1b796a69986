"""Tracks the unfinished records of each key in order, for share groups with `share.key.order.mode`.

Records are identified by offset, and keys by a 32-bit hash. Different keys with the same hash wait for each other,
which is harmless.

The first unfinished records of a key form its *chain*, and take about 150 bytes each. Once many records are waiting,
further ones go to the key's *backlog*, which takes 16 bytes per run of consecutive offsets, and refills the chain.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush
from typing import Final
from zlib import crc32

from sprawl_protocol.primitives import INT64_MAX

CROWDED: Final = 10_000
"""Waiting records in chains, beyond which further ones go to backlogs. Refills may double this number."""
_MIN_CHAIN_LENGTH: Final = 2
"""Minimum length of a chain with a backlog, so that the chain alone shows that records wait."""
_REFILL_LENGTH: Final = 500
"""Length up to which a chain is refilled: Java's `max.poll.records`, for `share.key.order.mode=batch`."""


def hashes_of(keys: Iterable[bytes | None]) -> list[int | None]:
    """Hashes the keys. Records with a null key never wait, but an empty key counts as a key."""
    return [None if key is None else crc32(key) for key in keys]


class KeyBacklog:
    """The offsets of one key's waiting records, stored as runs in ascending order."""

    __slots__ = ("_bounds", "records")

    def __init__(self) -> None:
        self._bounds = array("q")
        """The first offset and the end of each run."""
        self.records = 0

    def runs(self) -> Iterator[tuple[int, int]]:
        return zip(self._bounds[::2], self._bounds[1::2], strict=True)

    @property
    def run_count(self) -> int:
        return len(self._bounds) // 2

    def append(self, offset: int) -> bool:
        """Appends an offset, and returns True if it begins a new run."""
        bounds = self._bounds
        self.records += 1
        if bounds and bounds[-1] == offset:
            bounds[-1] += 1
            return False
        bounds.extend((offset, offset + 1))
        return True

    def take(self, count: int, until: int) -> list[tuple[int, int]]:
        """Removes the first offsets below `until`, at most `count` of them. Returns their runs."""
        bounds = self._bounds
        runs: list[tuple[int, int]] = []
        at = 0
        while count and at < len(bounds) and bounds[at] < until:
            first = bounds[at]
            end = bounds[at] = min(bounds[at + 1], first + count, until)
            runs.append((first, end))
            count -= end - first
            self.records -= end - first
            if end == bounds[at + 1]:
                at += 2
        del bounds[:at]
        return runs


class KeyOrder:
    """The unfinished records of each key. `in`, iteration and lookups by offset exclude records in backlogs."""

    __slots__ = ("_backlogged", "_backlogs", "_chains", "_keys", "_refilled", "backlog_runs", "waiting")

    def __init__(self) -> None:
        self._keys: dict[int, int | None] = {}
        """The key of each record. They are in the order of their offsets, except for those in `_refilled`."""
        self._refilled: list[int] = []
        """A heap of the records that came from backlogs. Some of them are finished."""
        self._chains: dict[int, list[int]] = {}
        self._backlogs: dict[int, KeyBacklog] = {}
        """No backlog is empty."""
        self._backlogged = 0
        """Number of records in all backlogs."""
        self.backlog_runs = 0
        self.waiting = 0
        """Number of records that wait for an earlier record with their key."""

    def __len__(self) -> int:
        """Returns the number of all unfinished records."""
        return len(self._keys) + self._backlogged

    def __contains__(self, offset: int) -> bool:
        return offset in self._keys

    def __iter__(self) -> Iterator[int]:
        """Yields the records in no order."""
        return iter(self._keys)

    @property
    def is_crowded(self) -> bool:
        return self.waiting >= CROWDED

    def oldest(self, default: int) -> int:
        """Returns the first unfinished record, or `default` if there is none."""
        refilled = self._refilled
        while refilled and refilled[0] not in self._keys:
            heappop(refilled)
        first = next(iter(self._keys), default)
        return min(first, refilled[0]) if refilled else first

    def waiting_records(self) -> list[int]:
        """Returns the waiting records of all chains, in no order."""
        return [offset for chain in self._chains.values() for offset in chain[1:]]

    def runs_in_backlogs(self) -> list[tuple[int, int]]:
        """Returns the first offset and the end of each run, in no order."""
        return [run for backlog in self._backlogs.values() for run in backlog.runs()]

    def busiest(self) -> int | None:
        """Returns the first record of the key for which most records wait."""
        return max((chain[0] for chain in self._chains.values()), key=self.waiting_for, default=None)

    def waiting_for(self, first: int) -> int:
        """Returns the number of records that wait for the first one of a key."""
        key = self._keys.get(first)
        if key is None:
            return 0
        backlog = self._backlogs.get(key)
        return len(self._chains[key]) - 1 + (0 if backlog is None else backlog.records)

    def key_of(self, offset: int) -> int | None:
        return self._keys.get(offset)

    def first_of(self, key: int) -> int | None:
        """Returns the first unfinished record of a key."""
        chain = self._chains.get(key)
        return chain[0] if chain else None

    def chain_of(self, offset: int) -> Sequence[int]:
        """Returns the chain of this record's key, which is empty for a record without a key."""
        key = self._keys.get(offset)
        return () if key is None else self._chains[key]

    def is_waiting(self, offset: int) -> bool:
        chain = self.chain_of(offset)
        return bool(chain) and chain[0] != offset

    def earlier(self, offset: int) -> int | None:
        """Returns the previous unfinished record with the same key."""
        chain = self.chain_of(offset)
        index = bisect_left(chain, offset)
        return chain[index - 1] if index else None

    def add(self, first: int, keys: Sequence[int | None]) -> list[int]:
        """Adds consecutive records after all others. Returns those that are the first of their keys."""
        known, chains, backlogs = self._keys, self._chains, self._backlogs
        free: list[int] = []
        room = CROWDED - (self.waiting - self._backlogged)
        for offset, key in enumerate(keys, first):
            if key is None:
                free.append(offset)
            elif (chain := chains.get(key)) is None:
                chains[key] = [offset]
                free.append(offset)
            elif key in backlogs or (room <= 0 and len(chain) >= _MIN_CHAIN_LENGTH):
                if key not in backlogs:
                    backlogs[key] = KeyBacklog()
                self.backlog_runs += backlogs[key].append(offset)
                self._backlogged += 1
                continue
            else:
                chain.append(offset)
                room -= 1
            known[offset] = key
        self.waiting += len(keys) - len(free)
        return free

    def move_backlog_to_chain(self, key: int) -> None:
        """Moves the whole backlog of a key to its chain."""
        if key in self._backlogs:
            self._refill(key, self._backlogs[key].records)

    def drop_backlogs(self, until: int, key: int | None = None) -> list[tuple[int, int]]:
        """Removes the records below `until` from the backlog of a key, or from all backlogs. Returns their runs."""
        keys = list(self._backlogs) if key is None else self._backlogs.keys() & {key}
        runs = [run for key in keys for run in self._take(key, self._backlogs[key].records, until)]
        self.waiting -= sum(end - first for first, end in runs)
        return runs

    def remove(self, offsets: Iterable[int]) -> list[int]:
        """Removes finished records. Returns the records that have become the first of their keys."""
        known, chains = self._keys, self._chains
        freed: list[int] = []
        for offset in offsets:
            key = known.pop(offset, None)
            if key is None:
                continue
            chain = chains[key]
            if key in self._backlogs:
                room = 2 * CROWDED - (self.waiting - self._backlogged)
                self._refill(
                    key, max(min(_REFILL_LENGTH + 1 - len(chain), room), _MIN_CHAIN_LENGTH + 1 - len(chain), 0)
                )
            if len(chain) == 1:
                del chains[key]
                continue
            self.waiting -= 1
            if chain[0] == offset:
                del chain[0]
                freed.append(chain[0])
            else:
                chain.remove(offset)
        if len(self._refilled) > 2 * len(known):
            self._refilled = sorted(offset for offset in self._refilled if offset in known)
        return [offset for offset in freed if offset in known]

    def _refill(self, key: int, count: int) -> None:
        chain = self._chains[key]
        for first, end in self._take(key, count, INT64_MAX):
            for offset in range(first, end):
                self._keys[offset] = key
                chain.append(offset)
                heappush(self._refilled, offset)

    def _take(self, key: int, count: int, until: int) -> list[tuple[int, int]]:
        """Removes the first records of a backlog, and returns their runs."""
        backlog = self._backlogs[key]
        self._backlogged -= backlog.records
        self.backlog_runs -= backlog.run_count
        runs = backlog.take(count, until)
        self._backlogged += backlog.records
        self.backlog_runs += backlog.run_count
        if not backlog.records:
            del self._backlogs[key]
        return runs
