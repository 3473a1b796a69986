"""Repeatedly deletes a topic and recreates it with the same name, while producing to it.

Each incarnation must have its acknowledged records, and none of an earlier one. The clients address the topic by ID
(KIP-516), so a record that was sent to a deleted topic must not appear in the next.
"""

from __future__ import annotations

import asyncio
from typing import Final
from uuid import UUID

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, min_isr_setting
from tools.simulate.link_incidents import eventually
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers
from tools.simulate.workload import ClientStage, Workload

TOPIC: Final = "fleeting"
_DELETED_CODES: Final = (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_MAX_RECORDS: Final = 12


class FleetingTopic(Workload):
    """Creates, writes, reads and deletes a topic in a loop. Values are numbered across all its incarnations."""

    name = "recreated"
    share = 0.4

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._interval = stage.pace.records
        self._settings = {**min_isr_setting(stage.min_isr), **stage.settings_of(TOPIC)}
        self._next_value = 0
        self._id = UUID(int=0)
        self._deleted_ids: set[UUID] = set()
        """The IDs of deleted incarnations, which stale metadata may still report."""
        self._first_value = 0
        """The first value of the current incarnation."""
        self._kept: dict[int, int] = {}
        """The acknowledged values of the current incarnation, by offset."""
        self._sent_to: dict[int, UUID] = {}
        self._acknowledged: dict[int, tuple[int, float]] = {}
        """The offset and time of each acknowledged value, in all incarnations."""

    @property
    def acknowledged(self) -> int:
        return len(self._acknowledged)

    async def run(self) -> None:
        while True:
            await self._create()
            for _ in range(self._runtime.rng.randrange(_MAX_RECORDS)):
                await self._write()
                await asyncio.sleep(self._interval * self._runtime.rng.random())
            await self._check_current_incarnation()
            self._first_value, self._kept = self._next_value, {}
            await self._delete()

    async def check(self, losses: NamedLosses) -> None:
        if not losses:
            await self._check_current_incarnation()
        elif losses.has_topic(TOPIC):  # the repair may have restored an earlier incarnation
            topic_id = await eventually(f"the id of {TOPIC}", self._current_id, lambda known: known.int)
            stored = dict(await read_numbers(self._links, TOPIC))
            if foreign := [value for value in stored.values() if self._sent_to[value] != topic_id]:
                raise HistoryError(f"{TOPIC} has the records {foreign} of a namesake")
            if topic_id == self._id:
                for offset, value in self._kept.items():
                    if stored.get(offset) != value and losses.keeps_record(TOPIC, 0, *self._acknowledged[value]):
                        raise HistoryError(f"{TOPIC}: the record at offset {offset} is lost without a word")

    async def _current_id(self) -> UUID:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)], allow_auto_topic_creation=False)
        answer = await (await self._links.any()).request(request, version=12, expect=MetadataResponse)
        return answer.topics[0].topic_id

    async def _create(self) -> None:
        configs = [CreatableTopicConfig(name=name, value=value) for name, value in self._settings.items()]
        topic = CreatableTopic(name=TOPIC, num_partitions=1, replication_factor=self._stage.replicas, configs=configs)
        while True:
            try:
                client = await self._links.any()
                request = CreateTopicsRequest(topics=[topic], timeout_ms=2000)
                await client.request(request, expect=CreateTopicsResponse)
                asked = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)])
                found = (await client.request(asked, version=12, expect=MetadataResponse)).topics[0]
                if not found.error_code and found.topic_id not in self._deleted_ids:
                    self._id = found.topic_id
                    return
            except ClientError, OSError:
                pass
            await asyncio.sleep(PAUSE)

    async def _delete(self) -> None:
        """Deletes the topic by its id, so that a late request does no harm to the next topic."""
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=None, topic_id=self._id)], timeout_ms=2000)
        while True:
            try:
                client = await self._links.any()
                answer = await client.request(request, version=6, expect=DeleteTopicsResponse)
                if answer.responses[0].error_code in _DELETED_CODES:
                    self._deleted_ids.add(self._id)
                    return
            except ClientError, OSError:
                pass
            await asyncio.sleep(PAUSE)

    async def _write(self) -> None:
        """Retries one record until it is acknowledged. The producer is not idempotent, so duplicates are allowed."""
        value = self._next_value
        self._next_value += 1
        self._sent_to[value] = self._id
        batch = build_batch([Record(0, self._runtime.clock.wall_ms(), None, b"%d" % value)])
        data = TopicProduceData(topic_id=self._id, partition_data=[PartitionProduceData(index=0, records=bytes(batch))])
        while True:
            try:
                client = await self._leader()
                if client is not None:
                    request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[data])
                    answer = await client.request(request, version=13, expect=ProduceResponse)
                    result = answer.responses[0].partition_responses[0]
                    if not result.error_code:
                        self._kept[result.base_offset] = value
                        self._acknowledged[value] = result.base_offset, self._runtime.clock.monotonic()
                        return
            except ClientError, OSError:
                pass
            await asyncio.sleep(PAUSE)

    async def _leader(self) -> KafkaClient | None:
        name = (await self._links.leaders(TOPIC)).get(0)
        return None if name is None else await self._links.to(name)

    async def _check_current_incarnation(self) -> None:
        """Checks that the topic has all its acknowledged records, and none of an earlier incarnation."""
        first, kept = self._first_value, self._kept
        offset, until = 0, max(kept, default=-1) + 1
        while offset < until:
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic_id=self._id, partitions=[wanted])]
            )
            try:
                client = await self._leader()
                if client is None:
                    await asyncio.sleep(PAUSE)
                    continue
                data = (await client.request(request, version=13, expect=FetchResponse)).responses[0].partitions[0]
            except ClientError, OSError:
                await asyncio.sleep(PAUSE)
                continue
            error = ErrorCode(data.error_code)
            if error is ErrorCode.OFFSET_OUT_OF_RANGE:
                raise HistoryError(f"{TOPIC}: offset {offset} is not there; acknowledged were those up to {until - 1}")
            if error is not ErrorCode.NONE:
                await asyncio.sleep(PAUSE)
                continue
            records = bytes(data.records or b"")
            for position, _ in headers(records):
                for record in records_of(records, position):
                    value = int(bytes(record.value or b""))
                    if value < first:
                        raise HistoryError(f"{TOPIC}: {value} is at {record.offset}, and was written to a predecessor")
                    if kept.get(record.offset, value) != value:
                        raise HistoryError(f"{TOPIC}: {value} is at {record.offset}, where {kept[record.offset]} was")
                    offset = max(offset, record.offset + 1)
