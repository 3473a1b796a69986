"""After a purge, a trim and a compacted tombstone, no file of any node and no object of any bucket has the record."""

import asyncio
from contextlib import suppress

import pytest

from sprawl.base.contract.deleted_topics import PURGE_TOPIC
from sprawl.base.wire.client import ClientError
from sprawl.broker.tiers.read import cache
from sprawl.features.delays.feature import DelaysFeature
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.broker.tiers.world import SECOND, tell
from tests.scenarios.test_undelete_simulated import DISKLESS, KEEPING, PLAIN, order
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY
from tools.simulate.workloads.erasures import stored_bytes

ERASED, STAYS = b"erase-me@example.org", b"stays@example.org"
SETTINGS = {
    **KEEPING,
    "sprawl.tier.replica.url": SECOND,
    "log.cleaner.backoff.ms": "1000",
    "broker.heartbeat.interval.ms": "1000",
    "remote.log.manager.task.interval.ms": "1000",
}
COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": "5000"}
TABLE = {"sprawl.table.mode": "json", "sprawl.table.target.lag.ms": "1000"}


def holders(world, text):
    """Returns the files and objects that have the text."""
    contents = stored_bytes(world.cluster.members.values(), [world.bucket, world.second_bucket])
    return sorted(name for name, data in contents if text in data)


async def produce(world, key, email, topic=TOPIC):
    value = None if email is None else b'{"email": "%b", "more": "%b"}' % (email, b"x" * 200)
    batch = build_batch([Record(0, world.world.driver.runtime.clock.wall_ms(), key, value)])
    data = [TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=bytes(batch))])]
    links = world.operator.links
    while True:
        with suppress(ClientError, KeyError):
            leader = await links.to((await links.leaders(topic))[0])
            answer = await leader.request(ProduceRequest(acks=-1, topic_data=data), version=8, expect=ProduceResponse)
            if not answer.responses[0].partition_responses[0].error_code:
                return
        await asyncio.sleep(0.1)


async def fill(world, replicas, settings):
    await world.start(replicas, settings)
    await world.make_topic(replicas, PLAIN | {"retention.ms": "-1"}, "other")
    await produce(world, b"a", STAYS, "other")
    for number in range(30):
        await produce(world, b"c%d" % number, ERASED if number in (10, 11, 12) else STAYS)
    await asyncio.sleep(15)


async def read_oldest(world):
    """Brings records from the tier into the cache."""
    links = world.operator.links
    leader = await links.to((await links.leaders(TOPIC))[0])
    for offset in (10, 11, 12):
        wanted = FetchTopic(topic=TOPIC, partitions=[FetchPartition(fetch_offset=offset, partition_max_bytes=1000)])
        await leader.request(FetchRequest(max_wait_ms=500, min_bytes=1, topics=[wanted]), version=12)
    await asyncio.sleep(1)


async def purge(world):
    await world.delete_topic()
    await order(world, PURGE_TOPIC)


async def trim(world):
    await world.delete_records(-1)


async def tombstones(world):
    for number in (10, 11, 12):
        await produce(world, b"c%d" % number, None)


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

    tell(1, story, nodes=nodes, settings=SETTINGS | {"sprawl.table.url": "s3://shared/prefix"}, limit=500)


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

    tell(2, story, settings=SETTINGS)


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

    tell(3, story, limit=60)
