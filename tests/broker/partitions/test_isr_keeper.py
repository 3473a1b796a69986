"""A leader's AlterPartition requests to expand and shrink the ISR."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.broker.partitions.insync import JOIN_SECONDS
from sprawl.broker.partitions.isr_keeper import IsrKeeper
from sprawl.broker.partitions.waiting import Commit
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterPartitionRequest,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.partitions.building import partition, send
from tests.storage.conftest import TOPIC_ID

FOLLOWER = 2
BROKER_EPOCH = 7


async def test_follower_joins_the_isr_only_with_all_committed_records(tmp_path: Path) -> None:
    """It could be elected at once, and truncate what it lacks."""
    seconds = 0.0
    async with partition(tmp_path, (1, FOLLOWER), (1,), lambda: seconds, sprawl_durability="disk") as led:

        class Other:
            """Leads a partition that needs no change. There are so many that producers get a turn in between."""

            insync = None

            def proposed_isr(self, *_: Any) -> None:
                if led.log.log_end_offset == 1:
                    asyncio.get_running_loop().call_soon(produce)

            def expect_joining(self, *_: Any) -> bool:
                return False

        def produce() -> None:
            nonlocal seconds
            seconds += JOIN_SECONDS
            led.replica.expect_joining(lambda *_: True)
            send(led)
            led.log.write_pending()

        async def ask(_: Any) -> Any:
            assert led.replica.insync is not None
            asked.set_result((led.replica.insync.followers[FOLLOWER].end_offset, led.high_watermark))
            await asyncio.Event().wait()

        asked: asyncio.Future[tuple[int, int]] = asyncio.get_running_loop().create_future()
        produce()
        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 1)
        keeper = IsrKeeper(1, list, ask, lambda _: BROKER_EPOCH, lag=1000.0)
        for each in (led.replica, *(Other() for _ in range(ITEMS_PER_ITERATION))):
            keeper.due(each)  # type: ignore[arg-type]
        running = asyncio.create_task(keeper.run())
        while led.high_watermark == 1:
            await asyncio.sleep(0)
        for _ in range(10):  # the keeper would ask now
            await asyncio.sleep(0)
        end = led.high_watermark
        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, end)
        keeper.due(led.replica)
        assert await asyncio.wait_for(asked, 60) == (end, end)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_follower_joins_the_isr_under_continuous_produce_load(tmp_path: Path) -> None:
    """It always lacks the records that came since its last fetch."""
    seconds = 0.0
    async with partition(tmp_path, (1, FOLLOWER), (1,), lambda: seconds, sprawl_durability="disk") as led:
        keeper = IsrKeeper(1, list, lambda _: asyncio.Event().wait(), lambda _: BROKER_EPOCH, lag=10.0)  # type: ignore[arg-type,return-value]

        def fetch(offset: int) -> tuple[int, ...] | None:
            send(led)
            led.log.write_pending()
            led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, offset)
            keeper.due(led.replica)
            return led.replica.proposed_isr(10.0, lambda *_: True)

        assert fetch(0) is None
        assert fetch(1) is None
        assert fetch(2) == (1, FOLLOWER)
        assert led.high_watermark == 2
        seconds += JOIN_SECONDS
        led.replica.expect_joining(lambda *_: True)
        assert led.high_watermark == 3, "producers do not wait for a follower that has fallen silent"


async def test_high_watermark_waits_for_a_follower_whose_admission_is_unanswered(tmp_path):
    """The controller may have admitted it, and may elect it (KIP-497)."""
    seconds = 0.0
    async with partition(tmp_path, (1, FOLLOWER), (1,), lambda: seconds, sprawl_durability="disk") as led:
        asked = asyncio.Event()

        async def ask(_):
            asked.set()
            await asyncio.Event().wait()

        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 0)
        keeper = IsrKeeper(1, list, ask, lambda _: BROKER_EPOCH, lag=1000.0)
        keeper.due(led.replica)
        running = asyncio.create_task(keeper.run())
        await asyncio.wait_for(asked.wait(), 60)

        seconds += JOIN_SECONDS
        led.replica.expect_joining(lambda *_: True)
        send(led)
        await led.replica.until_durable()
        assert led.high_watermark == 0
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_rejected_isr_expansion_does_not_block_producers(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, FOLLOWER), (1,), sprawl_durability="disk") as led:
        sent: asyncio.Future[Commit] = asyncio.get_running_loop().create_future()

        async def ask(request: AlterPartitionRequest) -> AlterPartitionResponse:
            sent.set_result(send(led))
            led.log.write_pending()
            refused = AlterPartitionResponsePartitionData(error_code=int(ErrorCode.INELIGIBLE_REPLICA))
            topic = AlterPartitionResponseTopicData(topic_id=request.topics[0].topic_id, partitions=[refused])
            return AlterPartitionResponse(topics=[topic])

        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 0)
        keeper = IsrKeeper(1, list, ask, lambda _: BROKER_EPOCH, lag=1000.0)
        keeper.due(led.replica)
        running = asyncio.create_task(keeper.run())
        await asyncio.wait_for((await sent).wait(), 60)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_rejected_alter_partition_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The controller may allow it by then, and the leader may know that already."""
    monkeypatch.setattr("sprawl.broker.partitions.isr_keeper.JOIN_SECONDS", 0.0)
    async with partition(tmp_path, (1, FOLLOWER), (1,), sprawl_durability="disk") as led:
        requests, again = list[AlterPartitionRequest](), asyncio.Event()

        async def ask(request: AlterPartitionRequest) -> AlterPartitionResponse:
            requests.append(request)
            if len(requests) == 2:
                again.set()
            refused = AlterPartitionResponsePartitionData(error_code=int(ErrorCode.INELIGIBLE_REPLICA))
            topic = AlterPartitionResponseTopicData(topic_id=request.topics[0].topic_id, partitions=[refused])
            return AlterPartitionResponse(topics=[topic])

        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 0)
        keeper = IsrKeeper(1, list, ask, lambda _: BROKER_EPOCH, lag=1000.0)
        keeper.due(led.replica)
        running = asyncio.create_task(keeper.run())
        await asyncio.wait_for(again.wait(), 60)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_stale_alter_partition_is_retried_if_no_metadata_update_arrives(tmp_path: Path) -> None:
    """The controller may have judged by a proposal that its successor does not have."""
    async with partition(tmp_path, (1, FOLLOWER), (1,), sprawl_durability="disk") as led:
        requests, again = list[AlterPartitionRequest](), asyncio.Event()

        async def ask(request: AlterPartitionRequest) -> AlterPartitionResponse:
            requests.append(request)
            if len(requests) == 2:
                again.set()
            refused = AlterPartitionResponsePartitionData(error_code=int(ErrorCode.INVALID_UPDATE_VERSION))
            topic = AlterPartitionResponseTopicData(topic_id=request.topics[0].topic_id, partitions=[refused])
            return AlterPartitionResponse(topics=[topic])

        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 0)
        keeper = IsrKeeper(1, lambda: [led.replica], ask, lambda _: BROKER_EPOCH, lag=0.02)
        running = asyncio.create_task(keeper.run())
        await asyncio.wait_for(again.wait(), 60)
        assert requests[0] == requests[1]
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_a_follower_joins_once_its_broker_is_unfenced(tmp_path: Path) -> None:
    """It need not fetch again, because its partition may be idle."""
    async with partition(tmp_path, (1, FOLLOWER), (1,), sprawl_durability="disk") as led:
        asked: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        evaluated, epochs = asyncio.Event(), {1: 1}

        async def ask(_: AlterPartitionRequest) -> AlterPartitionResponse:
            asked.set_result(None)
            return AlterPartitionResponse()

        def epoch_of(broker: int) -> int | None:
            evaluated.set()
            return epochs.get(broker)

        led.replica.fetched_by(FOLLOWER, BROKER_EPOCH, 0)
        keeper = IsrKeeper(1, list, ask, epoch_of, lag=1000.0)
        keeper.due(led.replica)
        evaluated.clear()
        running = asyncio.create_task(keeper.run())
        await evaluated.wait()
        await asyncio.sleep(0)
        fenced = MetadataImage("cluster")
        keeper.image_changed(fenced, replace(fenced, offset=1))
        epochs[FOLLOWER] = BROKER_EPOCH
        keeper.image_changed(fenced, replace(fenced, brokers={}))
        await asyncio.wait_for(asked, 60)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_thousands_of_isr_changes_are_split_into_several_requests() -> None:
    """A controller may never answer in time if it has to make all of them at once."""

    class Led:
        leader_epoch = 1

        def __init__(self, index: int) -> None:
            self.log = SimpleNamespace(topic_id=TOPIC_ID, partition=index)
            follower = SimpleNamespace(broker_epoch=BROKER_EPOCH)
            self.insync = SimpleNamespace(
                pending=None, is_complete=False, partition_epoch=0, followers={FOLLOWER: follower}
            )

        def proposed_isr(self, *_: Any) -> tuple[int, ...] | None:
            return (1, FOLLOWER) if self.insync.pending is None else None

        def expect_joining(self, *_: Any) -> bool:
            return False

    async def ask(request: AlterPartitionRequest) -> AlterPartitionResponse:
        asked.append([each.partition_index for topic in request.topics for each in topic.partitions])
        if sum(map(len, asked)) == 2_500:
            done.set()
        return AlterPartitionResponse()

    asked: list[list[int]] = []
    done = asyncio.Event()
    keeper = IsrKeeper(1, list, ask, lambda _: BROKER_EPOCH, lag=1000.0)
    for index in range(2_500):
        keeper.due(Led(index))  # type: ignore[arg-type]
    running = asyncio.create_task(keeper.run())
    await asyncio.wait_for(done.wait(), 60)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert [len(each) for each in asked] == [1_000, 1_000, 500]
    assert sorted(chain.from_iterable(asked)) == list(range(2_500))


