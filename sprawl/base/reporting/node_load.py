"""Describes a broker's recent load, and finds its most expensive producers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from heapq import nlargest
from typing import Final

from sprawl.base.contract.loads import ClientLoad, NodeLoad
from sprawl.base.reporting.fullness import FULL_BUSY
from sprawl.base.reporting.producer_traffic import ProducerCounts

BUSY_SECONDS: Final = 15.0
"""Time over which `NodeLoad.busy` is measured."""
OVERLOADED: Final = 1.0
"""`NodeLoad.full` from which a node is overloaded."""
_CLIENTS_SHOWN: Final = 10
_SMALL_BATCH_BYTES: Final = 8192
"""Half of Java's `batch.size`. A larger batch gains little from more time."""
_SECONDS_PER_BYTE: Final = 2.2e-9
"""CPU time for records in large batches."""
_NOTABLE_PART: Final = 0.1
"""Part of the node's CPU time from which small batches are worth the advice. The estimate is rough, and low."""
_ALIKE_PART: Final = 0.1
"""Part of the costliest producer's cost from which another one is worth the same advice."""


@dataclass(frozen=True, slots=True)
class LoopUse:
    """The event loop in the last seconds; None: unknown."""

    busy: float | None = None
    cores: float | None = None
    longest_lag: float | None = None
    usual_lag: float | None = None
    """Both in seconds."""
    allowed_cores: float = 1.0
    """Less than one under a CPU limit."""

    @property
    def used(self) -> float | None:
        """Returns the busy part, or the used part of the CPU limit if that is more."""
        if self.busy is None or self.cores is None:
            return self.busy
        return max(self.busy, min(self.cores / self.allowed_cores, 1.0))


def costliest(producers: Sequence[ProducerCounts], seconds: float) -> list[ClientLoad]:
    total = sum(counts.cost for counts in producers)
    return [
        ClientLoad(
            client_id=counts.client_id,
            principal=counts.principal,
            host=counts.host,
            cost=round(counts.cost / total, 4),
            batches_per_second=round(counts.batches / seconds, 1),
            bytes_per_second=round(counts.size / seconds, 1),
            batch_bytes=round(counts.size / max(counts.batches, 1), 1),
            batch_records=round(counts.records / max(counts.batches, 1), 1),
        )
        for counts in nlargest(_CLIENTS_SHOWN, producers, key=lambda counts: counts.cost)
    ]


def percentile_ms(seconds: Sequence[float], percent: int) -> float | None:
    return round(sorted(seconds)[len(seconds) * percent // 100] * 1000, 2) if seconds else None


@dataclass(frozen=True, slots=True)
class SmallBatches:
    """Producers whose small batches take a notable part of a node's time."""

    costliest: ClientLoad
    clients: int
    """Number of producers with small batches that cost at least `_ALIKE_PART` of the costliest one."""

    @classmethod
    def among(cls, producers: Sequence[ProducerCounts], seconds: float, cores: float | None) -> SmallBatches | None:
        small = [counts for counts in producers if counts.size < _SMALL_BATCH_BYTES * counts.batches]
        named = [counts for counts in small if counts.client_id is not None]
        cost = sum(counts.cost for counts in small)
        if not named or cost < sum(counts.cost for counts in producers) / 2:
            return None
        if cost * _SECONDS_PER_BYTE < _NOTABLE_PART * seconds * (1.0 if cores is None else cores):
            return None
        maximum = max(counts.cost for counts in named)
        return cls(costliest(named, seconds)[0], sum(counts.cost >= _ALIKE_PART * maximum for counts in named))


def is_overloaded(load: NodeLoad) -> bool:
    """Judges a node by its fullness. A node of version 0.3.0 or earlier tells only its busy time."""
    return (load.busy or 0.0) >= FULL_BUSY if load.full is None else load.full >= OVERLOADED
