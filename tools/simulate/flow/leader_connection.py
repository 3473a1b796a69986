"""A connection that follows a topic's leader, because an overloaded broker may hand over its partitions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from math import inf
from typing import Final, Self

from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import ApiVersionsRequest
from tools.simulate.clients import PAUSE
from tools.simulate.cluster import PORT
from tools.simulate.flow.client import FlowPeriod

_API_VERSION: Final = 12
"""The last version of Produce and Fetch that identifies topics by name."""
_MAX_IN_FLIGHT: Final = 1_000_000
"""The default of librdkafka. Clients with a lower limit enforce it themselves."""


class LeaderConnection:
    """A connection to a topic's leader. Requests have no timeout, because a reconnect could hide a stall."""

    _leader: KafkaClient

    def __init__(self, period: FlowPeriod, topic: str, software: ApiVersionsRequest | None = None) -> None:
        self._period = period
        self._topic = topic
        self._software = software
        self._clients: dict[str, KafkaClient] = {}
        self._refreshing = asyncio.Lock()
        self._refreshed_at = -inf

    async def open(self) -> Self:
        """Looks up the leader, and connects to it unless a connection exists."""
        host = await self._period.leader_of(self._topic)
        if host not in self._clients:
            client = KafkaClient(self._period.simulation.driver.runtime, timeout=inf, max_in_flight=_MAX_IN_FLIGHT)
            self._clients[host] = await client.connect(host, PORT)
            if self._software is not None:
                await client.request(self._software)

        self._leader = self._clients[host]
        self._refreshed_at = self._period.elapsed
        return self

    async def request[R: Response](self, message: Request, error_codes: Callable[[R], Iterable[int]]) -> R:
        """Sends a request, and retries all of it while any partition responds with NOT_LEADER_OR_FOLLOWER."""
        while True:
            sent_at = self._period.elapsed
            response: R = await self._leader.request(message, _API_VERSION)
            if ErrorCode.NOT_LEADER_OR_FOLLOWER not in error_codes(response):
                return response

            await asyncio.sleep(PAUSE)
            async with self._refreshing:
                if self._refreshed_at <= sent_at:
                    await self.open()

    async def until_writable(self) -> None:
        await self._leader.until_writable()

    def abort(self) -> None:
        for client in self._clients.values():
            client.abort()
