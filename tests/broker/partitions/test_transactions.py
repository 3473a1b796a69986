"""Transactions in a partition: markers, verification by the coordinator, followers. No coordinator runs."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from sprawl.broker.partitions.partition import READ_COMMITTED, Partition
from sprawl.broker.partitions.transaction_verification import (
    TransactionSupport,
    Verifications,
)
from sprawl.broker.partitions.watchers import FetchWait
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import headers
from tests.api_errors import raises_code
from tests.broker.partitions.building import image, partition, send
from tests.broker.partitions.transactional import (
    ADDED,
    VERIFIED,
    Coordinator,
    begin,
    end,
    guard_of,
    header,
    write,
)
from tools.simulate.planting import Mutant, planted


def refused(led: Partition, **fields: int) -> ErrorCode:
    with pytest.raises(ApiError) as refusal:
        write(led, **fields)
    return refusal.value.code


def refused_marker(led: Partition, **fields: Any) -> ErrorCode:
    with pytest.raises(ApiError) as refusal:
        end(led, **fields)
    return refusal.value.code


async def test_leader_epoch_change_during_verification_returns_a_retriable_error(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator()
        coordinator.may_answer.clear()
        guard = guard_of(coordinator)
        asking = asyncio.ensure_future(guard.admit("pay", [(led, header())], ADDED))
        while not coordinator.asked:
            await asyncio.sleep(0)
        led.lead(image(led.leader_epoch + 1))
        coordinator.may_answer.set()
        await asking
        assert refused(led) is ErrorCode.NOT_LEADER_OR_FOLLOWER, "INVALID_TXN_STATE would end the producer"
        await guard.admit("pay", [(led, header())], ADDED)
        write(led)


@pytest.mark.parametrize("is_open", [False, True], ids=["verified", "open"])
async def test_leader_epoch_change_before_the_append_returns_a_retriable_error(tmp_path: Path, is_open: bool) -> None:
    """A batch can wait after its verification, for example for a handover."""
    async with partition(tmp_path) as led:
        guard = guard_of(Coordinator())
        if is_open:
            await begin(led)
        sequence = int(is_open)
        await guard.admit("pay", [(led, header(sequence=sequence))], VERIFIED)
        led.lead(image(led.leader_epoch + 1))
        assert refused(led, sequence=sequence) is ErrorCode.NOT_LEADER_OR_FOLLOWER

        await guard.admit("pay", [(led, header(sequence=sequence))], VERIFIED)
        write(led, sequence=sequence)


async def test_lapsed_verification_that_fails_the_producer_is_noticed(tmp_path: Path) -> None:
    where = "sprawl.broker.partitions.transaction_verification:Verifications.check"
    bug = Mutant("a lapsed verification is fatal", where, "NOT_LEADER_OR_FOLLOWER", "INVALID_TXN_STATE")
    with planted(bug), pytest.raises(AssertionError, match="INVALID_TXN_STATE"):
        await test_leader_epoch_change_before_the_append_returns_a_retriable_error(tmp_path, False)


# -- markers -------------------------------------------------------------------------------------------------------


async def test_a_marker_of_version_1_needs_the_epoch_of_the_transaction_or_a_newer_one(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await begin(led, epoch=4)
        assert refused_marker(led, epoch=3) is ErrorCode.INVALID_PRODUCER_EPOCH
        await end(led, epoch=4).wait()
        assert led.last_stable_offset == 2
        end(led, epoch=4)


async def test_a_marker_of_version_2_needs_a_newer_epoch_unless_it_is_repeated(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await begin(led, epoch=4)
        assert refused_marker(led, epoch=4, version=2) is ErrorCode.INVALID_PRODUCER_EPOCH
        end(led, epoch=5, version=2)
        end(led, epoch=5, version=2)
        assert refused_marker(led, epoch=4, version=2) is ErrorCode.INVALID_PRODUCER_EPOCH
        await begin(led, epoch=5)
        assert refused_marker(led, epoch=5, version=2) is ErrorCode.INVALID_PRODUCER_EPOCH, "the next transaction's"


async def test_an_older_coordinator_is_fenced(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        end(led, coordinator=3)
        assert refused_marker(led, coordinator=2) is ErrorCode.TRANSACTION_COORDINATOR_FENCED
        end(led, coordinator=4)


async def test_marker_write_requires_min_isr_and_leadership(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), min_insync_replicas="2") as led:
        assert refused_marker(led) is ErrorCode.NOT_ENOUGH_REPLICAS
        led.follow(image(4, (1, 2), leader=2))
        assert refused_marker(led) is ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_consumers_wait_until_the_marker_is_on_the_followers(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        send(led)
        await begin(led)
        marker = end(led)
        await led.replica.until_durable()
        led.replica.fetched_by(2, 5, 2)
        assert (led.high_watermark, led.readable_until(READ_COMMITTED)) == (2, 1)
        with FetchWait([led.watchers]) as more:
            led.replica.fetched_by(2, 5, 3)
            assert await more.within(10), "a waiting fetch reads on"
        assert led.readable_until(READ_COMMITTED) == 3
        assert marker.settled


async def test_a_follower_has_the_same_transactions(tmp_path: Path) -> None:
    async with partition(tmp_path / "a") as led, partition(tmp_path / "b", (1, 2), (1, 2)) as other:
        other.follow(image(4, (1, 2), (1, 2), leader=2))
        await begin(led)
        end(led, commit=False)
        await begin(led, sequence=1)
        end(led, epoch=1, version=2, commit=False)
        await begin(led, epoch=1)
        await led.replica.until_durable()
        found = await led.read(0, 1 << 20, led.high_watermark, minimum_one=True)
        for buffer in found.buffers:
            copy = memoryview(bytearray(buffer))
            other.log.append_replicated(copy, headers(copy))
        other.replica.adopt_leader_offsets(led.high_watermark, 0)
        assert other.readable_until(READ_COMMITTED) == led.readable_until(READ_COMMITTED) == 4
        assert list(other.log.aborted) == list(led.log.aborted)
        assert len(led.log.aborted) == 2
        assert other.log.producers.in_transaction(7, 1)


# -- verification --------------------------------------------------------------------------------------------------


async def test_first_batch_of_transaction_is_verified_with_coordinator(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        assert refused(led) is ErrorCode.NOT_LEADER_OR_FOLLOWER
        coordinator = Coordinator()
        guard = guard_of(coordinator)
        for sequence in (0, 1):
            await guard.admit("pay", [(led, header(sequence=sequence))], VERIFIED)
            write(led, sequence=sequence)
        assert coordinator.asked == [(7, 0, False)], "once for each transaction"
        end(led)
        assert refused(led, sequence=2) is ErrorCode.NOT_LEADER_OR_FOLLOWER
        await guard.admit("pay", [(led, header(sequence=2))], ADDED)
        write(led, sequence=2)
        assert coordinator.asked[1:] == [(7, 0, True)]


@pytest.mark.parametrize(
    ("answer", "old", "abortable", "added"),
    [
        ("TRANSACTION_ABORTABLE", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE", "TRANSACTION_ABORTABLE"),
        ("COORDINATOR_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS"),
        ("BROKER_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS"),
        ("CONCURRENT_TRANSACTIONS", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "CONCURRENT_TRANSACTIONS"),
        ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_EPOCH"),
        ("INVALID_TXN_STATE", "INVALID_TXN_STATE", "INVALID_TXN_STATE", "INVALID_TXN_STATE"),
    ],
)
async def test_failed_transaction_verification_returns_error_for_client_version(
    tmp_path: Path, answer: str, old: str, abortable: str, added: str
) -> None:
    async with partition(tmp_path) as led:
        for support, told in zip(TransactionSupport, (old, abortable, added), strict=True):
            for coordinator in (Coordinator(ErrorCode[answer]), Coordinator(ApiError(ErrorCode[answer], ""))):
                guard = guard_of(coordinator, add_partitions_to_txn_retry_backoff_max_ms=0)
                await guard.admit("pay", [(led, header())], support)
                assert refused(led) is ErrorCode[told]


async def test_verification_is_retried_on_concurrent_transactions(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator(ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NONE)
        guard = guard_of(
            coordinator, add_partitions_to_txn_retry_backoff_ms=1, add_partitions_to_txn_retry_backoff_max_ms=60_000
        )
        await guard.admit("pay", [(led, header())], ADDED)
        write(led)
        assert len(coordinator.asked) == 3


async def test_verification_can_be_disabled_only_for_older_clients(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator()
        guard = guard_of(coordinator, transaction_partition_verification_enable=False)
        await guard.admit("pay", [(led, header())], VERIFIED)
        write(led)
        assert coordinator.asked == []
        end(led)
        await guard.admit("pay", [(led, header(sequence=1))], ADDED)
        assert len(coordinator.asked) == 1


@pytest.mark.parametrize("anew", [False, True], ids=["stale", "stale, and asked anew"])
async def test_transaction_marker_invalidates_pending_verification(tmp_path: Path, anew: bool) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator()
        coordinator.may_answer.clear()
        asking = asyncio.ensure_future(guard_of(coordinator).admit("pay", [(led, header())], VERIFIED))
        while not coordinator.asked:
            await asyncio.sleep(0)
        end(led, commit=False)
        if anew:
            led.verifications.begin(header(), VERIFIED)
        coordinator.may_answer.set()
        await asking
        assert refused(led) is ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_repeated_v2_marker_does_not_invalidate_the_next_verification(tmp_path: Path) -> None:
    """The next transaction has the marker's epoch, and a coordinator may send the marker again."""
    async with partition(tmp_path) as led:
        await guard_of(Coordinator()).admit("pay", [(led, header(epoch=5))], ADDED)
        end(led, epoch=5, version=2)
        write(led, epoch=5)


