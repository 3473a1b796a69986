"""Explains why records of a share group are waiting: for an earlier record with their key, or for a backoff."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import nsmallest
from typing import Final

from sprawl.base.contract.deliveries import WaitingRecord, WaitReason
from sprawl.base.runtime.cooperative import InThread
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.share.queued_share_partition import QueuedSharePartition
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.mask_rules import MaskRules
from sprawl.records.reading.subjects import origins_of

_KEY_BYTES: Final = 1024
"""Bytes of a key that are shown."""


@dataclass(frozen=True, slots=True)
class StuckKey:
    """The key that blocks many records of a share partition.

    Alerts and logs identify it by an offset, because not all of their readers may read the topic."""

    offset: int
    """Its first unfinished record."""
    waiting: int

    def __str__(self) -> str:
        return f"the key of the record at offset {self.offset}"


@dataclass(frozen=True, slots=True)
class _WaitingContent:
    key: bytes | None
    """The first `_KEY_BYTES` of the key."""
    timestamp: int
    origins: list[str]
    """The topics that a dead letter was copied from."""


async def waiting_records(
    partition: Partition,
    records: QueuedSharePartition,
    max_records: int,
    now_ms: float,
    masks: MaskRules,
    in_thread: InThread,
) -> list[WaitingRecord]:
    """Returns the oldest waiting records. Raises `ApiError`."""
    backoffs = records.queue.backoffs
    order = records.queue.order
    waiting: list[WaitingRecord] = []
    for offset in nsmallest(max_records, {*order.waiting_records(), *backoffs}):
        status = records.status_of(offset)
        blocking_offset = order.chain_of(offset)[0] if order.is_waiting(offset) else None
        holder = None if blocking_offset is None else records.status_of(blocking_offset)
        delivery = None if holder is None or not holder.is_held else holder.last
        until = backoffs.get(offset if blocking_offset is None else blocking_offset)
        waiting.append(
            WaitingRecord(
                partition.topic,
                partition.index,
                offset,
                None,
                0,
                WaitReason.PAUSE if blocking_offset is None else WaitReason.KEY,
                status.deliveries,
                None if until is None else max(until - now_ms, 0.0) / 1000,
                blocking_offset,
                None if delivery is None else delivery.member_id,
                None if delivery is None else max(now_ms - delivery.began_ms, 0.0) / 1000,
            )
        )
    return await _with_contents(partition, waiting, masks, in_thread)


async def _with_contents(
    partition: Partition, waiting: Sequence[WaitingRecord], masks: MaskRules, in_thread: InThread
) -> list[WaitingRecord]:
    """Adds keys and timestamps. Leaves out records that the log has lost. Raises `ApiError`."""
    offsets = {record.offset for record in waiting}
    contents: dict[int, _WaitingContent] = {}
    for record in waiting:
        if record.offset not in contents and record.offset >= partition.log.log_start_offset:
            read = await partition.read(record.offset, 1, partition.high_watermark, minimum_one=True)
            batches = StoredBatches(b"".join(read.buffers), record.offset, max(offsets) + 1)
            contents.update(await in_thread(partial(_keys_at, batches, offsets)))
    kept = [record for record in waiting if record.offset in contents]
    for record in kept:
        content = contents[record.offset]
        record.written_ms = content.timestamp
        if content.key is not None and not masks.hides_key([partition.topic, *content.origins]):
            record.key = content.key.decode(errors="backslashreplace")
    return kept


def _keys_at(batches: StoredBatches, offsets: Collection[int]) -> dict[int, _WaitingContent]:
    contents = {}
    for record in batches.records():
        if record.offset in offsets:
            known = record.beginning if isinstance(record, LeftOut) else record
            key = None if known is None or known.key is None else bytes(known.key[:_KEY_BYTES])
            origins = [] if known is None else origins_of(known)
            contents[record.offset] = _WaitingContent(key, record.timestamp, origins)
    return contents
