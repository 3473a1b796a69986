"""The comparison of the records that both sides send."""

from __future__ import annotations

from typing import Any

import pytest

from sprawl.links.verify.records import ComparedRecords, compare_batches
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch
from tests.links.test_old_formats import message


def batch(offset: int, *values: bytes, **options: Any) -> bytes:
    records = [Record(0, 1000 + offset + index, b"k", value) for index, value in enumerate(values)]
    return bytes(build_batch(records, base_offset=offset, **options))


def test_records_are_compared_as_far_as_both_answers_reach() -> None:
    both = batch(0, b"a", b"b")
    assert compare_batches(both + batch(2, b"c")[:-3], both + batch(2, b"c"), 0, 9, compacted=False) == (2, 2, "")


def test_the_same_records_may_be_in_other_batches() -> None:
    here = batch(0, b"a", b"b", b"c")
    for there in (
        batch(0, b"a") + batch(1, b"b", b"c", compression=Codec.ZSTD, producer_id=7, base_sequence=0),
        message(0, b"a") + message(1, b"b") + message(2, b"c"),
    ):
        assert compare_batches(there, here, 0, 3, compacted=False) == (3, 3, "")


@pytest.mark.parametrize("compacted", [False, True])
def test_the_first_other_record_is_named(compacted: bool) -> None:
    compared = compare_batches(batch(0, b"a", b"x"), batch(0, b"a", b"b"), 0, 2, compacted=compacted)
    assert compared == ComparedRecords(1, 1, "has another value at the source")


def test_only_a_compacted_topic_may_lack_records() -> None:
    there = batch(0, b"a") + batch(1, b"b")
    here = bytes(empty_batch(0, 1, 0)) + batch(1, b"b")
    assert compare_batches(there, here, 0, 2, compacted=False).difference == "is only at the source"
    assert compare_batches(there, here, 0, 2, compacted=True) == (2, 1, "")
