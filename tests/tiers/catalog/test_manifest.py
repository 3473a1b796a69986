"""Manifests: what is found by them in a segment, and what is refused before it is uploaded."""

from __future__ import annotations

import json

import pytest

from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from tests.tiers.catalog.manifests import CHUNK, batches, built


@pytest.mark.parametrize("sizes", [[10] * 50, [3000, 10, 10, 2500, 10], [900] * 7, [1], [5000], [932, 1, 1]])
def test_every_offset_is_found_from_its_chunk_on(sizes: list[int]) -> None:
    parts = batches(sizes)
    data = b"".join(parts)
    manifest = built(data, 100, 100 + len(sizes))
    assert manifest.segment.size == len(data)
    position = 0
    for n, part in enumerate(parts):
        chunk = manifest.chunks[manifest.chunk_of(100 + n)]
        assert 0 <= chunk.position <= position
        assert position - chunk.position < 2 * CHUNK + len(part)
        assert chunk.offset <= 100 + n
        position += len(part)
    assert Manifest.parse(manifest.pack()) == manifest


def test_a_time_is_found_in_the_first_chunk_that_has_it() -> None:
    manifest = built(b"".join(batches([900] * 7)), 100, 107)
    assert manifest.segment.max_timestamp == 1060
    assert manifest.chunk_with_time(0) == 0
    number = manifest.chunk_with_time(1031)
    assert number is not None
    assert manifest.chunks[number].max_timestamp >= 1031 > manifest.chunks[number - 1].max_timestamp
    assert manifest.chunk_with_time(1061) is None


def test_damaged_or_foreign_bytes_are_not_uploaded() -> None:
    data = b"".join(batches([500] * 4))
    flipped = bytearray(data)
    flipped[700] ^= 1
    for bad in (bytes(flipped), data[:-5], data[10:], b"\0" * 2000, data + data[:600]):
        with pytest.raises(BadSegment):
            built(bad, 100, 104)
    with pytest.raises(BadSegment):
        built(data, 100, 103)


def test_a_manifest_from_before_transactions_lists_none() -> None:
    manifest = built(b"".join(batches([10])), 100, 101)
    told = json.loads(manifest.pack())
    del told["aborted_transactions"]
    assert Manifest.parse(json.dumps(told).encode()) == manifest


@pytest.mark.parametrize("raw", [b"", b"[]", b"{}", b'{"format":2}', b"\xff\xff"])
def test_invalid_segment_manifest_is_refused(raw: bytes) -> None:
    with pytest.raises(BadSegment):
        Manifest.parse(raw)
