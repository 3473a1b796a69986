"""Assembles a broker's share coordinator, which stores the states of share partitions in `__share_group_state`.

`topic` runs a `ShareStateShard` for each partition of that topic that the broker leads. Request handlers call
`coordinator`. All other code, even on the same broker, uses a `ShareStateClient`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence, Set
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Clock
from sprawl.broker.coordinators.led_partitions import LedPartitions
from sprawl.broker.coordinators.topic import CoordinatorNode, CoordinatorTopic
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyedLog, KeyedRecord, KeyValue
from sprawl.broker.share.partition_state import (
    UNKNOWN_OFFSET,
    PartitionState,
    SharePartitionKey,
    ShareStates,
    StateRecord,
    StateUpdate,
    batches_of,
    counted,
    structs_of,
)
from sprawl.broker.share.record_states import RecordStateBatch
from sprawl.broker.share.settings import ShareStateSettings
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import (
    StoredRecord,
    Struct,
    array,
    binary,
    boolean,
    field,
    int8,
    int16,
    int32,
    int64,
    string,
    uuid,
)
from sprawl_protocol.primitives import NO_ID, Buffer
from sprawl_protocol.unencodable import rejects_unencodable

log: Final = logging.getLogger(__name__)


class ShareStateCoordinator:
    """Routes each request to the shard of its share partition. All methods may raise `ApiError`."""

    def __init__(
        self, led: LedPartitions[ShareStateShard], image: Callable[[], MetadataImage], write_timeout_ms: int
    ) -> None:
        self._led = led
        self._image = image
        self._write_timeout_ms = write_timeout_ms

    async def initialize(self, key: SharePartitionKey, state_epoch: int, start_offset: int) -> None:
        """Sets the start offset. With -1, the leader later applies `share.auto.offset.reset`."""
        if key.topic_id not in self._image().topics_by_id:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"share partition {key}: the topic does not exist")
        await self._with_timeout(self._shard(key).initialize(key, state_epoch, start_offset))

    async def read(self, key: SharePartitionKey, leader_epoch: int, page_start: int | None = None) -> PartitionState:
        return await self._with_timeout(self._shard(key).read(key, leader_epoch, page_start))

    async def write(self, key: SharePartitionKey, state_epoch: int, update: StateUpdate) -> None:
        await self._with_timeout(self._shard(key).write(key, state_epoch, update))

    async def delete(self, key: SharePartitionKey) -> None:
        await self._with_timeout(self._shard(key).delete(key))

    def summary(self, key: SharePartitionKey) -> PartitionState | None:
        return self._shard(key).summary(key)

    async def forget_topics(self, topic_ids: frozenset[UUID]) -> None:
        """Deletes the states of deleted topics where they are loaded."""
        for led, shard in self._led.loaded():
            try:
                await shard.forget_topics(topic_ids)
            except ApiError as error:
                log.warning("%s: cannot remove the state of deleted topics: %s", led.name, error.message)

    def _shard(self, key: SharePartitionKey) -> ShareStateShard:
        return self._led.shard_of(str(key))

    async def _with_timeout[T](self, done: Awaitable[T]) -> T:
        try:
            async with asyncio.timeout(self._write_timeout_ms / 1000):
                return await done
        except TimeoutError:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE,
                f"the write did not complete within share.coordinator.write.timeout.ms ({self._write_timeout_ms}), "
                "but may still succeed",
            ) from None


class ShareStateService:
    def __init__(self, clock: Clock, settings: ShareStateSettings, node: CoordinatorNode, log: KeyedLog) -> None:
        def make_shard(writer: CoordinatorWriter) -> ShareStateShard:
            return ShareStateShard(writer, clock.agreed_ms)

        self._image = node.image
        self.topic: Final = CoordinatorTopic(settings.topic, node, log, make_shard, on_topics_deleted=self._forget)
        self.coordinator: Final = ShareStateCoordinator(self.topic.led, node.image, settings.write_timeout_ms)

    def start_offsets(self) -> Iterator[tuple[int, int, dict[SharePartitionKey, int]]]:
        """Implements `ShareStarts` for the backup."""
        for led, shard in self.topic.led.loaded():
            yield led.partition, led.epoch, shard.start_offsets()

    async def _forget(self, deleted: Mapping[UUID, str]) -> None:
        image = self._image()
        if gone := frozenset(topic_id for topic_id in deleted if not is_live_or_kept(image, topic_id)):
            await self.coordinator.forget_topics(gone)


class ShareStateShard:
    """The states of one `__share_group_state` partition that this broker leads. Implements `CoordinatorShard`.

    `ShareStates` decides. Most requests are writes, and one leader writes to a share partition at a time. So writes are
    decided on at once and share appends. Other requests bump epochs, so they are decided at the head of the write
    queue, as are any concurrent writes to the same share partition.
    """

    def __init__(self, writer: CoordinatorWriter, now_ms: Callable[[], int]) -> None:
        self._writer = writer
        self._now_ms = now_ms
        self._states = ShareStates()
        self._queued_requests: Counter[SharePartitionKey] = Counter()
        """Share partitions with requests that are waiting in the write queue."""

    # Lifecycle

    def replay(self, record: KeyedRecord) -> bool:
        if record.is_control:
            return False
        try:
            decoded = decode(record.key, record.value)
        except ProtocolError as error:
            log.error("%s: skipped a damaged record (key %r): %s", self._writer.name, record.key, error)
            return False
        if decoded is not None:
            self._states.apply(decoded)
        return decoded is not None

    async def loaded(self) -> None:
        """Does nothing, because the shard has no timers to start."""

    def snapshot(self) -> Iterator[Sequence[KeyValue]]:
        return ([encode(record)] for key in self._states for record in self._states.snapshot(key))

    def end(self, error: ApiError) -> None:
        """Does nothing, because all pending requests wait for the writer, which fails them."""

    # Requests

    def summary(self, key: SharePartitionKey) -> PartitionState | None:
        return self._states.summary(key)

    def start_offsets(self) -> dict[SharePartitionKey, int]:
        return {key: state.start_offset for key in self._states if (state := self._states.summary(key)) is not None}

    async def initialize(self, key: SharePartitionKey, state_epoch: int, start_offset: int) -> None:
        """Stores the initial state of a share partition. Raises `ApiError`."""
        await self._write_in_order(key, lambda: self._states.initialize(key, state_epoch, start_offset, self._now_ms()))

    async def read(self, key: SharePartitionKey, leader_epoch: int, page_start: int | None = None) -> PartitionState:
        """Returns a state or a page of it, and fences the partition's earlier leaders. Raises `ApiError`."""
        await self._write_in_order(key, lambda: self._states.read(key, leader_epoch))
        state = self._states.get(key) if page_start is None else self._states.page(key, page_start)
        assert state is not None, "the state was read"
        return state

    async def write(self, key: SharePartitionKey, state_epoch: int, update: StateUpdate) -> None:
        """Stores a state update. Raises `ApiError`."""
        if key in self._queued_requests:
            await self._write_in_order(key, lambda: self._states.write(key, state_epoch, update))
            return
        record = self._states.write(key, state_epoch, update)
        await self._writer.commit([encode(record)], partial(self._states.apply, record))

    async def delete(self, key: SharePartitionKey) -> None:
        """Deletes a share partition's state, if it has any. Raises `ApiError`."""
        await self._write_in_order(key, lambda: None if self._states.summary(key) is None else StateRecord(key, None))

    async def forget_topics(self, topic_ids: Set[UUID]) -> None:
        """Deletes the states of deleted topics. Raises `ApiError`."""
        await self._write_built(lambda: self._states.deletions(topic_ids))

    async def _write_in_order(self, key: SharePartitionKey, decide: Callable[[], StateRecord | None]) -> None:
        """Calls `decide` once all earlier records are applied, and writes its record."""
        self._queued_requests[key] += 1
        try:
            await self._write_built(lambda: filter(None, [decide()]))
        finally:
            self._queued_requests[key] -= 1
            if not self._queued_requests[key]:
                del self._queued_requests[key]

    async def _write_built(self, decide_records: Callable[[], Iterable[StateRecord]]) -> None:
        records: list[StateRecord] = []

        def build() -> list[KeyValue]:
            records.extend(decide_records())
            return [encode(record) for record in records]

        def apply() -> None:
            for record in records:
                self._states.apply(record)

        await self._writer.commit_built(build, apply)


