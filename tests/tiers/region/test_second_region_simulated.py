"""A second region that follows the first, on good days and bad ones: at any moment it could be restored from."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.tiers.catalog.segments import ROOT
from sprawl.tiers.objects.marker import MARKER, Marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.region.mirror import RegionLag
from sprawl.tiers.region.second_region import SecondRegion
from tests.tiers.region.replica_region import restored, segments, until_equal
from tests.tiers.store_faults import bad_day
from tests.tiers.world import SECOND, TieredWorld, run_tiered_cluster
from tools.simulate.objects import InMemory

SETTINGS = {"sprawl.tier.backup.interval.ms": "500", "sprawl.tier.replica.url": SECOND}


def regions(world: TieredWorld) -> list[SecondRegion]:
    """Returns the second regions of all running nodes."""
    found = [world.tiering(id_).second_region for id_, member in world.cluster.members.items() if member.up]
    return [each for each in found if each is not None]


def behind(world: TieredWorld) -> RegionLag:
    told = [each.lag for each in regions(world)]
    return RegionLag(sum(b.segments for b in told), sum(b.bytes for b in told), max(b.seconds for b in told))


@pytest.mark.long
def test_it_has_what_the_first_has_and_loses_what_that_lost() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs={"retention.bytes": "12000"})
        world.produce()
        await world.acknowledged(400)
        await world.stop_producing()
        await world.settled()
        await until_equal(world)
        await asyncio.sleep(2)
        assert behind(world) == RegionLag(0, 0, 0.0)
        found, leader = await restored(world), world.leader
        assert found is not None and leader is not None
        assert (found.start, found.end) == (leader.log.log_start_offset, world.tier_end())
        assert found.start > 0, "retention has deleted something"

    run_tiered_cluster(61, story, settings=SETTINGS)


@pytest.mark.long
def test_at_any_moment_of_a_bad_day_a_cluster_could_be_restored_from_it() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, {"retention.bytes": "20000"})
        world.produce()
        await world.acknowledged(100)
        bad_day(world.faults)
        bad_day(world.second_faults)
        furthest = 0
        for moment in range(25):
            await asyncio.sleep(0.5 + world.world.driver.runtime.rng.random())
            if moment % 15 == 5:
                node = world.cluster.members[1 + moment // 15 % 3]
                node.kill()
                await asyncio.sleep(2)
                node.restart()
            found = await restored(world)
            furthest = furthest if found is None else max(furthest, found.end)
        assert furthest > 100, "it follows, however bad the day"
        world.faults.heal()
        world.second_faults.heal()
        await world.stop_producing()
        await world.settled()
        await until_equal(world)

    run_tiered_cluster(62, story, nodes=3, settings=SETTINGS, limit=1000)


@pytest.mark.long
def test_unavailable_second_region_delays_no_producer_and_reports_its_lag() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(100)
        world.second_faults.down = True
        began = len(world.seen.acknowledged)
        await asyncio.sleep(30)
        assert len(world.seen.acknowledged) - began > 30 / 0.04
        lag = behind(world)
        assert lag.segments > 10
        assert lag.bytes > 10 * 1500
        assert 15 < lag.seconds < 45
        world.second_faults.heal()
        await world.stop_producing()
        await world.settled()
        await until_equal(world)

    run_tiered_cluster(63, story, settings=SETTINGS)


def test_segments_deleted_in_second_region_are_copied_again() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(200)
        await world.stop_producing()
        await world.settled()
        await until_equal(world)
        for name in segments(world.second_bucket.names())[2:5]:
            del world.second_bucket.objects[name]
        await until_equal(world)

    run_tiered_cluster(64, story, settings=SETTINGS)


def test_a_place_that_was_promoted_is_left_alone_and_the_first_works_on() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(100)
        await world.until(lambda: any(each.usable for each in regions(world)))
        runtime = world.world.driver.runtime
        store = ObjectStore(InMemory(world.second_bucket, runtime), runtime)
        await store.put(MARKER, Marker("N" * 22, 0).pack())
        await world.until(lambda: not any(each.usable for each in regions(world)))
        names = world.second_bucket.names()
        end = world.tier_end()
        await world.until(lambda: world.tier_end() > end + 100)
        assert world.second_bucket.names() == names
        await world.stop_producing()

    run_tiered_cluster(65, story, settings=SETTINGS)


def test_a_cluster_takes_over_the_place_of_the_one_that_it_was_built_from() -> None:
    async def story(world: TieredWorld) -> None:
        runtime = world.world.driver.runtime
        store = ObjectStore(InMemory(world.second_bucket, runtime), runtime)
        await store.put(MARKER, Marker("F" * 22, 0).pack())
        await store.put(f"{ROOT}00000000-0000-0000-0000-000000000007/0/00000000000000000000-ab.log", b"of the former")
        await world.start()
        world.produce()
        await world.acknowledged(100)
        await asyncio.sleep(5)
        assert not any(each.usable for each in regions(world)), "it is another's"
        first = ObjectStore(InMemory(world.bucket, runtime), runtime)
        own = Marker.parse(await first.get(MARKER), first.url)
        await first.put(MARKER, Marker(own.cluster_id, 0, ("E" * 22, "F" * 22)).pack())
        await world.until(lambda: any(each.usable for each in regions(world)))
        await world.stop_producing()
        await world.settled()
        await until_equal(world)

    run_tiered_cluster(66, story, settings=SETTINGS)
