"""Fills a tiered topic with keys, and finds the copies of an erased key."""

import asyncio
from contextlib import suppress

from sprawl.base.contract.deleted_topics import PURGE_TOPIC
from sprawl.base.wire.client import ClientError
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
from tests.scenarios.deleted_topics import KEEPING, PLAIN, order
from tests.tiers.world import SECOND
from tools.simulate.clients import TOPIC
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


async def produce(world, key, email, topic=TOPIC, **producer):
    value = None if email is None else b'{"email": "%b", "more": "%b"}' % (email, b"x" * 200)
    batch = build_batch([Record(0, world.world.driver.runtime.clock.wall_ms(), key, value)], **producer)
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


async def tombstones(world):
    for number in (10, 11, 12):
        await produce(world, b"c%d" % number, None)
