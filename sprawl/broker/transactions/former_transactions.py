"""Aborts transactions that predate a recovery and that no coordinator has a record of.

A coordinator's surviving log may be older than a partition, or lost. Such a transaction would stay open forever and
block all `read_committed` consumers. Coordinators never start a transaction with a pre-recovery producer ID, so once
they have all completed their own, a partition's leader can abort the rest.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.transactions import UNFINISHED_PRODUCERS
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.transactions.coordinator import TOPIC
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.recoveries import first_valid_producer_id
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import TopicPartitionIndexes, WritableTxnMarker, WriteTxnMarkersRequest

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 5.0


class FormerTransactions:
    def __init__(
        self,
        image: Callable[[], MetadataImage],
        calls: NodeCalls,
        partitions: PartitionManager,
        serve_here: Callable[[WriteTxnMarkersRequest], Awaitable[object]],
    ) -> None:
        self._image = image
        self._serve_here = serve_here
        self._calls = calls
        self._partitions = partitions

    async def run(self) -> None:
        """Checks for unknown transactions periodically, until the broker stops."""
        while True:
            await sleep(_POLL_SECONDS)
            try:
                if first_valid := first_valid_producer_id(self._image()):
                    await self._abort_unknown(first_valid)
            except (ApiError, ClientError) as problem:
                log.warning("cannot abort transactions from before the recovery yet, retrying: %s", problem)

    async def _abort_unknown(self, first_valid: int) -> None:
        """Aborts the transactions that no coordinator tracks, except in mirrors, whose producers belong to another
        cluster."""
        former = [
            (partition, producer_id)
            async for partition in cooperatively(list(self._partitions))
            for producer_id in tuple(partition.log.producers.unstable.open)
            if producer_id < first_valid and partition.leading and not partition.config.sprawl_link
        ]
        if not former:
            return
        answers = await self._calls.ask(UNFINISHED_PRODUCERS, NoQuery())
        shards = [shard for answer in answers.by_node.values() for shard in answer.items()]
        topic = self._image().topics.get(TOPIC)
        if topic is not None and len(dict(shards)) < len(topic.partitions):
            return
        unfinished = {producer_id for _, producer_ids in shards for producer_id in producer_ids}
        for partition, producer_id in former:
            if producer_id not in unfinished and producer_id in partition.log.producers.unstable.open:
                await self._abort(partition, producer_id)

    async def _abort(self, partition: Partition, producer_id: int) -> None:
        """Writes an abort marker. The next poll shows whether it succeeded."""
        producer = partition.log.producers[producer_id]
        log.warning(
            "%s: aborting the transaction of producer %d from offset %d, because the recovery has lost the "
            "transaction's state",
            partition,
            producer_id,
            producer.transaction_start,
        )
        marker = WritableTxnMarker(
            producer_id=producer_id,
            producer_epoch=producer.epoch,
            transaction_result=False,
            topics=[TopicPartitionIndexes(name=partition.topic, partition_indexes=[partition.index])],
            coordinator_epoch=max(producer.coordinator_epoch, 0),
        )
        await self._serve_here(WriteTxnMarkersRequest(markers=[marker]))
