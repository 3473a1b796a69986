"""Repeatedly deletes and undeletes a topic, sometimes while another topic has its name.

Raises `HistoryError` if an acknowledged record or a group offset is not restored, or if the cluster reports missing
records although no fault can have destroyed them. The topic is addressed only by ID, because a late request may delete
or undelete it at any time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from uuid import UUID

from sprawl.base.contract.deleted_topics import UNDELETE_TOPIC, UndeleteQuery
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.cluster.calls.node_calls import CallUser
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    PartitionData,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, create
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_log
from tools.simulate.workload import ClientStage, Workload
from tools.simulate.workloads.undone_transactions import UndoneTransactions
from tools.simulated_runtime import NodeDownError

_GROUP: Final = "undone"
_MAX_RECORDS: Final = 12
_MAX_SECONDS_DELETED: Final = (0.0, 1.0, 5.0, 25.0)
"""The largest value exceeds the tier's grace period for the segments of a deleted topic."""
_COMPACTED: Final = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
_FILLER: Final = b"filler"
"""Key of records that compaction removes. All others have a key of their own."""
_FOREIGN_OFFSET: Final = 10**9
_READ_UNCOMMITTED: Final = 0
_READ_COMMITTED: Final = 1
_HANGING_SECONDS: Final = 120.0


class _RecordsMissingError(Exception):
    """The cluster has permanently rejected the undeletion, because a partition's records are missing."""


