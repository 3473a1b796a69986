"""Reads a whole segment sequentially, yielding to other tasks in between.

`batches` reads and verifies a log's segment, for compaction and the scrubber. `whole_batches` takes a segment's
bytes from any other source, such as the bucket.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Final

from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import InThread
from sprawl.storage.files.large_batches import cost_of
from sprawl.storage.files.segment import Segment, size_at
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import SCAN_CHUNK, ReadInvalidatedError
from sprawl_protocol.batches import end_of_whole
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, read_header

_YIELD_COST: Final = 32 * 1024
"""The amount of work between two yields to the event loop, in the units of `cost_of`."""
_MIN_SLEEP_SECONDS: Final = 0.01
_MAX_SLEEP_SECONDS: Final = 1.0
"""Time after which the limit is read again, so that an operator can correct one that is far too low."""


class IoThrottler:
    """Limits the average bytes/s. The limit is reread each time, because it may change."""

    def __init__(self, bytes_per_second: Callable[[], float]) -> None:
        self._bytes_per_second = bytes_per_second
        self._excess_bytes = 0.0
        """Bytes processed ahead of the rate limit."""

    async def throttle(self, size: int) -> None:
        self._excess_bytes += size
        while self._excess_bytes >= _MIN_SLEEP_SECONDS * (rate := self._bytes_per_second()):
            delay = min(self._excess_bytes / rate, _MAX_SLEEP_SECONDS)
            self._excess_bytes -= delay * rate
            await sleep(delay)


async def batches(log: Log, segment: Segment, pace: IoThrottler) -> AsyncIterator[tuple[memoryview, BatchHeader]]:
    """Yields each batch with its header.

    Raises `ApiError` at any damage, after reporting it to the log. Raises `OSError`, `ReadInvalidatedError` or
    `ValueError` if the segment has been removed or truncated.
    """
    position = 0
    expected_offset = segment.base_offset
    cost = 0
    end = segment.size  # the active segment keeps growing
    truncations = segment.truncations
    while position < end:
        await log.volume.prefetch(segment.file, position, SCAN_CHUNK)
        if segment.truncations != truncations:
            raise ReadInvalidatedError
        data, headers = await log.reader.batches_at(segment, position, expected_offset)
        for pos, header in headers:
            yield data[pos : pos + header.size], header
            position = position + header.size
            expected_offset = header.next_offset
            cost = cost + cost_of(header)
            if cost >= _YIELD_COST:
                cost = 0
                await sleep(0)
        await pace.throttle(len(data))


async def whole_batches(pieces: AsyncIterator[Buffer], in_thread: InThread) -> AsyncIterator[memoryview]:
    """Re-splits the chunks at batch boundaries. Raises `ProtocolError` for an incomplete batch."""
    rest = b""
    async for piece in pieces:
        data = memoryview(rest + piece)
        end = await in_thread(partial(end_of_whole, data, 0))
        yield data[:end]
        if max(HEADER_SIZE, size_at(data, end)) <= len(data) - end:
            read_header(data, end)  # raises for the corrupt header, which more data cannot fix
        rest = bytes(data[end:])
    if rest:
        raise ProtocolError("the segment ends within a batch")