async def test_a_leader_that_is_being_removed_drops_a_silent_follower_at_once(tmp_path: Path) -> None:
    """Producers wait for this follower, so its absence must not wait for their records."""
    seconds = 0.0
    async with partition(tmp_path, (1, 2, 3), (1, 2, 3), lambda: seconds, sprawl_durability="disk") as led:
        led.replica.lead(
            PartitionImage(0, 1, 3, 1, (4, 2, 3, 1), (1, 2, 3), adding_replicas=(4,), removing_replicas=(1,))
        )
        send(led)
        led.log.write_pending()
        seconds = 20.0
        led.replica.fetched_by(3, BROKER_EPOCH, 1)
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1, 3)
        led.replica.fetched_by(4, BROKER_EPOCH, 1)
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1, 3), "the new replica ends this leadership"


@on_virtual_time
async def test_busy_partition_does_not_starve_periodic_isr_checks() -> None:
    """A follower that stays outside of an ISR is news with each fetch. Other followers may lag meanwhile."""
    busy, quiet = (Mock(insync=None, proposed_isr=Mock(return_value=None)) for _ in range(2))
    busy.expect_joining = lambda _: False
    keeper = IsrKeeper(1, lambda: [busy, quiet], Mock(), lambda _: BROKER_EPOCH, lag=10.0)
    running = asyncio.create_task(keeper.run())
    for _ in range(12):
        keeper.due(busy)
        await asyncio.sleep(1)
    assert quiet.proposed_isr.call_count == 2
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
