"""An idempotent producer for one partition, which retries through a failover without writing duplicates."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Sequence
from typing import Final

from sprawl.base.client.topic_client import TopicClient
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl.operations.offsets import Partition, RetryingQueries
from sprawl_protocol.messages import InitProducerIdRequest, InitProducerIdResponse
from sprawl_protocol.records import Record, build_batch

_DELIVERY_TIMEOUT_SECONDS: Final = 30.0
_RETRY_BACKOFF_SECONDS: Final = 0.2


class DemoProducer:
    def __init__(self, cluster: ClusterQueries, partition: Partition) -> None:
        self._cluster = cluster
        self._client = TopicClient(RetryingQueries(cluster), partition[0])
        self._index = partition[1]
        self._identity: InitProducerIdResponse | None = None
        self._sequence = 0

    async def send(self, records: Sequence[Record]) -> int:
        """Produces one batch and returns its base offset. Raises `ClusterRefusedError` after the delivery timeout."""
        clock = asyncio.get_running_loop()
        deadline = clock.time() + _DELIVERY_TIMEOUT_SECONDS
        while True:
            try:
                return await self._attempt(records)
            except ClusterRefusedError:
                self._client.leaders = {}
                if clock.time() >= deadline:
                    self._identity = None  # the batch may have been written, so its sequence cannot be reused
                    raise
            await sleep(_RETRY_BACKOFF_SECONDS)

    async def _attempt(self, records: Sequence[Record]) -> int:
        if not self._client.leaders:
            await self._client.find()

        if self._identity is None:
            identity = await self._cluster.ask(InitProducerIdRequest(transactional_id=None), InitProducerIdResponse)
            must_succeed("producer ID", identity)
            self._identity = identity
            self._sequence = 0

        batch = build_batch(
            records,
            producer_id=self._identity.producer_id,
            producer_epoch=self._identity.producer_epoch,
            base_sequence=self._sequence,
        )
        response = await self._client.produce(self._index, batch)
        must_succeed(f"{self._client.name}-{self._index}", response)
        self._sequence += len(records)
        return response.base_offset