async def test_a_producer_of_version_2_begins_with_sequence_0(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await guard_of(Coordinator()).admit("pay", [(led, header(sequence=3))], ADDED)
        assert refused(led, sequence=3) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        await begin(led, VERIFIED, sequence=3, producer=8)


@pytest.mark.parametrize("support", [VERIFIED, ADDED])
async def test_transaction_continues_after_a_duplicate_batch_on_a_new_leader(tmp_path, support):
    async with partition(tmp_path) as led:
        await begin(led, support)
        led.lead(image(4, (1,), (1,)))
        assert (await begin(led, support, sequence=0)).base_offset == 0
        assert (await begin(led, support, sequence=1)).base_offset == 1
        assert refused(led, sequence=3) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


async def test_a_late_copy_of_a_batch_does_not_hold_up_the_next_transaction(tmp_path):
    async with partition(tmp_path) as led:
        await begin(led)
        end(led)
        assert (await begin(led, sequence=0)).base_offset == 0
        assert (await begin(led, sequence=1)).base_offset == 2


async def test_stale_producer_epoch_is_rejected_before_verification(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        end(led, epoch=5)
        coordinator = Coordinator()
        await guard_of(coordinator).admit("pay", [(led, header(epoch=4))], ADDED)
        assert refused(led, epoch=4) is ErrorCode.INVALID_PRODUCER_EPOCH
        assert coordinator.asked == [], "nothing is added for it"


async def test_a_batch_does_not_overtake_one_whose_verification_failed(tmp_path: Path) -> None:
    """The producer is told the same reason for both, and sends both again."""
    async with partition(tmp_path) as led:
        guard = guard_of(Coordinator(ErrorCode.NOT_COORDINATOR, ErrorCode.NONE))
        for sequence in (0, 1):
            await guard.admit("pay", [(led, header(sequence=sequence))], VERIFIED)
            assert refused(led, sequence=sequence) is ErrorCode.NOT_ENOUGH_REPLICAS
        for sequence in (0, 1):
            await guard.admit("pay", [(led, header(sequence=sequence))], VERIFIED)
            write(led, sequence=sequence)


def test_verification_handles_sequence_wraparound() -> None:
    verifications, last = Verifications(), 2**31 - 1
    for sequence in (last, 0):
        verifications.begin(header(sequence=sequence), VERIFIED).verified = True
    verifications.check(header(sequence=last), known=False)
    with raises_code(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, "producer 7", "sequence 0", f"sequence {last}"):
        verifications.check(header(sequence=0), known=False)


async def test_verification_error_is_kept_while_the_next_batch_is_verified(tmp_path: Path) -> None:
    """A thread may still check the records of the first batch. INVALID_TXN_STATE would fail the transaction."""
    async with partition(tmp_path) as led:
        coordinator = Coordinator(ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NONE)
        guard = guard_of(coordinator, add_partitions_to_txn_retry_backoff_max_ms=0)
        await guard.admit("pay", [(led, header())], ADDED)
        coordinator.may_answer.clear()
        asking = asyncio.ensure_future(guard.admit("pay", [(led, header(sequence=1))], ADDED))
        while len(coordinator.asked) < 2:
            await asyncio.sleep(0)
        assert refused(led) is ErrorCode.CONCURRENT_TRANSACTIONS
        coordinator.may_answer.set()
        await asking
        assert refused(led, sequence=1) is ErrorCode.CONCURRENT_TRANSACTIONS


async def test_transactional_offset_commits_need_no_sequence_numbers(tmp_path: Path) -> None:
    """Transactional offset commits, several in one transaction."""
    async with partition(tmp_path) as led:
        for offset in range(3):
            await guard_of(Coordinator()).admit("pay", [(led, header(sequence=-1))], ADDED)
            assert write(led, sequence=-1).base_offset == offset
