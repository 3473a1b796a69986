"""Checks of idempotent producers (KIP-98, KIP-360)."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.storage.files.producer_state import Batch
from sprawl.storage.files.producers import MAX_PRODUCERS, REMEMBERED_BATCHES, ProducerStates
from sprawl_protocol.batches import TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader
from sprawl_protocol.transaction_markers import TransactionMarker
from tests.storage.conftest import producer_facts
from tests.storage.files.producer_batches import batch

LAST_SEQUENCE = 2**31 - 1


def states(*batches: BatchHeader) -> ProducerStates:
    made = ProducerStates()
    for one in batches:
        made.update(one, one.max_timestamp)
    made.commit()
    return made


def known(some: ProducerStates) -> dict[int, tuple]:
    return {key: (*facts, some[key].last_seen_ms) for key, facts in producer_facts(some).items()}


def refusal(some: ProducerStates, header: BatchHeader) -> ErrorCode:
    with pytest.raises(ApiError) as refused:
        some.check(header)
    return refused.value.code


def test_unknown_producer_can_start_at_any_sequence() -> None:
    assert ProducerStates().check(batch(77, epoch=3)) is None


def test_the_next_sequence_follows_the_last_record() -> None:
    some = states(batch(0, count=3))
    assert some.check(batch(3)) is None
    assert refusal(some, batch(4)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert refusal(some, batch(2)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_sequences_wrap_around() -> None:
    some = states(batch(LAST_SEQUENCE - 1, count=2))
    assert some.check(batch(0)) is None
    assert refusal(some, batch(1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    some = states(batch(LAST_SEQUENCE, count=3))
    assert some.check(batch(2)) is None


def test_batches_after_sequence_wraparound_are_not_duplicates() -> None:
    """They were taken for the first batches of the epoch, and dropped."""
    some = states(batch(0), *(batch(LAST_SEQUENCE - n) for n in range(REMEMBERED_BATCHES - 1, -1, -1)))
    for sequence in range(REMEMBERED_BATCHES + 1):
        assert refusal(some, batch(sequence + 1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert some.check(batch(sequence)) is None
        some.update(batch(sequence), 1_000)


def test_duplicate_batch_returns_its_original_offsets() -> None:
    some = states(*(batch(2 * n, offset=100 + 2 * n, count=2) for n in range(REMEMBERED_BATCHES)))
    for n in range(REMEMBERED_BATCHES):
        found = some.check(batch(2 * n, count=2, offset=999))
        assert isinstance(found, Batch)
        assert (found.base_offset, found.last_offset) == (100 + 2 * n, 101 + 2 * n)


def test_a_sequence_before_the_last_five_batches_is_out_of_order() -> None:
    """It may carry new records, which a client would take for stored."""
    some = states(*(batch(n, offset=n) for n in range(REMEMBERED_BATCHES + 2)))
    assert isinstance(some.check(batch(2)), Batch)
    for old in (batch(0), batch(1), batch(0, count=2), batch(1, count=2)):
        assert refusal(some, old) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_same_sequence_with_a_different_record_count_is_out_of_order() -> None:
    assert refusal(states(batch(0, count=2)), batch(0, count=3)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_a_newer_epoch_begins_with_sequence_0_and_fences_the_older() -> None:
    some = states(batch(0), batch(1))
    assert refusal(some, batch(2, epoch=1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert some.check(batch(0, epoch=1)) is None, "not taken for the older epoch's batch 0"
    some.update(batch(0, epoch=1), 1_000)
    assert refusal(some, batch(2)) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert len(some[9].batches) == 1, "batches of an older epoch count no more"


def test_producer_state_rolls_back_uncommitted_batches() -> None:
    some = states(batch(0, producer=1))
    before = known(some)
    some.update(batch(1, producer=1), 1_000)
    some.update(batch(2, producer=1), 1_000)
    some.update(batch(0, producer=2), 1_000)
    some.roll_back(0)
    assert known(some) == before
    assert 2 not in some
    some.update(batch(1, producer=1), 1_000)
    some.commit()
    some.roll_back(0)
    assert some[1].batches[-1].base_sequence == 1


def test_producer_state_is_known_as_of_each_pending_offset() -> None:
    some = states(batch(0))
    waiting = [batch(1, offset=1), batch(2, offset=2), batch(0, offset=3, producer=5)]
    for one in waiting:
        some.update(one, 1_000)
    now = known(some)
    assert known(some.as_of(1)) == known(states(batch(0)))
    assert known(some.as_of(2)) == known(states(batch(0), batch(1, offset=1)))
    assert known(some.as_of(4)) == now
    assert known(some) == now, "asking changes nothing"


def note(some: ProducerStates, header: BatchHeader, marker: TransactionMarker | None) -> None:
    if marker is None:
        some.update(header, 1_000)
    else:
        some.end_transaction(header, marker, 1_000)


@pytest.mark.parametrize("seed", range(10))
def test_rollback_matches_replay_and_does_not_affect_copies(seed: int) -> None:
    def replayed(end: int) -> ProducerStates:
        again = ProducerStates()
        for header, marker in history[:end]:
            note(again, header, marker)
            again.commit()
        return again

    rng = random.Random(seed)
    some, history, committed, copies = ProducerStates(), [], 0, []
    for step in range(400):
        header = batch(step, offset=len(history), producer=rng.randrange(3), epoch=step // 150)
        header.attributes |= TRANSACTIONAL * (header.producer_id == 0)
        marker = TransactionMarker(rng.random() < 0.5, step) if header.is_transactional and rng.random() < 0.2 else None
        history.append((header, marker))
        note(some, header, marker)
        offset = rng.randint(committed, len(history))
        match rng.randrange(40):
            case 0:
                some.commit()
                committed = len(history)
            case 1:
                some.roll_back(offset)
                del history[offset:]
            case 2 | 3:
                copies.append((some.as_of(offset), replayed(offset)))
            case 4:
                copies.append((ProducerStates(), replayed(len(history))))
                copies[-1][0].restore(some)
    for copy, expected in [*copies, (some, replayed(len(history)))]:
        assert known(copy) == known(expected) == known(ProducerStates.load(copy.dump()))
        assert copy.unstable.open == expected.unstable.open


def test_rollback_does_not_revert_restored_state() -> None:
    some = states(batch(0))
    some.update(batch(1), 1_000)
    other = states(batch(7, producer=3))
    some.restore(other)
    some.roll_back(0)
    assert known(some) == known(other)
    some.update(batch(8, producer=3), 1_000)
    assert len(other[3].batches) == 1, "the other does not change with it"


def test_batches_without_a_producer_id_create_no_state() -> None:
    some = ProducerStates()
    some.observe(batch(-1, producer=-1, epoch=-1), b"", 0, 1_000)
    assert len(some) == 0


def test_idle_producers_expire_unless_they_have_an_uncommitted_batch() -> None:
    some = states(batch(0, producer=1, time=1_000), batch(0, producer=2, time=5_000), batch(0, producer=3, time=1))
    some.update(batch(1, producer=3), 1)
    some.expire(6_000, 5_000)
    assert sorted(known(some)) == [1, 2, 3]
    some.expire(6_001, 5_000)
    assert sorted(known(some)) == [2, 3]
    some.commit()
    some.expire(6_001, 5_000)
    assert sorted(known(some)) == [2]


def test_older_single_batch_producers_expire_early() -> None:
    steady = [batch(sequence, offset=sequence, producer=1, time=1) for sequence in range(REMEMBERED_BATCHES)]
    some = states(*steady, *(batch(0, offset=number, producer=number, time=1) for number in range(10, 3010)))
    some.expire(600_001, 86_400_000)
    assert len(some) == 3001, "a client may still repeat its batch"
    some.expire(600_002, 86_400_000)
    assert sorted(known(some)) == [1, *range(2010, 3010)]


def test_producer_limit_evicts_only_idle_producers_without_a_transaction() -> None:
    in_transaction = batch(0, producer=1)
    in_transaction.attributes |= TRANSACTIONAL
    some = states(in_transaction, batch(0, producer=2), batch(0, producer=3))
    single = batch(0)
    for number in range(2 * MAX_PRODUCERS):
        single.producer_id = 10 + number
        some.update(single, 1_000)
        if number % 10_000 == 0:
            some.update(batch(1 + number // 10_000, producer=3), 1_000)
        some.commit()
        assert len(some) <= MAX_PRODUCERS
    assert [producer in some for producer in (1, 2, 3, 10)] == [True, False, True, False]
    assert len(some[3].batches) == REMEMBERED_BATCHES
    assert all(10 + number in some for number in range(MAX_PRODUCERS + 2000, 2 * MAX_PRODUCERS))


def test_missing_last_seen_time_defaults_to_now() -> None:
    """Earlier versions noted the records' time, which may be missing."""
    some = ProducerStates()
    some.update(batch(0), -1)
    some.commit()
    some.expire(9_000, 5_000)
    assert some[9].last_seen_ms == 9_000


@given(st.lists(st.tuples(st.integers(0, 2**63 - 1), st.integers(0, 3), st.integers(1, 4)), max_size=30))
def test_producer_snapshot_round_trips(history: list[tuple[int, int, int]]) -> None:
    some = states(
        *(
            batch(n, offset=n * 10, producer=producer % 7 or producer, epoch=epoch, count=count, time=n)
            for n, (producer, epoch, count) in enumerate(history)
        )
    )
    dumped = some.dump()
    assert known(ProducerStates.load(dumped)) == known(some)
    for end in range(max(len(dumped) - 25, 0), len(dumped)):
        try:
            assert len(ProducerStates.load(dumped[:end])) < len(some), "cut between two producers"
        except ValueError:
            continue
