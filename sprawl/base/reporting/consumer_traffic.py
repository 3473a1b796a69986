"""Counts the bytes that each consumer fetches from each partition.

Counts are per connection, because independent groups often share a default client ID. Added up, three groups that keep
up would look like one consumer that reads three times as fast as producers write.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from sprawl.base.contract.client_facts import HTTP_CLIENT_ID, LONGEST_NAME
from sprawl.base.reporting.producer_traffic import ConnectedClient

_MAX_CONSUMERS: Final = 10_000
"""Connections per period. Further ones count only toward their partitions."""
_CATCH_UP_RATIO: Final = 1.5


def catch_up_bytes(read: float, written: float) -> float:
    """Returns the bytes by which one consumer outruns a partition's writes, or 0 if it only keeps up with them."""
    return read - written if read > _CATCH_UP_RATIO * written else 0.0


def reader_id(client: ConnectedClient) -> int:
    """Returns the connection. Each HTTP request has its own, so HTTP readers are identified by user and host."""
    return hash((client.principal, client.client_host)) if client.client_id == HTTP_CLIENT_ID else client.connection_id


@dataclass(slots=True)
class ConsumerCounts:
    client_id: str
    principal: str
    host: str
    reads: int = 0
    sizes: dict[tuple[str, int], int] = field(default_factory=dict)
    """Bytes by topic and partition."""


class ConsumerTraffic:
    def __init__(self) -> None:
        self._counts: dict[tuple[int, str], ConsumerCounts] = {}
        self.is_collected = False
        """True once something calls `end_period` regularly. A broker without `--http` counts nothing."""

    def fetched(self, client: ConnectedClient, topic: str, partition: int, size: int, is_new_read: bool) -> None:
        key = (reader_id(client), client.client_id[:LONGEST_NAME])
        counts = self._counts.get(key)
        if counts is None:
            if not self.is_collected or len(self._counts) >= _MAX_CONSUMERS:
                return
            counts = self._counts[key] = ConsumerCounts(key[1], str(client.principal), client.client_host)
        name = (topic, partition)
        counts.sizes[name] = counts.sizes.get(name, 0) + size
        counts.reads += is_new_read

    def end_period(self) -> list[ConsumerCounts]:
        """Returns the counts since the last call, and resets them."""
        counts = list(self._counts.values())
        self._counts = {}
        return counts
