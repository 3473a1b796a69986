"""An internal topic as a key-value log, for its coordinator: append, load, trim.

Only the leader of a partition may use it, and only in the leader epoch that the caller expects.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

from sprawl.base.runtime import Clock
from sprawl.broker.partitions.leader_proof import LeaderProof
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.transaction_verification import TransactionGuard, TransactionSupport
from sprawl.broker.partitions.waiting import Commit
from sprawl.broker.routing.router import Router
from sprawl.storage.cleanup.snapshots import find_replay_range, snapshot_header
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, headers, read_header, records_of
from sprawl_protocol.transaction_markers import TransactionMarker, read_marker

KeyValue = tuple[bytes, bytes | None]
"""A value of None deletes the key."""
BatchReader = Callable[[Buffer, int], Iterable[Record]]
"""Yields the records of the batch at a position. Raises `ProtocolError`."""

_BATCH_BYTES = 512 * 1024
_READ_BYTES = 4 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class TransactionalProducer:
    producer_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class TransactionEnd:
    """A marker that the transaction coordinator asks for."""

    producer: TransactionalProducer
    coordinator_epoch: int
    commit: bool
    transaction_version: int = 0
    """2 if the coordinator bumped the producer's epoch for the marker (KIP-1228)."""


class KeyedRecord(NamedTuple):
    """A record as it is read back."""

    key: bytes
    value: bytes | None
    producer: TransactionalProducer | None = None
    """Set for transactional records and for transaction markers."""
    marker: TransactionMarker | None = None
    """Set for transaction markers, which are control records. Key and value are then of no use."""
    timestamp: int = 0
    leader_epoch: int = 0

    @property
    def is_control(self) -> bool:
        return self.marker is not None


