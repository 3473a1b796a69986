"""A simulated transactional producer, and a `read_committed` consumer.

Both behave like Kafka's clients. Version 1 of the protocol adds partitions with AddPartitionsToTxn. Version 2 leaves
that to the brokers, and bumps the epoch at the end of each transaction (KIP-890).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    EndTxnResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
)
from sprawl_protocol.records import Record, build_batch, headers, records_of
from sprawl_protocol.transaction_markers import ReadCommitted
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks
from tools.simulated_runtime import SimulatedRuntime

_GROUP, _TRANSACTION = 0, 1
"""Key types of FindCoordinator."""
_READ_COMMITTED = 1
_REQUEST_TIMEOUT_SECONDS = 1.0


class TransactionError(Exception):
    """An error that is not retriable."""

    def __init__(self, code: ErrorCode) -> None:
        super().__init__(code.name)
        self.code = code


class TransactionWriter:
    def __init__(
        self,
        runtime: SimulatedRuntime,
        names: list[str],
        transactional_id: str,
        *,
        version: int = 1,
        timeout_ms: int = 60_000,
        topic: str = TOPIC,
        keyed: bool = False,
    ) -> None:
        """Creates a producer for `version` 1 or 2 of the transaction protocol. If `keyed`, each value is
        also the key.
        """
        self._links = ClientLinks(runtime, names)
        self._clock = runtime.clock
        self._id = transactional_id
        self._bumps_epoch = version == 2
        self._timeout_ms = timeout_ms
        self.topic = topic
        self._keyed = keyed
        self._sequences: dict[int, int] = {}
        self._added_partitions: set[int] = set()
        self._acknowledged: dict[int, ProduceRequest] = {}
        """The latest request for each partition."""
        self.producer_id = self.epoch = -1

    async def start(self) -> None:
        """Initializes the producer ID and epoch. Raises `TransactionError`."""
        request = InitProducerIdRequest(transactional_id=self._id, transaction_timeout_ms=self._timeout_ms)
        answer = await self._ask(request, InitProducerIdResponse, 5, lambda answer: answer.error_code)
        self._begin_epoch(answer.producer_id, answer.producer_epoch)

    async def write(self, partition: int, *values: bytes) -> int:
        """Produces one batch with retries, and returns its base offset. Raises `TransactionError`."""
        if not self._bumps_epoch and partition not in self._added_partitions:
            await self.add(partition)
        first = self._sequences.get(partition, 0)
        request = self._produce_request(partition, first, values)
        while True:
            try:
                async with asyncio.timeout(_REQUEST_TIMEOUT_SECONDS):
                    answer = await self._produce(await self._leader_of(partition), request)
                result = answer.responses[0].partition_responses[0]
                code = ErrorCode(result.error_code)
                if code is ErrorCode.NONE:
                    self._sequences[partition] = first + len(values)
                    self._acknowledged[partition] = request
                    return int(result.base_offset)
                if not code.retriable:
                    raise TransactionError(code)
            except ClientError, OSError, TimeoutError, KeyError:
                pass
            await asyncio.sleep(PAUSE)

    async def repeat(self, partition: int) -> None:
        """Resends the partition's latest batch, like a duplicate that arrives late on an old connection."""
        request = self._acknowledged.get(partition)
        if request is not None and partition in self._sequences:
            with suppress(ClientError, OSError, TimeoutError, KeyError):
                async with asyncio.timeout(_REQUEST_TIMEOUT_SECONDS):
                    await self._produce(await self._leader_of(partition), request)

    async def write_in_vain(self, partition: int, value: bytes, seconds: float) -> None:
        """Sends a batch and abandons it after `seconds`, as a client does on a timeout. It may still arrive later.

        The producer cannot continue after that, because its next sequence number is unknown.
        """
        if not self._bumps_epoch and partition not in self._added_partitions:
            await self.add(partition)
        request = self._produce_request(partition, self._sequences.get(partition, 0), [value])
        with suppress(ClientError, OSError, TimeoutError, KeyError):
            async with asyncio.timeout(_REQUEST_TIMEOUT_SECONDS):
                leader = await self._leader_of(partition)
            async with asyncio.timeout(seconds):
                await self._produce(leader, request)

    def _produce_request(self, partition: int, first: int, values: Sequence[bytes]) -> ProduceRequest:
        batch = build_batch(
            [Record(0, self._clock.wall_ms(), value if self._keyed else None, value) for value in values],
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            base_sequence=first,
            transactional=True,
        )
        data = PartitionProduceData(index=partition, records=bytes(batch))
        return ProduceRequest(
            transactional_id=self._id,
            acks=-1,
            timeout_ms=1000,
            topic_data=[TopicProduceData(name=self.topic, partition_data=[data])],
        )

    async def _leader_of(self, partition: int) -> KafkaClient:
        """Returns a connection to the partition's leader. Raises `ClientError`, or `KeyError` if there is no leader."""
        return await self._links.to((await self._links.leaders(self.topic))[partition])

    async def _produce(self, leader: KafkaClient, request: ProduceRequest) -> ProduceResponse:
        """Sends a produce request in the version that matches the transaction protocol. Raises `ClientError`."""
        return await leader.request(request, version=12 if self._bumps_epoch else 11, expect=ProduceResponse)

    async def commit_offset(self, group: str, offset: int, topic: str = "") -> None:
        """Commits the group's offset of partition 0 as part of the transaction. Raises `TransactionError`.

        `topic`: empty for the topic that the transaction writes."""
        if not self._bumps_epoch:
            added = AddOffsetsToTxnRequest(
                transactional_id=self._id, producer_id=self.producer_id, producer_epoch=self.epoch, group_id=group
            )
            await self._ask(added, AddOffsetsToTxnResponse, 3, lambda answer: answer.error_code)
        partition = TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        request = TxnOffsetCommitRequest(
            transactional_id=self._id,
            group_id=group,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            topics=[TxnOffsetCommitRequestTopic(name=topic or self.topic, partitions=[partition])],
        )
        await ask_coordinator(
            self._links,
            group,
            request,
            TxnOffsetCommitResponse,
            5 if self._bumps_epoch else 4,
            lambda answer: answer.topics[0].partitions[0].error_code,
            key_type=_GROUP,
        )

    async def end(self, *, commit: bool) -> None:
        """Commits or aborts the transaction. Raises `TransactionError`."""
        request = EndTxnRequest(
            transactional_id=self._id, producer_id=self.producer_id, producer_epoch=self.epoch, committed=commit
        )
        version = 5 if self._bumps_epoch else 4
        answer = await self._ask(request, EndTxnResponse, version, lambda answer: answer.error_code)
        self._added_partitions.clear()
        if self._bumps_epoch:
            self._begin_epoch(answer.producer_id, answer.producer_epoch)

    def take_back_sequence(self, partition: int) -> None:
        """Reuses the sequence of the partition's last record, as librdkafka does if it aborts without a response."""
        self._sequences[partition] -= 1

    def forget_sequences(self) -> None:
        """Resets all sequences to 0, as a client does when its topic has a new ID."""
        self._sequences.clear()

    def _begin_epoch(self, producer_id: int, epoch: int) -> None:
        if (producer_id, epoch) != (self.producer_id, self.epoch):
            self._sequences.clear()
        self.producer_id, self.epoch = producer_id, epoch

    async def add(self, partition: int) -> None:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self._id,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=self.topic, partitions=[partition])],
        )

        def error_of(answer: Any) -> int:
            return int(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)

        await self._ask(request, AddPartitionsToTxnResponse, 3, error_of)
        self._added_partitions.add(partition)

    async def _ask[R: Response](
        self, request: Request, expect: type[R], version: int, error_of: Callable[[Any], int]
    ) -> R:
        return await ask_coordinator(self._links, self._id, request, expect, version, error_of)


