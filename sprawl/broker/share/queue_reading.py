"""Reads the log for share groups with ordered records, and acquires the deliverable ones.

The queue reads the keys of new records until enough are deliverable. Those are scattered over many batches, and most
batches are delivered in several parts, so the reader caches recent batches with the positions of their records. A
response contains whole batches or, if it needs less than half of one, a new batch with only the delivered records.

After a busy key or many backoffs, the next deliverable record may be far ahead. A background task then continues
reading, so that no fetch waits for it.
"""

from __future__ import annotations

import asyncio
import logging
from array import array
from asyncio.tasks import sleep
from bisect import bisect_left, bisect_right, insort
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.broker.partitions.leader_proof import LeaderProof
from sprawl.broker.partitions.partition import READ_COMMITTED
from sprawl.broker.share.key_order import hashes_of
from sprawl.broker.share.led_share_partition import LedSharePartition
from sprawl.broker.share.open_delivery import describe_fetched
from sprawl.broker.share.queued_share_partition import KeyedRun, QueuedSharePartition, runs_of
from sprawl.broker.share.reading import Delivered, DeliveryLimits
from sprawl.broker.share.record_states import KeyOrderMode
from sprawl.records.reading.batches import BatchPiece, pieces_of
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.storage.files.large_batches import InThread, inspect_content
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.batches import HEADER_SIZE, BatchHeader, with_records
from sprawl_protocol.compression import TooLargeError
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.keyed_records import KeyedRecords, keyed_records
from sprawl_protocol.primitives import INT64_MAX, Buffer
from sprawl_protocol.records import headers

log: Final = logging.getLogger(__name__)

_PIECE_BYTES: Final = 64 * 1024
_REREAD_BYTES: Final = 8 * 1024
_CACHE_BYTES: Final = 2 * 1024 * 1024
"""Limit on the cached batches of one share partition."""
_MAX_CACHED_EXPANSION: Final = 16
"""A batch with a higher compression ratio is cached only in its compressed form."""
_COMPACTION_POLL_SECONDS: Final = 0.5
_MAX_CACHED_POSITIONS: Final = 50_000
"""Maximum number of records whose positions are cached, even after their batches are evicted."""
_MAX_READS: Final = 16
"""Limit on the reads of evicted batches for one response."""
_MAX_PIECES: Final = 16
"""Pieces that a fetch reads in search of deliverable records, before a background task continues."""
_EMPTY: Final = memoryview(b"")


@dataclass(eq=False, slots=True)
class ParsedQueueBatch:
    """A batch and the positions of its records."""

    header: BatchHeader
    whole: memoryview
    content: memoryview
    """The decompressed records. Empty for a batch that expands too much to keep them."""
    begins: array[int]
    """The start of each record in the content, and the end of the last one."""
    offsets: array[int] | None
    """Each record's offset delta. None if compaction has removed no record."""
    runs: Sequence[KeyedRun] = ()
    """The keys, until they are added to the queue."""

    @property
    def size(self) -> int:
        return len(self.whole) + (len(self.content) if self.header.codec_number else 0)

    def with_only(self, offsets: Sequence[int]) -> Buffer:
        """Returns the batch, reduced to these records if they make up less than half of its bytes."""
        if len(offsets) == self.header.record_count or not self.content:
            return self.whole
        base, begins, content = self.header.base_offset, self.begins, self.content
        if self.offsets is None:
            parts = [content[begins[first - base] : begins[end - base]] for first, end in runs_of(offsets)]
        else:
            indexes = [bisect_left(self.offsets, offset - base) for offset in offsets]
            parts = [content[begins[index] : begins[index + 1]] for index in indexes]
        if 2 * sum(map(len, parts)) >= self.header.size:
            return self.whole
        return with_records(self.whole, self.header, parts, len(offsets))

    def size_of(self, offset: int) -> int:
        """Returns the decompressed bytes of a record."""
        delta = offset - self.header.base_offset
        index = delta if self.offsets is None else bisect_left(self.offsets, delta)
        return self.begins[index + 1] - self.begins[index]

    def first_from(self, offset: int) -> int:
        """Returns the first record from an offset on, or the end of the batch."""
        base = self.header.base_offset
        if self.offsets is None:
            return max(offset, base)
        index = bisect_left(self.offsets, offset - base)
        return base + self.offsets[index] if index < len(self.offsets) else self.header.next_offset


