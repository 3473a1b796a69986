"""Writes records and a group's offsets atomically, with Kafka's transactions."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl.operations.offsets import Partition
from sprawl.operations.retries import with_retries
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    EndTxnRequest,
    EndTxnResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
)
from sprawl_protocol.records import Record, build_batch

log: Final = logging.getLogger(__name__)


_TIMEOUT_MS: Final = 60_000
_GROUP: Final = 0
_TRANSACTION: Final = 1
_EXPLICIT: Final = 3
"""A version of all transactional requests in which the client adds the partitions, and keeps its epoch."""
_BY_NAME: Final = 9


class OffsetCommittingProducer:
    """A transactional producer whose transactional ID is also its group ID. Methods raise `ClusterRefusedError`."""

    def __init__(self, cluster: ClusterQueries, name: str) -> None:
        self.name = name
        self._cluster = cluster
        self._producer_id = self._epoch = -1
        self._sequences: Counter[Partition] = Counter()

    async def fence(self) -> None:
        """Aborts the open transaction of an earlier producer with this name, and prevents its further ones."""
        for kind in (_GROUP, _TRANSACTION):  # the first request creates the coordinators' topic
            find = FindCoordinatorRequest(key_type=kind, coordinator_keys=[self.name])
            await self._ask(None, find, FindCoordinatorResponse, lambda answer: answer.coordinators, version=None)
        request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=_TIMEOUT_MS)
        answer = await self._ask(self._cluster.coordinator_of_transaction, request, InitProducerIdResponse)
        self._producer_id, self._epoch = answer.producer_id, answer.producer_epoch

    async def committed(self) -> dict[Partition, tuple[int, str]]:
        """Returns each offset with its metadata. After `fence`, it waits for the outcome of earlier transactions."""
        group = OffsetFetchRequestGroup(group_id=self.name, topics=None)
        request = OffsetFetchRequest(groups=[group], require_stable=self._epoch >= 0)

        def results(answer: OffsetFetchResponse) -> list[Any]:
            return [*answer.groups, *(partition for topic in answer.groups[0].topics for partition in topic.partitions)]

        try:
            answer = await self._ask(self._cluster.coordinator, request, OffsetFetchResponse, results, _BY_NAME)
        except ClusterRefusedError as refusal:
            if refusal.code is not ErrorCode.GROUP_ID_NOT_FOUND:
                raise
            return {}
        return {
            (topic.name, partition.partition_index): (partition.committed_offset, partition.metadata or "")
            for topic in answer.groups[0].topics
            for partition in topic.partitions
            if partition.committed_offset >= 0
        }

    def batch(self, part: Partition, records: Sequence[Record], codec: Codec) -> bytearray:
        """Builds the next batch of a partition."""
        sequence = self._sequences[part]
        self._sequences[part] += len(records)
        return build_batch(
            records,
            compression=codec,
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            base_sequence=sequence,
            transactional=True,
        )

    async def add_partitions(self, topic: str, indexes: Iterable[int]) -> None:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.name,
            v3_and_below_producer_id=self._producer_id,
            v3_and_below_producer_epoch=self._epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic, partitions=list(indexes))],
        )

        def results(answer: AddPartitionsToTxnResponse) -> list[Any]:
            for result in answer.results_by_topic_v3_and_below[0].results_by_partition:
                if result.partition_error_code not in (ErrorCode.NONE, ErrorCode.OPERATION_NOT_ATTEMPTED):
                    raise ClusterRefusedError.of(f"{topic}-{result.partition_index}", result.partition_error_code, None)
            return []

        await self._ask(self._cluster.coordinator_of_transaction, request, AddPartitionsToTxnResponse, results)

    async def add_offsets(self, topic: str, offsets: Mapping[int, tuple[int, str]]) -> None:
        """Adds an offset with its metadata for each of these partitions."""
        add = AddOffsetsToTxnRequest(
            transactional_id=self.name, producer_id=self._producer_id, producer_epoch=self._epoch, group_id=self.name
        )
        await self._ask(self._cluster.coordinator_of_transaction, add, AddOffsetsToTxnResponse)
        partitions = [
            TxnOffsetCommitRequestPartition(partition_index=index, committed_offset=offset, committed_metadata=metadata)
            for index, (offset, metadata) in offsets.items()
        ]
        commit = TxnOffsetCommitRequest(
            transactional_id=self.name,
            group_id=self.name,
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            topics=[TxnOffsetCommitRequestTopic(name=topic, partitions=partitions)],
        )
        await self._ask(
            self._cluster.coordinator, commit, TxnOffsetCommitResponse, lambda answer: answer.topics[0].partitions
        )

    async def commit(self) -> None:
        """Returns once consumers can read the records."""
        await self._end(committed=True)

        def results(answer: DescribeTransactionsResponse) -> Sequence[Any]:
            if answer.transaction_states[0].transaction_state == "PrepareCommit":
                raise ClusterRefusedError(f"transaction {self.name} is still being committed", retriable=True)
            return answer.transaction_states

        request = DescribeTransactionsRequest(transactional_ids=[self.name])
        await self._ask(self._cluster.coordinator_of_transaction, request, DescribeTransactionsResponse, results, None)

    async def abort(self) -> None:
        """Ends a failed transaction, so that consumers need not wait for its timeout. Raises nothing."""
        try:
            await self._end(committed=False)
        except ClusterRefusedError as problem:
            log.info("transaction %s could not be aborted, and is left to its coordinator: %s", self.name, problem)

    async def _end(self, *, committed: bool) -> None:
        request = EndTxnRequest(
            transactional_id=self.name, producer_id=self._producer_id, producer_epoch=self._epoch, committed=committed
        )
        await self._ask(self._cluster.coordinator_of_transaction, request, EndTxnResponse)

    async def _ask[R: Response](
        self,
        coordinator: Callable[[str], Awaitable[int]] | None,
        request: Request,
        expect: type[R],
        results: Callable[[R], Iterable[Any]] = lambda answer: [answer],
        version: int | None = _EXPLICIT,
    ) -> R:
        """Sends a request until all its `results` succeed. Each of these requests is safe to repeat."""

        async def attempt() -> R:
            broker = None if coordinator is None else await coordinator(self.name)
            answer = await self._cluster.ask(request, expect, broker, version=version)
            for result in results(answer):
                if result.error_code == ErrorCode.UNSTABLE_OFFSET_COMMIT:
                    raise ClusterRefusedError(f"an earlier transaction of {self.name} has not ended", retriable=True)
                must_succeed(self.name, result)
            return answer

        return await with_retries(attempt, self._cluster.timeout_ms / 1000, only_reads=True)
