"""Knows the unfinished records of each key in their order, for share groups with `share.key.order.mode`.

Records are known by their offsets, and keys by a 32-bit hash. Different keys with the same hash wait for each other,
which is harmless. A record that waits takes about 150 bytes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from zlib import crc32


def hashes_of(keys: Iterable[bytes | None]) -> list[int | None]:
    """Records without a key wait for nobody. An empty key is a key."""
    return [None if key is None else crc32(key) for key in keys]


class KeyOrder:
    __slots__ = ("_chains", "_keys", "waiting")

    def __init__(self) -> None:
        self._keys: dict[int, int | None] = {}
        """The key of each unfinished record, in the order of their offsets."""
        self._chains: dict[int, list[int]] = {}
        """The unfinished records of each key, in their order."""
        self.waiting = 0
        """Number of records that have an unfinished one of their key before them."""

    def __len__(self) -> int:
        """Returns the number of unfinished records."""
        return len(self._keys)

    def __contains__(self, offset: int) -> bool:
        return offset in self._keys

    def __iter__(self) -> Iterator[int]:
        """Yields all unfinished records in their order."""
        return iter(self._keys)

    def waiting_records(self) -> list[int]:
        """Returns the waiting records, in no order."""
        return [offset for chain in self._chains.values() for offset in chain[1:]]

    def longest(self) -> Sequence[int]:
        """Returns the unfinished records of the key that has most of them."""
        return max(self._chains.values(), key=len, default=())

    def key_of(self, offset: int) -> int | None:
        return self._keys.get(offset)

    def first_of(self, key: int) -> int | None:
        """Returns the first unfinished record of a key."""
        chain = self._chains.get(key)
        return chain[0] if chain else None

    def chain_of(self, offset: int) -> Sequence[int]:
        """Returns the unfinished records of the same key; nothing for a record without a key."""
        key = self._keys.get(offset)
        return () if key is None else self._chains[key]

    def is_waiting(self, offset: int) -> bool:
        chain = self.chain_of(offset)
        return bool(chain) and chain[0] != offset

    def earlier(self, offset: int) -> int | None:
        """Returns the record before this one, of the same key."""
        chain = self.chain_of(offset)
        place = bisect_left(chain, offset)
        return chain[place - 1] if place else None

    def add(self, first: int, keys: Sequence[int | None]) -> list[int]:
        """Adds neighbouring records behind all others. Returns those that are the first of their keys."""
        known, chains = self._keys, self._chains
        free: list[int] = []
        for offset, key in enumerate(keys, first):
            known[offset] = key
            if key is None:
                free.append(offset)
            elif (chain := chains.get(key)) is None:
                chains[key] = [offset]
                free.append(offset)
            else:
                chain.append(offset)
        self.waiting += len(keys) - len(free)
        return free

    def remove(self, offsets: Iterable[int]) -> list[int]:
        """Removes records that have ended. Returns those that are the first of their keys now."""
        known, chains = self._keys, self._chains
        freed: list[int] = []
        for offset in offsets:
            key = known.pop(offset, None)
            if key is None:
                continue
            chain = chains[key]
            if len(chain) == 1:
                del chains[key]
                continue
            self.waiting -= 1
            if chain[0] == offset:
                del chain[0]
                freed.append(chain[0])
            else:
                chain.remove(offset)
        return [each for each in freed if each in known]
