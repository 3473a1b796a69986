"""Batches that go back to a former source."""

from __future__ import annotations

import pytest

from sprawl.base.contract.link_calls import LeftBehind
from sprawl.features.links.writes.way_back import (
    LinkedBatch,
    WriteBackImpossibleError,
    WriteBackLag,
    WriteBackPlanner,
    is_copy,
    left_behind,
    linked_batches,
    next_sequence,
)
from sprawl_protocol.batches import as_produced, check_crc, read_header, stamp
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, records_of
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

SPARE = 99


def batch(offset: int, *values: bytes, producer_id: int = -1, sequence: int = -1) -> LinkedBatch:
    records = [Record(at, 1_000, None, value) for at, value in enumerate(values)]
    made = bytearray(build_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=sequence))
    stamp(made, 0, offset, 4)
    return next(linked_batches(memoryview(made)))


def test_a_batch_is_sent_as_its_producer_sent_it() -> None:
    stored = batch(7, b"a", b"b", producer_id=5, sequence=3)
    sent = as_produced(stored.header, stored.content, *stored.identity)
    header = read_header(sent)
    assert check_crc(sent, 0, header)
    assert (header.base_offset, header.producer_id, header.producer_epoch, header.base_sequence) == (0, 5, 0, 3)
    assert [each.value for each in records_of(sent)] == [b"a", b"b"]


class Script:
    """A partition that was promoted at offset 0, with one record in each batch."""

    def __init__(self, *producers: int) -> None:
        """`producers`: the id of each batch's producer; -1 for none."""
        self.log = [
            batch(offset, b"x", producer_id=producer, sequence=producers[:offset].count(producer))
            for offset, producer in enumerate(producers)
        ]
        self.way = WriteBackPlanner(SPARE)
        self.way.resume(0)

    def plan(self) -> list[tuple[int, int]] | None:
        """Returns the producer id and the sequence number under which each batch of the next round goes."""
        self.round = self.way.plan(self.log[self.way.end :])
        if self.round is None:
            return None
        sent = [read_header(self.round.batch(index)) for index in range(len(self.round.batches))]
        return [(header.producer_id, header.base_sequence) for header in sent]

    def answer(self, error: ErrorCode = ErrorCode.NONE, shift: int = 0, *, throttled: bool = False) -> bool:
        return self.way.answered(self.round, error, self.round.last.base_offset + shift, throttled=throttled)


def test_rounds_grow_while_they_succeed_and_keep_the_producers_of_their_batches() -> None:
    script = Script(*[5, 6] * 20)
    assert script.plan() == [(5, 0)]
    assert script.answer()
    assert script.plan() == [(6, 0), (5, 1), (6, 1), (5, 2)]
    assert script.answer()
    assert len(script.plan()) == 16
    assert script.answer(throttled=True)
    assert script.way.end == 21
    assert len(script.plan()) == 4


@pytest.mark.parametrize(("error", "shift"), [(ErrorCode.NOT_ENOUGH_REPLICAS, 0), (ErrorCode.NONE, 1)])
def test_one_batch_goes_alone_after_a_failure(error: ErrorCode, shift: int) -> None:
    script = Script(*[5] * 9)
    script.plan()
    script.answer()
    script.plan()
    assert not script.answer(error, shift)
    assert script.way.end is None
    script.way.resume(4)
    assert script.plan() == [(5, 4)]


def test_batches_without_a_producer_wait_for_the_sequence_of_the_spare_producer() -> None:
    script = Script(5, 5, -1, 5, -1)
    script.plan()
    script.answer()
    assert script.plan() == [(5, 1)]
    script.answer()
    assert script.plan() is None
    script.way.spare_sequence = 2**31 - 1
    assert script.plan() == [(SPARE, 2**31 - 1), (5, 2), (SPARE, 0)]
    script.answer()
    assert script.way.spare_sequence == 1


def test_a_producer_that_the_former_source_refuses_goes_on_as_the_spare_producer() -> None:
    script = Script(5, 6, 5)
    script.plan()
    assert not script.answer(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    script.way.resume(0)
    assert script.plan() is None
    script.way.spare_sequence = 7
    assert script.plan() == [(SPARE, 7)]
    script.answer()
    assert script.plan() == [(6, 0), (SPARE, 8)]


def test_the_way_back_ends_at_a_transaction_after_all_records_before_it() -> None:
    script = Script(5, 5)
    marker = bytearray(build_marker(TransactionMarker(commit=True, coordinator_epoch=0), 5, 0, 1_000))
    stamp(marker, 0, 2, 4)
    script.log += linked_batches(memoryview(marker))
    for sequence in range(2):
        assert script.plan() == [(5, sequence)]
        script.answer()
    with pytest.raises(WriteBackImpossibleError, match="offset 2 belongs to a transaction"):
        script.plan()


@pytest.mark.parametrize("committed", [[], [batch(7, b"a", producer_id=5, sequence=0)]])
def test_the_way_back_ends_at_deleted_records(committed: list[LinkedBatch]) -> None:
    with pytest.raises(WriteBackImpossibleError, match="from offset 0 onward were deleted"):
        Script().way.plan(committed)


def test_the_lag_is_the_age_of_the_oldest_missing_record_also_if_the_former_source_makes_progress() -> None:
    lag = WriteBackLag(100)
    assert (lag.records, lag.seconds(0)) == (0, 0)
    for second in range(1, 61):
        lag.mark_committed(100 + 10 * second, second)
    assert (lag.records, lag.seconds(61)) == (None, 60)
    lag.mark_written(200)
    assert (lag.records, lag.seconds(61)) == (500, 50)
    lag.mark_written(700)
    assert (lag.records, lag.seconds(61)) == (0, 0)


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
