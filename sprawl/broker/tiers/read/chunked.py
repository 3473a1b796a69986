"""Finds whole batches in the verified chunks of a tiered segment, without I/O.

It raises `Missing` with the number of any chunk that it needs. Only a batch that spans chunks is copied.
"""

from __future__ import annotations

from collections.abc import Callable

from sprawl.base.objects.contract import Content
from sprawl.broker.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.batches import end_of_whole, select

Chunks = Callable[[int], Content | None]
"""Returns a chunk by its number; None if it must be fetched."""


class Missing(Exception):
    def __init__(self, number: int) -> None:
        super().__init__(f"chunk {number} must be fetched first")
        self.number = number


def read_chunks(manifest: Manifest, offset: int, max_bytes: int, until: int, chunks: Chunks) -> LogRead:
    """As `Log.read`, for one segment. The first batch comes whatever its size. Raises `Missing`, `BadSegment`."""
    buffers: list[bytes | bytearray | memoryview] = []
    size, following = 0, offset
    for number in range(manifest.chunk_of(offset), len(manifest.chunks)):
        for batches in beginning_in(manifest, number, chunks):
            begin, end, following = select(batches, following, until, max_bytes - size, minimum_one=not buffers)
            if end > begin:
                buffers.append(batches[begin:end])
                size += end - begin
            if end < len(batches) or size >= max_bytes:
                return LogRead(buffers, size, following)
    return LogRead(buffers, size, following)


def beginning_in(manifest: Manifest, number: int, chunks: Chunks) -> list[memoryview]:
    """Returns the batches that begin in one chunk: first those that end in it, then the one that does not.

    Raises as `read_chunks`.
    """
    begins = _begin(manifest, number)
    if begins is None:
        return []
    data = _chunk(chunks, number)
    end = end_of_whole(data, begins)
    found = [data[begins:end]] if end > begins else []
    if end < len(data):
        found.append(_across(manifest, number, data[end:], chunks))
    return found


def _across(manifest: Manifest, number: int, beginning: memoryview, chunks: Chunks) -> memoryview:
    pieces, ends = [beginning], None
    while ends is None and number + 1 < len(manifest.chunks):
        number += 1
        ends = _begin(manifest, number)
        pieces.append(_chunk(chunks, number)[:ends])
    batch = memoryview(b"".join(pieces))
    if end_of_whole(batch, 0) != len(batch):
        raise BadSegment(f"segment {manifest.segment.id}: the batch boundaries in chunk {number} are inconsistent")
    return batch


def _chunk(chunks: Chunks, number: int) -> memoryview:
    found = chunks(number)
    if found is None:
        raise Missing(number)
    return memoryview(found)


def _begin(manifest: Manifest, number: int) -> int | None:
    """Returns the position in a chunk at which its first batch begins; None if none does."""
    position = manifest.chunks[number].position
    return None if position < 0 else position - number * manifest.chunk_bytes
