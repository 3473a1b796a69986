"""Finds where a wide gap in a log begins, for readers that move backward by a limited number of offsets.

A fetch skips a gap only in the forward direction, and compaction can leave billions of offsets without a record.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.records.reading.batches import StoredBatches
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer

_MIN_GAP: Final = 64_000
"""Readers pass fewer offsets with their ordinary steps."""


async def skip_gap_before(end: int, start: int, fetch: Callable[[int], Awaitable[Buffer]]) -> int:
    """Returns an offset, from `start` on, that no record separates from `end`. It is near the start of the gap.

    `fetch` returns the first batches from an offset on, or none if it fails.
    """
    width = _MIN_GAP
    is_growing = True
    while width >= _MIN_GAP and end - start > _MIN_GAP:
        begin = max(start, end - width)
        if is_gap(await fetch(begin), begin, end):
            end = begin
        else:
            is_growing = False
        width = 2 * width if is_growing else width // 2
    return end


def is_gap(batches: Buffer, begin: int, end: int) -> bool:
    """Returns True if the batches of a fetch from `begin` prove that no record precedes `end`."""
    try:
        for position, header in headers(batches):
            if header.base_offset >= end:
                return True
            if header.record_count:
                if header.base_offset >= begin or header.record_count > header.last_offset_delta:
                    return False
                batch = memoryview(batches)[position : position + header.size]
                if next(StoredBatches(batch, begin, end).records(), None) is not None:
                    return False
            if header.next_offset >= end:
                return True
    except ProtocolError:
        pass  # the reader reports the damage
    return False