class QueueBatchCache:
    """An LRU cache of batches. Beyond `_CACHE_BYTES`, it keeps only the positions of their records."""

    def __init__(self) -> None:
        self._in_order: list[ParsedQueueBatch] = []
        self._by_use: dict[ParsedQueueBatch, None] = {}
        self._with_content: dict[ParsedQueueBatch, None] = {}
        """Also in the order of their last use."""
        self._bytes = 0
        self._records = 0

    def find(self, offset: int) -> ParsedQueueBatch | None:
        index = bisect_right(self._in_order, offset, key=_base_offset)
        if not index or offset >= (batch := self._in_order[index - 1]).header.next_offset:
            return None
        for batches in (self._by_use, self._with_content):
            if batch in batches:
                batches[batch] = batches.pop(batch)
        return batch

    def add(self, batches: Iterable[ParsedQueueBatch]) -> None:
        """Adds or replaces batches. The last one is kept whole, however large it is."""
        for batch in batches:
            if (earlier := self.find(batch.header.base_offset)) is not None:
                self._evict(earlier)
            batch.runs = ()
            insort(self._in_order, batch, key=_base_offset)
            self._by_use[batch] = self._with_content[batch] = None
            self._bytes += batch.size
            self._records += batch.header.record_count
        while self._records > _MAX_CACHED_POSITIONS and len(self._by_use) > 1:
            self._evict(next(iter(self._by_use)))
        while self._bytes > _CACHE_BYTES and len(self._with_content) > 1:
            self._drop_content(next(iter(self._with_content)))

    def forget_before(self, offset: int) -> None:
        while self._in_order and self._in_order[0].header.next_offset <= offset:
            self._evict(self._in_order[0])

    def _evict(self, batch: ParsedQueueBatch) -> None:
        del self._in_order[bisect_left(self._in_order, _base_offset(batch), key=_base_offset)]
        del self._by_use[batch]
        self._records -= batch.header.record_count
        if batch in self._with_content:
            self._drop_content(batch)

    def _drop_content(self, batch: ParsedQueueBatch) -> None:
        del self._with_content[batch]
        self._bytes -= batch.size
        batch.whole = batch.content = _EMPTY


