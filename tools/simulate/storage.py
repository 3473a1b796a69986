"""The settings of storage in a world, and a compacted topic whose keys are mostly distinct.

With few keys, compaction leaves almost nothing. A log that loses the end of a compacted segment then still has the
newest record of each key. With mostly distinct keys, every lost record shows.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass
from typing import Final

from sprawl.config.topics import Durability
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, Seen, SimulatedProducer, create, read_whole
from tools.simulate.faults import FaultKind
from tools.simulated_runtime import SimulatedRuntime

TOPIC: Final = "profiles"
_DURABILITIES: Final = {Durability.FSYNC: 8, Durability.DISK: 1, Durability.MEMORY: 1}
"""Weights."""
_SEGMENT_BYTES: Final = (None, None, 2_000, 4_000)
_COMPACTED: Final = 0.5
"""Share of the worlds."""
_REPEATED_KEYS: Final = (0.1, 0.1, 0.9)
_SETTLING: Final = 120.0
_LOSES_UNSYNCED_DATA: Final = frozenset(
    {
        FaultKind.CRASH,
        FaultKind.BLACKOUT,
        FaultKind.DOMINO,
        FaultKind.VOTERS,
        FaultKind.FAILING_SYNC,
        FaultKind.MACHINE_CRASH,
    }
)
_LOSES_MEMORY: Final = _LOSES_UNSYNCED_DATA | {
    FaultKind.KILL,
    FaultKind.RIVALS,
    FaultKind.SUCCESSION,
    FaultKind.FAILING_APPEND,
    FaultKind.CORRUPTION,
    FaultKind.CACHES_LOST,
}


@dataclass(frozen=True, slots=True)
class WorldStorage:
    durability: Durability = Durability.FSYNC
    segment_bytes: int | None = None
    """Size of the segments of the clients' topics; None for the default."""
    repeated_keys: float | None = None
    """Share of the records of the compacted topic that have an earlier key; None if there is no such topic."""

    @classmethod
    def drawn(cls, rng: random.Random, *, always_syncs: bool) -> WorldStorage:
        (durability,) = rng.choices(list(_DURABILITIES), list(_DURABILITIES.values()))
        return cls(
            Durability.FSYNC if always_syncs else durability,
            rng.choice(_SEGMENT_BYTES),
            rng.choice(_REPEATED_KEYS) if rng.random() < _COMPACTED else None,
        )

    @property
    def broken_by(self) -> frozenset[FaultKind]:
        """Returns the faults that the durability does not promise to survive."""
        return {Durability.DISK: _LOSES_UNSYNCED_DATA, Durability.MEMORY: _LOSES_MEMORY}.get(
            self.durability, frozenset()
        )

    @property
    def topic_settings(self) -> dict[str, str]:
        size = {} if self.segment_bytes is None else {"internal.segment.bytes": str(self.segment_bytes)}
        return {"sprawl.durability": self.durability.value, **size}


class _ProfileProducer(SimulatedProducer):
    repeated_keys = 0.0

    def key_of(self, value: int) -> bytes:
        rng = random.Random(value)
        return b"%d" % (value - rng.randint(1, 5) if rng.random() < self.repeated_keys else value)


class CompactedTopic:
    def __init__(self, runtime: SimulatedRuntime, names: list[str], pause: float, storage: WorldStorage) -> None:
        """`pause`: seconds between two records."""
        self._links = ClientLinks(runtime, names)
        self._settings = {
            "internal.segment.bytes": "1000",
            **storage.topic_settings,
            "cleanup.policy": "compact",
            "min.cleanable.dirty.ratio": "0.01",
        }
        self._seen = Seen()
        self._producer = _ProfileProducer(runtime, names, 0, self._seen, topic=TOPIC, pause=pause)
        self._producer.repeated_keys = storage.repeated_keys or 0.0

    async def run(self) -> None:
        await create(self._links, partitions=1, replicas=3, min_isr=2, topic=TOPIC, settings=self._settings)
        await self._producer.run()

    async def settle(self) -> None:
        """Reads the topic once all is well. Raises `HistoryError`."""
        acknowledged = self._seen.acknowledged
        end = max(acknowledged.values(), default=-1) + 1
        try:
            async with asyncio.timeout(_SETTLING):
                stored = await read_whole(self._links, 0, end, topic=TOPIC)
        except TimeoutError:
            raise HistoryError(f"{TOPIC} does not reach its acknowledged end {end}") from None
        if moved := [value for offset, value in stored if acknowledged.get(value, -1) not in (-1, offset)]:
            raise HistoryError(f"{TOPIC}: the records {moved} are not at their acknowledged offsets")
        key_of = self._producer.key_of
        newest = {key_of(value): value for _, value in stored}
        if lost := [value for value in acknowledged if newest.get(key_of(value), -1) < value]:
            raise HistoryError(f"{TOPIC}: the records {lost} are lost, and no later ones have their keys")
