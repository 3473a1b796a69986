"""Checks that no node, leader or not, returns stale data.

A node may return an error. A successful response must reflect everything that was acknowledged before the request: a
group's committed offset, a partition's end offset, and a transactional producer's epoch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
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

_TRANSACTIONAL_IDS: Final = [f"witness-{number}" for number in range(3)]
"""One for each partition of the transaction state topic."""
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
        self._producers = dict.fromkeys(_TRANSACTIONAL_IDS, (-1, -1))
        """The last acknowledged producer ID and epoch of each transactional ID."""
        self.answers = 0

    @property
    def acknowledged(self) -> int:
        return self.answers

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._offsets.run())
            for name in self._names:
                for ask in (self._bump_epochs, self._check_coordinators, self._check_current_end_offsets):
                    group.create_task(self._repeat(name, ask))

    async def check(self, losses: NamedLosses) -> None:
        await self._offsets.check(losses)
        ends = [max(losses.kept_offsets(RECORDS, seen.journal).values(), default=-1) + 1 for seen in self._stage.seen]
        for name in self._names:
            client = await eventually(f"a connection to {name}", partial(self._links.to, name))
            await self._check_end_offsets(name, client, ends)
            if not losses:  # a repair ends all producer ids of transactions
                await self._check_producer_epochs(name, client)

    async def _repeat(self, name: str, ask: Callable[[str, KafkaClient], Awaitable[None]]) -> None:
        """Repeats a request on its own connection, because its response may wait for a proof of leadership."""
        links = self._stage.links()
        while True:
            with suppress(ClientError):
                await ask(name, await links.to(name))
            await asyncio.sleep(self._stage.pace.commits * (0.5 + self._runtime.rng.random()))

    async def _bump_epochs(self, name: str, client: KafkaClient) -> None:
        """Bumps the epochs that one node coordinates, so that a new coordinator writes without waiting for the former
        one.
        """
        find = FindCoordinatorRequest(key_type=_TRANSACTION, coordinator_keys=_TRANSACTIONAL_IDS)
        for found in (await client.request(find, expect=FindCoordinatorResponse)).coordinators:
            if found.host == name:
                request = InitProducerIdRequest(transactional_id=found.key, transaction_timeout_ms=60_000)
                answer = await client.request(request, 4, expect=InitProducerIdResponse)
                if not answer.error_code:
                    self._producers[found.key] = answer.producer_id, answer.producer_epoch

    async def _check_coordinators(self, name: str, client: KafkaClient) -> None:
        for committer in self._offsets.committers:
            self.answers += await committer.poll(client)
        await self._check_producer_epochs(name, client)

    async def _check_current_end_offsets(self, name: str, client: KafkaClient) -> None:
        ends = [max(seen.acknowledged.values(), default=-1) + 1 for seen in self._stage.seen]
        await self._check_end_offsets(name, client, ends)

    async def _check_end_offsets(self, name: str, client: KafkaClient, minimum: Sequence[int]) -> None:
        asked = [ListOffsetsPartition(partition_index=index, timestamp=_LATEST) for index in range(len(minimum))]
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=RECORDS, partitions=asked)])
        answer = await client.request(request, 7, expect=ListOffsetsResponse)
        for row in answer.topics[0].partitions:
            self.answers += not row.error_code
            if not row.error_code and row.offset < (acknowledged := minimum[row.partition_index]):
                partition = f"{RECORDS}-{row.partition_index}"
                raise HistoryError(f"{name}: {partition} ends at {row.offset}, but {acknowledged} was acknowledged")

    async def _check_producer_epochs(self, name: str, client: KafkaClient) -> None:
        acknowledged = dict(self._producers)
        request = DescribeTransactionsRequest(transactional_ids=_TRANSACTIONAL_IDS)
        for state in (await client.request(request, expect=DescribeTransactionsResponse)).transaction_states:
            producer_id, epoch = acknowledged[state.transactional_id]
            self.answers += not state.error_code
            if not state.error_code and state.producer_id == producer_id and state.producer_epoch < epoch:
                raise HistoryError(f"{name}: a producer has epoch {state.producer_epoch}, but {epoch} was acknowledged")
