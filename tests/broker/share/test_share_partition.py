"""A share partition, without a log, a clock or a coordinator."""

from __future__ import annotations

import pytest

from sprawl.broker.share.record_states import (
    Acknowledgement,
    AcknowledgeType,
    DeadLetterReason,
    DeadLetters,
    DeliverySettings,
    RecordState,
    RecordStateBatch,
)
from sprawl.broker.share.share_partition import unsent_dead_letters
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.share.partitions import acknowledge, acquire, share_partition

ACCEPT, RELEASE, REJECT = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT
GAP, RENEW = AcknowledgeType.GAP, AcknowledgeType.RENEW
LOCK_MS = 30_000


def test_a_record_is_with_one_member_at_a_time() -> None:
    partition = share_partition()

    assert acquire(partition, "m1", end=8) == [(0, 8, 1)]
    assert acquire(partition, "m2", end=8) == []
    assert acquire(partition, "m2", end=12) == [(8, 12, 1)]


@pytest.mark.parametrize("leaves", ["release", "timeout", "disconnect"])
def test_a_record_that_comes_back_keeps_its_delivery_count(leaves: str) -> None:
    partition = share_partition()
    acquire(partition, end=4)

    if leaves == "release":
        acknowledge(partition, RELEASE, 0, 4)
    elif leaves == "timeout":
        assert partition.expire(LOCK_MS - 1) is None
        assert partition.expire(LOCK_MS) is not None
    else:
        partition.release_member("m1")

    assert acquire(partition, "m2", end=4) == [(0, 4, 2)]


def test_the_last_delivery_archives_a_record() -> None:
    partition = share_partition(settings=DeliverySettings(delivery_limit=2))
    for now_ms in (0, LOCK_MS):
        assert acquire(partition, end=4, now_ms=now_ms)
        partition.expire(now_ms + LOCK_MS)

    assert acquire(partition, end=4) == []
    assert partition.start_offset == 4


def test_operators_see_locks_and_delivery_counts() -> None:
    partition = share_partition()
    acquire(partition, end=8, now_ms=1_000)
    acknowledge(partition, RELEASE, 0, 4, now_ms=2_000)
    acquire(partition, end=4, maximum=4, now_ms=3_000)
    acknowledge(partition, ACCEPT, 4, 6, now_ms=3_000)
    summary = partition.summary(4_500)
    assert (summary.locked, summary.oldest_lock_ms, summary.by_count) == (6, 3_500, {1: 2, 2: 4})
    partition.release_member("m1")
    assert partition.summary(4_500).oldest_lock_ms is None


def test_acknowledging_what_another_member_has_is_refused() -> None:
    partition = share_partition()
    acquire(partition, "m1", end=4)

    with pytest.raises(ApiError) as refusal:
        acknowledge(partition, ACCEPT, 0, 4, "m2")
    assert refusal.value.code is ErrorCode.INVALID_RECORD_STATE


def test_a_lock_that_ran_out_loses_against_its_timeout() -> None:
    partition = share_partition()
    acquire(partition, end=4)

    with pytest.raises(ApiError) as refusal:
        acknowledge(partition, ACCEPT, 0, 4, now_ms=LOCK_MS)
    assert refusal.value.code is ErrorCode.INVALID_RECORD_STATE
    partition.expire(LOCK_MS)
    assert acquire(partition, "m2", end=4) == [(0, 4, 2)]


def test_a_member_that_comes_too_late_hears_that_another_one_has_accepted() -> None:
    partition = share_partition()
    acquire(partition, "m1", end=4)
    partition.expire(LOCK_MS)
    acquire(partition, "m2", end=4, now_ms=LOCK_MS)
    acknowledge(partition, ACCEPT, 0, 4, "m2", now_ms=LOCK_MS)

    with pytest.raises(ApiError) as refusal:
        acknowledge(partition, ACCEPT, 0, 4, "m1", now_ms=LOCK_MS)
    assert refusal.value.code is ErrorCode.INVALID_RECORD_STATE


def test_a_timeout_loses_against_an_acknowledgement_that_is_being_stored() -> None:
    partition = share_partition()
    acquire(partition, end=4)
    write = partition.acknowledge("m1", [Acknowledgement(0, 4, ACCEPT)], LOCK_MS - 1)
    assert write is not None

    assert partition.expire(LOCK_MS) is None
    partition.written(write)

    assert partition.start_offset == 4


def test_offsets_that_were_never_delivered_cannot_be_acknowledged() -> None:
    partition = share_partition()
    acquire(partition, end=4)

    with pytest.raises(ApiError) as refusal:
        acknowledge(partition, ACCEPT, 0, 5)
    assert refusal.value.code is ErrorCode.INVALID_REQUEST