class ShareStateKey(StoredRecord, versions="0", flexible="none"):
    """The key of both snapshot and update records."""

    group_id: str = field(string, default="")
    topic_id: UUID = field(uuid, default=NO_ID)
    partition: int = field(int32, default=0)


class StoredStateBatch(Struct):
    first_offset: int = field(int64, default=0)
    last_offset: int = field(int64, default=0)
    delivery_state: int = field(int8, default=0)
    delivery_count: int = field(int16, default=0)
    hold: Buffer = field(binary, default=b"", tagged="0+", tag=100)


class ShareSnapshotValue(StoredRecord, versions="0", flexible="0+"):
    snapshot_epoch: int = field(int32, default=0)
    state_epoch: int = field(int32, default=0)
    leader_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)
    delivery_complete_count: int = field(int32, default=UNKNOWN_OFFSET, tagged="0+", tag=0)
    create_timestamp: int = field(int64, default=0)
    write_timestamp: int = field(int64, default=0)
    state_batches: list[StoredStateBatch] = field(array(StoredStateBatch), default_factory=list)
    is_partial: bool = field(boolean, default=False, tagged="0+", tag=100)


class ShareUpdateValue(StoredRecord, versions="0", flexible="0+"):
    snapshot_epoch: int = field(int32, default=0)
    leader_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)
    delivery_complete_count: int = field(int32, default=UNKNOWN_OFFSET, tagged="0+", tag=0)
    state_batches: list[StoredStateBatch] = field(array(StoredStateBatch), default_factory=list)


