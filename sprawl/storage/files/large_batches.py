"""Inspects a batch's records, for example to find a timestamp, without blocking the event loop.

Small batches are inspected inline, and large ones in a thread.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final, NamedTuple

from sprawl_protocol.compression import MAX_DECOMPRESSED, TooLargeError
from sprawl_protocol.contents import FEW_RECORDS, read_contents
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import BatchHeader, content_of

log = logging.getLogger(__name__)

_MAX_INLINE_BYTES: Final = 32 * 1024
"""Size limit for compressing or decompressing on the event loop. The slowest codec takes a millisecond for it."""

_YIELD_BYTES: Final = 8 * 1024
"""Decompressed bytes after which other tasks run."""
_RECORD_COST_BYTES: Final = 50
"""Cost of inspecting one record, as the number of bytes that take as long to read."""

InThread = Callable[[Callable[[], Any]], Awaitable[Any]]


def cost_of(header: BatchHeader) -> int:
    """Returns the cost of inspecting a small batch, as the number of bytes that take as long to read."""
    return header.size + _RECORD_COST_BYTES * min(header.record_count, FEW_RECORDS)


async def inspect_content[T](
    batch: memoryview,
    header: BatchHeader,
    inspector: Callable[[memoryview], T],
    in_thread: InThread,
    limit: int = MAX_DECOMPRESSED,
) -> T:
    """Calls `inspector` with the batch's decompressed records. Raises the errors of `content_of` and of `inspector`."""
    if header.record_count <= FEW_RECORDS:
        try:
            content = content_of(batch, 0, header, _MAX_INLINE_BYTES)
        except TooLargeError:
            pass
        else:
            if header.codec_number and len(content) > _YIELD_BYTES:
                await sleep(0)
            return inspector(content)

    found: T = await in_thread(lambda: inspector(content_of(batch, 0, header, limit)))
    return found


TimestampsAndOffsets = Iterable[tuple[int, int]]
"""Timestamps and offsets of records, in the order of the batch."""


class TimestampMatch(NamedTuple):
    """A record found by timestamp."""

    offset: int
    timestamp: int
    leader_epoch: int


async def first_record(
    batch: memoryview, header: BatchHeader, timestamp: int, from_offset: int, in_thread: InThread
) -> TimestampMatch | None:
    """Returns the first record at or after `from_offset` whose timestamp is at least `timestamp`."""

    def find(times: TimestampsAndOffsets) -> TimestampMatch | None:
        for time, offset in times:
            if time >= timestamp and offset >= from_offset:
                return TimestampMatch(offset, time, header.partition_leader_epoch)
        return None

    return await _search(batch, header, from_offset, find, in_thread)


async def max_timestamp_from(batch: memoryview, header: BatchHeader, from_offset: int, in_thread: InThread) -> int:
    """Returns the largest timestamp from `from_offset` onward, or -1 if there are no such records."""

    def find(times: TimestampsAndOffsets) -> int:
        return max((time for time, offset in times if offset >= from_offset), default=-1)

    return await _search(batch, header, from_offset, find, in_thread)


async def _search[T](
    batch: memoryview,
    header: BatchHeader,
    from_offset: int,
    find: Callable[[TimestampsAndOffsets], T],
    in_thread: InThread,
) -> T:
    if not header.record_count:
        return find(())  # compaction has left the offsets only

    try:
        return await inspect_content(batch, header, lambda content: find(_timestamps(content, header)), in_thread)
    except ProtocolError as error:
        # The checksum is correct, so a producer wrote it like this: treat the whole batch as one record.
        log.warning("the batch at offset %d cannot be searched by time: %s", header.base_offset, error)
        return find([(header.max_timestamp, max(header.base_offset, from_offset))])


def _timestamps(content: memoryview, header: BatchHeader) -> TimestampsAndOffsets:
    found = read_contents(content, header.record_count, gaps=True)
    base_time = header.base_timestamp
    base_offset = header.base_offset
    if header.log_append_time:
        return ((header.max_timestamp, base_offset + offset) for _, offset in found.times_and_offsets())
    return ((base_time + time, base_offset + offset) for time, offset in found.times_and_offsets())
