"""Derives a group's session and rebalance timeouts from its heartbeat interval."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class GroupTimes:
    beat: float
    """The average heartbeat interval, in seconds."""

    @property
    def session_ms(self) -> int:
        return max(6000, int(3000 * self.beat))

    @property
    def rebalance_ms(self) -> int:
        return max(4000, int(2000 * self.beat))