_SNAPSHOT: Final = 0
_UPDATE: Final = 1


@rejects_unencodable
def encode(record: StateRecord) -> tuple[bytes, bytes | None]:
    """Returns key and value in Apache Kafka's format, which Kafka's tools decode.

    Both begin with a two-byte version. The key's version also identifies the kind of record.
    """
    group_id, topic_id, partition = record.key
    kind = _UPDATE if isinstance(record.value, StateUpdate) else _SNAPSHOT
    key = ShareStateKey(group_id=group_id, topic_id=topic_id, partition=partition).stored(kind=kind)
    value = None if record.value is None else _value_of(record.value, is_partial=record.is_partial).stored()
    return key, value


def decode(key: Buffer, value: Buffer | None) -> StateRecord | None:
    """Parses a record, or returns None if its type is unknown. Raises `ProtocolError` if it is corrupt."""
    kind = StoredRecord.version_of(key)
    if kind not in (_SNAPSHOT, _UPDATE) or (value is not None and StoredRecord.version_of(value) != 0):
        return None
    decoded = ShareStateKey.restore(key, 0)
    partition_key = SharePartitionKey(decoded.group_id, decoded.topic_id, decoded.partition)
    if value is None:
        return StateRecord(partition_key, None)
    return (
        _read_snapshot(partition_key, value) if kind == _SNAPSHOT else StateRecord(partition_key, _read_update(value))
    )


def _value_of(value: PartitionState | StateUpdate, *, is_partial: bool) -> StoredRecord:
    if isinstance(value, StateUpdate):
        return ShareUpdateValue(
            snapshot_epoch=value.snapshot_epoch,
            leader_epoch=value.leader_epoch,
            start_offset=value.start_offset,
            delivery_complete_count=value.finished_records,
            state_batches=structs_of(value.batches),
        )
    return ShareSnapshotValue(
        snapshot_epoch=value.snapshot_epoch,
        state_epoch=value.state_epoch,
        leader_epoch=value.leader_epoch,
        start_offset=value.start_offset,
        delivery_complete_count=value.finished_records,
        create_timestamp=value.created_ms,
        write_timestamp=value.created_ms,
        is_partial=is_partial,
        state_batches=structs_of(value.batches),
    )


def _read_snapshot(key: SharePartitionKey, value: Buffer) -> StateRecord:
    decoded = ShareSnapshotValue.restore(value)
    state = PartitionState(
        state_epoch=decoded.state_epoch,
        start_offset=decoded.start_offset,
        leader_epoch=decoded.leader_epoch,
        finished_records=decoded.delivery_complete_count,
        snapshot_epoch=decoded.snapshot_epoch,
        created_ms=decoded.create_timestamp,
        batches=_read_batches(decoded.state_batches),
    )
    return StateRecord(key, counted(state, state.batches), decoded.is_partial)


def _read_update(value: Buffer) -> StateUpdate:
    decoded = ShareUpdateValue.restore(value)
    return StateUpdate(
        leader_epoch=decoded.leader_epoch,
        start_offset=decoded.start_offset,
        finished_records=decoded.delivery_complete_count,
        snapshot_epoch=decoded.snapshot_epoch,
        batches=_read_batches(decoded.state_batches),
    )


def _read_batches(batches: Iterable[StoredStateBatch]) -> tuple[RecordStateBatch, ...]:
    try:
        return batches_of(batches)
    except ValueError as problem:
        raise ProtocolError(f"a batch has an unknown delivery state: {problem}") from None