class QueueReader:
    def __init__(
        self,
        share: LedSharePartition,
        acquire_read: Callable[[], Awaitable[None]],
        in_thread: InThread,
    ) -> None:
        """Creates the reader, which awaits `acquire_read` before each cold read to give producers priority."""
        self._share = share
        self._acquire_read = acquire_read
        self._in_thread = in_thread
        self._key_reading: Final = asyncio.Lock()
        """Held while keys are read and added to the queue."""
        self._cache = QueueBatchCache()
        self._read_ahead_task: asyncio.Task[None] | None = None
        """Searches the log for deliverable records past those of busy keys."""
        self._compaction_watch: asyncio.Task[None] | None = None
        """Detects records in backoff that compaction has removed."""

    async def deliver(self, member_id: str, limits: DeliveryLimits) -> Delivered:
        """Acquires the deliverable records for a member, if there are any.

        Exceeds `max_bytes` for a single batch. Raises `ApiError`, also if another broker may lead the partition.
        """
        share = self._share
        proof = LeaderProof(share.partition.replica)
        self._watch_compaction()
        records = await self._with_deliverable(limits.max_records)
        max_reads = _MAX_READS
        while records is not None and not share.is_stalled and (offsets := records.next_records(limits.max_records)):
            delivered, reads = await self._gather(records, offsets, limits, max_reads)
            if delivered.size > limits.max_bytes and not limits.minimum_one:
                break
            offsets = offsets[: delivered.records]
            has_waited = bool(reads) or not proof.holds
            await proof.wait()
            are_next = not has_waited or records.next_records(len(offsets)) == offsets
            if offsets and share.records is records and are_next:
                delivered.acquired = records.acquire(member_id, offsets)
                delivered.locks_stored = share.store_locks()
                return delivered
            max_reads = 1  # Records were removed, or other requests acquired them first. Keep the retry short.
            await sleep(0)
            records = await self._with_deliverable(limits.max_records)
        return Delivered()

    async def _gather(
        self, records: QueuedSharePartition, offsets: Sequence[int], limits: DeliveryLimits, max_reads: int
    ) -> tuple[Delivered, int]:
        """Returns batches with the first of these records, and the number of reads that this took. Raises `ApiError`.

        Ends at a record that compaction has removed, and drops it from the queue.
        """
        delivered = Delivered()
        reads = 0
        while delivered.records < len(offsets) and delivered.counted < limits.max_bytes:
            at = delivered.records
            batch = self._batch_in_memory(records, offsets[at])
            if batch is None and reads < max_reads:
                reads += 1
                batch = await self._reread(records, offsets[at])
            if batch is None:
                break
            wanted = offsets[at : bisect_left(offsets, batch.header.next_offset, at)]
            if batch.offsets is not None and (
                lost := [offset for offset in wanted if batch.first_from(offset) > offset]
            ):
                for offset in lost:
                    records.drop_missing_until(offset, batch.first_from(offset))
                break
            if limits.is_decompressed:
                for count, offset in enumerate(wanted, 1):
                    delivered.decompressed += batch.size_of(offset)
                    if delivered.decompressed >= limits.max_bytes:
                        wanted = wanted[:count]
                        break
            buffer = batch.with_only(wanted)
            if delivered.size and delivered.size + len(buffer) > limits.max_bytes:
                break
            delivered.buffers.append(buffer)
            delivered.size += len(buffer)
            delivered.records += len(wanted)
        return delivered, reads

    def stop(self) -> None:
        for task in (self._compaction_watch, self._read_ahead_task):
            if task is not None:
                task.cancel()

    def _watch_compaction(self) -> None:
        records, share = self._share.queued(), self._share
        if self._compaction_watch is not None or records is None or not records.queue.backoffs:
            return
        if share.partition.log.config.compacts:
            task = asyncio.create_task(self._drop_compacted(), name=f"share partition {share.key}: paused records")
            task.add_done_callback(self._on_watch_ended)
            self._compaction_watch = task

    def _on_watch_ended(self, task: asyncio.Task[None]) -> None:
        self._compaction_watch = None
        if not task.cancelled() and (problem := task.exception()) is not None:
            log.warning("%s: cannot clear the retry backoff of compacted records: %s", self._share.partition, problem)

    async def _drop_compacted(self) -> None:
        """Drops records in backoff that compaction has removed, to unblock their keys. Raises `ApiError`."""
        segments = self._share.partition.log.segments
        before = tuple(segments)
        while (records := self._share.queued()) is not None and records.queue.backoffs:
            await sleep(_COMPACTION_POLL_SECONDS)
            present = set(map(id, segments))
            if all(id(segment) in present for segment in before):
                continue
            before = tuple(segments)
            for offset in sorted(records.queue.backoffs):
                if self._share.records is records and offset in records.queue.backoffs:
                    await self._reread(records, offset)
            self._share.watchers.changed()

    # Keys

    async def read_held_keys(self) -> None:
        """Reads the keys that a new leader needs to check the order of acknowledgements. Raises `ApiError`."""
        async with self._key_reading:
            while (records := self._share.queued()) and records.lacks_held_keys:
                if not await self._read_more_keys(records, 1):
                    break
                await sleep(0)
        await self._share.loaded()

    async def read_waiting_keys(self, count: int) -> None:
        """Reads the keys of the first waiting records, for a group without members. Raises `ApiError`."""
        share = self._share
        await share.loaded(is_verified=True)
        async with self._key_reading:
            while (records := share.queued()) and len(records.queue.backoffs) + records.queue.order.waiting < count:
                is_past_backoffs = not records.has_unread_states and len(records.queue.ready) >= count
                if is_past_backoffs or not await self._read_more_keys(records, INT64_MAX):
                    break
                await sleep(0)

    async def _with_deliverable(self, count: int) -> QueuedSharePartition | None:
        """Returns the share partition, with `count` deliverable records if the log has them. Raises `ApiError`.

        Returns None if the settings have changed, and the group has no queue any more.
        """
        share = self._share
        records = share.queued()
        if records is None or not records.needs(count):
            return records
        if self._is_reading_ahead or (self._key_reading.locked() and records.queue.ready):
            return records
        pieces = 0
        async with self._key_reading:
            while (records := share.queued()) is not None and await self._read_more_keys(records, count):
                pieces += 1
                if records.queue.order.is_crowded or pieces >= _MAX_PIECES:
                    self._start_read_ahead(count)
                    return share.queued()
                await sleep(0)  # other requests must not wait for many pieces
        return records

    async def _read_more_keys(self, records: QueuedSharePartition, count: int) -> bool:
        """Reads the keys of more records.

        Returns False if `count` are already deliverable, or if no more can be read. Raises `ApiError`.
        """
        share = self._share
        if not records.needs(count):
            return False
        offset = max(records.read_until, records.start_offset)
        if offset >= self._readable_until(records):
            return False
        read = await self._read(records, offset, _PIECE_BYTES)
        batches = _batches(read)
        described = describe_fetched(offset, read.next_offset, [header for _, header in batches], read.aborted)
        opened = [
            await self._parse(batch, header, records.queue.settings.order)
            for batch, header in batches
            if header.record_count and not header.is_control and _is_visible(header, described.spans)
        ]
        if share.records is records:
            records.learn((run for batch in opened for run in batch.runs), read.next_offset)
            self._cache.forget_before(records.start_offset)
            self._cache.add(opened)
            share.arm()
            if not opened:
                share.store_start()
        return True

    @property
    def _is_reading_ahead(self) -> bool:
        return self._read_ahead_task is not None and not self._read_ahead_task.done()

    def _start_read_ahead(self, count: int) -> None:
        if not self._is_reading_ahead:
            name = f"share partition {self._share.key}: behind busy keys"
            self._read_ahead_task = asyncio.create_task(self._read_ahead(count), name=name)

    async def _read_ahead(self, count: int) -> None:
        share = self._share
        async with self._key_reading:
            try:
                while (records := share.queued()) is not None and await self._read_more_keys(records, count):
                    if records.queue.ready:
                        share.watchers.changed()
                    await sleep(0)
                if records is None or records.queue.ready:
                    share.watchers.changed()
            except ApiError as error:
                log.info("%s: cannot read past a blocked key, retrying on the next fetch: %s", share.partition, error)

    def _readable_until(self, records: QueuedSharePartition) -> int:
        return self._share.partition.readable_until(READ_COMMITTED if records.queue.settings.read_committed else 0)

    async def _read(self, records: QueuedSharePartition, offset: int, room: int) -> LogRead:
        """Reads from the log. Raises `ApiError`, including when this broker is no longer the leader."""
        partition, until = self._share.partition, self._readable_until(records)
        with_aborted = records.queue.settings.read_committed
        read = partition.read_now(offset, room, until, True, with_aborted)
        if read is None:
            await self._acquire_read()
            read = await partition.read(offset, room, until, True, with_aborted)
            await self._share.loaded()
        return read

    # Batches

    async def _parse(self, batch: memoryview, header: BatchHeader, order: KeyOrderMode) -> ParsedQueueBatch:
        """Finds the records in a batch. Raises `ApiError`."""
        try:
            with suppress(TooLargeError):
                kept = min(max(_MAX_CACHED_EXPANSION * header.size, _PIECE_BYTES // 2), 2 * _CACHE_BYTES)
                return await inspect_content(
                    batch, header, partial(_parse_batch, batch, header, order), self._in_thread, kept
                )
            opened: ParsedQueueBatch = await self._in_thread(partial(_parse_batch, batch, header, order, _EMPTY))
            return opened
        except ProtocolError as problem:
            message = f"{self._share.partition}: the batch at offset {header.base_offset} is damaged: {problem}"
            raise ApiError(ErrorCode.CORRUPT_MESSAGE, message) from None

    def _batch_in_memory(self, records: QueuedSharePartition, offset: int) -> ParsedQueueBatch | None:
        """Returns a batch with its records if they are in memory."""
        kept = self._cache.find(offset)
        if kept is None or kept.whole:
            return kept
        read = self._share.partition.read_now(offset, 1, self._readable_until(records), True)
        batches = _batches(read) if read is not None else []
        if not batches or batches[0][1].crc != kept.header.crc or kept.header.codec_number:
            return None
        whole, header = batches[0]
        return ParsedQueueBatch(header, whole, whole[HEADER_SIZE:], kept.begins, kept.offsets)

    async def _reread(self, records: QueuedSharePartition, offset: int) -> ParsedQueueBatch | None:
        """Reads a batch that is not in memory any more, and small ones after it. Raises `ApiError`.

        Returns None, and drops the record from the queue, if compaction has removed it.
        """
        read = await self._read(records, offset, _REREAD_BYTES)
        batches = [
            await self._parse(batch, header, KeyOrderMode.OFF)
            for batch, header in _batches(read)
            if header.record_count and not header.is_control
        ]
        if self._share.records is not records:
            return None
        self._cache.add(reversed(batches))
        first = batches[0].first_from(offset) if batches else max(read.next_offset, offset + 1)
        if first == offset:
            return batches[0]
        records.drop_missing_until(offset, first)
        return None


def _base_offset(batch: ParsedQueueBatch) -> int:
    return batch.header.base_offset


def _batches(read: LogRead) -> list[tuple[memoryview, BatchHeader]]:
    return [
        (memoryview(buffer)[position : position + header.size], header)
        for buffer in read.buffers
        for position, header in headers(buffer)
    ]


def _is_visible(header: BatchHeader, spans: Sequence[tuple[int, int]]) -> bool:
    """Returns whether members may see the batch. `spans` are in order."""
    index = bisect_right(spans, (header.last_offset, INT64_MAX)) - 1
    return index >= 0 and spans[index][0] <= header.last_offset < spans[index][1]


def _parse_batch(batch: memoryview, header: BatchHeader, order: KeyOrderMode, content: memoryview) -> ParsedQueueBatch:
    """Locates the records of a batch, and splits their keys into runs at the gaps that compaction has left.

    Without `content`, the batch is decompressed in pieces. Raises `ProtocolError`.
    """
    begins, offsets, keys = array("I", [0]), array("I"), list[int | None]()
    whole = BatchPiece(header, content, header.record_count, header.next_offset)
    for piece in [whole] if content else pieces_of(batch, header, LARGEST_RECORD):
        before = begins[-1]
        for located in _keyed_records(piece, header):
            begins.extend([before + begin for begin in located.begins[1:]] if before else located.begins[1:])
            offsets.extend(located.offsets)
            keys += hashes_of(located.keys) if order is not KeyOrderMode.OFF else [None] * len(located.keys)
    base = header.base_offset
    if header.record_count == header.last_offset_delta + 1:
        return ParsedQueueBatch(header, batch, content, begins, None, [KeyedRun(base, keys)])
    runs, at = [], 0
    for first, end in runs_of(offsets):
        runs.append(KeyedRun(base + first, keys[at : at + end - first]))
        at += end - first
    return ParsedQueueBatch(header, batch, content, begins, offsets, runs)


def _keyed_records(piece: BatchPiece | LeftOut, header: BatchHeader) -> Iterable[KeyedRecords]:
    """Locates a batch's records and keys, including oversized records. Raises `ProtocolError`."""
    if isinstance(piece, BatchPiece):
        return keyed_records(bytes(piece.content), piece.count)
    if piece.cause is LeftOutCause.DAMAGED:
        raise ProtocolError(piece.problem)
    key = None if piece.beginning is None or piece.beginning.key is None else bytes(piece.beginning.key)
    return [KeyedRecords([0, piece.size], [0], [0], [piece.offset - header.base_offset], [key], [])]
