"""Measures a broker's load for its gossip digest.

Rates are the difference between two samples, so a rate is unknown at the first sample, and whenever the system does not
report its counter. The class does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from heapq import nlargest

from sprawl.cluster.gossip.digest import MAX_PARTITIONS, Digest, HotPartition
from sprawl.cluster.metadata.image import TopicIdPartition


@dataclass(frozen=True, slots=True)
class ProcessCounts:
    """Counters of a process since its start; None if the system does not report a value."""

    cpu_seconds: float | None = None
    net_in: float | None = None
    net_out: float | None = None
    """Bytes of the whole machine, without its loopback."""
    disk_written: float | None = None
    """Bytes."""
    loop_lag: float | None = None
    """Seconds; the longest lag since the last measurement."""


class LoadMeter:
    def __init__(self) -> None:
        self._counts = ProcessCounts()
        self._sizes: Mapping[TopicIdPartition, int] = {}
        self._at: float | None = None

    def measure(
        self,
        now: float,
        counts: ProcessCounts,
        disk_free: float | None,
        partitions: Iterable[tuple[TopicIdPartition, int]],
    ) -> Digest:
        """Returns the load since the previous call.

        `partitions` are those led by this node, with the sizes of their logs in bytes.
        """
        before, sizes_before = self._counts, self._sizes
        seconds = None if self._at is None or now <= self._at else now - self._at
        self._counts, self._sizes, self._at = counts, dict(partitions), now
        return Digest(
            cpu=_rate(before.cpu_seconds, counts.cpu_seconds, seconds),
            net_in=_rate(before.net_in, counts.net_in, seconds),
            net_out=_rate(before.net_out, counts.net_out, seconds),
            disk_free=disk_free,
            disk_write=_rate(before.disk_written, counts.disk_written, seconds),
            loop_lag_ms=None if counts.loop_lag is None else counts.loop_lag * 1000,
            hottest=() if seconds is None else _hottest(sizes_before, self._sizes, seconds),
        )


def _rate(before: float | None, after: float | None, seconds: float | None) -> float | None:
    if before is None or after is None or seconds is None:
        return None
    return max(0.0, after - before) / seconds


def _hottest(
    before: Mapping[TopicIdPartition, int], after: Mapping[TopicIdPartition, int], seconds: float
) -> tuple[HotPartition, ...]:
    """Returns the fastest-growing partitions, ignoring new ones and logs that shrank through truncation."""
    grown = ((size - before[key], key) for key, size in after.items() if size > before.get(key, size))
    return tuple(HotPartition(*key, growth / seconds) for growth, key in nlargest(MAX_PARTITIONS, grown))
