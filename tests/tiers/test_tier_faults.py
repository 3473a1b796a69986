"""The tier on bad days: a store that fails in every way it can, leaders that die in the middle of an upload."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.segments import ROOT
from tests.tiers.store_faults import bad_day
from tests.tiers.world import TieredWorld, run_tiered_cluster

pytestmark = pytest.mark.cpu_bound


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_tier_stays_consistent_under_node_and_store_faults(seed: int) -> None:
    async def story(world: TieredWorld) -> None:
        world.bucket.forgets_uploads = bool(seed)
        await world.start(3)
        world.produce()
        await world.acknowledged(50)
        bad_day(world.faults)
        rng = world.world.driver.runtime.rng
        for _ in range(4):
            await asyncio.sleep(2 + 4 * rng.random())
            leader = next((id_ for id_, each in world.replicas().items() if each is world.leader), None)
            if leader is not None:
                member = world.cluster.members[leader]
                (member.crash if rng.random() < 0.3 else member.kill)()
                await asyncio.sleep(1 + 3 * rng.random())
                member.restart()
        await world.acknowledged(len(world.seen.acknowledged) + 50)
        world.faults.heal()
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(25)  # twice the time after which nobody's objects go
        await world.settled()
        world.check_bucket()
        assert not [upload.key for upload, *_ in world.bucket.uploads.values() if upload.key.startswith(ROOT)]
        assert world.left_disk()
        await world.read_back()
        assert world.tier_end() > 100

    run_tiered_cluster(100 + seed, story, nodes=3, settings={"sprawl.tier.upload.timeout.ms": "30000"}, limit=1000)


@pytest.mark.parametrize("seed", range(2))
def test_reads_through_a_bad_store_give_right_bytes_or_none(seed: int) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(300)
        await world.stop_producing()
        await world.settled()
        bad_day(world.faults)
        while not world.faults.happened.keys() & {"flipped", "truncated"}:
            await world.read_back()

    run_tiered_cluster(200 + seed, story, settings={"sprawl.tier.cache.bytes": "0"}, limit=1000)


@pytest.mark.long
def test_segments_of_one_partition_are_uploaded_side_by_side_and_published_in_order() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(50)
        world.faults.slow, world.faults.slow_seconds = 1.0, 2.0
        world.faults.unavailable = 0.2

        def under_way() -> int:
            return sum(each.state is SegmentState.COPY_STARTED for each in world.catalog().entries)

        for _ in range(2):
            await world.until(lambda: under_way() == 4)
            ends = [each.end_offset for each in world.catalog().chain]
            assert [each.segment.base_offset for each in world.catalog().chain][1:] == ends[:-1], "no hole at any time"
            while world.tier_end() == ends[-1]:  # another upload begins at once, so that 4 stay under way
                await asyncio.sleep(0.1)
        world.faults.heal()
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(25)
        world.check_bucket()
        await world.read_back()

    run_tiered_cluster(500, story, limit=1000)


@pytest.mark.long
def test_as_long_as_uploads_fail_one_is_tried_at_a_time() -> None:
    """Uploads behind it would be wasted."""

    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(50)
        world.faults.down = True
        counters = world.tiering(1).counters

        def tried() -> int:
            return sum(each.state is SegmentState.COPY_STARTED for each in world.catalog().entries)

        await world.until(lambda: counters.copy_errors > 0)
        before = counters.copy_errors
        await world.until(lambda: tried() == 1)
        while counters.copy_errors < before + 2:
            assert tried() <= 1
            await asyncio.sleep(0.1)
        world.faults.heal()
        await world.until(lambda: tried() == 4)
        await world.stop_producing()
        await world.settled()
        await world.read_back()

    run_tiered_cluster(600, story, limit=1000)


def test_bytes_that_are_damaged_in_the_bucket_are_not_served() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(300)
        await world.stop_producing()
        await world.settled()
        whole = await world.read_back()
        chain = world.catalog().chain
        logs = sorted(name for name in world.bucket.names() if name.endswith(".log"))
        world.bucket.flip(logs[1], 5)  # the base offset: no batch's checksum covers it
        world.cluster.members[1].restart()
        await world.until(lambda: world.leader is not None and len(world.catalog().chain) == len(chain))
        error = 0
        while not error:  # a read that comes too early finds nothing yet
            found, error = await world.read_from(0, chain[1].segment.base_offset)
            assert found == whole[: chain[1].segment.base_offset]
        found, _ = await world.read_from(chain[2].segment.base_offset, len(whole))
        assert found == whole[chain[2].segment.base_offset :]

    run_tiered_cluster(9, story)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_a_leader_that_slept_through_its_upload_cannot_publish_it(seed: int) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3)
        world.produce()
        await world.acknowledged(100)
        world.faults.slow, world.faults.slow_seconds = 1.0, 2.0
        await world.until(lambda: SegmentState.COPY_STARTED in world.states())
        former = next(id_ for id_, each in world.replicas().items() if each is world.leader)
        world.cluster.members[former].machine.pause()
        await asyncio.sleep(12)  # others lead, and have deleted what it began
        world.cluster.members[former].machine.resume()
        await asyncio.sleep(8)
        world.faults.heal()
        await world.acknowledged(len(world.seen.acknowledged) + 100)
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(25)
        world.check_bucket()
        await world.read_back()

    run_tiered_cluster(300 + seed, story, nodes=3, limit=1000)
