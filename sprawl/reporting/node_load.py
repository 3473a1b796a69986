"""Describes the recent load of a node, and finds the producers that cost it most."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from heapq import nlargest
from typing import Final

from sprawl.reporting.producer_traffic import ProducerCounts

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


@dataclass(frozen=True, slots=True)
class ClientLoad:
    client_id: str | None
    """None: all clients that were too many to count one by one."""
    principal: str
    host: str
    cost: float
    """Estimated part of the work that all producers give the node."""
    batches_per_second: float
    bytes_per_second: float
    batch_bytes: float
    batch_records: float
    """Both are means."""


@dataclass(frozen=True, slots=True)
class NodeLoad:
    """None: unknown. For latencies: there was no such request."""

    busy: float | None = None
    """Part of the time in which the event loop did not wait for events."""
    cores: float | None = None
    """Part of a core that the event loop has used."""
    batches_per_second: float = 0.0
    records_per_second: float = 0.0
    bytes_per_second: float = 0.0
    produce_p50_ms: float | None = None
    produce_p99_ms: float | None = None
    commit_p99_ms: float | None = None
    loop_lag_ms: float | None = None
    clients: Sequence[ClientLoad] = ()
    """The costliest producers first."""
    compiled: bool | None = None
    """True if the node runs the compiled data path."""
    wait_ms: float | None = None
    """Mean time from the arrival of a Produce request to its start."""
    full: float | None = None
    """The node's traffic as a part of the most that it serves within `within_ms`."""
    highest_records_per_second: float | None = None
    within_ms: int | None = None


def costliest(producers: Sequence[ProducerCounts], seconds: float) -> list[ClientLoad]:
    total = sum(counts.cost for counts in producers)
    return [
        ClientLoad(
            counts.client_id,
            counts.principal,
            counts.host,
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
        most = max(counts.cost for counts in named)
        return cls(costliest(named, seconds)[0], sum(counts.cost >= _ALIKE_PART * most for counts in named))


