"""The loop and columnar record readers return the same results and reject the same input."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from hypothesis import given, settings

from sprawl_protocol.contents import FEW_RECORDS, Contents, read_contents, read_in_a_loop
from sprawl_protocol.contents_in_columns import read_in_columns
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, records_of, varint
from sprawl_protocol.work_limit import WorkLimit
from tests.protocol import crafting
from tests.protocol.crafting import NOW, around, batch, content

BatchesRead = tuple[list[int], int, int, list[int], list[int]]


def told(found: Contents) -> BatchesRead:
    times, keyless, offsets = (list(map(int, column)) for column in (found.times, found.keyless, found.offsets))
    return times, found.oldest, found.newest, keyless, offsets


def in_a_loop(data: Buffer, count: int, *, gaps: bool = False) -> Contents:
    return read_in_a_loop(memoryview(data), count, WorkLimit(), gaps=gaps, with_times=True)


def both(data: Buffer, count: int, *, gaps: bool = False) -> BatchesRead:
    found = told(in_a_loop(data, count, gaps=gaps))
    columns = read_in_columns(data, count, gaps=gaps)
    if columns is not None:
        times, keyless, offsets = columns
        assert (times.tolist(), keyless.tolist(), offsets.tolist()) == (found[0], found[3], found[4])
    return found


def expected(records: list[Record]) -> BatchesRead:
    times = [record.timestamp - records[0].timestamp for record in records]
    keyless = [at for at, record in enumerate(records) if record.key is None]
    return times, min(times), max(times), keyless, list(range(len(records)))


@given(records=crafting.batches_of_records)
@settings(max_examples=60)
def test_both_readers_find_timestamps_and_null_keys(records: list[Record]) -> None:
    if all(abs(record.timestamp - records[0].timestamp) < 2**63 for record in records):
        assert both(content(build_batch(records)), len(records)) == expected(records)


def test_varints_of_every_width_are_read() -> None:
    records = [
        Record(0, NOW + (1 << min(i, 30)) * (-1) ** i, b"k" * (i % 300) if i % 3 else None, b"v" * (i * 7 % 9000))
        for i in range(8300)
    ]
    data = content(build_batch(records))
    assert both(data, len(records)) == expected(records)
    assert read_in_columns(data, len(records), gaps=False) is not None, "there is nothing unusual"


def test_varints_are_read_across_the_end_of_a_window() -> None:
    for size in range(16_340, 16_390):
        records = [Record(0, NOW, b"k", bytes(size)), Record(0, -(2**62), None, bytes(9000), [("h", bytes(200))])]
        assert told(in_a_loop(content(build_batch(records)), 2)) == expected(records)


def test_both_readers_skip_record_headers() -> None:
    records = [
        Record(0, NOW + i, b"k", b"v", [("h" * j, None if j % 2 else bytes(j)) for j in range(i % 4)])
        for i in range(400)
    ]
    data = content(build_batch(records))
    assert told(read_contents(memoryview(data), len(records))) == both(data, len(records)) == expected(records)
    assert read_in_columns(data, len(records), gaps=False) is not None


def test_offset_gaps_are_accepted_only_if_allowed() -> None:
    data = NULLS + b"\x0c\x00\x06\x08\x01\x01\x00"
    assert both(data, 2, gaps=True) == ([0, 3], 0, 3, [0, 1], [0, 4])
    with pytest.raises(ProtocolError, match="record 1 has offset delta 4"):
        both(data, 2)


GOOD = content(batch(b"a", b"bb"))
NULLS = b"\x0c\x00\x00\x00\x01\x01\x00"
MALFORMED = [
    (GOOD, 1, "follow the last record"),
    (GOOD + NULLS, 2, "7 bytes follow"),
    (GOOD[:-1], 2, "longer than the batch"),
    (NULLS + NULLS, 2, "record 1 has offset delta 0"),
    (b"\x0c\x00\x00\x02\x01\x01\x00", 1, "record 0 has offset delta 1"),
    (b"\x0c\x00\x00\x01\x01\x01\x00", 1, "record 0 has offset delta -1"),
    (b"\x0c\x00\x00\x00\x03\x01\x00", 1, "key of negative length"),
    (b"\x0c\x00\x00\x00\x01\x03\x00", 1, "value of negative length"),
    (b"\x0c\x00\x00\x00\x01\x02\x00", 1, "ends within record 0|differs from that of its fields"),
    (b"\x0e\x00\x00\x00\x01\x01\x00\x00", 1, "differs from that of its fields"),
    (b"\x0a\x00\x00\x00\x01\x01\x00", 1, "differs from that of its fields"),
    (b"\x0c\x00\x00\x00\x01\x01\x02", 1, "declares 1 headers, but only 0"),
    (b"\x0c\x00\x00\x00\x01\x01\x01", 1, "declares -1 headers"),
    (b"\x10\x00\x00\x00\x01\x01\x02\x01\x01", 1, "has no name"),
    (b"\x10\x00\x00\x00\x01\x01\x02\x00\x03", 1, "invalid length -2"),
    (b"\x0d" + NULLS[1:], 1, "longer than the batch"),
    (b"\xff" * 20, 1, "64 bits"),
    (b"\x0c\x80\x80\x80\x80\x80\x80", 1, "ends within record 0"),
    (b"", 1, "record count 1 for a batch with 0 bytes"),
    (NULLS, 0, "record count 0"),
]


@pytest.mark.parametrize(("data", "count", "why"), MALFORMED)
def test_malformed_records_raise_protocol_error(data: bytes, count: int, why: str) -> None:
    with pytest.raises(ProtocolError, match=why):
        read_contents(memoryview(data), count)


@pytest.mark.parametrize("data", [data for data, count, _ in MALFORMED if count == 1 and len(data) > 6])
def test_malformed_record_in_a_large_batch_raises_protocol_error(data: bytes) -> None:
    before = content(build_batch([Record(0, NOW, None, None)] * FEW_RECORDS))
    assert read_in_columns(before + data, FEW_RECORDS + 1, gaps=False) is None
    with pytest.raises(ProtocolError):
        read_contents(memoryview(before + data), FEW_RECORDS + 1)


@pytest.mark.parametrize("headers", [varint(2**30), varint(60) + b"\x00\x01" * 60])
def test_columnar_reader_declines_a_record_with_many_headers(headers: bytes) -> None:
    """A producer could otherwise keep a core busy for hours with a few kilobytes."""
    before = content(build_batch([Record(0, NOW, None, None)] * FEW_RECORDS))
    record = b"\x00\x00" + varint(FEW_RECORDS) + b"\x01\x01" + headers
    assert read_in_columns(before + varint(len(record)) + record, FEW_RECORDS + 1, gaps=False) is None


def test_both_readers_agree_on_fuzzed_records() -> None:
    """Damaged records: both read the same or nothing, and raise only `ProtocolError`."""
    rng = random.Random(1)
    taken = refused = 0
    for _ in range(1000):
        records = [some_record(rng.randrange) for _ in range(rng.randrange(1, 6))]
        data = bytearray(content(build_batch(records)))
        for _ in range(rng.randrange(1, 3)):
            data[rng.randrange(len(data))] = rng.choice([0, 1, 2, 3, 0x7F, 0x80, 0xFF, rng.randrange(256)])
        try:
            found = in_a_loop(data, len(records))
        except ProtocolError:
            refused += 1
            assert read_in_columns(data, len(records), gaps=False) is None, data.hex()
            assert not is_readable(bytes(data), len(records)), data.hex()
            continue
        taken += 1
        assert both(data, len(records)) == told(found)
        read = list(records_of(around(bytes(data), len(records))))
        assert [one.timestamp - NOW for one in read] == found.times, data.hex()
        assert [one.offset for one in read] == list(range(len(read))), data.hex()
    assert refused > 10
    assert taken, "damage to values alone is none that a reader could see"


def is_readable(data: bytes, count: int) -> bool:
    """Record by record, and with the right offsets."""
    try:
        return [one.offset for one in records_of(around(data, count))] == list(range(count))
    except ProtocolError:
        return False


def some_record(below: Callable[[int], int]) -> Record:
    def blob() -> bytes | None:
        return None if below(4) == 0 else bytes(below(90))

    return Record(0, NOW + below(300), blob(), blob(), [("h" * below(4), blob()) for _ in range(below(3))])