def test_a_renewed_lock_begins_anew_and_nothing_is_written() -> None:
    partition = share_partition()
    acquire(partition, end=4)

    assert partition.acknowledge("m1", [Acknowledgement(0, 2, RENEW)], 20_000) is None

    partition.expire(LOCK_MS)
    assert acquire(partition, "m2", end=4, now_ms=LOCK_MS) == [(2, 4, 2)]
    assert partition.wake_at_ms <= 20_000 + LOCK_MS
    partition.expire(20_000 + LOCK_MS)
    assert acquire(partition, "m2", end=4) == [(0, 2, 2)]


def test_a_group_may_forbid_to_renew() -> None:
    partition = share_partition(settings=DeliverySettings(may_renew=False))
    acquire(partition, end=4)

    with pytest.raises(ApiError) as refusal:
        acknowledge(partition, RENEW, 0, 4)
    assert refusal.value.code is ErrorCode.INVALID_RECORD_STATE


def test_one_wrong_range_undoes_the_whole_acknowledgement() -> None:
    partition = share_partition()
    acquire(partition, "m1", end=4)
    acquire(partition, "m2", end=8)

    with pytest.raises(ApiError):
        partition.acknowledge("m1", [Acknowledgement(0, 4, ACCEPT), Acknowledgement(4, 8, ACCEPT)], 0)

    acknowledge(partition, ACCEPT, 0, 4)
    assert partition.start_offset == 4


def test_an_acknowledgement_that_cannot_be_stored_leaves_the_record_with_its_member() -> None:
    partition = share_partition()
    acquire(partition, end=4)
    write = partition.acknowledge("m1", [Acknowledgement(0, 4, ACCEPT)], 0)
    assert write is not None
    assert partition.start_offset == 0, "nothing is finished before it is stored"

    partition.write_failed(write)

    assert acquire(partition, "m2", end=4) == []
    acknowledge(partition, ACCEPT, 0, 4)
    assert partition.start_offset == 4


def test_a_lock_ends_once_its_acknowledgement_could_not_be_stored() -> None:
    partition = share_partition()
    acquire(partition, end=4)
    write = partition.acknowledge("m1", [Acknowledgement(0, 4, ACCEPT)], 0)
    assert write is not None
    partition.expire(LOCK_MS)

    partition.write_failed(write)

    assert partition.wake_at_ms <= LOCK_MS
    partition.expire(LOCK_MS + 1)
    assert acquire(partition, "m2", end=4) == [(0, 4, 2)]


def test_a_poison_record_takes_few_others_to_the_archive() -> None:
    """The consumer crashes whenever it gets record 77, so all records of that delivery time out."""
    partition = share_partition()
    delivered: list[int] = []
    acknowledged = 0
    now_ms = 0.0
    while found := acquire(partition, end=500, now_ms=now_ms, batch=500):
        delivered.append(found[-1].end - found[0].first)
        if any(first <= 77 < end for first, end, _ in found):
            now_ms += LOCK_MS
            partition.expire(now_ms)
        else:
            for first, end, _ in found:
                acknowledge(partition, ACCEPT, first, end, now_ms=now_ms)
                acknowledged += end - first

    assert delivered == [500, 500, 500, 250, *[1] * 250, 250]
    assert (acknowledged, partition.start_offset) == (499, 500)


def test_the_last_attempt_has_a_single_record() -> None:
    partition = share_partition(0, [RecordStateBatch(0, 8, RecordState.AVAILABLE, 4)])

    assert acquire(partition, end=100) == [(0, 1, 5)]
    assert acquire(partition, end=100) == [(1, 2, 5)]


def test_records_that_keep_failing_do_not_travel_with_fresh_ones() -> None:
    partition = share_partition(
        0, [RecordStateBatch(0, 4, RecordState.AVAILABLE, 1), RecordStateBatch(4, 8, RecordState.AVAILABLE, 3)]
    )

    assert acquire(partition, end=100) == [(0, 4, 2)]
    assert acquire(partition, end=100) == [(4, 6, 4)]


def test_a_partition_with_too_many_records_in_delivery_gives_no_others() -> None:
    partition = share_partition(settings=DeliverySettings(max_locks=8))

    assert acquire(partition, end=100) == [(0, 8, 1)]
    assert partition.next_offset() is None
    acknowledge(partition, ACCEPT, 4, 8)
    assert partition.next_offset() is None, "the start offset has not moved"
    acknowledge(partition, RELEASE, 0, 4)
    assert acquire(partition, end=100) == [(0, 4, 2)]
    acknowledge(partition, ACCEPT, 0, 4)
    assert partition.next_offset() == 8


def test_the_start_offset_moves_over_a_finished_prefix_only() -> None:
    partition = share_partition()
    acquire(partition, end=12)

    acknowledge(partition, ACCEPT, 4, 8)
    assert partition.start_offset == 0
    acknowledge(partition, REJECT, 0, 4)
    assert partition.start_offset == 8


