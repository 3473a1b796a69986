"""Counts what each producer sends to a broker, and estimates which producers are the most expensive.

A broker's CPU time depends on batches and requests more than on bytes, so a client that sends each record separately
costs far more than its throughput suggests.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final, Protocol

BATCH_BYTES: Final = 15_000
REQUEST_BYTES: Final = 25_000
"""The CPU cost of a batch and of its request, each expressed in equivalent record bytes."""
FULL_BATCH_BYTES: Final = 12_000
"""Mean size of batches that Java's `batch.size` limits."""
MAX_PRODUCERS: Final = 1000
"""Clients choose their ids, so the ids of one period are bounded. Further clients are counted together."""
_LONGEST_ID: Final = 200
_MAX_CONNECTIONS: Final = 10_000


class ProducingClient(Protocol):
    """The sender of a request: the part of its context that tells an operator which application it is."""

    @property
    def client_id(self) -> str: ...

    @property
    def principal(self) -> Hashable: ...

    @property
    def client_host(self) -> str: ...


class ConnectedClient(ProducingClient, Protocol):
    @property
    def connection_id(self) -> int: ...


@dataclass(slots=True)
class ProducerCounts:
    """Traffic of all connections with one client id and principal."""

    client_id: str | None
    """None: all clients beyond `MAX_PRODUCERS`."""
    principal: str = ""
    host: str = ""
    """Address of one of the connections, because many applications keep the default client id."""
    requests: int = 0
    batches: int = 0
    records: int = 0
    size: int = 0
    connections: set[int] = field(default_factory=set)

    @property
    def cost(self) -> int:
        """Returns the CPU cost, expressed in equivalent bytes of large batches."""
        return self.size + BATCH_BYTES * self.batches + REQUEST_BYTES * self.requests


class ProducerTraffic:
    def __init__(self) -> None:
        self._counts: dict[tuple[str, Hashable] | None, ProducerCounts] = {}
        self.batches = 0
        """Batches that all producers have sent since the node started."""

    def produced(self, client: ConnectedClient, batches: int, records: int, size: int) -> None:
        """Counts one Produce request with `size` bytes of batches."""
        key = (client.client_id[:_LONGEST_ID], client.principal)
        counts = self._counts.get(key)
        if counts is None:
            if len(self._counts) < MAX_PRODUCERS:
                counts = self._counts[key] = ProducerCounts(key[0], str(client.principal), client.client_host)
            else:
                counts = self._counts.setdefault(None, ProducerCounts(None))
        self.batches += batches
        counts.requests += 1
        counts.batches += batches
        counts.records += records
        counts.size += size
        if len(counts.connections) < _MAX_CONNECTIONS:
            counts.connections.add(client.connection_id)

    def end_period(self) -> list[ProducerCounts]:
        """Returns the counts since the last call, and starts again."""
        counts = list(self._counts.values())
        self._counts = {}
        return counts
