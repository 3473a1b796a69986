"""The stored locks and backoffs of a queue, late acknowledgements and chosen retries, over a real partition."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.base.contract.queues import ReceiptsQuery, ReceivedRecords
from sprawl.base.security.access import AllowAll
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.receipt_handler import ReceiptHandler
from sprawl.broker.share.record_states import Acknowledgement, AcknowledgeType, DeliverySettings, RetryChoice
from sprawl_protocol.errors import ErrorCode
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.handlers.key_order import offsets, ordered, produce
from tests.broker.handlers.sharing import ACCEPT, LONG_MS, RELEASE, RENEW, Member, Shared, shared
from tests.broker.partitions.transactional import begin, end
from tests.broker.share.states import TOPIC

KEY = SharePartitionKey("g", TOPIC, 0)
HOUR = 3_600
HOURLY = {
    "share.release.backoff.mode": "fixed",
    "share.release.backoff.ms": "3600000",
    "share.release.backoff.max.ms": "7200000",
}


async def retry(node: Shared, member: Member, offset: int, choice: RetryChoice) -> None:
    release = Acknowledgement(offset, offset + 1, AcknowledgeType.RELEASE)
    await node.partitions.get(KEY).acknowledge(member.member_id, [release], {offset: choice})


@on_virtual_time
async def test_backoff_continues_at_a_new_leader_and_without_members(tmp_path: Path) -> None:
    async with shared(tmp_path, **HOURLY) as node:
        await produce(node.led, "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        for _ in range(3):
            await asyncio.sleep(HOUR / 4)
            node.partitions.stop()
            assert await member.fetch() == []
        node.partitions.stop()
        await asyncio.sleep(HOUR / 2)
        assert await member.fetch() == [(0, 0, 2)]


@on_virtual_time
async def test_shorter_backoff_applies_to_waiting_records_but_not_to_chosen_delays(tmp_path: Path) -> None:
    async with shared(tmp_path, **HOURLY) as node:
        await produce(node.led, "a", "b")
        member = Member(node)
        assert await member.fetch() == [(0, 1, 1)]
        assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        await retry(node, member, 1, RetryChoice(HOUR * 1000, counts=True))
        await asyncio.sleep(10)
        node.set_group(**{"share.release.backoff.mode": "fixed"})
        assert await member.fetch() == [(0, 0, 2)]


@on_virtual_time
async def test_returned_record_uses_no_attempt_even_at_a_new_leader(tmp_path: Path) -> None:
    async with ordered(tmp_path, settings=DeliverySettings(delivery_limit=2)) as node:
        await produce(node.led, "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        for _ in range(3):
            assert await member.fetch() == [(0, 0, 2)]
            await retry(node, member, 0, RetryChoice(5_000, counts=False))
            node.partitions.stop()
            assert await member.fetch() == []
            await asyncio.sleep(5)
        assert await member.fetch() == [(0, 0, 2)]
        await retry(node, member, 0, RetryChoice(5_000, counts=True))
        assert await member.fetch() == [(1, 1, 1)], "that was its last attempt"


@pytest.mark.parametrize("moves", [False, True])
@pytest.mark.parametrize("order", ["strict", "batch"])
@on_virtual_time
async def test_late_acknowledgement_counts_until_the_next_delivery(tmp_path: Path, order: str, moves: bool) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": order}) as node:
        await produce(node.led, "a", "b", "c")
        late, other = Member(node), Member(node, "m2", 2)
        assert await late.fetch() == [(0, 2, 1)]
        await asyncio.sleep(31)
        assert await other.fetch(max_records=1) == [(0, 0, 2)]
        if moves:
            node.partitions.stop()
        assert await late.acknowledge((0, 1, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE
        assert await other.acknowledge((1, 1, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE
        assert await late.acknowledge((1, 1, ACCEPT), (2, 2, RENEW)) is ErrorCode.NONE
        node.partitions.stop()
        assert await other.fetch() == []
        assert await late.acknowledge((2, 2, RELEASE)) is ErrorCode.NONE
        assert await late.acknowledge((2, 2, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE, "it has given the record up"
        assert await other.fetch() == [(2, 2, 2)]


@on_virtual_time
async def test_late_acknowledgement_of_a_batch_counts_at_a_new_leader(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        await asyncio.sleep(31)
        node.partitions.stop()
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE


async def test_new_leader_checks_the_order_of_a_batch_before_any_fetch(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, "a", "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 2, 1)]
        node.partitions.stop()
        assert await member.acknowledge((0, 0, ACCEPT), (2, 2, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE
        assert await member.acknowledge((1, 1, ACCEPT)) is ErrorCode.NONE
        assert await member.fetch(max_wait_ms=LONG_MS) == [(2, 2, 1)]


@on_virtual_time
async def test_lock_of_a_dead_member_expires_although_leaders_keep_changing(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a")
        assert await Member(node).fetch() == [(0, 0, 1)]
        other = Member(node, "m2", 2)
        for _ in range(10):
            node.partitions.stop()
            if await other.fetch(max_wait_ms=12_000):
                return
        pytest.fail("each leader has extended the lock")


@on_virtual_time
async def test_record_is_not_delivered_until_its_lock_is_stored(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        member = Member(node)
        assert await member.fetch() == []
        await produce(node.led, "a")
        node.states.leader = None
        for _ in range(20):
            assert await member.fetch(max_wait_ms=5_000) == []
        await node.states.ensure_topic()
        assert await member.fetch(max_wait_ms=LONG_MS) == [(0, 0, 1)], "the outage has used no attempt"


@on_virtual_time
async def test_former_leader_sends_the_records_whose_locks_it_has_stored(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        member = Member(node)
        assert await member.fetch() == []
        await produce(node.led, "a")
        node.states.latency = lambda: 1.0
        fetch = asyncio.create_task(member.fetch())
        await asyncio.sleep(0.5)
        node.partitions.stop()
        assert await fetch == [(0, 0, 1)]


@on_virtual_time
async def test_repeated_receipt_is_retriable_while_its_first_acknowledgement_is_being_stored(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        handler = ReceiptHandler(node.partitions, AllowAll(), node.handlers.prepare_acknowledgements)
        query = ReceiptsQuery("g", [ReceivedRecords(TOPIC, 0, member.member_id, [(0, ACCEPT)])])
        node.states.latency = lambda: 1.0
        first, [[second]] = await asyncio.gather(*(handler.acknowledge(member.context, query) for _ in range(2)))
        assert (first, second.code) == ([[]], ErrorCode.REQUEST_TIMED_OUT)


@on_virtual_time
async def test_cancelled_fetch_keeps_no_records(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        other = Member(node, "m2", 2)
        assert await other.fetch() == []
        await produce(node.led, "a")
        node.states.latency = lambda: 1.0
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(Member(node).fetch(), 0.5)
        assert await other.fetch(max_wait_ms=10_000) == [(0, 0, 1)]


async def test_finished_records_and_markers_behind_a_backoff_are_one_stored_range(tmp_path: Path) -> None:
    async with shared(tmp_path, **HOURLY) as node:
        await produce(node.led, "fails")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        for epoch in range(5):
            await begin(node.led, epoch=epoch)
            await end(node.led, epoch=epoch).wait()
            for first, last, _ in await member.fetch():
                await retry(node, member, first, RetryChoice(0, counts=epoch % 2 == 0))
                await member.fetch()
                assert await member.acknowledge((first, last, ACCEPT)) is ErrorCode.NONE
        assert len((await node.states.client.read(KEY, node.led.leader_epoch)).batches) == 2


async def test_too_many_backoffs_stop_reading_and_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.broker.share.delivery_queue.MAX_BACKOFFS", 1)
    async with shared(tmp_path, **HOURLY) as node:
        member = Member(node)
        for offset in range(2):
            assert node.partitions.stuck() == {}
            await produce(node.led, "a")
            assert offsets(await member.fetch()) == [offset]
            assert await member.acknowledge((offset, offset, RELEASE)) is ErrorCode.NONE
        await produce(node.led, "b")
        assert await member.fetch() == []
        assert [key.offset for key in node.partitions.stuck().values()] == [0]


@pytest.mark.long
async def test_hundred_thousand_backoffs_between_finished_records_delay_no_others(tmp_path: Path) -> None:
    async with shared(tmp_path, **HOURLY) as node:
        member = Member(node)
        for first in range(0, 200_000, 2_000):
            await produce(node.led, *[None] * 2_000)
            assert await member.fetch(max_records=2_000) == [(first, first + 1_999, 1)]
            outcomes = [(at, at, ACCEPT if at % 2 else RELEASE) for at in range(first, first + 2_000)]
            assert await member.acknowledge(*outcomes) is ErrorCode.NONE
        node.partitions.stop()
        await produce(node.led, "healthy")
        assert await member.fetch(max_wait_ms=LONG_MS) == [(200_000, 200_000, 1)]
        [(*_, summary)] = node.partitions.summaries()
        assert summary.paused == 100_000
