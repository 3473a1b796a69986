"""Batches that go back to a former source."""

from __future__ import annotations

import pytest

from sprawl.links.writes.way_back import (
    LeftBehind,
    LinkedBatch,
    NoWayBackError,
    check_way_back,
    is_copy,
    left_behind,
    linked_batches,
    next_sequence,
)
from sprawl_protocol.batches import as_produced, check_crc, read_header, stamp
from sprawl_protocol.records import Record, build_batch, records_of
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

SPARE = 99


def batch(offset: int, *values: bytes, producer_id: int = -1, sequence: int = -1) -> LinkedBatch:
    records = [Record(at, 1_000, None, value) for at, value in enumerate(values)]
    made = bytearray(build_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=sequence))
    stamp(made, 0, offset, 4)
    return linked_batches(memoryview(made))[0]


def test_a_batch_is_sent_as_its_producer_sent_it() -> None:
    stored = batch(7, b"a", b"b", producer_id=5, sequence=3)
    sent = as_produced(stored.header, stored.content, *stored.identity)
    header = read_header(sent)
    assert check_crc(sent, 0, header)
    assert (header.base_offset, header.producer_id, header.producer_epoch, header.base_sequence) == (0, 5, 0, 3)
    assert [each.value for each in records_of(sent)] == [b"a", b"b"]


def test_the_way_back_ends_at_transactions_and_gaps() -> None:
    check_way_back(batch(7, b"a").header, 7)
    with pytest.raises(NoWayBackError, match="from offset 6 on were deleted"):
        check_way_back(batch(7, b"a").header, 6)
    with pytest.raises(NoWayBackError, match="a transaction wrote offset 0"):
        check_way_back(read_header(build_marker(TransactionMarker(commit=True, coordinator_epoch=0), 5, 0, 1_000)), 0)


def test_sequences_begin_again_behind_the_largest() -> None:
    assert (next_sequence(-1), next_sequence(2**31 - 1)) == (0, 0)


@pytest.mark.parametrize(
    ("there", "here", "same"),
    [
        (batch(7, b"a", producer_id=5, sequence=3), batch(7, b"a", producer_id=5, sequence=3), True),
        (batch(7, b"a", producer_id=5, sequence=3), batch(7, b"a", producer_id=5, sequence=4), False),
        (batch(7, b"a", producer_id=6, sequence=3), batch(7, b"a", producer_id=5, sequence=3), False),
        (batch(7, b"a", producer_id=SPARE, sequence=3), batch(7, b"a"), True),
        (batch(7, b"b", producer_id=SPARE, sequence=3), batch(7, b"a"), False),
        (batch(7, b"a"), batch(7, b"a"), True),
        (batch(7, b"b"), batch(7, b"a"), False),
        (batch(7, b"a", b"b"), batch(7, b"a"), False),
    ],
)
def test_a_batch_of_another_producer_is_recognized(there: LinkedBatch, here: LinkedBatch, same: bool) -> None:
    assert is_copy(there, here, SPARE) is same


def test_the_records_of_a_forgotten_producer_end_where_a_late_batch_begins() -> None:
    foreign, own = batch(7, b"x", b"y"), batch(7, b"a", producer_id=5, sequence=3)
    late = batch(9, b"a", producer_id=5, sequence=3)
    assert left_behind(7, [foreign], own, SPARE) == left_behind(7, [foreign], None, SPARE) == LeftBehind(7, None)
    assert left_behind(7, [foreign, late], own, SPARE) == LeftBehind(7, 2)
