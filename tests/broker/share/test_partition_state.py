from __future__ import annotations

from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl.broker.share.partition_state import (
    UNKNOWN_OFFSET,
    PartitionState,
    SharePartitionKey,
    ShareStates,
    StateRecord,
    StateUpdate,
    apply_changes,
    merge_batches,
)
from sprawl.broker.share.record_states import RecordState, RecordStateBatch
from sprawl.broker.share.state_service import decode, encode
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

KEY = SharePartitionKey("g", UUID(int=1000), 3)
DONE, AVAILABLE, ARCHIVED = RecordState.ACKNOWLEDGED, RecordState.AVAILABLE, RecordState.ARCHIVED


def initialized(start: int = 10, state_epoch: int = 1) -> ShareStates:
    states = ShareStates()
    record = states.initialize(KEY, state_epoch, start, now_ms=5)
    assert record is not None
    states.apply(record)
    return states


def write(states: ShareStates, update: StateUpdate, state_epoch: int = 1) -> None:
    states.apply(states.write(KEY, state_epoch, update))


def test_writes_change_parts_of_the_state() -> None:
    states = initialized()

    write(
        states,
        StateUpdate(0, 10, 5, batches=(RecordStateBatch(10, 15, DONE, 1), RecordStateBatch(20, 25, AVAILABLE, 1))),
    )
    write(states, StateUpdate(0, 15, 5, batches=(RecordStateBatch(22, 30, DONE, 2),)))

    state = states.get(KEY)
    assert state is not None
    assert (state.start_offset, state.finished_records) == (15, 5)
    assert state.batches == (RecordStateBatch(20, 22, AVAILABLE, 1), RecordStateBatch(22, 30, DONE, 2))


def test_a_leader_that_was_replaced_cannot_write() -> None:
    states = initialized()
    record = states.read(KEY, leader_epoch=4)
    assert record is not None
    states.apply(record)
    assert states.read(KEY, leader_epoch=4) is None

    with pytest.raises(ApiError) as refusal:
        write(states, StateUpdate(3, 10))
    assert refusal.value.code is ErrorCode.FENCED_LEADER_EPOCH


def test_new_offsets_of_an_administrator_fence_writes_of_the_old_state() -> None:
    states = initialized()
    write(states, StateUpdate(0, 12, 1, batches=(RecordStateBatch(12, 15, DONE, 1),)))
    record = states.initialize(KEY, 2, 3, now_ms=6)
    assert record is not None
    states.apply(record)

    with pytest.raises(ApiError) as refusal:
        write(states, StateUpdate(0, 15))
    assert refusal.value.code is ErrorCode.FENCED_STATE_EPOCH
    state = states.get(KEY)
    assert state is not None
    assert (state.start_offset, state.batches) == (3, ())
    assert states.initialize(KEY, 2, 3, now_ms=7) is None, "the request was repeated"


def test_a_share_partition_without_state_cannot_be_read_or_written() -> None:
    for ask in (lambda: ShareStates().read(KEY, 0), lambda: ShareStates().write(KEY, 0, StateUpdate(0, 0))):
        with pytest.raises(ApiError) as refusal:
            ask()
        assert refusal.value.code is ErrorCode.INVALID_REQUEST


batches = st.lists(
    st.builds(
        lambda first, length, state, deliveries: RecordStateBatch(first, first + length, state, deliveries),
        st.integers(0, 20),
        st.integers(1, 8),
        st.sampled_from((AVAILABLE, DONE, ARCHIVED)),
        st.integers(1, 3),
    ),
    max_size=8,
)


@settings(max_examples=150, deadline=None)
@given(batches, st.integers(0, 15), st.randoms(use_true_random=False))
def test_batches_merge_the_same_in_any_order(found: list[RecordStateBatch], start: int, random: object) -> None:
    model: dict[int, tuple[int, int]] = {}
    for first, end, state, deliveries, _ in found:
        for offset in range(max(first, start), end):
            model[offset] = max(model.get(offset, (0, 0)), (deliveries, int(state)))

    merged = merge_batches(found, start)

    assert {each: (count, int(state)) for first, end, state, count, _ in merged for each in range(first, end)} == model
    assert merged == merge_batches(reversed(found), start) == merge_batches(merged, start)
    earlier = merge_batches(found[:4], min(start, 5))
    changed = list(earlier)
    apply_changes(changed, found[4:], start)
    assert merged == tuple(changed), "a change looks only at the batches that it touches"


