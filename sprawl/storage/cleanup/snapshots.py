"""Finds the load offset of a coordinator's log, which is where its latest complete snapshot starts.

The last record of a snapshot has a header with that offset. Replaying the log from there gives the coordinator's state,
so a new leader loads from there, and the cleaner removes everything before it except tombstones. Other readers ignore
the header.

The load offset is derived from the records alone, so it needs no update after a restart, a truncation or a repair. A
snapshot counts only if the log still has a record at each of its offsets.
"""

from __future__ import annotations

import struct
from asyncio.tasks import sleep
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from sprawl.storage.log.log import Log
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader, headers, records_of

SNAPSHOT_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state", "__share_group_state"})

_HEADER_NAME: Final = "sprawl.load.offset"
_HEADER_VALUE: Final = struct.Struct(">q")
_ENCODED_NAME: Final = _HEADER_NAME.encode()
_BYTES_AFTER_NAME: Final = 1 + _HEADER_VALUE.size
_WINDOW_OFFSETS: Final = 512
_BATCHES_PER_STEP: Final = 1000
"""Batches between two yields to the event loop, which take about 2 ms. Most searches end earlier, which matters because
an iteration of the loop takes 50 ms or more while a broker takes over many partitions."""
_MIN_WINDOW_COST: Final = 100
"""Reading a window takes at least as long as searching this many batches."""
_READ_BYTES: Final = 128 * 1024


def snapshot_header(load_offset: int) -> tuple[str, bytes]:
    """Returns the record header that completes a snapshot. It must be the last header of an uncompressed batch."""
    return _HEADER_NAME, _HEADER_VALUE.pack(load_offset)


@dataclass(frozen=True, slots=True)
class ReplayRange:
    """The records that a coordinator replays."""

    load_offset: int
    """Start of the latest complete snapshot, or the log start offset if there is none."""
    has_gaps: bool
    """True if a record is missing that no complete snapshot replaces."""


class SnapshotSearch:
    """Takes the batches of a log in reverse order, until it has seen all of a snapshot. It does no I/O."""

    def __init__(self, end: int) -> None:
        self._position = end
        """Base offset of the last batch taken."""
        self._candidate: int | None = None
        """Load offset of a snapshot that has no gap from `_position` to its end."""
        self._has_gaps = False

    def take(self, header: BatchHeader, load_offset: int | None) -> ReplayRange | None:
        """Takes the preceding batch, with the load offset that it records. Returns the result once it is known."""
        is_whole = header.record_count == header.next_offset - header.base_offset
        if header.next_offset != self._position or not is_whole:
            self._candidate = None
            self._has_gaps = True
        if self._candidate is None and is_whole:
            self._candidate = load_offset

        self._position = header.base_offset
        if self._candidate is not None and self._position <= self._candidate:
            return ReplayRange(self._candidate, self._has_gaps)
        return None

    def without_snapshot(self, start: int) -> ReplayRange:
        """Returns the result for a search that has reached the log start offset."""
        return ReplayRange(start, self._has_gaps or self._position > 0)


async def find_replay_range(log: Log, end: int) -> ReplayRange:
    """Searches the records below `end`, newest first. Raises `ApiError`, `ProtocolError`."""
    search = SnapshotSearch(end)
    step_batches = 0
    while end > log.log_start_offset:
        if step_batches >= _BATCHES_PER_STEP:
            step_batches = 0
            await sleep(0)

        start = max(end - _WINDOW_OFFSETS, log.log_start_offset)
        window = await _read_window(log, start, end)
        for header, load_offset in reversed(window):
            if (found := search.take(header, load_offset)) is not None:
                return ReplayRange(max(found.load_offset, log.log_start_offset), found.has_gaps)

        end = min(start, window[0][0].base_offset) if window else start
        step_batches += max(len(window), _MIN_WINDOW_COST)
    return search.without_snapshot(log.log_start_offset)


async def _read_window(log: Log, offset: int, end: int) -> list[tuple[BatchHeader, int | None]]:
    window: list[tuple[BatchHeader, int | None]] = []
    while offset < end:
        read = await log.reader.read(offset, _READ_BYTES, end)
        for buffer in read.buffers:
            window.extend(batches_with_load_offsets(buffer))
        if read.next_offset <= offset:
            break  # the next batch ends after `end`
        offset = read.next_offset
    return window


def batches_with_load_offsets(buffer: Buffer) -> Iterator[tuple[BatchHeader, int | None]]:
    """Yields the header of each batch, and the load offset that it records. Decodes only batches that may have one."""
    data = bytes(buffer)
    for position, header in headers(data):
        may_have_header = data.endswith(_ENCODED_NAME, position, position + header.size - _BYTES_AFTER_NAME)
        yield header, _recorded_load_offset(data, position) if may_have_header else None


def _recorded_load_offset(data: bytes, position: int) -> int | None:
    """Decodes the batch, because a client can put the header's bytes into the value of a record."""
    *_, last = records_of(data, position)
    value = dict(last.headers).get(_HEADER_NAME)
    return None if value is None or len(value) != _HEADER_VALUE.size else int(_HEADER_VALUE.unpack(value)[0])