class KeyedLog:
    def __init__(self, topic: str, router: Router, clock: Clock, guard: TransactionGuard | None = None) -> None:
        """Wraps an internal topic. Transactional records need a `guard`, which queries their coordinators."""
        self._topic = topic
        self._router = router
        self._clock = clock
        self._guard = guard

    def leader_epoch(self, partition: int) -> int:
        """Returns the leader epoch. Raises `ApiError` if this node does not lead the partition."""
        return self._partition(partition).leader_epoch

    def proof(self, partition: int) -> LeaderProof:
        """Begins the proof that this node leads the partition, for a request. Raises `ApiError` on other nodes."""
        replica = self._partition(partition).replica
        replica.reject_unless_leading()
        return LeaderProof(replica)

    def end_offset(self, partition: int) -> int:
        return self._partition(partition).log.log_end_offset

    def stable_offset(self, partition: int) -> int:
        """Returns the first offset of the earliest open transaction, or the high watermark if none is open."""
        return self._partition(partition).last_stable_offset

    async def append(self, partition: int, records: Sequence[KeyValue], expected_epoch: int) -> int:
        """Appends records and returns the next offset, once all records are committed. Raises as `put`."""
        if not records:
            return self._partition(partition).high_watermark
        commit = self.put(partition, records, expected_epoch)
        await commit.wait()
        return commit.last_offset + 1

    def put(
        self,
        partition: int,
        records: Sequence[KeyValue],
        expected_epoch: int,
        producer: TransactionalProducer | None = None,
        *,
        write: bool = False,
        load_offset: int | None = None,
    ) -> Commit:
        """Appends records at once. The result is settled once they are committed.

        With a `producer`, they belong to its transaction (see `verify`), and count only if a commit marker follows.
        With `write`, they are also written immediately if that alone commits them, so the result is already settled.
        With a `load_offset`, they complete the snapshot that starts at that offset.

        Raises `ApiError`: NOT_LEADER_OR_FOLLOWER if the leader epoch has changed, or the partition's error.
        """
        assert records, "a batch holds at least one record"
        target = self._led_in(partition, expected_epoch)
        now_ms = self._clock.agreed_ms()
        chunks = (records,) if len(records) == 1 else tuple(_chunks(records))
        for chunk in chunks:
            stamped = [Record(0, now_ms, key, value, []) for key, value in chunk]
            if load_offset is not None and chunk is chunks[-1]:
                stamped[-1].headers.append(snapshot_header(load_offset))
            batch = memoryview(_batch(stamped, producer))
            appended = target.append(batch, read_header(batch), all_replicas=True)
            if write:
                target.replica.write_if_uncontended()
        return appended

    async def verify(
        self, partition: int, transactional_id: str, producer: TransactionalProducer, support: TransactionSupport
    ) -> None:
        """Asks the transaction coordinator whether the partition belongs to the producer's transaction, or adds it.

        `put` then takes records of the transaction, or raises the coordinator's refusal. Raises `ApiError`.
        """
        if self._guard is not None:
            header = read_header(_batch([Record(0, 0, b"", None, [])], producer))
            await self._guard.admit(transactional_id, [(self._partition(partition), header)], support)

    def put_marker(self, partition: int, end: TransactionEnd, expected_epoch: int) -> Commit:
        """Appends a transaction marker at once. Raises as `put`."""
        producer = end.producer
        return self._led_in(partition, expected_epoch).append_marker(
            producer.producer_id,
            producer.epoch,
            end.coordinator_epoch,
            commit=end.commit,
            transaction_version=end.transaction_version,
        )

    async def established(self, partition: int) -> int:
        """Waits until all committed records can be read here. Returns the first offset. Raises `ApiError`."""
        source = self._partition(partition)
        await source.until_established()
        source.replica.reject_if_end_is_lost()
        return source.log.log_start_offset

    async def until_committed(self, partition: int) -> None:
        """Waits until all records that are in the log now are committed. Raises `ApiError`."""
        source = self._partition(partition)
        source.replica.reject_unless_leading()
        last = Commit(source.log.log_end_offset - 1)
        source.replica.settle_when_safe(last, all_replicas=True)
        await last.wait()

    async def load_offset(self, partition: int) -> int:
        """Returns the start of the latest committed snapshot, or the log start offset. Raises `ApiError`."""
        source = self._partition(partition)
        await self.established(partition)
        return (await find_replay_range(source.log, source.high_watermark)).load_offset

    async def load(self, partition: int) -> AsyncIterator[KeyedRecord]:
        """Yields the committed records and transaction markers from the load offset on.

        Records of open and aborted transactions are among them. Waits until the high watermark is known.
        """
        source = self._partition(partition)
        offset = await self.load_offset(partition)
        while offset < source.high_watermark:
            records, offset = await self.read(partition, offset)
            for record in records:
                yield record

    async def read(
        self, partition: int, offset: int, max_bytes: int = _READ_BYTES, read_batch: BatchReader = records_of
    ) -> tuple[Iterator[KeyedRecord], int]:
        """Returns the next committed records as `load` does, and the offset after them.

        Call it only while `offset` is below the high watermark. A topic that clients may write needs a `read_batch`
        that limits its memory.
        """
        source = self._partition(partition)
        read = await source.read(offset, max_bytes, source.high_watermark, minimum_one=True)
        assert read.next_offset > offset, "a read below the high watermark makes progress"
        records = chain.from_iterable(_records_from(buffer, offset, read_batch) for buffer in read.buffers)
        return records, read.next_offset

    async def trim(self, partition: int, before_offset: int) -> None:
        self._partition(partition).delete_records(before_offset)

    def _led_in(self, partition: int, expected_epoch: int) -> Partition:
        target = self._partition(partition)
        if target.leader_epoch != expected_epoch:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"{target} is at leader epoch {target.leader_epoch}, but its coordinator expects {expected_epoch}",
            )
        return target

    def _partition(self, index: int) -> Partition:
        return self._router.leader(self._topic, index)


def _records_from(buffer: Buffer, offset: int, read_batch: BatchReader) -> Iterator[KeyedRecord]:
    for position, header in headers(buffer):
        producer = TransactionalProducer(header.producer_id, header.producer_epoch) if header.is_transactional else None
        if header.is_control:
            marker = read_marker(buffer, position, header)
            if marker is not None and header.base_offset >= offset:
                yield KeyedRecord(b"", None, producer, marker)
            continue
        for record in read_batch(buffer, position):
            if record.offset >= offset and record.key is not None:
                value = None if record.value is None else bytes(record.value)
                epoch = header.partition_leader_epoch
                yield KeyedRecord(bytes(record.key), value, producer, None, record.timestamp, epoch)


def _batch(records: Sequence[Record], producer: TransactionalProducer | None) -> bytearray:
    if producer is None:
        return build_batch(records)
    return build_batch(records, producer_id=producer.producer_id, producer_epoch=producer.epoch, transactional=True)


def _chunks(records: Sequence[KeyValue]) -> Iterator[list[KeyValue]]:
    chunk: list[KeyValue] = []
    size = 0
    for key, value in records:
        cost = len(key) + len(value or b"") + 32
        if chunk and size + cost > _BATCH_BYTES:
            yield chunk
            chunk, size = [], 0
        chunk.append((key, value))
        size += cost
    if chunk:
        yield chunk
