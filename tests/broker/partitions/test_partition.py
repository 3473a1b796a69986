"""A partition as its leader sees it, on a real log."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from sprawl.broker.partitions.leader_proof import LeaderProof, prove_all
from sprawl.broker.partitions.watchers import FetchWait
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch, read_header
from tests.api_errors import raises_code
from tests.broker.partitions.building import append, image, partition, send, woken
from tests.storage.conftest import Faulty, disk_full


async def test_high_watermark_advances_only_after_fsync(tmp_path: Path) -> None:
    async with partition(tmp_path, sprawl_durability="fsync") as led:
        commit = send(led)
        led.log.write_pending()
        assert (led.high_watermark, commit.settled) == (0, False), "written, and not yet synced"
        await asyncio.wait_for(commit.wait(), 10)
        assert led.high_watermark == 1


async def test_consumer_cannot_read_uncommitted_records(tmp_path: Path) -> None:
    async with partition(tmp_path, sprawl_durability="fsync") as led:
        commit = send(led)
        read = led.read_now(0, 1 << 20, led.readable_until(0), minimum_one=True)
        assert read is not None
        assert read.size == 0
        await commit.wait()
        read = led.read_now(0, 1 << 20, led.readable_until(0), minimum_one=True)
        assert read is not None
        assert read.next_offset == 1


async def test_duplicate_batch_returns_its_original_offset(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        first = send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        again = send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        assert not again.settled, "what is not safe the first time is not safe the second time"
        await asyncio.gather(first.wait(), again.wait())
        assert led.log.log_end_offset == 1
        assert again.last_offset == 0
        assert (led.appends, led.records_in, led.bytes_in) == (1, 1, led.log.size_bytes), "and counted once"


async def test_duplicate_batch_returns_its_original_log_append_time(tmp_path: Path) -> None:
    async with partition(tmp_path, message_timestamp_type="LogAppendTime") as led:
        times = [append(led, producer_id=7, producer_epoch=0, base_sequence=0).log_append_time_ms for _ in range(2)]
        assert times == [5_000, 5_000]


async def test_full_disk_causes_no_out_of_order_sequence_error(tmp_path: Path) -> None:
    """librdkafka, told of a gap, raises its epoch, and sends again what it has no answer to: elsewhere, too."""
    async with partition(tmp_path) as led:
        await send(led, producer_id=7, producer_epoch=0, base_sequence=0).wait()
        Faulty(led.log).appending = disk_full
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            await send(led, producer_id=7, producer_epoch=0, base_sequence=1).wait()
        with pytest.raises(ApiError) as refused:
            send(led, producer_id=7, producer_epoch=0, base_sequence=2)
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        again = send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        assert again.settled, "what is here is told"


async def test_sequence_gap_returns_out_of_order_sequence_number(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        send(led, producer_id=7, producer_epoch=0, base_sequence=0)
        with pytest.raises(ApiError) as refused:
            send(led, producer_id=7, producer_epoch=0, base_sequence=2)
        assert refused.value.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


async def test_new_leader_returns_a_retriable_error_for_a_sequence_gap(tmp_path: Path) -> None:
    """A batch that was sent to the old leader, or forwarded by another node, may arrive after later ones."""
    async with partition(tmp_path, (1, 2)) as led:
        await send(led, producer_id=7, producer_epoch=0, base_sequence=0).wait()
        with pytest.raises(ApiError) as refused:
            send(led, producer_id=7, producer_epoch=0, base_sequence=2)
        assert refused.value.code is ErrorCode.NOT_ENOUGH_REPLICAS, "send it again"
        for sequence in (1, 2):
            await send(led, producer_id=7, producer_epoch=0, base_sequence=sequence).wait()


async def test_acks_all_succeeds_while_a_second_replica_is_being_added(tmp_path):
    async with partition(tmp_path, min_insync_replicas="2") as led:
        led.lead(replace(image(3, (1, 2), (1,), epoch=1), adding_replicas=(2,)))
        await send(led).wait()
        assert led.high_watermark == 1


async def test_acks_all_below_min_isr_returns_not_enough_replicas(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), min_insync_replicas="2") as led:
        with pytest.raises(ApiError) as refused:
            send(led)
        assert refused.value.code is ErrorCode.NOT_ENOUGH_REPLICAS
        await send(led, all_replicas=False).wait()


async def test_full_disk_fails_produce_and_removes_its_records(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await send(led).wait()
        Faulty(led.log).appending = disk_full
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            await send(led).wait()
        assert (led.high_watermark, led.log.log_end_offset) == (1, 1)


async def test_closing_partition_wakes_pending_fetches_and_fails_pending_produces(tmp_path: Path) -> None:
    async with partition(tmp_path, sprawl_durability="fsync") as led:
        commit = send(led)
        with FetchWait([led.watchers]) as more:
            led.close(ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the topic has been deleted"))
            assert await more.within(10)
        with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "deleted"):
            await commit.wait()
        with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "deleted"):
            send(led)


async def test_a_waiting_fetch_wakes_when_records_are_committed(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        with FetchWait([led.watchers]) as more:
            send(led)
            assert await more.within(10)
            assert not await more.within(0.01)


async def test_follower_fetch_wakes_once_records_are_readable(tmp_path: Path) -> None:
    """A sync of earlier records may end while new ones are not written yet."""
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        readable: list[int] = []
        led.watchers.add(Mock(wake=lambda: readable.append(led.log.servable_offset)), commits=False, appends=True)
        send(led)
        led.log.flusher.became_stable(0)
        led.log.write_pending()
        assert readable == [1]


async def test_follower_fetch_wakes_for_records_appended_after_truncation(tmp_path: Path) -> None:
    async with partition(tmp_path, replicas=(1, 2)) as led:
        waiter = Mock()
        led.watchers.add(waiter, commits=False, appends=True)
        send(led)
        led.log.write_pending()
        led.watchers.remove(waiter)
        await led.replica.truncate_to(0)
        waiter.reset_mock()
        led.watchers.add(waiter, commits=False, appends=True)
        send(led)
        led.log.write_pending()
        assert led.log.servable_offset == 1
        waiter.wake.assert_called()


@pytest.mark.parametrize(("epoch", "code"), [(2, ErrorCode.FENCED_LEADER_EPOCH), (4, ErrorCode.UNKNOWN_LEADER_EPOCH)])
async def test_mismatched_leader_epoch_is_rejected(tmp_path: Path, epoch: int, code: ErrorCode) -> None:
    async with partition(tmp_path) as led:
        led.check_epoch(-1)
        led.check_epoch(3)
        with pytest.raises(ApiError) as refused:
            led.check_epoch(epoch)
        assert refused.value.code is code


async def test_records_are_deleted_up_to_the_high_watermark_and_no_further(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        for _ in range(3):
            await send(led).wait()
        assert led.delete_records(2) == 2
        assert led.delete_records(1) == 2, "the start never goes back"
        with pytest.raises(ApiError) as refused:
            led.delete_records(4)
        assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE
        assert led.delete_records(-1) == 3


async def test_a_new_leader_epoch_begins_at_the_log_end(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await send(led).wait()
        led.lead(image(5))
        await send(led).wait()
        assert led.unified_log.epoch_end(3) == (3, 1)
        assert led.unified_log.epoch_end(4) == (3, 1)
        assert led.unified_log.epoch_end(5) == (5, 2)
        assert led.unified_log.epoch_end(9) == (-1, -1)


async def test_records_are_committed_once_every_replica_in_sync_has_them(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2, 3), (1, 2)) as led:
        commit = send(led)
        await led.replica.until_durable()
        assert (led.high_watermark, commit.settled) == (0, False)
        led.replica.fetched_by(3, 1, 1)
        assert not commit.settled, "node 3 is not in sync, it does not count"
        led.replica.fetched_by(2, 1, 1)
        await commit.wait()
        assert led.high_watermark == 1


async def test_acks_1_does_not_wait_for_followers(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        await send(led, all_replicas=False).wait()
        assert led.high_watermark == 0


async def test_high_watermark_does_not_advance_below_min_isr(tmp_path: Path) -> None:
    """Strict min ISR (KIP-966): readers do not see records that only one replica has."""
    async with partition(tmp_path, (1, 2, 3), (1,), min_insync_replicas="2") as led:
        await send(led, all_replicas=False).wait()
        assert led.high_watermark == 0
        led.replica.fetched_by(2, 1, 1)
        led.replica.isr_accepted(3, 1)
        assert led.high_watermark == 0, "the image may say more than the answer"
        led.lead(image(3, (1, 2, 3), (1, 2), epoch=1))
        assert led.high_watermark == 1


async def test_commit_waits_for_a_follower_with_a_pending_isr_expansion(tmp_path: Path) -> None:
    """The controller may have taken it in and the answer be lost: it could be the next leader (KIP-497)."""
    async with partition(tmp_path, (1, 2), (1,)) as led:
        assert led.replica.insync is not None
        led.replica.fetched_by(2, 1, 0)
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1, 2)
        led.replica.insync.pending = (1, 2)
        commit = send(led)
        await led.replica.until_durable()
        assert not commit.settled
        led.replica.fetched_by(2, 1, 1)
        await commit.wait()


async def test_former_leader_fails_pending_produce_with_not_leader(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        commit = send(led)
        led.follow(image(4, (1, 2), (1, 2), leader=2))
        with pytest.raises(ApiError) as refused:
            await commit.wait()
        assert refused.value.code is ErrorCode.NOT_LEADER_OR_FOLLOWER
        with pytest.raises(ApiError) as refused:
            send(led)
        assert refused.value.code is ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_pending_produce_survives_the_epoch_bump_of_a_reassignment(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2, 3), (1, 2, 3)) as led:
        commit = send(led)
        await led.replica.until_durable()
        led.lead(image(4, (1, 2), (1, 2)))
        assert not commit.settled, "a producer without idempotence would send them again"
        led.replica.fetched_by(2, 1, 1)
        assert (commit.settled, commit.error) == (True, None)


async def test_pending_produce_fails_if_a_leader_epoch_was_skipped(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        commit = send(led)
        led.lead(image(5, (1, 2), (1, 2)))
        assert commit.error is not None
        assert commit.error.code is ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_new_leader_is_established_once_its_high_watermark_is_known(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        send(led)
        await led.replica.until_durable()
        led.lead(image(4, (1, 2), (1, 2)))
        waiting = asyncio.create_task(led.until_established())
        await asyncio.sleep(0)
        assert (led.replica.established, waiting.done()) == (False, False)
        led.replica.fetched_by(2, 1, 1)
        await waiting
        assert led.replica.established


async def test_closing_replica_fails_pending_durability_waits(tmp_path: Path) -> None:
    async with partition(tmp_path, sprawl_durability="fsync") as led:
        stuck = asyncio.Event()
        file = Faulty(led.log)
        file.sync = stuck.wait  # type: ignore[method-assign,assignment]
        send(led, all_replicas=False)
        assert led.log.durable_offset == 0
        before = asyncio.create_task(led.replica.until_durable())
        await asyncio.sleep(0)
        led.close(ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "it is kept elsewhere"))
        for waiting in (before, led.replica.until_durable()):
            with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER, "kept elsewhere"):
                await asyncio.wait_for(waiting, 10)
        stuck.set()


# -- acks=1 while another node may lead ------------------------------------------------------------------------------


async def test_leader_with_an_expired_lease_delays_acks_until_renewal(tmp_path: Path) -> None:
    async with woken(tmp_path) as (led, lease):
        commit = send(led, all_replicas=False)
        await led.replica.until_durable()
        assert not commit.settled
        lease.renew()
        assert (commit.settled, commit.error) == (True, None)


async def test_deposed_leader_with_an_expired_lease_fails_pending_produce(tmp_path: Path) -> None:
    async with woken(tmp_path) as (led, _):
        commit = send(led, all_replicas=False)
        await led.replica.until_durable()
        led.follow(image(4, (1, 2), (1, 2), leader=2))
        assert commit.error is not None
        assert commit.error.code is ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_leader_without_a_lease_acknowledges_fully_replicated_records(tmp_path: Path) -> None:
    async with woken(tmp_path) as (led, _):
        commits = [send(led, all_replicas=False) for _ in range(2)]
        await led.replica.until_durable()
        led.replica.fetched_by(2, 5, 1)
        assert [commit.settled for commit in commits] == [True, False]


async def test_leader_without_a_lease_does_not_acknowledge_a_duplicate_batch(tmp_path: Path) -> None:
    async with woken(tmp_path) as (led, _):
        for _ in range(2):
            commit = send(led, all_replicas=False, producer_id=7, producer_epoch=0, base_sequence=0)
            await led.replica.until_durable()
            assert not commit.settled


async def test_sole_replica_acknowledges_without_a_lease(tmp_path: Path) -> None:
    async with woken(tmp_path, (1,)) as (led, _):
        await asyncio.wait_for(send(led, all_replicas=False).wait(), 10)


async def test_new_leader_detects_duplicates_of_the_previous_leaders_last_batches(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:

        def offset_of(sequence: int, epoch: int = 0) -> int:
            return append(led, producer_id=7, producer_epoch=epoch, base_sequence=sequence).base_offset

        assert [offset_of(sequence) for sequence in range(7)] == list(range(7))
        led.lead(image(4))
        assert [offset_of(sequence) for sequence in range(7, 20)] == list(range(7, 20))
        assert [offset_of(sequence) for sequence in range(2, 7)] == list(range(2, 7))
        for sequence, epoch in ((1, 0), (7, 0), (3, 1)):
            with pytest.raises(ApiError) as refusal:
                offset_of(sequence, epoch)
            assert refusal.value.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert led.log.log_end_offset == 20


def import_batch(led, offset=0):
    view = memoryview(build_batch([Record(0, 1_000, b"key", b"value")], base_offset=offset))
    return led.append_imported(view, [(0, read_header(view))])


@pytest.mark.parametrize("write", [append, import_batch])
@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (lambda replica: replica.set_doubt(True), ErrorCode.NOT_LEADER_OR_FOLLOWER),
        (lambda replica: replica.hold_producers(True), ErrorCode.LEADER_NOT_AVAILABLE),
        (lambda replica: replica.lead(image(3, (1, 2), (1,), epoch=1)), ErrorCode.NOT_ENOUGH_REPLICAS),
    ],
    ids=["in doubt", "moving to another cluster", "under min ISR"],
)
async def test_leader_that_may_not_write_appends_nothing(tmp_path, write, change, cause):
    async with partition(tmp_path, (1, 2), (1, 2), min_insync_replicas="2") as led:
        change(led.replica)
        with raises_code(cause):
            write(led)
        assert led.log.log_end_offset == 0


async def test_leader_rejects_acks_all_while_the_controller_counts_too_few_in_sync_replicas(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2), min_insync_replicas="1") as led:
        led.lead(replace(image(3, (1, 2), (1,), epoch=1), eligible_leader_replicas=(2,)))
        with pytest.raises(ApiError, match="fewer than the controller requires"):
            send(led)


async def test_imported_batch_starts_the_leader_epoch(tmp_path):
    async with partition(tmp_path) as led:
        led.lead(image(3, (1,), (1,), epoch=1))
        import_batch(led)
        assert led.log.epochs.epoch_of(0) == led.leader_epoch > 0


async def test_import_is_rejected_if_the_log_has_grown_since_its_validation(tmp_path):
    async with partition(tmp_path) as led:
        send(led)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            import_batch(led, offset=0)
        assert led.log.log_end_offset == 1


async def test_incomplete_log_is_not_served_to_consumers(tmp_path):
    async with partition(tmp_path) as led:
        await led.log.damage.mark_incomplete(0, "a segment is missing")
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            led.replica.reject_if_end_is_lost()
        with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER):
            led.reject_unless_readable()


async def test_failed_log_is_never_reported_as_durable(tmp_path):
    async with partition(tmp_path) as led:
        led.log.failed = "I/O error"
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            await led.replica.until_durable()


async def test_proof_of_leadership_does_not_span_leader_epochs(tmp_path):
    async with partition(tmp_path) as led:
        stale = LeaderProof(led.replica)
        led.lead(image(5))
        error, success = await prove_all([stale, LeaderProof(led.replica)])
        assert (error.code, success) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, None)


async def test_former_leader_rejects_a_follower_fetch(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as former:
        former.follow(image(4, (1, 2), (1, 2), leader=2))
        with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER):
            former.replica.fetched_by(2, 7, 0)
