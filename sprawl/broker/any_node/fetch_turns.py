"""Shares throughput fairly among the partitions of a lagging consumer, whichever broker leads them (deficit round
robin).

With direct routing, each partition sends up to `partition_max_bytes` per fetch. Here, local records are always
available, while other leaders send pieces of limited size. A response therefore waits for those pieces, and a broker
that is ahead skips its turn.

A consumer waits for this only as long as it has itself paused between fetches, so a slow or unresponsive leader does
not delay a fast consumer. This module has no clock and no I/O.
"""

from __future__ import annotations

from typing import Final

_FIRST_ALLOWANCE: Final = 1.0
"""Seconds. librdkafka fills its queue before it pauses for the first time."""
_MAX_ALLOWANCE: Final = 2.0
_FAIR_LEAD: Final = 0.5
_MAX_LEAD: Final = 2.0


class FetchTurns:
    def __init__(self) -> None:
        self.allowance = _FIRST_ALLOWANCE
        """Seconds for which responses may still wait for the turn of other leaders."""
        self._leads: dict[int, float] = {}
        """Number of turns by which each broker's partitions are ahead of the least served leader with a backlog."""

    def record_pause(self, seconds: float) -> None:
        self.allowance = min(self.allowance + seconds, _MAX_ALLOWANCE)

    def record_wait(self, seconds: float) -> None:
        self.allowance = max(self.allowance - seconds, 0.0)

    def mark_served(self, turns: dict[int, float], behind: list[int]) -> None:
        """Updates how far each leader is ahead of the least served one.

        `turns` has each node's mean over its partitions with a backlog. `behind` lists the leaders with a backlog.
        """
        for node, served in turns.items():
            self._leads[node] = self._leads.get(node, 0.0) + served
        minimum = self._minimum(behind)
        self._leads = {node: min(lead - minimum, _MAX_LEAD) for node, lead in self._leads.items() if lead > minimum}

    def ahead_of(self, behind: list[int]) -> list[int]:
        """Returns the brokers that must skip their turn."""
        minimum = self._minimum(behind)
        return [node for node, lead in self._leads.items() if lead - minimum > _FAIR_LEAD]

    def _minimum(self, nodes: list[int]) -> float:
        return min(self._leads.get(node, 0.0) for node in nodes)
