"""A broker finds a gap that an older version has left in the cloud tier."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.buckets import BucketStatusQuery
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.tiers.gaps import make_gap
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC


async def fill(world: TieredWorld, segments: int) -> None:
    world.produce()
    await world.until(lambda: world.catalog().length >= segments)
    await world.stop_producing()


@pytest.mark.long
def test_gap_with_a_whole_leader_epoch_is_filled():
    async def story(world: TieredWorld) -> None:
        member = world.cluster.members[1]
        await world.start(configs={"local.retention.bytes": "-1", "internal.segment.bytes": "500"})
        world.produce()
        for count in (20, 40):
            await world.acknowledged(count)
            member.restart()
        await world.until(lambda: world.tier_end() > 70)
        await world.stop_producing()
        epochs = world.catalog().epochs()
        assert len(epochs) == 3

        world.faults.down = True
        gap = await make_gap(world, 1, world.catalog().length - 2)
        member.restart()
        world.faults.down = False
        await world.alter(TOPIC, {"local.retention.bytes": "1"})
        await world.until(lambda: world.leader is not None and world.leader.log.local_start_offset >= gap.stop)
        await world.read_back()
        assert world.catalog().epochs() == epochs

    run_tiered_cluster(1, story)


def test_neither_a_fetch_nor_a_timestamp_lookup_skips_a_gap():
    async def story(world: TieredWorld) -> None:
        await world.start(configs={"local.retention.bytes": "1", "internal.segment.bytes": "500"})
        await fill(world, 4)
        await asyncio.sleep(2)
        times = await world.times()
        gap = await make_gap(world, 1, 1)

        records, error = await world.read_from(0, gap.stop)
        assert (records[-1][0], error) == (gap.start - 1, ErrorCode.KAFKA_STORAGE_ERROR)
        with pytest.raises(ApiError) as raised:
            await world.cluster.members[1].machine.run(world.leader.unified_log.offset_for_timestamp(times[gap[-1]]))
        assert raised.value.code is ErrorCode.KAFKA_STORAGE_ERROR

        await world.until(lambda: world.tiering(1).report.risks)
        assert f"{gap.start} to {gap[-1]}" in world.tiering(1).report.risks[0].cause
        await world.delete_records(gap.stop)
        await world.until(lambda: not world.tiering(1).report.risks)

    run_tiered_cluster(1, story)


def test_status_probes_the_store_but_an_outage_is_not_a_lost_bucket():
    async def story(world: TieredWorld) -> None:
        async def is_usable(*, probe: bool) -> bool:
            (row,) = await world.cluster.members[1].machine.run(world.tiering(1).admin.status(BucketStatusQuery(probe)))
            return row.usable

        await world.start()
        await world.until(lambda: world.tiering(1).usable)
        world.faults.down = True
        assert not await is_usable(probe=True)
        assert await is_usable(probe=False)
        world.faults.down = False
        assert await is_usable(probe=True)

    run_tiered_cluster(1, story)
