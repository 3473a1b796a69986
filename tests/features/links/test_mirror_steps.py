"""Steps of a mirror's leader after each answer of the source."""

from __future__ import annotations

import pytest

from sprawl.features.links.epoch_shift import EpochShift
from sprawl.features.links.mirror_steps import (
    Append,
    BeginAt,
    FetchBounds,
    FillGap,
    LocateAgain,
    MirrorEnd,
    RecordEpoch,
    SkipTo,
    Step,
    StopMirroring,
    Truncate,
    TryLater,
    next_step,
    within_bounds,
)
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.messages.parts import EpochEndOffset
from sprawl_protocol.records import Record, build_batch, stamp

EPOCHS = LeaderEpochs([(2, 0), (5, 60), (7, 80)])
END = MirrorEnd(100, False, lambda epoch: EPOCHS.end_offset_for(epoch, 100))
EMPTY = MirrorEnd(50, True, lambda epoch: (-1, -1))


def diverging(epoch: int, end_offset: int) -> PartitionData:
    return PartitionData(diverging_epoch=EpochEndOffset(epoch=epoch, end_offset=end_offset))


def test_records_are_appended() -> None:
    assert next_step(END, PartitionData(records=b"x")) == Append()


@pytest.mark.parametrize(
    ("epoch", "end_offset", "kept"),
    [(7, 90, 90), (5, 70, 70), (5, 95, 80), (6, 95, 80), (2, 10, 10), (3, 70, 60)],
)
def test_records_that_the_source_lost_are_truncated(epoch: int, end_offset: int, kept: int) -> None:
    """An epoch that the mirror does not know ends where its next lower one does."""
    assert next_step(END, diverging(epoch, end_offset)) == Truncate(kept)


@pytest.mark.parametrize(
    ("error", "step"),
    [
        (ErrorCode.OFFSET_OUT_OF_RANGE, FetchBounds()),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, LocateAgain(ErrorCode.NOT_LEADER_OR_FOLLOWER)),
        (ErrorCode.UNKNOWN_TOPIC_ID, LocateAgain(ErrorCode.UNKNOWN_TOPIC_ID)),
        (ErrorCode.TOPIC_AUTHORIZATION_FAILED, TryLater(ErrorCode.TOPIC_AUTHORIZATION_FAILED)),
    ],
)
def test_an_error_leads_to_another_question(error: ErrorCode, step: object) -> None:
    assert next_step(END, PartitionData(error_code=int(error))) == step


def test_records_that_the_source_deleted_first_are_a_gap() -> None:
    assert within_bounds(END, 120, 200) == SkipTo(120)
    assert within_bounds(END, 120, 120) == FillGap(120)


def test_an_empty_mirror_begins_where_its_source_does() -> None:
    assert within_bounds(EMPTY, 70, 200) == BeginAt(70)
    assert within_bounds(EMPTY, 0, 30) == BeginAt(30), "the source lost records in an unclean election"


def test_a_mirror_stops_if_the_source_does_not_know_its_last_record() -> None:
    assert isinstance(within_bounds(END, 0, 90), StopMirroring)
    assert isinstance(within_bounds(END, 0, 200), StopMirroring)


def test_a_diskless_mirror_neither_begins_anew_nor_loses_records() -> None:
    """Its journal would have a gap, or the lost records."""
    new = MirrorEnd(0, True, lambda epoch: (-1, -1), is_diskless=True)
    assert within_bounds(new, 70, 200) == SkipTo(70)
    assert within_bounds(new, 70, 70) == FillGap(70)
    end = MirrorEnd(100, False, END.epoch_end, is_diskless=True)
    assert next_step(end, diverging(7, 90)) == StopMirroring("the source has lost records from offset 90 onward")


RETURNED = LeaderEpochs([(5, 0), (20, 10), (22, 18)])
SHIFTED = MirrorEnd(20, False, lambda epoch: RETURNED.end_offset_for(epoch, 20), shift=EpochShift(here=20, there=4))
"""The topic was returned at offset 10, when it had leader epoch 4 at the source and got 20 here."""


@pytest.mark.parametrize(
    ("epoch", "end_offset", "step"),
    [
        (6, 15, Truncate(15)),  # the source has lost records of its epoch 6, which is 22 here
        (4, 8, Truncate(8)),  # also some from before the return
        (3, 8, Truncate(8)),
        (3, 20, RecordEpoch(3)),  # nothing is lost, but the source does not know its epoch 4 any more
    ],
)
def test_a_returned_mirror_finds_where_its_source_has_lost_records(epoch: int, end_offset: int, step: Step) -> None:
    assert next_step(SHIFTED, diverging(epoch, end_offset)) == step


def test_epochs_of_a_returned_mirror_never_go_back() -> None:
    shift = EpochShift(here=20, there=4)
    assert [shift.to_here(epoch) for epoch in (3, 4, 6)] == [20, 20, 22]
    assert [shift.to_there(epoch) for epoch in (12, 20, 22)] == [4, 4, 6]
    assert EpochShift.read(EpochShift.written([shift, EpochShift(1, 0)])) == [shift, EpochShift(1, 0)]


def test_records_are_truncated_if_the_first_batch_of_the_source_begins_before_their_end() -> None:
    batch = build_batch([Record(offset, 0, None, b"x") for offset in range(3)])
    stamp(batch, 0, 98, 8)
    assert next_step(END, PartitionData(log_start_offset=100, records=bytes(batch))) == Truncate(98)
