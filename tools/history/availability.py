"""Judges availability during a lasting fault, from the times at which probes succeeded.

While a majority of the voters and `min.insync.replicas` in-sync replicas of a partition reach each other and the
client, that partition must accept writes and commits within 30 s, and keep doing so.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from typing import Final

RECOVERY_SECONDS: Final = 30.0
STALL_SECONDS: Final = 5.0
"""The time without a success that counts as a stall. A probe tries once a second, and waits for at most 3 s."""


@dataclass(frozen=True, slots=True)
class ProbeStall:
    probe: str
    start: float
    end: float
    """Both times are in seconds since the fault began."""

    def __str__(self) -> str:
        return f"{self.probe} stalled from {self.start:.0f} to {self.end:.0f} s"


class Availability:
    def __init__(self) -> None:
        self._successes: dict[str, list[float]] = {}

    def expect(self, probe: str) -> None:
        """Registers a probe, so that it counts even if it never succeeds."""
        self._successes.setdefault(probe, [])

    def record_success(self, probe: str, now: float) -> None:
        self._successes[probe].append(now)

    def stalls(self, fault_start: float, fault_end: float) -> list[ProbeStall]:
        assert self._successes, "no probe ran"
        return [
            ProbeStall(probe, before - fault_start, after - fault_start)
            for probe, times in self._successes.items()
            for before, after in pairwise([fault_start, *(t for t in times if fault_start < t < fault_end), fault_end])
            if after - before > STALL_SECONDS
        ]

    def violations(self, fault_start: float, fault_end: float, within: float = RECOVERY_SECONDS) -> list[ProbeStall]:
        """Returns the stalls that last beyond the first `within` seconds of the fault."""
        assert fault_end - fault_start > within + STALL_SECONDS, "the fault is too short to reveal a violation"
        return [stall for stall in self.stalls(fault_start, fault_end) if stall.end > within]
