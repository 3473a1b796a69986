"""Breaks the connection of some requests between nodes, and delivers these later, as TCP does after an outage."""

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
        self._share = share
        self._most_seconds = most_seconds
        self._deliveries: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Reaches nodes that have restarted, too. Delays no further request once it is cancelled."""
        reached: dict[int, int] = {}
        try:
            while True:
                for member in self._cluster.members.values():
                    if member.node is not None and member.node.ready and reached.get(member.node_id) != member.lives:
                        reached[member.node_id] = member.lives
                        member.node.intercept(self._intercept)
                await asyncio.sleep(1)
        finally:
            self._share = 0

    def _intercept(self, context: RequestContext, request: Request, handler: Handler) -> Any:
        if not isinstance(request, self._kind) or self._rng.random() >= self._share:
            return handler(context, request)
        delivery = asyncio.create_task(self._deliver(context, request, handler))
        self._deliveries.add(delivery)
        delivery.add_done_callback(self._deliveries.discard)
        raise Hangup("the connection breaks")

    async def _deliver(self, context: RequestContext, request: Request, handler: Handler) -> None:
        await asyncio.sleep(self._rng.random() * self._most_seconds)
        with suppress(ApiError):  # its sender is gone
            await handler(context, request)
