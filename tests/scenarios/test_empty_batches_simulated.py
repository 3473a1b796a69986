"""Consumers get no empty batch before the end of the log, because kafkajs and kafka-go stall or panic on them."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.broker.partitions.fetcher import fill_gap
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import headers
from tests.scenarios.erasure import produce
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.planting import Mutant, planted

SETTINGS = {"log.cleaner.backoff.ms": "500"}
COMPACTED = {"cleanup.policy": "compact", "internal.segment.bytes": "600", "max.compaction.lag.ms": "1000"}
ON_DISK = {"remote.storage.enable": "false"}


async def record_counts(world: TieredWorld, max_bytes: int) -> list[int]:
    """Reads to the end as a consumer, and returns the record count of each batch."""
    links = world.operator.links
    counts: list[int] = []
    offset = 0
    while offset < world.leader.high_watermark:
        wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=max_bytes)
        request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic=TOPIC, partitions=[wanted])])
        leader = await links.to((await links.leaders(TOPIC))[0])
        data = (await leader.request(request, version=12, expect=FetchResponse)).responses[0].partitions[0]
        for _, header in headers(bytes(data.records or b"")):
            counts.append(header.record_count)
            offset = header.next_offset
    return counts


async def skip_offsets(world: TieredWorld, count: int) -> None:
    async def on_node() -> None:
        fill_gap(world.leader, world.leader.log.log_end_offset + count)

    await world.cluster.members[1].machine.run(on_node())


@pytest.mark.parametrize("configs", [ON_DISK, {"local.retention.bytes": "1"}], ids=["disk", "tier"])
def test_consumer_of_a_compacted_topic_gets_only_records(configs: dict[str, str]) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=COMPACTED | configs)
        for number in range(4):
            await produce(world, b"lasting%d" % number, b"value")
            await produce(world, b"busy", b"value", producer_id=number, producer_epoch=0, base_sequence=0)
            for _ in range(2):
                await produce(world, b"busy", b"value")
        await asyncio.sleep(30)
        for max_bytes in (1, 1 << 20):
            assert await record_counts(world, max_bytes) == [1] * 5, "empty batches"

    run_tiered_cluster(1, story, settings=SETTINGS)


@pytest.mark.parametrize("restarts", [False, True])
def test_consumer_skips_gaps_of_an_uncompacted_topic_and_still_reaches_its_end(restarts: bool) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=ON_DISK)
        for _ in range(2):
            await produce(world, b"key", b"value")
            await skip_offsets(world, 5)
            await skip_offsets(world, 5)
        await asyncio.sleep(1)
        if restarts:
            await world.cluster.members[1].stop()
            world.cluster.members[1].start()
            await world.until(lambda: world.leader is not None and world.leader.replica.established)
        for max_bytes in (1, 1 << 20):
            assert await record_counts(world, max_bytes) == [1, 1, 0], "empty batches"

    run_tiered_cluster(1, story, settings=SETTINGS)


@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "all are sent",
            "sprawl.broker.handlers.fetch:ConsumerFetch.new_slow_reads",
            "not _copies_log(context)",
            "False",
        ),
        Mutant("memory is not filtered", "sprawl.storage.log.log:Log._add_to_tail", "self.fillers_until = end", "pass"),
    ],
    ids=lambda bug: bug.name,
)
def test_empty_batch_for_a_consumer_is_noticed(bug: Mutant) -> None:
    with planted(bug), pytest.raises(AssertionError, match="empty batches"):
        test_consumer_skips_gaps_of_an_uncompacted_topic_and_still_reaches_its_end(restarts=False)
