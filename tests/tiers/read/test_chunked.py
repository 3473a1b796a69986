"""Whole batches out of chunks that know nothing of them."""

from __future__ import annotations

import pytest

from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.read.chunked import ChunkNotLoaded, read_chunks
from tests.tiers.catalog.manifests import CHUNK, batches, built

LAYOUTS = [[10] * 50, [3000, 10, 10, 2500, 10], [900] * 7, [1], [5000], [932, 1, 1]]


def expected(parts: list[bytes], offset: int, max_bytes: int, until: int) -> tuple[bytes, int]:
    """Batch by batch; each has one record, the first one 100."""
    found, following = b"", offset
    for at, part in enumerate(parts, start=100):
        if at >= until or (found and len(found) + len(part) > max_bytes):
            break
        if at >= offset:
            found, following = found + part, at + 1
            if len(found) >= max_bytes:
                break
    return found, following


@pytest.mark.parametrize("sizes", LAYOUTS)
def test_chunked_read_returns_right_batches_for_every_offset_and_size(sizes: list[int]) -> None:
    parts = batches(sizes)
    data, end = b"".join(parts), 100 + len(sizes)
    manifest = built(data, 100, end)
    for offset in range(100, end):
        for max_bytes in (1, 200, 2 * CHUNK, 100_000):
            for until in {offset + 1, end}:
                held: dict[int, Content] = {}
                while True:
                    try:
                        found = read_chunks(manifest, offset, max_bytes, until, held.get)
                        break
                    except ChunkNotLoaded as missing:
                        assert missing.number not in held
                        held[missing.number] = data[missing.number * CHUNK : (missing.number + 1) * CHUNK]
                assert (b"".join(found.buffers), found.next_offset) == expected(parts, offset, max_bytes, until)
                assert found.size == sum(map(len, found.buffers))


def test_a_manifest_that_does_not_belong_to_the_bytes_is_found_out() -> None:
    parts, others = batches([900] * 7), batches([700, 1100] * 4)
    manifest, data = built(b"".join(parts), 100, 107), b"".join(others)
    with pytest.raises(BadSegment):
        read_chunks(manifest, 100, 100_000, 107, lambda number: data[number * CHUNK : (number + 1) * CHUNK])