async def ask_coordinator[R: Response](
    links: ClientLinks,
    key: str,
    request: Request,
    expect: type[R],
    version: int,
    error_of: Callable[[Any], int],
    key_type: int = _TRANSACTION,
) -> R:
    """Retries a request to a group or transaction coordinator until it succeeds.

    Raises `TransactionError` for an error that is not retriable.
    """
    while True:
        try:
            async with asyncio.timeout(
                _REQUEST_TIMEOUT_SECONDS
            ):  # a paused node accepts the request but never responds
                found = await (await links.any()).request(
                    FindCoordinatorRequest(key=key, key_type=key_type), version=3, expect=FindCoordinatorResponse
                )
                if not found.error_code:
                    coordinator = await links.to(found.host)
                    answer = await coordinator.request(request, version=version, expect=expect)
                    code = ErrorCode(error_of(answer))
                    if code is ErrorCode.NONE:
                        return answer
                    if not code.retriable:
                        raise TransactionError(code)
        except ClientError, OSError, TimeoutError:
            pass
        await asyncio.sleep(PAUSE)


async def stable_offset(links: ClientLinks, group: str, topic: str = TOPIC, partition: int = 0) -> int:
    """Returns the group's committed offset, or -1, once no transaction can change it any more."""
    asked = OffsetFetchRequestGroup(
        group_id=group, topics=[OffsetFetchRequestTopics(name=topic, partition_indexes=[partition])]
    )

    def error_of(answer: Any) -> int:
        (found,) = answer.groups
        return int(found.error_code or found.topics[0].partitions[0].error_code)

    request = OffsetFetchRequest(groups=[asked], require_stable=True)
    answer = await ask_coordinator(links, group, request, OffsetFetchResponse, 8, error_of, key_type=_GROUP)
    return int(answer.groups[0].topics[0].partitions[0].committed_offset)


async def read_committed(
    links: ClientLinks, partition: int, *, count: int = 0, until: bytes | None = None, topic: str = TOPIC
) -> list[bytes]:
    """Reads a partition from its start as a read_committed consumer, until it has `count` values, or the value
    `until`."""
    values: list[bytes] = []
    offset = 0
    while len(values) < count or (until is not None and until not in values[-1:]):
        try:
            wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=500,
                min_bytes=1,
                isolation_level=_READ_COMMITTED,
                topics=[FetchTopic(topic=topic, partitions=[wanted])],
            )
            leader = await links.to((await links.leaders(topic))[partition])
            answer = await leader.request(request, version=12, expect=FetchResponse)
            data = answer.responses[0].partitions[0]
        except ClientError, OSError, KeyError, IndexError:
            await asyncio.sleep(PAUSE)
            continue
        if data.error_code:
            await asyncio.sleep(PAUSE)
            continue
        committed = ReadCommitted(data.aborted_transactions)
        records = bytes(data.records or b"")
        for position, header in headers(records):
            if committed.sees(records, position, header):
                found = (each for each in records_of(records, position) if each.offset >= offset)
                values += [bytes(each.value or b"") for each in found]
            offset = header.last_offset + 1
    return values