def test_a_state_of_an_earlier_version_gets_the_number_of_its_finished_records() -> None:
    batches = (RecordStateBatch(690, 703, DONE, 1), RecordStateBatch(705, 706, RecordState.ARCHIVING, 2))
    found = decode(*encode(StateRecord(KEY, PartitionState(0, 700, batches=batches))))
    assert found is not None
    assert isinstance(found.value, PartitionState)
    assert (found.value.start_offset, found.value.finished_records) == (700, 3)


@pytest.mark.parametrize(
    "value",
    [
        None,
        PartitionState(
            2, 7, 3, 1, 4, 99, (RecordStateBatch(7, 9, DONE, 1), RecordStateBatch(9, 10, RecordState.ARCHIVING, 2))
        ),
        PartitionState(0, UNKNOWN_OFFSET),
        StateUpdate(3, 8, 2, 4, (RecordStateBatch(8, 9, ARCHIVED, 5),)),
    ],
)
def test_records_are_read_as_they_were_written(value: PartitionState | StateUpdate | None) -> None:
    assert decode(*encode(StateRecord(KEY, value))) == StateRecord(KEY, value)


def test_a_snapshot_has_the_bytes_that_kafka_writes() -> None:
    key, value = encode(StateRecord(KEY, PartitionState(1, 7, 2, 1, 3, 9, (RecordStateBatch(7, 9, DONE, 1),))))

    assert key.hex(" ") == "00 00 00 01 67 " + "00 " * 14 + "03 e8 00 00 00 03"
    assert value is not None
    assert value.hex() == (
        "0000"  # version
        "00000003"
        "00000001"
        "00000002"
        "0000000000000007"  # snapshot, state and leader epoch; start offset
        "0000000000000009"
        "0000000000000009"  # created, written
        "02"
        "0000000000000007"
        "0000000000000008"
        "02"
        "0001"
        "00"  # one batch
        "01"
        "00"
        "04"
        "00000001"  # tagged: delivery complete count
    )


def test_unknown_and_damaged_records_are_told_apart() -> None:
    key, value = encode(StateRecord(KEY, PartitionState(1, 7)))
    assert value is not None

    assert decode(b"\x00\x09" + key[2:], value) is None
    assert decode(key, b"\x00\x01" + value[2:]) is None
    for damaged in ((b"\x00", value), (key, value[:-3]), (key[:-2], None)):
        with pytest.raises(ProtocolError):
            decode(*damaged)


def test_the_key_is_found_by_its_text() -> None:
    assert str(KEY) == "g:AAAAAAAAAAAAAAAAAAAD6A:3"


def test_the_hold_that_was_written_later_wins_even_with_fewer_deliveries() -> None:
    expired = RecordStateBatch(0, 1, RecordState.AVAILABLE, 2, bytes(7) + b"\x01z")
    renewed = RecordStateBatch(0, 1, RecordState.AVAILABLE, 1, bytes(7) + b"\x02a")
    assert merge_batches([expired, renewed], 0) == merge_batches([renewed, expired], 0) == (renewed,)


def test_a_large_state_is_divided_and_an_interrupted_snapshot_loses_nothing() -> None:
    key = KEY
    many = tuple(RecordStateBatch(2 * at, 2 * at + 1, RecordState.AVAILABLE, 1, b"hold") for at in range(5_000))
    live, replayed = ShareStates(), ShareStates()
    live.apply(StateRecord(key, PartitionState(1, 0, finished_records=0, batches=many)))
    records = [decode(*encode(record)) for record in live.snapshot(key)]
    assert len(records) == 3
    for record in (*records, records[0]):
        replayed.apply(record)
    assert replayed.get(key) == live.get(key)
