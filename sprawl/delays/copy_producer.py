"""The transactional producer of one partition's copier.

Each transaction has copies for the target topic and the progress of the copier: both are there afterwards, or neither.
`begin` fences the copier of an earlier leader before it reads the progress, so that no record is copied twice.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from sprawl.config.delays import PROGRESS_GROUP
from sprawl.delays.copy_plan import CopyProgress
from sprawl.quorum.image import TopicImage
from sprawl.routing.common_topic import NodeLane, TopicDependencies
from sprawl.routing.topic_client import Leader, TopicClient, check
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
)

R = TypeVar("R", bound=Response)

_SECONDS: Final = 10.0
_TRANSACTION_MS: Final = 60_000
_BUSY_SECONDS: Final = 0.02
_PASSING: Final = frozenset(
    {
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)
"""Refusals that end by themselves within moments."""


BuildBatch = Callable[[int, int], bytearray]
"""Takes producer id and epoch. Returns one transactional batch, which begins with sequence 0."""


class CoordinatorLocator(Protocol):
    def leader_of(self, key: str) -> int | None: ...

    async def ensure_topic(self) -> None: ...


class CopyProducer:
    def __init__(
        self,
        source: TopicImage,
        partition: int,
        dependencies: TopicDependencies,
        transactions: CoordinatorLocator,
        groups: CoordinatorLocator,
        in_thread: Callable[[Callable[[], Any]], Coroutine[Any, Any, Any]],
    ) -> None:
        self._source = source
        self._partition = partition
        self._cluster = NodeLane(dependencies, "delays", _SECONDS)
        self._transactions = transactions
        self._groups = groups
        self._in_thread = in_thread
        self._name = f"{PROGRESS_GROUP}{source.id}-{partition}"
        """Transactional id."""
        self._group = PROGRESS_GROUP + source.name
        self._producer_id = self._epoch = -1

    async def begin(self) -> CopyProgress:
        """Ends transactions of earlier copiers, and returns their progress. Raises `ApiError`, `ClientError`."""
        while True:
            try:
                await self._fence()
                return await self._progress()
            except ApiError as refusal:
                if refusal.code not in _PASSING:
                    raise
                await sleep(_BUSY_SECONDS)

    async def _fence(self) -> None:
        """Raises `ApiError`, `ClientError`."""
        request = InitProducerIdRequest(transactional_id=self._name, transaction_timeout_ms=_TRANSACTION_MS)
        answer = await self._ask_coordinator(self._transactions, self._name, request, InitProducerIdResponse)
        check(answer.error_code, "transactional id")
        self._producer_id, self._epoch = answer.producer_id, answer.producer_epoch

    async def _progress(self) -> CopyProgress:
        """Raises `ApiError`, `ClientError`."""
        wanted = OffsetFetchRequestTopics(
            name=self._source.name, topic_id=self._source.id, partition_indexes=[self._partition]
        )
        request = OffsetFetchRequest(
            groups=[OffsetFetchRequestGroup(group_id=self._group, topics=[wanted])], require_stable=True
        )
        answer = (await self._ask_coordinator(self._groups, self._group, request, OffsetFetchResponse)).groups[0]
        check(answer.error_code, "progress")
        found = answer.topics[0].partitions[0]
        check(found.error_code, "progress")
        if found.committed_offset < 0:
            return CopyProgress()
        return CopyProgress.parse(found.committed_offset, found.metadata or "")

    async def commit(self, target: TopicImage, build: BuildBatch, progress: CopyProgress) -> None:
        """Writes a batch and the progress in one transaction. Raises `ApiError`, `ClientError`.

        After an error the transaction may be committed or not: `begin` tells."""
        batch = await self._in_thread(partial(build, self._producer_id, self._epoch))
        for refusal in await asyncio.gather(
            self._produce(target, batch), self._commit_progress(progress), return_exceptions=True
        ):
            if refusal is not None:
                raise refusal
        await self._end()

    async def _end(self) -> None:
        """Raises `ApiError`, `ClientError`."""
        request = EndTxnRequest(
            transactional_id=self._name,
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            committed=True,
        )
        answer = await self._ask_coordinator(self._transactions, self._name, request, EndTxnResponse)
        check(answer.error_code, "end of the transaction")
        self._producer_id, self._epoch = answer.producer_id, answer.producer_epoch

    async def _produce(self, target: TopicImage, batch: bytearray) -> None:
        """Raises `ApiError`, `ClientError`."""
        if self._partition >= len(target.partitions):
            raise ApiError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                f"{target.name} has no partition {self._partition}: add partitions to it",
            )
        leaders = {self._partition: Leader(target.partitions[self._partition].leader)}
        client = TopicClient(self._cluster, target.name, target.id, leaders)
        await client.write(self._partition, batch, seconds=_SECONDS, transactional_id=self._name)

    async def _commit_progress(self, progress: CopyProgress) -> None:
        """Raises `ApiError`, `ClientError`."""
        committed = TxnOffsetCommitRequestPartition(
            partition_index=self._partition, committed_offset=progress.start, committed_metadata=str(progress)
        )
        request = TxnOffsetCommitRequest(
            transactional_id=self._name,
            group_id=self._group,
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            topics=[
                TxnOffsetCommitRequestTopic(name=self._source.name, topic_id=self._source.id, partitions=[committed])
            ],
        )
        answer = await self._ask_coordinator(self._groups, self._group, request, TxnOffsetCommitResponse)
        check(answer.topics[0].partitions[0].error_code, "progress")

    async def _ask_coordinator(
        self, coordinators: CoordinatorLocator, key: str, request: Request, expect: type[R]
    ) -> R:
        """Raises `ApiError`, `ClientError`."""
        node = coordinators.leader_of(key)
        if node is None:
            await coordinators.ensure_topic()
            node = coordinators.leader_of(key)
        if node is None or node < 0:
            raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"{key} has no coordinator now")
        return await self._cluster.ask(request, expect, node)
