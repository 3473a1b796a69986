"""The quick look at a batch agrees with reading each record."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl.features.validation.leading_ids import leading_ids
from sprawl_protocol.records import HEADER_SIZE, Record, build_batch

FRAMED = st.builds(
    lambda schema, size: b"\0" + schema.to_bytes(4) + bytes(size),
    st.sampled_from([1, 2, 70_000]),
    st.sampled_from([0, 20, 100, 9000]),
)
PARTS = st.one_of(
    FRAMED, FRAMED, FRAMED, st.none(), st.sampled_from([b"", b"\0\0\0\0", b"\1" + bytes(16), b"plain text"])
)
HEADERS = st.sampled_from([[], [], [("trace", b"\0")], [("__value_schema_id", b"\0\0\0\0\7")]])


@settings(max_examples=150, deadline=None)
@given(st.lists(st.tuples(PARTS, PARTS, HEADERS), min_size=1, max_size=3), st.sampled_from([1, 310]), st.booleans())
def test_ids_are_found_or_left_to_the_inspection(rows: list[tuple], times: int, of_keys: bool) -> None:
    rows = [rows[0]] * times + rows
    records = [Record(offset, offset * 1000, *row) for offset, row in enumerate(rows)]
    parts = [part for key, value, _ in rows if (part := key if of_keys else value) is not None]
    in_header = any(name.endswith("_schema_id") for *_, headers in rows for name, _ in headers)
    is_usual = all(len(part) >= 5 and part[0] == 0 for part in parts) and not in_header
    content = memoryview(build_batch(records))[HEADER_SIZE:]
    expected = {int.from_bytes(part[:5]) for part in parts} if is_usual else None
    assert leading_ids(content, len(records), of_keys=of_keys) == expected
    assert leading_ids(content[:-1], len(records), of_keys=of_keys) is None


def content_of(records: list[Record]) -> memoryview:
    return memoryview(build_batch(records))[HEADER_SIZE:]


@pytest.mark.parametrize("of_keys", [False, True])
def test_usual_batches_of_all_record_sizes_need_no_loop(of_keys: bool, monkeypatch) -> None:
    monkeypatch.setattr("sprawl.features.validation.leading_ids._read_in_a_loop", None)
    framed = b"\0\0\0\0\7"
    records = [
        Record(
            offset,
            offset,
            framed + bytes(offset % 251 // (1 + offset // 251)),
            framed + bytes(offset if offset < 1700 else 0),
            [("trace", b"1")],
        )
        for offset in range(5000)
    ]
    records[1] = Record(1, 1, None, None)
    assert leading_ids(content_of(records), len(records), of_keys=of_keys) == {7}


@pytest.mark.parametrize("wrong", [0, 1, 4095, 4096, 4999])
@pytest.mark.parametrize(
    ("value", "ids"), [(b"\0\0\0\0\x08", {7, 8}), (b"plain", None), (b"\0\0\0\0", None), (b"", None)]
)
def test_one_other_record_among_thousands_is_noticed(wrong: int, value: bytes, ids: set[int] | None) -> None:
    records = [Record(offset, 0, b"\0\0\0\0\7", value if offset == wrong else b"\0\0\0\0\7") for offset in range(5000)]
    assert leading_ids(content_of(records), len(records), of_keys=False) == ids
