"""Batches are walked in pieces, and nothing is passed over in silence."""

from __future__ import annotations

import random
import tracemalloc

import pytest

from sprawl.records.reading import batches
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ReadBudget
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl_protocol import record_parser
from sprawl_protocol.batches import HEADER_SIZE, pack_batch
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.records import Record, build_batch

CODECS = [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD]


@pytest.mark.parametrize("codec", CODECS)
def test_pieces_have_the_same_records_as_their_batch(codec, monkeypatch):
    monkeypatch.setattr(batches, "_PIECE_BYTES", 500)
    chance = random.Random(codec)
    records = [
        Record(7 + at, 1000 + chance.randrange(9), chance.choice([None, b"k"]), b"v" * size, [("h", None)] * (at % 2))
        for at, size in enumerate(chance.choices([0, 30, 480, 490, 500, 3000], k=200))
    ]
    batch = build_batch(records, base_offset=7, compression=codec)
    assert list(StoredBatches(batch).records()) == records
    assert list(StoredBatches(batch, 50, 120).records()) == records[43:113]


def test_a_batch_takes_the_memory_of_one_piece_and_names_records_that_are_too_large():
    document = Record(0, 5, None, b"a" * 100_000)
    huge = Record(0, 6, b"key", b"head" + b"a" * 20_000_000, [("trace", b"7")])
    batch = bytes(build_batch([*[document] * 200, huge, document], compression=Codec.ZSTD))
    tracemalloc.start()
    try:
        seen = [record if isinstance(record, LeftOut) else record.offset for record in StoredBatches(batch).records()]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 10_000_000
    left_out = seen.pop(200)
    assert seen == [*range(200), 201]
    assert (left_out.offset, left_out.timestamp, left_out.cause) == (200, 6, LeftOutCause.TOO_LARGE)
    beginning = left_out.beginning
    assert (beginning.key, beginning.value[:5], beginning.headers) == (b"key", b"heada", [("trace", b"7")])


@pytest.mark.long
@pytest.mark.parametrize("count", [110_000, 600_000])
def test_a_record_with_too_many_headers_is_too_large(count):
    batch = build_batch([Record(0, 5, None, b"", [("", None)] * count)], compression=Codec.ZSTD)
    [left_out] = StoredBatches(batch).records()
    assert f"{count:,} headers" in left_out.problem


@pytest.mark.parametrize("size", [10, 700_000])
def test_the_rest_of_a_damaged_batch_is_named_once_and_the_next_batch_is_read(size):
    content = build_batch([Record(0, 5, None, b"a" * size)] * 3)[HEADER_SIZE:-5]
    producer = {"producer_id": -1, "producer_epoch": -1, "base_sequence": -1, "leader_epoch": 0}
    places = {"base_offset": 0, "last_offset_delta": 2, "record_count": 3, "base_timestamp": 5, "max_timestamp": 5}
    damaged = pack_batch(compress(Codec.GZIP, content), attributes=int(Codec.GZIP), **producer, **places)
    seen = list(StoredBatches(damaged + build_batch([Record(0, 5, None, b"b")], base_offset=3)).records())
    assert [(record.offset, isinstance(record, LeftOut)) for record in seen] == [
        (0, False),
        (1, False),
        (2, True),
        (3, False),
    ]


def test_a_budget_counts_decompressed_bytes_and_takes_one_record_at_least():
    batch = build_batch([Record(0, 5, None, b"a" * 400_000)] * 30, compression=Codec.ZSTD)
    for start, max_bytes, offsets in ((0, 1_000_000, [0, 1]), (29, 1_000_000, [29]), (4, 10, [4])):
        stored = StoredBatches(batch, start)
        assert [record.offset for record in ReadBudget(max_bytes).fitting(stored.records())] == offsets
    assert [StoredBatches(batch, 4).fitting(max_bytes, 1000)[0] for max_bytes in (10, 1_000_000)] == [5, 6]


def test_records_before_the_start_are_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []
    monkeypatch.setattr(record_parser, "Record", lambda offset, *rest: parsed.append(offset) or Record(offset, *rest))
    batch = build_batch([Record(0, 0, None, b"%d" % number, [("h", b"")]) for number in range(50)], base_offset=100)
    assert [record.value for record in StoredBatches(batch, 147).records()] == [b"47", b"48", b"49"]
    assert parsed == [147, 148, 149]
