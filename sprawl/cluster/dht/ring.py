"""The ring, which ranks the brokers for each partition by weighted rendezvous hashing over a table of slots.

Partition p maps to slot `hash(topic id) + p`, so a topic uses every slot once before it reuses any. A broker's score
for a slot is -weight / ln(u), where u in (0, 1) is drawn from the SHAKE-128 of its ID. Adding or removing a broker
therefore does not change the order of the others.

The ring ignores load, racks and hosts, which `dht.py` handles. It has no randomness, clock or I/O. Rankings are
computed on first use and cached.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b, shake_128
from math import log
from typing import Final
from uuid import UUID

SLOTS: Final = 16_384
_SLOTS_PER_BLOCK: Final = 64  # slots whose random words come from one SHAKE-128
_RANKING_DEPTH: Final = 32  # nodes kept per order; if all of them are full, the emptiest node is chosen
_WORD_RANGE: Final = 2.0**32


@dataclass(frozen=True, slots=True)
class Candidate:
    """A broker that can host replicas in proportion to `weight`. A broker with weight 0 is drained."""

    id: int
    weight: float
    host: str
    rack: str
    ramp: float = 1.0
    """The ratio of `weight` to the broker's full weight. It is below 1 while a new broker ramps up."""


class Ring:
    """Identifies brokers by their index in `candidates`, which is sorted by broker ID."""

    def __init__(self, candidates: Sequence[Candidate]) -> None:
        self.candidates: Final = tuple(sorted(candidates, key=lambda candidate: candidate.id))
        self._weights: Final = [candidate.weight for candidate in self.candidates]
        self._has_equal_weights: Final = len(set(self._weights)) <= 1
        self._orders: dict[int, array[int]] = {}
        self._block = -1
        self._rows: list[tuple[int, ...]] = []

    def order(self, slot: int) -> array[int]:
        """Returns the top `_RANKING_DEPTH` brokers for `slot`, best first."""
        ranking = self._orders.get(slot)
        if ranking is None:
            keys = self._sort_keys(slot)
            ranking = array("H", sorted(range(len(keys)), key=keys.__getitem__)[:_RANKING_DEPTH])
            self._orders[slot] = ranking
        return ranking

    def preferred_slots(self, node: int, slots: Iterable[int]) -> list[int]:
        """Returns the slots ordered by the broker's hash score, best first."""
        node_id = self.candidates[node].id
        draws = {block: _hash_words(node_id, block) for block in sorted({slot // _SLOTS_PER_BLOCK for slot in slots})}
        return sorted(slots, key=lambda slot: draws[slot // _SLOTS_PER_BLOCK][slot % _SLOTS_PER_BLOCK], reverse=True)

    def _sort_keys(self, slot: int) -> Sequence[float]:
        """Returns sort keys, smallest first: -ln(u) / weight, or -u if all weights are equal."""
        block, position = divmod(slot, _SLOTS_PER_BLOCK)
        if block != self._block:
            columns = [_hash_words(candidate.id, block) for candidate in self.candidates]
            self._rows = list(zip(*columns, strict=True))
            self._block = block

        row = self._rows[position]
        if self._has_equal_weights:
            return [-word for word in row]
        return [-log((word + 0.5) / _WORD_RANGE) / weight for word, weight in zip(row, self._weights, strict=True)]


@lru_cache(maxsize=4)
def ring_of(candidates: tuple[Candidate, ...]) -> Ring:
    """Returns the ring of the brokers with a positive weight. Recent memberships are cached."""
    return Ring([candidate for candidate in candidates if candidate.weight > 0])


def first_slot(topic_id: UUID) -> int:
    """Returns the slot of partition 0. Partition p is p slots further."""
    return int.from_bytes(blake2b(topic_id.bytes, digest_size=8).digest(), "big") % SLOTS


def _hash_words(node_id: int, block: int) -> array[int]:
    """Returns a broker's random words for the slots of one block."""
    seed = node_id.to_bytes(8, "big", signed=True) + block.to_bytes(8, "big")
    words = array("I", shake_128(seed).digest(4 * _SLOTS_PER_BLOCK))
    if sys.byteorder == "big":
        words.byteswap()
    return words
