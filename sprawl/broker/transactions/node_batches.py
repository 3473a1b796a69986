"""Collects items for other brokers and sends them in batches, with a few requests in flight per broker.

The first item is sent immediately. Items that arrive while all channels to a broker are busy are sent together. An
unresponsive broker delays only its own items.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.runtime.tasks import cancel_all

_CHANNELS: Final = 4
"""Maximum batches in flight per broker. One that waits for slow replicas must not delay all others."""

type SendBatch[ItemT] = Callable[[int, str, list[ItemT]], Awaitable[None]]
"""Sends items to a broker over a channel, whose responses arrive in order. Must not raise."""


class NodeBatches[ItemT]:
    def __init__(self, name: str, send: SendBatch[ItemT], max_batch_size: int) -> None:
        """Sends batches of at most `max_batch_size` items through `send`."""
        self._name = name
        self._send = send
        self._max_batch_size = max_batch_size
        self._queues: dict[int, list[ItemT]] = {}
        self._workers: dict[tuple[int, int], asyncio.Task[None]] = {}
        """Worker tasks by node ID and channel."""

    def put(self, node_id: int, item: ItemT) -> None:
        queue = self._queues.get(node_id)
        if queue is not None:
            queue.append(item)
            return
        self._queues[node_id] = [item]
        channel = next((candidate for candidate in range(_CHANNELS) if (node_id, candidate) not in self._workers), None)
        if channel is not None:  # otherwise the first free channel continues with the queue
            name = f"{self._name} for broker {node_id} ({channel})"
            self._workers[node_id, channel] = asyncio.create_task(self._serve(node_id, channel), name=name)

    async def stop(self) -> None:
        await cancel_all(self._workers.values())

    async def _serve(self, node_id: int, channel: int) -> None:
        try:
            while queue := self._queues.pop(node_id, None):
                if len(queue) > self._max_batch_size:
                    self._queues[node_id] = queue[self._max_batch_size :]
                await self._send(node_id, f"{self._name}-{channel}", queue[: self._max_batch_size])
        finally:
            del self._workers[node_id, channel]
