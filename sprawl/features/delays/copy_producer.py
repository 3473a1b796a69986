"""The transactional producer of one partition's copier.

Each transaction atomically writes the copies to the target topic and the copier's progress. `begin` fences the previous
leader's copier before it reads the progress, so that no record is copied twice.

Consumers with `read_uncommitted`, the Java client's default, also receive the copies of an aborted transaction. To make
aborts rare, the progress is stored before the first copy is written, and each request is retried while its error is
retriable. A former leader completes its open transaction, which the new one detects by that unstable progress.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Protocol

from sprawl.base.client.topic_client import Leader, TopicClient, check
from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.delays.copy_plan import CopyProgress
from sprawl_protocol.errors import ApiError, ErrorCode, RecordsRefused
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

_REQUEST_TIMEOUT_SECONDS: Final = 10.0
_TRANSACTION_MS: Final = 60_000
_RETRY_SECONDS: Final = 15.0
"""Time for which a request of a transaction is retried. All of them together must fit into `_TRANSACTION_MS`."""
HANDOVER_SECONDS: Final = 4.0
"""Time in which a copier that must stop can complete its transaction."""
_BUSY_SECONDS: Final = 0.02
_MAX_BACKOFF_SECONDS: Final = 0.5
_RETRIABLE: Final = frozenset(
    {
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)
"""Transient errors."""
_ABOUT_RECORDS: Final = frozenset(
    {
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
    }
)
"""Errors that concern specific records, so the topic may still accept others."""


BuildBatch = Callable[[int, int], bytearray]
"""Builds a transactional batch for a producer ID and epoch. Sequences start at 0 in each transaction."""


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
        in_thread: InThread,
    ) -> None:
        self._source = source
        self._partition = partition
        self._cluster = NodeChannel(dependencies, "delays", _REQUEST_TIMEOUT_SECONDS)
        self._clock = dependencies.clock
        self._transactions = transactions
        self._groups = groups
        self._in_thread = in_thread
        self._name = f"{PROGRESS_GROUP}{source.id}-{partition}"
        """Transactional id."""
        self._group = PROGRESS_GROUP + source.name
        self._producer_id = self._epoch = -1

    async def begin(self) -> CopyProgress:
        """Ends transactions of earlier copiers, and returns their progress. Raises `ApiError`, `ClientError`."""
        if self._producer_id < 0:
            await self._wait_for_predecessor()
        while True:
            try:
                await self._fence()
                return await self._progress()
            except ApiError as refusal:
                if refusal.code not in _RETRIABLE:
                    raise
                await sleep(_BUSY_SECONDS)

    async def _wait_for_predecessor(self) -> None:
        """Lets the former leader commit, because fencing would abort its copies. Raises `ApiError`, `ClientError`."""
        deadline = self._clock.monotonic() + HANDOVER_SECONDS
        while self._clock.monotonic() < deadline:
            try:
                await self._progress()
                return
            except ApiError as refusal:
                if refusal.code not in _RETRIABLE:
                    raise
            await sleep(_BUSY_SECONDS)

    async def _fence(self) -> None:
        """Fences earlier producers with InitProducerId. Raises `ApiError`, `ClientError`."""
        request = InitProducerIdRequest(transactional_id=self._name, transaction_timeout_ms=_TRANSACTION_MS)
        answer = await self._ask_coordinator(self._transactions, self._name, request, InitProducerIdResponse)
        check(answer.error_code, "transactional id")
        self._producer_id, self._epoch = answer.producer_id, answer.producer_epoch

    async def _progress(self) -> CopyProgress:
        """Fetches the committed progress. Raises `ApiError`, `ClientError`."""
        wanted = OffsetFetchRequestTopics(
            name=self._source.name, topic_id=self._source.id, partition_indexes=[self._partition]
        )
        request = OffsetFetchRequest(
            groups=[OffsetFetchRequestGroup(group_id=self._group, topics=[wanted])], require_stable=True
        )
        answer = (await self._ask_coordinator(self._groups, self._group, request, OffsetFetchResponse)).groups[0]
        check(answer.error_code, "progress")
        committed = answer.topics[0].partitions[0]
        check(committed.error_code, "progress")
        if committed.committed_offset < 0:
            return CopyProgress()
        return CopyProgress.parse(committed.committed_offset, committed.metadata or "")

    # The steps of a transaction. After an error, its outcome is unknown until `begin` is called.

    async def store(self, progress: CopyProgress) -> None:
        """Opens a transaction with the progress. Raises `ApiError`, `ClientError`."""
        await self._with_retries(partial(self._commit_progress, progress))

    async def write(self, topic: TopicImage, build: BuildBatch) -> int:
        """Adds a batch to the transaction, and returns its offset. Raises `ApiError`, `ClientError`.

        After `RecordsRefused`, the transaction goes on, and may write another batch instead.
        """
        if self._partition >= len(topic.partitions):
            raise ApiError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                f"{topic.name} has no partition {self._partition}: add partitions to it",
            )
        batch = await self._in_thread(partial(build, self._producer_id, self._epoch))
        return await self._with_retries(partial(self._produce, topic, batch))

    async def commit(self) -> None:
        """Commits the transaction, with retries. Raises `ApiError`, `ClientError`."""
        await self._with_retries(self._end)

    async def abort(self) -> None:
        """Aborts the transaction. Raises `ApiError`, `ClientError`."""
        await self._end(commit=False)

    async def _with_retries[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """Retries a request while its error is retriable.

        Brokers deduplicate requests that they have already executed.
        """
        deadline = self._clock.monotonic() + _RETRY_SECONDS
        failures = 0
        while True:
            try:
                return await request()
            except (ApiError, ClientError) as problem:
                if not _is_retriable(problem) or self._clock.monotonic() >= deadline:
                    raise
            await sleep(backoff_delay(failures, _BUSY_SECONDS, _MAX_BACKOFF_SECONDS))
            failures += 1

    async def _end(self, *, commit: bool = True) -> None:
        """Sends EndTxn, and adopts the new producer ID and epoch. Raises `ApiError`, `ClientError`."""
        request = EndTxnRequest(
            transactional_id=self._name,
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            committed=commit,
        )
        answer = await self._ask_coordinator(self._transactions, self._name, request, EndTxnResponse)
        check(answer.error_code, "end of the transaction")
        self._producer_id, self._epoch = answer.producer_id, answer.producer_epoch

    async def _produce(self, topic: TopicImage, batch: bytearray) -> int:
        """Writes to the present leader, and returns the offset. Raises `ApiError`, `ClientError`."""
        present = self._cluster.image.topics_by_id.get(topic.id)
        if present is None:
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"topic {topic.name!r} was deleted: create it again")
        if self._partition >= len(present.partitions):  # the target was undeleted with fewer partitions
            why = f"topic {topic.name!r} has no partition {self._partition}: add partitions to it"
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, why)
        leaders = {self._partition: Leader(present.partitions[self._partition].leader)}
        client = TopicClient(self._cluster, topic.name, topic.id, leaders)
        answer = await client.produce(
            self._partition, batch, seconds=_REQUEST_TIMEOUT_SECONDS, transactional_id=self._name
        )
        reason = answer.error_message or f"{topic.name}-{self._partition} rejected the records"
        if answer.error_code in _ABOUT_RECORDS:
            blamed = tuple(error.batch_index for error in answer.record_errors)
            raise RecordsRefused(ErrorCode(answer.error_code), reason, blamed)
        check(answer.error_code, reason)
        return answer.base_offset

    async def _commit_progress(self, progress: CopyProgress) -> None:
        """Adds the progress to the transaction with TxnOffsetCommit. Raises `ApiError`, `ClientError`."""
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

    async def _ask_coordinator[R: Response](
        self, coordinators: CoordinatorLocator, key: str, request: Request, expect: type[R]
    ) -> R:
        """Sends a request to the coordinator of `key`. Raises `ApiError`, `ClientError`."""
        node = coordinators.leader_of(key)
        if node is None:
            await coordinators.ensure_topic()
            node = coordinators.leader_of(key)
        if node is None or node < 0:
            raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"{key} currently has no coordinator")
        return await self._cluster.ask(request, expect, node)


def _is_retriable(problem: ApiError | ClientError) -> bool:
    return not isinstance(problem, ApiError) or problem.code in _RETRIABLE or problem.code.retriable
