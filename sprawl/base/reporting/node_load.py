"""Describes a broker's recent load, and finds its most expensive producers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from heapq import nlargest
from typing import Final

from sprawl.base.contract.loads import ClientLoad, LoadLimit, NodeLoad
from sprawl.base.reporting.producer_traffic import ProducerCounts

BUSY_SECONDS: Final = 15.0
"""Time over which `NodeLoad.busy` is measured."""
OVERLOADED: Final = 1.0
"""`NodeLoad.full` from which a node is overloaded."""
RELIEVED: Final = 0.8
"""Load below which a broker has spare capacity. An overload ends only here, so that its alert does not flap."""
DISK_LIMITED: Final = 0.5
"""Disk pressure from which the disk is a cause of overload."""
MIN_DISK_BYTES: Final = 2_000_000
"""Bytes per second below which traffic cannot explain a saturated disk."""
_FULL_DISK_PRESSURE: Final = 0.6
_LATE_DISK_PRESSURE: Final = 0.1
"""Replaces `DISK_LIMITED` while responses are late. If readers saturate the disk, few acknowledgments wait for it."""
_CLIENTS_SHOWN: Final = 10


@dataclass(frozen=True, slots=True)
class LoopUse:
    """Recent utilization of the event loop. None means unknown."""

    busy: float | None = None
    cores: float | None = None
    longest_lag: float | None = None
    usual_lag: float | None = None
    """Both in seconds."""
    allowed_cores: float = 1.0
    """Less than one under a CPU limit."""

    @property
    def used(self) -> float | None:
        """Returns the busy fraction, or the used fraction of the CPU limit if that is higher."""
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


def disk_load(pressure: float | None, stored_rate: float, *, is_late: bool) -> float:
    """Returns the load of a broker's disk, where 1 is overloaded.

    Light traffic shares its fsyncs, so a slow disk harms it only if responses exceed the latency target (`is_late`)."""
    load = (pressure or 0.0) / _FULL_DISK_PRESSURE
    return load if is_late else min(load, stored_rate / MIN_DISK_BYTES)


def limiting_resource(use: LoopUse, pressure: float | None, *, is_late: bool) -> LoadLimit:
    """Compares the disk with CPU time rather than busy time, because a blocking write also keeps the loop busy."""
    cpu = (use.cores or 0.0) / use.allowed_cores
    minimum = _LATE_DISK_PRESSURE if is_late else DISK_LIMITED
    is_disk = pressure is not None and pressure >= max(minimum, cpu * _FULL_DISK_PRESSURE)
    return LoadLimit.DISK if is_disk else LoadLimit.CPU


def is_disk_bound(load: NodeLoad) -> bool:
    return load.attribution is not None and load.attribution.limit is LoadLimit.DISK


def is_overloaded(load: NodeLoad) -> bool:
    return load.full is not None and load.full >= OVERLOADED
