"""The time for which a demoted broker must be healthy before it is restored. Each relapse doubles it."""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from sprawl.base.runtime.pauses import backoff_delay

FIRST_PROBATION: Final = 30.0
LONGEST_PROBATION: Final = 300.0
_RELAPSE_WINDOW_SECONDS: Final = 3600.0


class Probation:
    def __init__(self) -> None:
        self.demoted: frozenset[int] = frozenset()
        self._recoveries: dict[int, tuple[int, float]] = {}
        """The number of each broker's recent recoveries, and the time of the last one."""

    def observe(self, demoted: Set[int], now: float) -> None:
        """Records which brokers are demoted now."""
        for node in self.demoted - demoted:
            self._recoveries[node] = self._recoveries.get(node, (0, now))[0] + 1, now
        self.demoted = frozenset(demoted)
        self._recoveries = {
            node: (count, last)
            for node, (count, last) in self._recoveries.items()
            if node in demoted or now - last < _RELAPSE_WINDOW_SECONDS
        }

    def seconds(self, node: int) -> float:
        relapses, _ = self._recoveries.get(node, (0, 0.0))
        return backoff_delay(relapses, FIRST_PROBATION, LONGEST_PROBATION)
