"""Times one load, in the process that makes it."""

from __future__ import annotations

import time
from collections.abc import Sequence

from tools.harness.server import exact_cpu_seconds, family, memory_bytes


class Meter:
    """A stopwatch that reads the broker's CPU time and memory too."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._pids = pids

    def start(self) -> None:
        self._cpu, self._started = self._cpu_seconds(), time.perf_counter()

    def stop(self, records: int, size: int) -> dict[str, float]:
        seconds = time.perf_counter() - self._started
        processes = family(*self._pids)
        return {
            "seconds": seconds,
            "records": records,
            "bytes": records * size,
            "broker_cpu": self._cpu_seconds() - self._cpu,
            "broker_memory": memory_bytes(processes),
        }

    def _cpu_seconds(self) -> float:
        return sum(exact_cpu_seconds(process.pid) for process in family(*self._pids))


def percentiles(times: list[float]) -> dict[str, float]:
    """`times`: in seconds."""
    ascending = sorted(times)
    count = len(ascending)
    return {"p50_ms": ascending[count // 2] * 1000, "p99_ms": ascending[count * 99 // 100] * 1000}
