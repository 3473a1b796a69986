"""Random traffic for the cost model."""

from __future__ import annotations

from sprawl.intelligence.load.meter import PartitionTraffic

MINUTE = 29_000_000
NODES = (1, 2, 3)


def traffic(batches: float, size: int, readers: int = 1) -> PartitionTraffic:
    """Returns a minute of one partition with two followers."""
    count = round(60 * batches)
    return PartitionTraffic(count * size, count * size * (readers + 2), count, count * (readers + 2))
