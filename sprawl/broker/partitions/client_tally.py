"""Counts the traffic of one partition by client, for the few seconds of a sample."""

from __future__ import annotations

from heapq import nlargest
from typing import Final

from sprawl.base.contract.client_facts import LONGEST_NAME
from sprawl.base.contract.hotspots import SampledClient
from sprawl.base.reporting.consumer_traffic import reader_id
from sprawl.base.wire.dispatch import RequestContext

_MAX_CLIENTS: Final = 256
_TOP_CLIENTS: Final = 16


class PartitionClientCounters:
    """Per-client counters that evict the smallest clients when full, so a count may be too low but never too high."""

    def __init__(self) -> None:
        self._clients: dict[tuple[str, str, str, int | None], SampledClient] = {}
        self.written = SampledClient("", "", "", writes=True, bytes=0, batches=0)
        self.read = SampledClient("", "", "", writes=False, bytes=0, batches=0)

    def add(self, context: RequestContext, size: int, *, writes: bool) -> None:
        """Counts one batch. Consumers are counted per connection, because independent groups may share a client ID."""
        reader = None if writes else reader_id(context)
        key = context.client_id[:LONGEST_NAME], context.principal.name, context.client_host, reader
        client = self._clients.get(key)
        if client is None:
            if len(self._clients) >= _MAX_CLIENTS:
                kept = set(map(id, self.largest()))
                self._clients = {name: other for name, other in self._clients.items() if id(other) in kept}
            host = context.client_host.lstrip("/")
            client = self._clients[key] = SampledClient(key[0], str(context.principal), host, writes, 0, 0)

        for counts in (client, self.written if writes else self.read):
            counts.bytes += size
            counts.batches += 1

    def largest(self) -> list[SampledClient]:
        """Returns the producers and consumers with the most bytes, and those with the most batches."""
        largest: list[SampledClient] = []
        for writes in (True, False):
            side = [client for client in self._clients.values() if client.writes == writes]
            side.sort(key=lambda client: -client.bytes)
            largest += side[:_TOP_CLIENTS] + nlargest(
                _TOP_CLIENTS, side[_TOP_CLIENTS:], key=lambda client: client.batches
            )
        return largest
