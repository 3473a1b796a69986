"""Finds whole batches in the verified chunks of a tiered segment, without I/O.

It raises `ChunkNotLoaded` with the number of any chunk that it needs. Only a batch that spans chunks is copied.
"""

from __future__ import annotations

from collections.abc import Callable

from sprawl.storage.log.reading import LogRead
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.objects.contract import Content
from sprawl_protocol.batches import end_of_whole, select

Chunks = Callable[[int], Content | None]
"""Returns a chunk by its number; None if it must be fetched."""


class ChunkNotLoaded(Exception):
    def __init__(self, number: int) -> None:
        super().__init__(f"chunk {number} must be fetched first")
        self.number = number


def read_chunks(manifest: Manifest, offset: int, max_bytes: int, until: int, chunks: Chunks) -> LogRead:
    """Reads from one segment like `Log.read`. Raises `ChunkNotLoaded`, `BadSegment`.

    The first batch is returned even if it exceeds `max_bytes`.
    """
    buffers: list[bytes | bytearray | memoryview] = []
    size, next_offset = 0, offset
    for number in range(manifest.chunk_of(offset), len(manifest.chunks)):
        for batches in batches_starting_in(manifest, number, chunks):
            begin, end, next_offset = select(batches, next_offset, until, max_bytes - size, minimum_one=not buffers)
            if end > begin:
                buffers.append(batches[begin:end])
                size += end - begin
            if end < len(batches) or size >= max_bytes:
                return LogRead(buffers, size, next_offset)
    return LogRead(buffers, size, next_offset)


def batches_starting_in(manifest: Manifest, number: int, chunks: Chunks) -> list[memoryview]:
    """Returns the batches that begin in a chunk. A batch that continues in later chunks is a separate, last buffer.

    Raises the errors of `read_chunks`.
    """
    start = _first_batch_position(manifest, number)
    if start is None:
        return []
    data = _chunk(chunks, number)
    end = end_of_whole(data, start)
    batches = [data[start:end]] if end > start else []
    if end < len(data):
        batches.append(_join_split_batch(manifest, number, data[end:], chunks))
    return batches


def _join_split_batch(manifest: Manifest, number: int, beginning: memoryview, chunks: Chunks) -> memoryview:
    pieces, end = [beginning], None
    while end is None and number + 1 < len(manifest.chunks):
        number += 1
        end = _first_batch_position(manifest, number)
        pieces.append(_chunk(chunks, number)[:end])
    batch = memoryview(b"".join(pieces))
    if end_of_whole(batch, 0) != len(batch):
        raise BadSegment(f"segment {manifest.segment.id}: the batch boundaries in chunk {number} are inconsistent")
    return batch


def _chunk(chunks: Chunks, number: int) -> memoryview:
    chunk = chunks(number)
    if chunk is None:
        raise ChunkNotLoaded(number)
    return memoryview(chunk)


def _first_batch_position(manifest: Manifest, number: int) -> int | None:
    """Returns the position in a chunk at which its first batch begins; None if none does."""
    position = manifest.chunks[number].position
    return None if position < 0 else position - number * manifest.chunk_bytes
