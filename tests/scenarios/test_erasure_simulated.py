"""After a purge, a trim and a compacted tombstone, no file of any node and no object of any bucket has the record."""

import asyncio

import pytest

from sprawl.features.delays.feature import DelaysFeature
from sprawl.tiers.read import cache
from tests.scenarios.deleted_topics import DISKLESS, PLAIN
from tests.scenarios.erasure import (
    COMPACTED,
    ERASED,
    SETTINGS,
    STAYS,
    TABLE,
    fill,
    holders,
    produce,
    purge,
    read_oldest,
    tombstones,
)
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY
from tools.simulate.reading import read_log


async def trim(world):
    await world.delete_records(-1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("erase", "nodes", "settings", "places"),
    [
        (purge, 3, TABLE, ["n1:write-ahead", "n2:write-ahead", "n3:write-ahead", ".parquet", "second:"]),
        (trim, 1, {}, ["write-ahead", "bucket:", "second:", "tier-cache"]),
        (trim, 1, DISKLESS, ["journal"]),
        (purge, 1, DISKLESS, ["journal"]),
        (tombstones, 1, COMPACTED | TABLE | {"sprawl.table.erase.lag.ms": "60000"}, [".parquet", ".log", "second:"]),
    ],
    ids=["purge", "trim", "trim diskless", "purge diskless", "tombstone"],
)
def test_erased_record_leaves_all_files_and_buckets_of_a_quiet_cluster(erase, nodes, settings, places, monkeypatch):
    monkeypatch.setattr(cache, "_UNREAD_SECONDS", 30)

    async def story(world):
        await fill(world, nodes, settings)
        await read_oldest(world)
        before = holders(world, ERASED)
        assert [place for place in places if not any(place in name for name in before)] == [], before
        await erase(world)
        await asyncio.sleep(360 if settings is DISKLESS else 120)
        assert holders(world, ERASED) == []
        assert holders(world, STAYS)

    run_tiered_cluster(1, story, nodes=nodes, settings=SETTINGS | {"sprawl.table.url": "s3://shared/prefix"}, limit=500)


@pytest.mark.long
@pytest.mark.parametrize("mode", ["off", None])
def test_purge_deletes_a_disabled_table(mode):
    async def story(world):
        await fill(world, 1, PLAIN | TABLE)
        await world.alter(TOPIC, {"sprawl.table.mode": mode})
        await asyncio.sleep(90)
        assert any(".parquet" in name for name in holders(world, ERASED))
        await purge(world)
        await asyncio.sleep(120)
        assert holders(world, ERASED) == []

    run_tiered_cluster(1, story, settings=SETTINGS | {"sprawl.table.url": "s3://shared/prefix"}, limit=500)


@pytest.mark.long
def test_tombstone_does_not_expire_before_the_table_has_read_it():
    async def story(world):
        await fill(world, 1, PLAIN | COMPACTED | TABLE | {"delete.retention.ms": "1000"})
        await produce(world, b"c10", None)
        for _ in range(8):
            await produce(world, b"c0", STAYS)
            await asyncio.sleep(6)
        stored = await read_log(world.operator.links, TOPIC)
        assert (10 in stored, 30 in stored) == (False, True)

    without_writer = {"sprawl.table.url": "s3://shared/prefix", "sprawl.table.worker": "false"}
    run_tiered_cluster(1, story, settings=SETTINGS | without_writer)


@pytest.mark.parametrize("power_fails", [False, True])
def test_erased_record_leaves_the_write_ahead_log_of_a_crashed_node(power_fails):
    async def story(world):
        await fill(world, 1, PLAIN)
        await trim(world)
        assert any("write-ahead" in name for name in holders(world, ERASED))
        (member,) = world.cluster.up
        (member.crash if power_fails else member.kill)()
        member.start()
        await asyncio.sleep(15)
        assert holders(world, ERASED) == []

    run_tiered_cluster(2, story, settings=SETTINGS)


@pytest.mark.parametrize("restarts", [False, True])
def test_index_of_delayed_records_goes_with_the_last_delay_topic(restarts):
    async def story(world):
        await world.start(1, PLAIN)
        delayed = {"sprawl.deliver.to": TOPIC, "sprawl.deliver.after.ms": "3600000"}
        await world.make_topic(1, PLAIN | delayed, "later")
        await produce(world, b"c", ERASED, "later")
        (member,) = world.cluster.up
        store = f"{DIRECTORY}/delays.rocksdb"
        await world.until(lambda: member.machine.disk.names.exists(store))
        if restarts:
            member.node.services.feature(
                DelaysFeature
            ).service._remove_store = asyncio.Event().wait  # the node dies before
        await world.delete_topic("later")
        if restarts:
            member.kill()
            member.start()
        await world.until(lambda: not member.machine.disk.names.exists(store))

    run_tiered_cluster(3, story, limit=60)
