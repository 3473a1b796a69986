"""Reads the log for share groups whose records wait for each other, and acquires those that may go.

The queue learns the keys of new records until enough of them may go. These are scattered over many batches, and most
batches go to members in several parts. So the reader keeps the newest batches with the places of their records. An
answer has whole batches, or if it needs less than half of a batch, another one with only the delivered records.
"""

from __future__ import annotations

import asyncio
import logging
from array import array
from asyncio.tasks import sleep
from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.partitions.partition import READ_COMMITTED
from sprawl.share.key_order import hashes_of
from sprawl.share.led_share_partition import LedSharePartition
from sprawl.share.open_delivery import describe_fetched
from sprawl.share.queued_share_partition import KeyedRun, QueuedSharePartition, runs_of
from sprawl.share.reading import Delivered, DeliveryLimits
from sprawl.share.record_states import KeyOrderMode
from sprawl.share.waiting_records import StuckKey
from sprawl.storage.large_batches import InThread, look_inside
from sprawl.storage.reading import LogRead
from sprawl_protocol.batches import HEADER_SIZE, BatchHeader, with_records
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.primitives import INT64_MAX, Buffer
from sprawl_protocol.records import headers

log: Final = logging.getLogger(__name__)

_PIECE_BYTES: Final = 64 * 1024
_KEPT_BYTES: Final = 2 * 1024 * 1024
"""Size of the batches that are kept for a share partition."""
_COMPACTED_SECONDS: Final = 0.5
_MOST_LAID_OUT: Final = 50_000
"""Records whose places are kept, also without their batches."""
_NOTHING: Final = memoryview(b"")


@dataclass(eq=False, slots=True)
class OpenBatch:
    """A batch and the places of its records."""

    header: BatchHeader
    whole: memoryview
    content: memoryview
    """The decompressed records."""
    begins: array[int]
    """The start of each record in the content, and the end of the last one."""
    offsets: array[int] | None
    """Offset of each record, less that of the batch. None if compaction has removed no record."""
    runs: Sequence[KeyedRun] = ()
    """The keys, until the queue knows them."""

    @property
    def size(self) -> int:
        return len(self.whole) + (len(self.content) if self.header.codec_number else 0)

    def with_only(self, offsets: Sequence[int]) -> Buffer:
        """Returns the batch, or one with only these records if they have less than half of its bytes."""
        if len(offsets) == self.header.record_count:
            return self.whole
        base, begins, content = self.header.base_offset, self.begins, self.content
        if self.offsets is None:
            parts = [content[begins[first - base] : begins[end - base]] for first, end in runs_of(offsets)]
        else:
            places = [bisect_left(self.offsets, offset - base) for offset in offsets]
            parts = [content[begins[place] : begins[place + 1]] for place in places]
        if 2 * sum(map(len, parts)) >= self.header.size:
            return self.whole
        return with_records(self.whole, self.header, parts, len(offsets))

    def has(self, offset: int) -> bool:
        place = offset - self.header.base_offset
        if self.offsets is None:
            return 0 <= place < self.header.record_count
        index = bisect_left(self.offsets, place)
        return index < len(self.offsets) and self.offsets[index] == place


