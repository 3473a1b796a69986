"""Assembles the transaction coordinator of a node.

`topic` runs a `TransactionShard` for each partition of `__transaction_state` that this node leads. Handlers call
`coordinator`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.broker.coordinators.led_partitions import Sweep
from sprawl.broker.coordinators.topic import CoordinatorNode, CoordinatorTopic
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.transactions.coordinator import TransactionCoordinator, TransactionSettings
from sprawl.broker.transactions.markers import AskLeader, MarkerSender
from sprawl.broker.transactions.shard import TakeProducerId, TransactionShard
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.recoveries import first_valid_producer_id


class TransactionService:
    def __init__(
        self,
        clock: Clock,
        settings: TransactionSettings,
        node: CoordinatorNode,
        log: KeyedLog,
        take_producer_id: TakeProducerId,
        ask_leader: AskLeader,
    ) -> None:
        """Builds the transaction coordinator. `ask_leader` sends markers to partition leaders."""
        self._sender = MarkerSender(node.image, ask_leader, settings.marker_retry_ms)

        def make_shard(writer: CoordinatorWriter) -> TransactionShard:
            return TransactionShard(
                writer,
                clock.agreed_ms,
                take_producer_id,
                self._sender,
                settings.marker_retry_ms / 1000,
                first_valid_producer_id(node.image()),
            )

        self.topic: Final = CoordinatorTopic(settings.topic, node, log, make_shard, sweeps_of(settings))
        self.coordinator: Final = TransactionCoordinator(self.topic.led, settings, clock.agreed_ms)

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        self.topic.image_changed(old, new)
        self._sender.image_changed(old, new)

    async def stop(self) -> None:
        """Stops all tasks. Waiting requests get NOT_COORDINATOR."""
        await self.topic.stop()
        await self._sender.stop()


def sweeps_of(settings: TransactionSettings) -> list[Sweep[TransactionShard]]:
    return [
        # Runs even if the clock is in doubt, because open transactions block consumers.
        Sweep(
            "timeouts of transactions",
            settings.timeout_check_interval_ms,
            TransactionShard.abort_overdue,
            deletes_state=False,
        ),
        Sweep(
            "expiry of transactional IDs",
            settings.expiration_check_interval_ms,
            lambda shard: shard.expire(settings.id_expiration_ms),
        ),
    ]


_LINKED_RANGE_START: Final = 2**32
"""The first link moves a cluster's producer IDs above this number. Lower ones may be those of another cluster."""


class ProducerIds:
    """Allocates producer IDs from blocks that the controller assigns. A crash loses a block's unused IDs."""

    def __init__(
        self,
        allocate_block: Callable[[], Awaitable[tuple[int, int]]],
        highest: Callable[[], int] = int,
        lowest: Callable[[], int] = int,
    ) -> None:
        """Starts without a block of producer IDs.

        `highest` returns the end of the cluster's latest block, and `lowest` the first ID since its last recovery.
        """
        self._lowest = lowest
        self._highest = highest
        self._allocate_block = allocate_block
        self._next = 0
        self._end = 0
        self._lock = asyncio.Lock()

    async def take(self) -> int:
        """Returns the next producer ID. Raises the controller's error if it assigns no block."""
        async with self._lock:
            if not self._lowest() <= self._next < self._end or self._end < _LINKED_RANGE_START <= self._highest():
                first, count = await self._allocate_block()
                self._next, self._end = first, first + count
            producer_id = self._next
            self._next += 1
            return producer_id
