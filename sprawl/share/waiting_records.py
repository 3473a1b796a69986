"""Says why records of a share group wait: for an earlier record of their key, or for the end of a pause."""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from heapq import nsmallest

from sprawl.partitions.partition import Partition
from sprawl.share.queued_share_partition import QueuedSharePartition
from sprawl_protocol.records import headers, records_of


class WaitReason(StrEnum):
    KEY = "key"
    """An earlier record of the same key is not finished."""
    PAUSE = "pause"
    """The last delivery has failed."""


@dataclass(frozen=True, slots=True)
class WaitingRecord:
    offset: int
    key: bytes | None
    written_ms: int
    """Timestamp of the record."""
    reason: WaitReason
    deliveries: int
    pause_seconds: float | None
    """The rest of the pause, of this record or of the one that it waits for."""
    behind: int | None
    """Offset of the first unfinished record of its key."""
    member_id: str | None
    """The member that has the record `behind`. None if no member has it."""
    held_seconds: float | None
    """Time since this member got it."""


@dataclass(frozen=True, slots=True)
class StuckKey:
    """The key that holds up many records of a share partition.

    Alerts and logs name it by an offset, because not all of their readers may read the topic."""

    offset: int
    """Its first unfinished record."""
    waiting: int

    def __str__(self) -> str:
        return f"the key of the record at offset {self.offset}"


async def waiting_records(
    partition: Partition, records: QueuedSharePartition, most: int, now_ms: float
) -> list[WaitingRecord]:
    """Returns the oldest waiting records. Raises `ApiError`."""
    pauses = records.queue.pauses
    order = records.queue.order
    waiting: list[WaitingRecord] = []
    for offset in nsmallest(most, {*order.waiting_records(), *pauses}):
        status = records.status_of(offset)
        behind = order.chain_of(offset)[0] if order.is_waiting(offset) else None
        holder = None if behind is None else records.status_of(behind)
        delivery = None if holder is None or not holder.is_held else holder.last
        until = pauses.get(offset if behind is None else behind)
        waiting.append(
            WaitingRecord(
                offset,
                None,
                0,
                WaitReason.PAUSE if behind is None else WaitReason.KEY,
                status.deliveries,
                None if until is None else max(until - now_ms, 0.0) / 1000,
                behind,
                None if delivery is None else delivery.member_id,
                None if delivery is None else max(now_ms - delivery.began_ms, 0.0) / 1000,
            )
        )
    return await _with_contents(partition, waiting)


async def _with_contents(partition: Partition, waiting: Sequence[WaitingRecord]) -> list[WaitingRecord]:
    """Adds keys and timestamps. Leaves out records that the log has lost."""
    contents: dict[int, tuple[bytes | None, int]] = {}
    for record in waiting:
        if record.offset not in contents:
            contents.update(await _keys_at(partition, record.offset))
    return [
        replace(record, key=contents[record.offset][0], written_ms=contents[record.offset][1])
        for record in waiting
        if record.offset in contents
    ]


async def _keys_at(partition: Partition, offset: int) -> dict[int, tuple[bytes | None, int]]:
    """Returns the keys and timestamps of the records in the batch at this offset. Raises `ApiError`."""
    await sleep(0)
    if offset < partition.log.log_start_offset:
        return {}
    read = await partition.read(offset, 1, partition.high_watermark, minimum_one=True)
    return {
        record.offset: (None if record.key is None else bytes(record.key), record.timestamp)
        for buffer in read.buffers
        for position, header in headers(buffer)
        if not header.is_control
        for record in records_of(buffer, position)
    }