class QueueReader:
    def __init__(
        self,
        share: LedSharePartition,
        reader_may: Callable[[], Awaitable[None]],
        in_thread: InThread,
    ) -> None:
        """`reader_may` lets producers go first: it is awaited before each read of old records."""
        self._share = share
        self._reader_may = reader_may
        self._in_thread = in_thread
        self._learning: Final = asyncio.Lock()
        """Held while the queue learns the keys of records."""
        self._kept: list[OpenBatch] = []
        """The newest batches with unfinished records, in order. The oldest ones have no contents."""
        self._kept_bytes = self._kept_records = 0
        self._watching: asyncio.Task[None] | None = None
        """Looks for paused records that compaction has removed."""

    async def deliver(self, member_id: str, limits: DeliveryLimits) -> Delivered:
        """Returns nothing if no record may go, or if another node may lead the partition. Exceeds `max_bytes` for a
        single batch. Raises `ApiError`."""
        delivered = Delivered()
        share = self._share
        self._watch_pauses()
        while (records := await self._learned(limits.max_records)) is not None:
            offsets = records.next_records(limits.max_records)
            at = 0
            while at < len(offsets) and delivered.size < limits.max_bytes:
                batch = self._batch_with(records, offsets[at])
                if batch is None:
                    break
                end = bisect_left(offsets, batch.header.next_offset, at)
                delivered.buffers.append(batch.with_only(offsets[at:end]))
                delivered.size += len(delivered.buffers[-1])
                at = end
            if offsets and not at:
                await self._read_again(records, offsets[0])
                continue
            if at and share.partition.replica.may_share_records():
                delivered.acquired = records.acquire(member_id, offsets[:at])
                delivered.records = at
                share.arm()
                return delivered
            break
        return Delivered()

    def stop(self) -> None:
        if self._watching is not None:
            self._watching.cancel()

    def _watch_pauses(self) -> None:
        records, share = self._share.queued(), self._share
        if self._watching is not None or records is None or not records.queue.pauses:
            return
        if share.partition.log.config.compacts:
            watching = asyncio.create_task(self._free_compacted(), name=f"share partition {share.key}: paused records")
            watching.add_done_callback(self._watched)
            self._watching = watching

    def _watched(self, watching: asyncio.Task[None]) -> None:
        self._watching = None
        if not watching.cancelled() and (problem := watching.exception()) is not None:
            log.warning("%s: compacted records keep their pauses: %s", self._share.partition, problem)

    async def _free_compacted(self) -> None:
        """Loses paused records that compaction has removed, so that their keys go on at once. Raises `ApiError`."""
        segments = self._share.partition.log.segments
        before = tuple(segments)
        while (records := self._share.queued()) is not None and records.queue.pauses:
            await sleep(_COMPACTED_SECONDS)
            present = set(map(id, segments))
            if all(id(segment) in present for segment in before):
                continue
            before = tuple(segments)
            for offset in sorted(records.queue.pauses):
                if self._share.records is records and offset in records.queue.pauses:
                    await self._read_again(records, offset)
            self._share.wake_fetches()

    def stuck(self) -> StuckKey | None:
        """Returns the key that keeps the group from further records of the partition, whether it advances or not."""
        records = self._share.queued()
        if records is None or not (records.queue.is_full or records.read_until < self._readable_until(records)):
            return None
        chain = records.queue.busy_chain()
        return StuckKey(chain[0], len(chain) - 1) if chain else None

    # Keys

    async def _learned(self, count: int) -> QueuedSharePartition | None:
        """Returns the share partition, with `count` records that may go if the log has them. Raises `ApiError`.

        Returns None if the settings have changed, and the group has no queue any more.
        """
        share = self._share
        records = share.queued()
        if records is None or not records.needs(count) or (self._learning.locked() and records.queue.ready):
            return records
        async with self._learning:
            while (records := share.queued()) is not None and records.needs(count):
                offset = max(records.read_until, records.start_offset)
                if offset >= self._readable_until(records):
                    break
                read = await self._read(records, offset, _PIECE_BYTES)
                batches = _batches(read)
                described = describe_fetched(offset, read.next_offset, [header for _, header in batches], read.aborted)
                opened = [
                    await self._opened(batch, header, records.queue.settings.order)
                    for batch, header in batches
                    if header.record_count and not header.is_control and _lies_in(header, described.spans)
                ]
                if share.records is records:
                    records.learn((run for batch in opened for run in batch.runs), read.next_offset)
                    self._keep(opened, records.start_offset)
                    share.arm()
                    if not opened:
                        share.store_start()
                await sleep(0)  # other requests must not wait for many pieces
        return records

    def _readable_until(self, records: QueuedSharePartition) -> int:
        return self._share.partition.readable_until(READ_COMMITTED if records.queue.settings.read_committed else 0)

    async def _read(self, records: QueuedSharePartition, offset: int, room: int) -> LogRead:
        """Raises `ApiError`, also if this node does not lead the partition any more."""
        partition, until = self._share.partition, self._readable_until(records)
        with_aborted = records.queue.settings.read_committed
        read = partition.read_now(offset, room, until, True, with_aborted)
        if read is None:
            await self._reader_may()
            read = await partition.read(offset, room, until, True, with_aborted)
            await self._share.loaded()
        return read

    # Batches

    async def _opened(self, batch: memoryview, header: BatchHeader, order: KeyOrderMode) -> OpenBatch:
        """Finds the records in a batch. Raises `ApiError`."""
        try:
            return await look_inside(batch, header, partial(_open, batch, header, order), self._in_thread)
        except ProtocolError as problem:
            message = f"{self._share.partition}: the batch at offset {header.base_offset} is damaged: {problem}"
            raise ApiError(ErrorCode.CORRUPT_MESSAGE, message) from None

    def _keep(self, batches: Sequence[OpenBatch], start_offset: int) -> None:
        """Keeps batches behind the others, and forgets finished ones. The oldest ones may lose their contents."""
        for batch in batches:
            batch.runs = ()
            self._kept_bytes += batch.size
        self._kept += batches
        self._kept_records += sum(batch.header.record_count for batch in batches)
        forgotten = 0
        for batch in self._kept[:-1]:
            if batch.header.next_offset > start_offset and self._kept_records <= _MOST_LAID_OUT:
                break
            self._kept_records -= batch.header.record_count
            self._drop_content(batch)
            forgotten += 1
        del self._kept[:forgotten]
        for batch in self._kept[:-1]:
            if self._kept_bytes <= _KEPT_BYTES:
                break
            self._drop_content(batch)

    def _drop_content(self, batch: OpenBatch) -> None:
        self._kept_bytes -= batch.size
        batch.whole = batch.content = _NOTHING

    def _batch_with(self, records: QueuedSharePartition, offset: int) -> OpenBatch | None:
        """Returns a batch with its records if they are in memory."""
        place = bisect_right(self._kept, offset, key=_base_offset) - 1
        kept = self._kept[place] if place >= 0 else None
        if kept is None or offset >= kept.header.next_offset or kept.whole:
            return kept if kept is not None and kept.whole and offset < kept.header.next_offset else None
        read = self._share.partition.read_now(offset, 1, self._readable_until(records), True)
        batches = _batches(read) if read is not None else []
        if not batches or batches[0][1].crc != kept.header.crc or kept.header.codec_number:
            return None
        whole, header = batches[0]
        return OpenBatch(header, whole, whole[HEADER_SIZE:], kept.begins, kept.offsets)

    async def _read_again(self, records: QueuedSharePartition, offset: int) -> None:
        """Reads a batch whose records are not in memory any more. Raises `ApiError`."""
        read = await self._read(records, offset, 1)
        batches = _batches(read)
        batch = await self._opened(*batches[0], KeyOrderMode.OFF) if batches and batches[0][1].record_count else None
        if self._share.records is not records:
            return
        if batch is None or not batch.has(offset):
            records.lose([offset])
            return
        place = bisect_right(self._kept, offset, key=_base_offset)
        if place and offset < self._kept[place - 1].header.next_offset:
            place -= 1
            self._kept_records -= self._kept[place].header.record_count
            self._drop_content(self._kept[place])
            del self._kept[place]
        self._kept.insert(place, batch)
        self._kept_records += batch.header.record_count
        self._kept_bytes += batch.size


