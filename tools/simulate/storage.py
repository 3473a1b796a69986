"""The storage settings of a world, and the faults that each durability level survives."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.topics import Durability
from tools.simulate.faults import FaultKind

_DURABILITIES: Final = {Durability.FSYNC: 8, Durability.DISK: 1, Durability.MEMORY: 1}
"""The weights with which durability levels are drawn."""
_SEGMENT_BYTES: Final = (None, None, 2_000, 4_000)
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

    @classmethod
    def drawn(cls, rng: random.Random, *, always_syncs: bool) -> WorldStorage:
        (durability,) = rng.choices(list(_DURABILITIES), list(_DURABILITIES.values()))
        return cls(
            Durability.FSYNC if always_syncs else durability,
            rng.choice(_SEGMENT_BYTES),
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