def test_retention_overtakes_records_in_delivery() -> None:
    partition = share_partition()
    acquire(partition, end=12)
    write = partition.acknowledge("m1", [Acknowledgement(0, 4, ACCEPT)], 0)
    assert write is not None

    partition.log_start_moved(8)
    partition.written(write)
    acknowledge(partition, ACCEPT, 0, 12)

    assert partition.start_offset == 12
    partition.log_start_moved(50)
    assert (partition.start_offset, partition.end_offset, partition.next_offset()) == (50, 50, 50)


def test_records_that_compaction_removed_are_not_waited_for() -> None:
    partition = share_partition()
    acquire(partition, end=12)
    acknowledge(partition, RELEASE, 0, 12)

    assert acquire(partition, end=12, missing=[0, 4]) == [(8, 12, 2)]
    acknowledge(partition, ACCEPT, 8, 12)
    assert partition.start_offset == 12


def test_record_limit_mode_never_exceeds_the_limit() -> None:
    assert acquire(share_partition(), end=100, maximum=5, exact=True) == [(0, 5, 1)]
    assert acquire(share_partition(), end=100, maximum=5) == [(0, 8, 1)], "otherwise to the end of the log's batch"


def test_a_delivery_is_divided_into_runs_that_clients_acknowledge_as_one() -> None:
    assert acquire(share_partition(), end=20, batch_size=6) == [(0, 8, 1), (8, 16, 1), (16, 20, 1)]


def test_a_new_leader_forgets_the_delivery_under_way() -> None:
    partition = share_partition(
        4,
        [
            RecordStateBatch(0, 6, RecordState.ACKNOWLEDGED, 1),
            RecordStateBatch(8, 10, RecordState.AVAILABLE, 2),
            RecordStateBatch(10, 12, RecordState.ARCHIVED, 5),
        ],
    )

    assert partition.start_offset == 6
    assert acquire(partition, end=16) == [(6, 8, 1), (8, 10, 3), (12, 16, 1)]


def test_finished_share_records_include_acknowledgements_being_written() -> None:
    partition = share_partition()
    acquire(partition, end=12)
    acknowledge(partition, ACCEPT, 8, 12)
    write = partition.acknowledge("m1", [Acknowledgement(4, 6, ACCEPT)], 0)
    assert write is not None

    assert (partition.finished_records(), partition.finished_records([write])) == (4, 6)
    assert partition.locked_records() == 8


# The dead-letter queue


def test_a_rejected_record_is_archived_once_the_dead_letter_queue_has_it() -> None:
    partition = share_partition(settings=DeliverySettings(has_dead_letter_queue=True))
    acquire(partition, end=4)
    write = partition.acknowledge("m1", [Acknowledgement(0, 2, REJECT), Acknowledgement(2, 4, GAP)], 0)
    assert write is not None
    assert write.batches[0].state is RecordState.ARCHIVING

    letters = partition.written(write)
    assert letters == [DeadLetters(0, 2, 1, DeadLetterReason.REJECTED)]
    assert partition.start_offset == 0

    archived = partition.dead_letters_sent(letters[0])
    assert archived.batches == [RecordStateBatch(0, 2, RecordState.ARCHIVED, 1)]
    assert partition.start_offset == 4


def test_a_new_leader_resumes_what_was_on_its_way_to_the_dead_letter_queue() -> None:
    batches = [RecordStateBatch(0, 2, RecordState.ARCHIVING, 5), RecordStateBatch(2, 3, RecordState.ARCHIVING, 1)]

    assert unsent_dead_letters(share_partition(0, batches).states, DeliverySettings().delivery_limit) == [
        DeadLetters(0, 2, 5, DeadLetterReason.DELIVERED_TOO_OFTEN),
        DeadLetters(2, 3, 1, DeadLetterReason.REJECTED),
    ]


def test_dead_letters_of_a_timeout_are_sent_even_if_their_state_is_not_stored() -> None:
    partition = share_partition(settings=DeliverySettings(delivery_limit=1, has_dead_letter_queue=True))
    acquire(partition, end=4)
    write = partition.expire(LOCK_MS)
    assert write is not None

    assert partition.write_failed(write) == [DeadLetters(0, 4, 1, DeadLetterReason.DELIVERED_TOO_OFTEN)]


def test_a_rejection_that_is_not_stored_sends_no_dead_letter() -> None:
    partition = share_partition(settings=DeliverySettings(has_dead_letter_queue=True))
    acquire(partition, end=4)
    write = partition.acknowledge("m1", [Acknowledgement(0, 4, REJECT)], 0)
    assert write is not None

    assert partition.write_failed(write) == []