def _base_offset(batch: OpenBatch) -> int:
    return batch.header.base_offset


def _batches(read: LogRead) -> list[tuple[memoryview, BatchHeader]]:
    return [
        (memoryview(buffer)[position : position + header.size], header)
        for buffer in read.buffers
        for position, header in headers(buffer)
    ]


def _lies_in(header: BatchHeader, spans: Sequence[tuple[int, int]]) -> bool:
    """Returns whether members may see the batch. `spans` are in order."""
    place = bisect_right(spans, (header.last_offset, INT64_MAX)) - 1
    return place >= 0 and spans[place][0] <= header.last_offset < spans[place][1]


def _open(batch: memoryview, header: BatchHeader, order: KeyOrderMode, content: memoryview) -> OpenBatch:
    """Finds the records of a batch, which are divided into runs where compaction has removed some."""
    begins, offsets, keys = array("I"), array("I"), list[int | None]()
    for some in keyed_records(bytes(content), header.record_count):
        begins.extend(some.begins[:-1])
        offsets.extend(some.offsets)
        keys += hashes_of(some.keys) if order is not KeyOrderMode.OFF else [None] * len(some.keys)
    begins.append(len(content))
    base = header.base_offset
    if header.record_count == header.last_offset_delta + 1:
        return OpenBatch(header, batch, content, begins, None, [KeyedRun(base, keys)])
    runs, at = [], 0
    for first, end in runs_of(offsets):
        runs.append(KeyedRun(base + first, keys[at : at + end - first]))
        at += end - first
    return OpenBatch(header, batch, content, begins, offsets, runs)
