"""Asks every node, leader or not, for what clients have written: the judge of stale answers.

A node may refuse. If it answers, the answer must have all that was acknowledged before the question: the offset of a
group, the end of a partition, and the epoch of a transactional producer. Raises `HistoryError` otherwise.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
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
from tools.simulate.link_incidents import eventually
from tools.simulate.losses import NamedLosses
from tools.simulate.workload import RECORDS, ClientStage, Workload
from tools.simulate.workloads.offsets import OffsetCommits

_TRANSACTIONAL_ID: Final = "witness"
_TRANSACTION: Final = 1
_LATEST: Final = -1


class StaleAnswers(Workload):
    name = "stale-answers"
    share = 0.2
    needs = ("records",)
    is_steady = True

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._names = stage.names
        self._offsets = OffsetCommits(stage, "questioned")
        self._producer = (-1, -1)
        """Id and epoch that a coordinator has acknowledged last."""
        self.answers = 0

    @property
    def acknowledged(self) -> int:
        return self.answers

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._offsets.run())
            for name in self._names:
                group.create_task(self._raise_epochs(name))
                group.create_task(self._question(name))

    async def check(self, losses: NamedLosses) -> None:
        await self._offsets.check(losses)
        ends = [max(losses.kept_offsets(RECORDS, seen.journal).values(), default=-1) + 1 for seen in self._stage.seen]
        for name in self._names:
            client = await eventually(f"a connection to {name}", partial(self._links.to, name))
            await self._judge_ends(name, client, ends)
            if not losses:  # a repair ends all producer ids of transactions
                await self._judge_epoch(name, client)

    async def _raise_epochs(self, name: str) -> None:
        """Asks one node, so that a new coordinator writes at once, however long the former one takes to refuse."""
        links = self._stage.links()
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
        links = self._stage.links()
        while True:
            with suppress(ClientError):
                client = await links.to(name)
                for committer in self._offsets.committers:
                    self.answers += await committer.look(client)
                ends = [max(seen.acknowledged.values(), default=-1) + 1 for seen in self._stage.seen]
                await self._judge_ends(name, client, ends)
                await self._judge_epoch(name, client)
            await self._rest()

    async def _judge_ends(self, name: str, client: KafkaClient, least: Sequence[int]) -> None:
        asked = [ListOffsetsPartition(partition_index=index, timestamp=_LATEST) for index in range(len(least))]
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=RECORDS, partitions=asked)])
        answer = await client.request(request, 7, expect=ListOffsetsResponse)
        for row in answer.topics[0].partitions:
            self.answers += not row.error_code
            if not row.error_code and row.offset < (acknowledged := least[row.partition_index]):
                partition = f"{RECORDS}-{row.partition_index}"
                raise HistoryError(f"{name}: {partition} ends at {row.offset}, but {acknowledged} was acknowledged")

    async def _judge_epoch(self, name: str, client: KafkaClient) -> None:
        producer_id, epoch = self._producer
        request = DescribeTransactionsRequest(transactional_ids=[_TRANSACTIONAL_ID])
        (state,) = (await client.request(request, expect=DescribeTransactionsResponse)).transaction_states
        self.answers += not state.error_code
        if not state.error_code and state.producer_id == producer_id and state.producer_epoch < epoch:
            raise HistoryError(f"{name}: a producer has epoch {state.producer_epoch}, but {epoch} was acknowledged")

    async def _rest(self) -> None:
        await asyncio.sleep(self._stage.pace.commits * (0.5 + self._runtime.rng.random()))
