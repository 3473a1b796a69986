"""The search for a key names each place that has a value, and gives the all-clear only when no byte of it is left."""

import asyncio

import pytest

from sprawl.tiers.catalog.segments import LOG
from tests.scenarios.deleted_topics import DISKLESS, PLAIN
from tests.scenarios.erasure import COMPACTED, ERASED, SETTINGS, TABLE, fill, holders, read_oldest, tombstones
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY
from tools.simulate.workloads.erasures import search_key

QUICK = SETTINGS | {"sprawl.table.url": "s3://shared/prefix", "sprawl.tier.backup.age.ms": "4000"}


async def search(world, key=b"c12"):
    return await search_key(world.cluster.up[0], TOPIC, key)


async def places(world):
    return {(values.place, values.node) for values in (await search(world)).values}


async def until_clear(world):
    while (result := await search(world)).values or result.unsearched:
        await asyncio.sleep(2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("nodes", "settings", "expected"),
    [
        (3, PLAIN, {("disk", 1), ("disk", 2), ("disk", 3)}),
        (1, {}, {("tier", None), ("second region", None)}),
        (1, PLAIN | TABLE | {"sprawl.table.erase.lag.ms": "60000"}, {("disk", 1), ("table", None)}),
        (1, DISKLESS | {"diskless.segment.ms": "60000", "max.compaction.lag.ms": "60000"}, {("journal", None)}),
    ],
    ids=["replicas", "buckets and cache", "table", "journal"],
)
def test_all_clear_follows_the_last_byte(nodes, settings, expected):
    async def story(world):
        await fill(world, nodes, COMPACTED | settings)
        await read_oldest(world)
        assert expected <= await places(world)
        await tombstones(world)
        await until_clear(world)
        assert holders(world, ERASED) == []
        assert (await search(world, b"c1")).values

    run_tiered_cluster(1, story, nodes=nodes, settings=QUICK, limit=600)


@pytest.mark.long
def test_value_in_the_trash_is_found_until_a_deadline_ends_its_stay():
    async def story(world):
        await fill(world, 1, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"})
        await asyncio.sleep(100)
        await tombstones(world)
        while await places(world) != {("trash", None)}:
            await asyncio.sleep(2)
        await world.alter(TOPIC, COMPACTED)
        await asyncio.wait_for(until_clear(world), 10)
        assert holders(world, ERASED) == []

    run_tiered_cluster(2, story, settings=QUICK | {"sprawl.tier.trash.ms": "86400000"})


@pytest.mark.long
def test_dead_node_absent_bucket_and_damaged_object_are_named():
    async def story(world):
        await fill(world, 3, COMPACTED)
        assert (await search(world, b"never")).unsearched == []
        name = min(name for name in world.second_bucket.names() if name.endswith(LOG))
        data, info = world.second_bucket.objects[name]
        world.second_bucket.flip(name, len(data) - 1)
        assert [name in gap for gap in (await search(world, b"never")).unsearched] == [True]
        world.second_bucket.objects[name] = data, info
        world.second_faults.down = True
        assert "buckets not searched" in (await search(world, b"never")).unsearched[0]
        world.second_faults.down = False
        follower = next(node for node, replica in world.replicas().items() if not replica.leading)
        world.cluster.members[follower].crash()
        assert f"broker {follower} has not searched" in (await search(world, b"never")).unsearched[0]

    run_tiered_cluster(3, story, nodes=3, settings=QUICK)


@pytest.mark.long
def test_search_in_a_wrong_store_is_no_all_clear():
    async def story(world):
        await fill(world, 1, COMPACTED)
        world.bucket.objects.clear()
        assert any("is not the cluster's bucket" in gap for gap in (await search(world, b"never")).unsearched)

    run_tiered_cluster(4, story, settings=QUICK)


def test_records_that_were_set_aside_are_found():
    async def story(world):
        await fill(world, 1, PLAIN | COMPACTED)
        aside = await world.cluster.up[0].machine.run(world.leader.log.truncation.export_from(0))
        await tombstones(world)
        await asyncio.sleep(15)
        (values,) = (await search(world)).values
        assert f"{DIRECTORY}/{values.file}".startswith(aside)

    run_tiered_cluster(4, story, settings=QUICK)
