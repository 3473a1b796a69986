"""Sequence gaps that the broker caused return retriable errors."""

from __future__ import annotations

from itertools import chain, repeat
from pathlib import Path

import pytest

from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.rejected_batches import TAKEOVER_GRACE_SECONDS, WAIT_LIMIT_SECONDS, RejectedBatches
from sprawl.storage.files import producers
from sprawl_protocol.errors import ApiError, ErrorCode
from tests import unguarded
from tests.api_errors import raises_code
from tests.broker.partitions.building import TestClock, image, partition, send
from tests.storage.conftest import Disk, append
from tests.storage.files.producer_batches import batch

TOO_FEW = ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one is in sync")


def test_batches_after_a_rejected_batch_get_the_same_error() -> None:
    some = RejectedBatches()
    some.observe(batch(5), TOO_FEW, 0.0)
    assert some.error_for_gap(batch(6), 1.0) is TOO_FEW
    assert some.error_for_gap(batch(7), 1.0) is TOO_FEW
    assert some.error_for_gap(batch(6, producer=8), 1.0) is None
    assert some.error_for_gap(batch(6, epoch=1), 1.0) is None
    some.taken(batch(5))
    assert some.error_for_gap(batch(7), 1.0) is TOO_FEW, "6 has still to come"
    some.taken(batch(6))
    some.taken(batch(7))
    assert some.error_for_gap(batch(9), 1.0) is None


def test_rejected_batch_tracking_handles_sequence_wraparound() -> None:
    some, last = RejectedBatches(), 2**31 - 1
    some.observe(batch(last), TOO_FEW, 0.0)
    assert some.error_for_gap(batch(0), 1.0) is TOO_FEW
    some.taken(batch(last))
    assert some.error_for_gap(batch(1), 1.0) is TOO_FEW, "0 has still to come"
    some.taken(batch(1))
    assert some.error_for_gap(batch(2), 1.0) is None


def test_rejected_batch_that_is_never_retried_becomes_a_sequence_gap() -> None:
    some = RejectedBatches()
    some.observe(batch(5), TOO_FEW, 0.0)
    assert some.error_for_gap(batch(6), WAIT_LIMIT_SECONDS) is TOO_FEW
    assert some.error_for_gap(batch(6), WAIT_LIMIT_SECONDS + 0.1) is None, "that it came again does not count"


def test_sequence_gap_is_retriable_during_a_new_leaders_grace_period() -> None:
    some = RejectedBatches()
    some.took_over(100.0)
    reason = some.error_for_gap(batch(6), 100.0 + TAKEOVER_GRACE_SECONDS - 0.1)
    assert reason is not None
    assert reason.code is ErrorCode.NOT_ENOUGH_REPLICAS
    assert some.error_for_gap(batch(6), 100.0 + TAKEOVER_GRACE_SECONDS) is None


async def test_new_leader_keeps_the_first_batches_of_a_producer_in_order(tmp_path: Path) -> None:
    """The client has sent five batches, and the leader was ready for the last of them."""
    now = 0.0
    async with partition(tmp_path, (1, 2), (1, 2), lambda: now) as led:
        with raises_code(ErrorCode.NOT_ENOUGH_REPLICAS, "new leader", "in flight"):
            send(led, producer_id=7, producer_epoch=0, base_sequence=4)
        for sequence in range(5):
            assert send(led, producer_id=7, producer_epoch=0, base_sequence=sequence).last_offset == sequence
        now = TAKEOVER_GRACE_SECONDS
        send(led, producer_id=8, producer_epoch=0, base_sequence=4)  # the log has forgotten this one


async def test_batches_stay_in_order_after_the_isr_recovers(tmp_path: Path) -> None:
    long_since = chain((0.0,), repeat(TAKEOVER_GRACE_SECONDS)).__next__
    async with partition(tmp_path, (1, 2), (1, 2), long_since, min_insync_replicas="2") as led:
        send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        led.lead(image(3, (1, 2), (1,), epoch=1))
        codes = []
        for sequence, isr in ((1, (1,)), (2, (1, 2)), (1, (1, 2)), (2, (1, 2)), (4, (1, 2))):
            led.lead(image(3, (1, 2), isr, epoch=led.replica.insync.partition_epoch + 1 if led.replica.insync else 0))
            try:
                send(led, producer_id=7, producer_epoch=0, base_sequence=sequence)
            except ApiError as refusal:
                codes.append(refusal.code)
            else:
                codes.append(ErrorCode.NONE)
        assert codes == [
            ErrorCode.NOT_ENOUGH_REPLICAS,
            ErrorCode.NOT_ENOUGH_REPLICAS,
            ErrorCode.NONE,
            ErrorCode.NONE,
            ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ]
        assert led.log.log_end_offset == 3


async def test_diskless_sequence_gap_is_retriable_even_in_the_first_epoch(tmp_path: Path) -> None:
    async with Disk(tmp_path / "data").log(diskless_enable="true") as log:
        clock = TestClock(lambda: 0.0)
        led = Partition(unguarded.replica(log, node_id=1, clock=clock), clock)
        append(log, producer_id=7, producer_epoch=0, base_sequence=0)
        led.lead(image(0))
        with pytest.raises(ApiError) as refused:
            send(led, producer_id=7, producer_epoch=0, base_sequence=2)
        assert refused.value.code is ErrorCode.NOT_ENOUGH_REPLICAS


async def test_new_leader_accepts_a_coordinator_batch_without_a_sequence(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        with raises_code(ErrorCode.NOT_ENOUGH_REPLICAS, "new leader"):
            send(led, producer_id=7, producer_epoch=0, base_sequence=5)
        send(led, producer_id=8, producer_epoch=0)
        assert led.log.log_end_offset == 1


async def test_the_second_batch_of_a_new_producer_does_not_overtake_the_first(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1,), min_insync_replicas="2") as led:
        with pytest.raises(ApiError) as refused:
            send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        led.lead(image(3, (1, 2), (1, 2), epoch=1))
        with pytest.raises(ApiError) as second:
            send(led, producer_id=7, producer_epoch=0, base_sequence=1)
        assert second.value.code is refused.value.code is ErrorCode.NOT_ENOUGH_REPLICAS
        send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        send(led, producer_id=7, producer_epoch=0, base_sequence=1)
        assert led.log.log_end_offset == 2


async def test_new_producer_waits_while_an_eviction_could_duplicate_a_retry(tmp_path, monkeypatch):
    monkeypatch.setattr(producers, "MAX_PRODUCERS", 3)
    monkeypatch.setattr(producers, "_EVICTION_BATCH", 0)
    async with partition(tmp_path, (1,), (1,)) as led:
        monkeypatch.setattr(TestClock, "expiry_ms", lambda _: led.log._clock.expiry_ms())
        first, *_ = [send(led, producer_id=number, producer_epoch=0, base_sequence=0) for number in range(3)]
        with raises_code(ErrorCode.NOT_ENOUGH_REPLICAS, "producers"):
            send(led, producer_id=3, producer_epoch=0, base_sequence=0)
        assert send(led, producer_id=0, producer_epoch=0, base_sequence=0).base_offset == first.base_offset

        monkeypatch.setattr(producers, "RETRY_WINDOW_MS", 0)
        with raises_code(ErrorCode.NOT_ENOUGH_REPLICAS, "first batch"):
            send(led, producer_id=3, producer_epoch=0, base_sequence=1)
        assert send(led, producer_id=3, producer_epoch=0, base_sequence=0).base_offset == 3
