"""The comparison of the records that both sides send."""

from __future__ import annotations

import random
from typing import Any

import pytest

from sprawl.base.contract.link_findings import RecordRange
from sprawl.features.links.verify.ranges import (
    LinkSide,
    MissingRecordsError,
    RangeComparison,
    RecordMismatch,
    SideAnswer,
)
from sprawl_protocol.batches import empty_batch, read_header
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch
from tests.features.links.legacy_messages import message


def batch(offset: int, *values: bytes | None, key: bytes = b"k", **options: Any) -> bytes:
    records = [Record(0, 1000 + offset + index, key, value) for index, value in enumerate(values)]
    return bytes(build_batch(records, base_offset=offset, **options))


def once(there: bytes, here: bytes, end: int, *, compacted: bool = False) -> tuple[Any, ...]:
    comparison = RangeComparison(RecordRange("orders", 0, 0, end), compacted=compacted)
    comparison.take({LinkSide.THERE: SideAnswer(there, end), LinkSide.HERE: SideAnswer(here, end)})
    return comparison.equal_until, comparison.equal, comparison.difference and comparison.difference[1]


def test_records_are_compared_as_far_as_both_answers_reach() -> None:
    both = batch(0, b"a", b"b")
    assert once(both + batch(2, b"c")[:-3], both + batch(2, b"c"), 9) == (2, 2, None)


def test_the_same_records_may_be_in_other_batches() -> None:
    here = batch(0, b"a", b"b", b"c")
    for there in (
        batch(0, b"a") + batch(1, b"b", b"c", compression=Codec.ZSTD, producer_id=7, base_sequence=0),
        message(0, b"a") + message(1, b"b") + message(2, b"c"),
    ):
        assert once(there, here, 3) == (3, 3, None)


@pytest.mark.parametrize("compacted", [False, True])
def test_the_first_other_record_is_named(compacted: bool) -> None:
    assert once(batch(0, b"a", b"x"), batch(0, b"a", b"b"), 2, compacted=compacted) == (1, 1, RecordMismatch.VALUE)


def test_only_a_compacted_topic_may_lack_records() -> None:
    there = batch(0, b"a") + batch(1, b"b")
    here = bytes(empty_batch(0, 1, 0)) + batch(1, b"b")
    assert once(there, here, 2)[2] is RecordMismatch.ONLY_THERE
    assert once(there, here, 2, compacted=True) == (2, 1, None)


def test_no_records_are_not_the_same_records() -> None:
    with pytest.raises(MissingRecordsError, match="the source sends no records"):
        once(b"", batch(0, b"a"), 1)


def of_logs(there: list[bytes], here: list[bytes], end: int, log_end: int, aborted=()) -> Any:
    """Compares compacted logs below `end`. Each answer has one batch."""
    logs = {LinkSide.THERE: there, LinkSide.HERE: here}
    comparison = RangeComparison(RecordRange("orders", 0, 0, end), compacted=True)
    while not comparison.is_done:
        comparison.take(
            {
                side: SideAnswer(
                    next((b for b in logs[side] if read_header(b).next_offset > at), b""), log_end, aborted
                )
                for side, at in comparison.wanted().items()
            }
        )
    return comparison.difference


def test_a_key_that_compaction_hides_on_one_side_is_a_difference() -> None:
    old, other, new = batch(0, b"old"), batch(1, b"x", key=b"other"), batch(2, b"new")
    assert of_logs([old, other], [other], 2, 2) == (0, RecordMismatch.ONLY_THERE)
    assert of_logs([other], [old, other], 2, 2) == (0, RecordMismatch.ONLY_HERE)
    assert of_logs([old, other, new], [other, new], 2, 3) is None, "the later record is behind the range"
    tombstone = batch(2, None)
    assert of_logs([old, other, tombstone], [other], 3, 3) is None, "the tombstone has expired here"
    assert of_logs([other, tombstone], [old, other], 3, 3) == (0, RecordMismatch.ONLY_HERE)


def test_an_aborted_record_neither_needs_a_later_one_nor_replaces_an_earlier_one() -> None:
    old, other = batch(0, b"old"), batch(2, b"x", key=b"other")
    aborted = batch(1, b"new", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    assert of_logs([old, aborted, other], [old, other], 3, 3, [(7, 1)]) is None
    assert of_logs([old, aborted, other], [aborted, other], 3, 3, [(7, 1)]) == (0, RecordMismatch.ONLY_THERE)


@pytest.mark.parametrize("max_keys", [2, 1000])
def test_compacted_logs_differ_exactly_if_their_readers_build_other_states(max_keys: int, monkeypatch) -> None:
    monkeypatch.setattr("sprawl.features.links.verify.ranges._MAX_UNMATCHED", max_keys)
    for seed in range(100):
        rng = random.Random(seed)
        keys = [b"%d" % rng.randrange(8) for _ in range(30)]
        newest = set({key: offset for offset, key in enumerate(keys)}.values())
        lost = rng.choice([None, rng.choice(sorted(newest))])
        cleaned = rng.randrange(30), rng.randrange(30)
        there, here = ([offset for offset in range(30) if offset >= upto or offset in newest] for upto in cleaned)
        logs = [[batch(at, b"%d" % at, key=keys[at]) for at in log] for log in (there, set(here) - {lost})]
        difference = of_logs(logs[0], sorted(logs[1]), 30, 30)
        assert (difference and difference[0]) == lost, f"seed {seed}"
