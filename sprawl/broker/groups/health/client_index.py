"""Indexes the client counters and fetch positions of all brokers by group. A client is its ID and host."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Final

from sprawl.base.contract.client_facts import LONGEST_NAME, ClientFactKind, ClientName, CountedFact, FetchPosition

_LIVE_SECONDS: Final = 60.0


class ClientIndex:
    def __init__(self) -> None:
        self._facts: defaultdict[ClientName | str | None, list[CountedFact]] = defaultdict(list)
        self._positions: defaultdict[tuple[ClientName, str], dict[tuple[str, int], FetchPosition]] = defaultdict(dict)

    def add_fact(self, entry: CountedFact) -> None:
        self._facts[entry.fact.group or entry.fact.client].append(entry)

    def add_position(self, position: FetchPosition) -> None:
        _merge_position(self._positions[position.client, position.topic], position)

    def counters(self, group: str, clients: Collection[ClientName]) -> list[CountedFact]:
        """Returns a group's counters, omitting unrelated clients that were denied access to it.

        A denied consumer cannot report its new host.
        """
        if not self._facts:
            return []
        entries = [entry for client in clients for entry in self._facts.get(client, ())]
        for entry in self._facts.get(group[:LONGEST_NAME], ()):
            denied = entry.fact.client if entry.fact.kind is ClientFactKind.DENIED else None
            if denied is None or any(client.id == denied.id for client in clients):
                entries.append(entry)
        return entries

    def positions(self, topics: Iterable[str], clients: Collection[ClientName]) -> dict[tuple[str, int], FetchPosition]:
        positions: dict[tuple[str, int], FetchPosition] = {}
        for topic in topics:
            for client in clients:
                for position in self._positions.get((client, topic), {}).values():
                    _merge_position(positions, position)
        return positions


def _merge_position(positions: dict[tuple[str, int], FetchPosition], position: FetchPosition) -> None:
    """Keeps the lowest position of live sessions, or else the latest one, because sessions outlive their clients."""
    key = position.topic, position.partition
    current = positions.setdefault(key, position)
    if current is not position and _rank(position) < _rank(current):
        positions[key] = position


def _rank(position: FetchPosition) -> tuple[float, int]:
    return max(position.idle_seconds, _LIVE_SECONDS), position.offset
