"""Reads records from the log for a share group member, and acquires them.

Members request a number of records and a large number of bytes. The log is therefore read in pieces until there are
enough records, and the response contains only the batches with acquired records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from sprawl.base.runtime.cooperative import InThread
from sprawl.broker.partitions.leader_proof import LeaderProof
from sprawl.broker.partitions.partition import READ_COMMITTED
from sprawl.broker.share.led_share_partition import LedSharePartition
from sprawl.broker.share.open_delivery import AcquiredRange, describe_fetched
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.left_out import LeftOut
from sprawl_protocol.batches import BatchHeader
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import headers

_PIECE_BYTES: Final = 256 * 1024


@dataclass(frozen=True, slots=True)
class DeliveryLimits:
    max_records: int
    max_bytes: int
    batch_size: int
    exact: bool
    """Never more than `max_records` (KIP-1206)."""
    minimum_one: bool
    """The first batch may exceed `max_bytes`, because it is the first of the response (KIP-74)."""
    is_decompressed: bool = False
    """`max_bytes` also limits the decompressed records, because a broker decompresses them for an HTTP worker. A lock
    counts as a delivery, so that broker cannot release surplus records."""


@dataclass(slots=True)
class Delivered:
    acquired: list[AcquiredRange] = field(default_factory=list)
    buffers: list[Buffer] = field(default_factory=list)
    """Whole batches that hold the acquired records."""
    size: int = 0
    records: int = 0
    decompressed: int = 0
    """Bytes of the records, if `DeliveryLimits.is_decompressed` is set."""
    locks_stored: asyncio.Future[None] | None = None
    """The write of a queue's locks, which must succeed before the member receives the records."""

    @property
    def counted(self) -> int:
        """Returns the bytes that count against `max_bytes`."""
        return max(self.size, self.decompressed)

    def concatenated(self) -> Buffer:
        return self.buffers[0] if len(self.buffers) == 1 else b"".join(self.buffers)


def readable_bytes(share: LedSharePartition, maximum: int, *, read_committed: bool) -> int:
    """Estimates the size of the next delivery, up to about `maximum`, without locking records. Records no longer
    in memory count as `maximum`, and so do those that do not fit."""
    partition, offset = share.partition, share.next_offset()
    until = partition.readable_until(READ_COMMITTED if read_committed else 0)
    if offset is None or offset >= until:
        return 0
    read = partition.read_now(offset, maximum, until, True, read_committed)
    return maximum if read is None or read.next_offset < until else read.size


async def deliver(
    share: LedSharePartition,
    member_id: str,
    limits: DeliveryLimits,
    acquire_read: Callable[[], Awaitable[None]],
    in_thread: InThread,
    *,
    read_committed: bool,
) -> Delivered:
    """Acquires the available records for a member, if there are any.

    Exceeds `max_bytes` for a single batch. Raises `ApiError`, also if another broker may lead the partition, because
    its members may have finished any record.

    `acquire_read` lets producers go first: it is awaited before each read of old records.
    """
    delivered, partition = Delivered(), share.partition
    proof = LeaderProof(partition.replica)
    while delivered.records < limits.max_records and delivered.counted < limits.max_bytes:
        offset, until = share.next_offset(), partition.readable_until(READ_COMMITTED if read_committed else 0)
        if offset is None or offset >= until:
            break
        room = min(limits.max_bytes - delivered.size, _PIECE_BYTES)
        read = partition.read_now(offset, room, until, not delivered.size, read_committed)
        if read is None:
            await acquire_read()
            read = await partition.read(offset, room, until, not delivered.size, read_committed)
            await share.loaded()  # the leadership may have changed meanwhile
        batches = [(buffer, position, header) for buffer in read.buffers for position, header in headers(buffer)]
        located = None
        if sparse := [batch for batch in batches if 0 < 2 * batch[2].record_count <= batch[2].last_offset_delta]:
            located = await in_thread(partial(_locate_records, sparse, offset))
            await share.loaded()
        fetched = describe_fetched(offset, read.next_offset, [batch[2] for batch in batches], read.aborted, located)
        decompressed = 0
        if limits.is_decompressed and any(header.codec_number for _, _, header in batches):
            stored = StoredBatches(b"".join(read.buffers), offset)
            end, decompressed = await in_thread(
                partial(stored.fitting, limits.max_bytes - delivered.counted, limits.max_records - delivered.records)
            )
            fetched = fetched.before(end)
            await share.loaded()
        if read.size > limits.max_bytes and not limits.minimum_one:
            break
        if not delivered.records and not proof.holds:
            await proof.wait()
            await share.loaded()
        acquired = share.acquire(
            member_id,
            fetched,
            max_records=limits.max_records - delivered.records,
            batch_size=limits.batch_size,
            exact=limits.exact,
        )
        if not acquired:
            if share.next_offset() == offset:
                break
            if read.next_offset >= until and not delivered.records:
                share.store_start()  # no acknowledgement will follow
            continue  # these offsets have no records for members
        delivered.acquired += acquired
        delivered.decompressed += decompressed
        delivered.records += sum(run.end - run.first for run in acquired)
        for buffer in _batches_between(batches, acquired[0].first, acquired[-1].end):
            delivered.buffers.append(buffer)
            delivered.size += len(buffer)
        # Redelivered records may have to be delivered alone.
        if share.next_offset() != read.next_offset or any(run.deliveries > 1 for run in acquired):
            break
    return delivered


def _locate_records(sparse: Sequence[tuple[Buffer, int, BatchHeader]], first: int) -> dict[int, list[tuple[int, int]]]:
    """Returns each record's offset range from `first` on, by the base offset of its batch.

    Most offsets of a *sparse* batch have no record. After an import, these can be 2^31, too many to lock.
    """
    return {
        header.base_offset: [
            (record.offset, record.next_offset if isinstance(record, LeftOut) else record.offset + 1)
            for record in StoredBatches(memoryview(buffer)[position : position + header.size], first).records()
        ]
        for buffer, position, header in sparse
    }


def _batches_between(batches: Sequence[tuple[Buffer, int, BatchHeader]], first: int, end: int) -> Iterator[Buffer]:
    """Yields the batches with records from `first` up to `end`, joining adjacent batches."""
    piece: tuple[Buffer, int, int] | None = None
    for buffer, position, header in batches:
        if header.next_offset <= first or header.base_offset >= end:
            continue
        if piece is not None and piece[0] is buffer and piece[2] == position:
            piece = buffer, piece[1], position + header.size
            continue
        if piece is not None:
            yield memoryview(piece[0])[piece[1] : piece[2]]
        piece = buffer, position, position + header.size
    if piece is not None:
        yield memoryview(piece[0])[piece[1] : piece[2]]