class UndoneTopic(Workload):
    name = "undeleted"
    share = 0.25

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._cluster = stage.cluster
        self._pause = stage.pace.records
        self._settings = stage.settings_of(_GROUP)
        self._create = partial(create, self._links, partitions=1, replicas=stage.replicas, min_isr=stage.min_isr)
        self._written_at: dict[bytes, float] = {}
        self._number = 0
        """A counter that makes names, values and offsets unique."""
        self._id: UUID | None = None
        self._name = ""
        self._acknowledged: dict[int, bytes] = {}
        self._group_offset = -1
        self._unanswered: set[int] = set()
        """Commits that may take effect at any time."""
        self._transactions = UndoneTransactions(stage.runtime, stage.names, lambda: self._name)

    @property
    def acknowledged(self) -> int:
        return len(self._written_at)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._transactions.run())
            group.create_task(self._delete_and_undelete())

    async def _delete_and_undelete(self) -> None:
        while True:
            await self._begin()
            with suppress(_RecordsMissingError):
                while True:
                    await self._write_and_commit()
                    await self._delete_for_a_while()
                    await self._check_restored()

    async def check(self, losses: NamedLosses) -> None:
        if losses:
            await self._check_repaired(losses)
            return
        with suppress(_RecordsMissingError):
            if self._id is not None:
                await self._check_restored()
                await self._transactions.abort_open()
                await self._retry(self._write)
                try:
                    async with asyncio.timeout(_HANGING_SECONDS):
                        while await self._check_transactions() <= max(self._acknowledged):
                            await asyncio.sleep(1)
                except TimeoutError:
                    raise HistoryError(f"{self._name}: a transaction hangs, though all is well") from None

    async def _check_repaired(self, losses: NamedLosses) -> None:
        """Checks the records after a repair, whose plan guarantees nothing for a topic that was deleted at the time."""
        if self._id is None:
            return
        (topic,) = (
            await self._retry(partial(self._metadata, MetadataRequestTopic(name=None, topic_id=self._id)))
        ).topics
        if topic.error_code == ErrorCode.UNKNOWN_TOPIC_ID:
            return
        await self._transactions.abort_open()
        stored = await read_log(self._links, topic.name)
        for offset, value in self._acknowledged.items():
            if stored.get(offset) != value and losses.keeps_record(topic.name, 0, offset, self._written_at[value]):
                raise HistoryError(f"{topic.name}: the record at offset {offset} is lost without a word")

    def _next(self) -> int:
        self._number += 1
        return self._number

    async def _begin(self) -> None:
        self._id = None
        self._name = f"undone-{self._next()}"
        self._acknowledged = {}
        self._group_offset = -1
        compacted = self._runtime.rng.random() < 0.5 and "diskless.enable" not in self._settings
        settings = {**self._settings, **(_COMPACTED if compacted else {})}
        await self._create(topic=self._name, settings=settings)
        self._id = await self._retry(self._id_of_name)

    async def _write_and_commit(self) -> None:
        for _ in range(1 + self._runtime.rng.randrange(_MAX_RECORDS)):
            await self._retry(self._write)
            await asyncio.sleep(self._pause * self._runtime.rng.random())
        self._group_offset = await self._retry(self._commit_next)

    async def _delete_for_a_while(self) -> None:
        rng = self._runtime.rng
        await self._retry(lambda: self._delete(self._id))
        if rng.random() < 0.5:
            await self._create(topic=self._name)
            with suppress(ClientError, OSError):
                namesake = await self._id_of_name()
                if namesake not in (None, self._id):
                    await self._commit(namesake, _FOREIGN_OFFSET)
                    if rng.random() < 0.5:
                        await self._delete(namesake)
        await asyncio.sleep(rng.choice(_MAX_SECONDS_DELETED) * rng.random())

    async def _check_restored(self) -> None:
        """Undeletes the topic, and checks that its records and the group's offset are restored."""
        records: dict[int, bytes] = {}
        read_until = 0
        while read_until <= max(self._acknowledged, default=-1):
            read_until = await self._retry(partial(self._read, read_until, records))
        for offset, value in self._acknowledged.items():
            if records.get(offset) != value:
                raise HistoryError(f"{self._name}: offset {offset} had {value!r}, and has {records.get(offset)!r}")
        offset = await self._retry(self._fetch_committed)
        if offset != self._group_offset and offset not in self._unanswered:
            raise HistoryError(f"{self._name}: the group was at {self._group_offset}, and is at {offset}")
        await self._check_transactions()

    async def _check_transactions(self) -> int:
        """Checks the records that a read_committed consumer sees, and returns the offset at which it is blocked."""
        offset = 0
        while True:
            data = await self._retry(partial(self._fetch, offset, _READ_COMMITTED))
            if (following := self._transactions.judge(data)) is not None:
                offset = following
            elif 0 <= data.last_stable_offset <= offset:
                return offset
            else:  # the records are on their way from the tier, or from the leader
                await asyncio.sleep(PAUSE)

    async def _retry[T](self, attempt: Callable[[], Awaitable[T | None]]) -> T:
        while True:
            with suppress(ClientError, OSError):
                if (result := await attempt()) is not None:
                    return result
            await asyncio.sleep(PAUSE)

    # The following methods make one attempt, and return None if it must be retried.

    async def _metadata(self, topic: MetadataRequestTopic) -> MetadataResponse:
        request = MetadataRequest(topics=[topic], allow_auto_topic_creation=False)
        return await (await self._links.any()).request(request, version=12, expect=MetadataResponse)

    async def _id_of_name(self) -> UUID | None:
        (topic,) = (await self._metadata(MetadataRequestTopic(name=self._name))).topics
        return None if topic.error_code else topic.topic_id

    async def _leader(self) -> KafkaClient | None:
        """Returns a connection to the leader, or None. Undeletes the topic if it is missing."""
        assert self._id is not None
        answer = await self._metadata(MetadataRequestTopic(name=None, topic_id=self._id))
        (topic,) = answer.topics
        if topic.error_code == ErrorCode.UNKNOWN_TOPIC_ID:
            await self._undelete()
        if topic.error_code or not topic.name:
            return None
        self._name = topic.name
        hosts = [broker.host for broker in answer.brokers if broker.node_id == topic.partitions[0].leader_id]
        return await self._links.to(hosts[0]) if hosts else None

    async def _undelete(self) -> None:
        try:
            try:
                await self._request_undeletion(topic=str(self._id))
            except ApiError as refusal:
                if refusal.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
                await self._request_undeletion(topic=str(self._id), new_name=f"undone-{self._next()}")
        except NodeDownError:
            return
        except ApiError as refusal:
            if refusal.code is ErrorCode.REPLICA_NOT_AVAILABLE and "does not respond" not in refusal.message:
                if not self._stage.may_have_lost(self._id):
                    raise HistoryError(f"no fault has destroyed these logs, but: {refusal.message}") from None
                self._id = None
                raise _RecordsMissingError from None

    async def _request_undeletion(self, **fields: Any) -> None:
        member = self._runtime.rng.choice(list(self._cluster.members.values()))
        services = member.node.services if member.up and member.node is not None else None
        if services is not None:
            calls = services.metadata.calls
            async with asyncio.timeout(10):
                await member.machine.run(
                    calls.ask_controller(UNDELETE_TOPIC, UndeleteQuery(**fields), CallUser(ANONYMOUS))
                )

    async def _delete(self, topic_id: UUID | None) -> bool | None:
        assert topic_id is not None
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=None, topic_id=topic_id)], timeout_ms=2000)
        answer = await (await self._links.any()).request(request, version=6, expect=DeleteTopicsResponse)
        return answer.responses[0].error_code in (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_ID) or None

    async def _write(self) -> bool | None:
        leader = await self._leader()
        if leader is None or self._id is None:
            return None
        value, now_ms = b"%d" % self._next(), self._runtime.clock.wall_ms()
        batch = build_batch([Record(0, now_ms, _FILLER, bytes(200)), Record(1, now_ms, value, value)])
        data = TopicProduceData(topic_id=self._id, partition_data=[PartitionProduceData(index=0, records=bytes(batch))])
        request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[data])
        result = (await leader.request(request, version=13, expect=ProduceResponse)).responses[0].partition_responses[0]
        if result.error_code:
            return None
        if self._acknowledged.setdefault(result.base_offset + 1, value) != value:
            raise HistoryError(f"{self._name}: offset {result.base_offset + 1} was given out twice")
        self._written_at[value] = self._runtime.clock.monotonic()
        return True

    async def _fetch(self, offset: int, isolation_level: int) -> PartitionData | None:
        leader = await self._leader()
        if leader is None or self._id is None:
            return None
        wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        request = FetchRequest(
            max_wait_ms=500,
            min_bytes=int(isolation_level == _READ_UNCOMMITTED),
            isolation_level=isolation_level,
            topics=[FetchTopic(topic_id=self._id, partitions=[wanted])],
        )
        data = (await leader.request(request, version=13, expect=FetchResponse)).responses[0].partitions[0]
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            raise HistoryError(f"{self._name}: offset {offset} is missing")
        return None if data.error_code else data

    async def _read(self, offset: int, values: dict[int, bytes]) -> int | None:
        """Fetches records into `values`, and returns the next offset.

        That offset comes from the batch headers, because compaction leaves empty batches of aborted transactions.
        """
        data = await self._fetch(offset, _READ_UNCOMMITTED)
        batches = b"" if data is None else bytes(data.records or b"")
        records = (record for position, _ in headers(batches) for record in records_of(batches, position))
        values |= {record.offset: bytes(record.value or b"") for record in records}
        return max((header.next_offset for _, header in headers(batches)), default=None)

    async def _coordinator(self) -> KafkaClient | None:
        request = FindCoordinatorRequest(key_type=0, coordinator_keys=[_GROUP])
        (node,) = (await (await self._links.any()).request(request, expect=FindCoordinatorResponse)).coordinators
        return None if node.error_code else await self._links.to(node.host)

    async def _commit_next(self) -> int | None:
        await self._leader()
        offset = self._next()
        self._unanswered.add(offset)
        if not await self._commit(self._id, offset):
            return None
        self._unanswered.remove(offset)
        return offset

    async def _commit(self, topic_id: UUID | None, offset: int) -> bool:
        coordinator = await self._coordinator()
        if coordinator is None or topic_id is None:
            return False
        partitions = [OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)]
        topics = [OffsetCommitRequestTopic(topic_id=topic_id, partitions=partitions)]
        request = OffsetCommitRequest(group_id=_GROUP, topics=topics)
        answer = await coordinator.request(request, version=10, expect=OffsetCommitResponse)
        return not answer.topics[0].partitions[0].error_code

    async def _fetch_committed(self) -> int | None:
        await self._leader()
        coordinator = await self._coordinator()
        if coordinator is None or self._id is None:
            return None
        topics = [OffsetFetchRequestTopics(topic_id=self._id, partition_indexes=[0])]
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=_GROUP, topics=topics)])
        (group,) = (await coordinator.request(request, version=10, expect=OffsetFetchResponse)).groups
        if group.error_code or group.topics[0].partitions[0].error_code:
            return None
        return group.topics[0].partitions[0].committed_offset
