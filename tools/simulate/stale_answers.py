"""Asks every node, leader or not, for what clients have written: the judge of stale answers.

A node may refuse. If it answers, the answer must have all that was acknowledged before the question: the offset of a
group, the end of a partition, and the epoch of a transactional producer. Raises `HistoryError` otherwise.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from sprawl.wire.client import ClientError, KafkaClient
from sprawl_protocol.messages import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, Seen
from tools.simulate.consumers import SimulatedCommitter
from tools.simulated_runtime import SimulatedRuntime

_TRANSACTIONAL_ID: Final = "witness"
_TRANSACTION: Final = 1
_LATEST: Final = -1


class StaleAnswers:
    def __init__(
        self,
        runtime: SimulatedRuntime,
        names: list[str],
        pause: float,
        topic: str,
        seen: Sequence[Seen],
        committers: Sequence[SimulatedCommitter],
    ) -> None:
        """`seen` has the acknowledged records of each partition of `topic`."""
        self._runtime = runtime
        self._names = names
        self._pause = pause
        self._topic = topic
        self._seen = seen
        self._committers = committers
        self._producer = (-1, -1)
        """Id and epoch that a coordinator has acknowledged last."""
        self.answers = 0

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for name in self._names:
                group.create_task(self._raise_epochs(name))
                group.create_task(self._question(name))

    async def _raise_epochs(self, name: str) -> None:
        """Asks one node, so that a new coordinator writes at once, however long the former one takes to refuse."""
        links = ClientLinks(self._runtime, self._names)
        find = FindCoordinatorRequest(key_type=_TRANSACTION, coordinator_keys=[_TRANSACTIONAL_ID])
        request = InitProducerIdRequest(transactional_id=_TRANSACTIONAL_ID, transaction_timeout_ms=60_000)
        while True:
            with suppress(ClientError):
                client = await links.to(name)
                (found,) = (await client.request(find, expect=FindCoordinatorResponse)).coordinators
                if found.host == name:
                    answer = await client.request(request, 4, expect=InitProducerIdResponse)
                    if not answer.error_code:
                        self._producer = answer.producer_id, answer.producer_epoch
            await self._rest()

    async def _question(self, name: str) -> None:
        links = ClientLinks(self._runtime, self._names)
        while True:
            with suppress(ClientError):
                client = await links.to(name)
                for committer in self._committers:
                    self.answers += await committer.look(client)
                await self._judge_ends(name, client)
                await self._judge_epoch(name, client)
            await self._rest()

    async def _judge_ends(self, name: str, client: KafkaClient) -> None:
        least = [max(seen.acknowledged.values(), default=-1) + 1 for seen in self._seen]
        asked = [ListOffsetsPartition(partition_index=index, timestamp=_LATEST) for index in range(len(least))]
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=self._topic, partitions=asked)])
        answer = await client.request(request, 7, expect=ListOffsetsResponse)
        for row in answer.topics[0].partitions:
            self.answers += not row.error_code
            if not row.error_code and row.offset < (acknowledged := least[row.partition_index]):
                partition = f"{self._topic}-{row.partition_index}"
                raise HistoryError(f"{name}: {partition} ends at {row.offset}, but {acknowledged} was acknowledged")

    async def _judge_epoch(self, name: str, client: KafkaClient) -> None:
        producer_id, epoch = self._producer
        request = DescribeTransactionsRequest(transactional_ids=[_TRANSACTIONAL_ID])
        (state,) = (await client.request(request, expect=DescribeTransactionsResponse)).transaction_states
        self.answers += not state.error_code
        if not state.error_code and state.producer_id == producer_id and state.producer_epoch < epoch:
            raise HistoryError(f"{name}: a producer has epoch {state.producer_epoch}, but {epoch} was acknowledged")

    async def _rest(self) -> None:
        await asyncio.sleep(self._pause * (0.5 + self._runtime.rng.random()))
