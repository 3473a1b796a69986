"""Breaks the connection of some inter-node requests and delivers them late, as TCP can after an outage."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random
from typing import Any

from sprawl.base.wire.dispatch import Handler, Hangup, RequestContext
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request
from tools.simulate.cluster import SimulatedCluster


class LateRequests:
    def __init__(
        self, cluster: SimulatedCluster, rng: Random, kind: type[Request], *, share: float, most_seconds: float
    ) -> None:
        self._cluster = cluster
        self._rng = rng
        self._kind = kind
        self._delay_rate = share
        self._max_delay_seconds = most_seconds
        self._deliveries: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Intercepts requests on all nodes, including restarted ones, until it is cancelled."""
        reached: dict[int, int] = {}
        try:
            while True:
                for member in self._cluster.members.values():
                    if member.node is not None and member.node.ready and reached.get(member.node_id) != member.lives:
                        reached[member.node_id] = member.lives
                        member.node.intercept(self._intercept)
                await asyncio.sleep(1)
        finally:
            self._delay_rate = 0

    def _intercept(self, context: RequestContext, request: Request, handler: Handler) -> Any:
        if not isinstance(request, self._kind) or self._rng.random() >= self._delay_rate:
            return handler(context, request)
        delivery = asyncio.create_task(self._deliver(context, request, handler))
        self._deliveries.add(delivery)
        delivery.add_done_callback(self._deliveries.discard)
        raise Hangup("the connection breaks")

    async def _deliver(self, context: RequestContext, request: Request, handler: Handler) -> None:
        await asyncio.sleep(self._rng.random() * self._max_delay_seconds)
        with suppress(ApiError):  # its sender is gone
            await handler(context, request)
