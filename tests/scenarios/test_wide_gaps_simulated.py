"""Sprawl's own readers pass wide gaps in a log, in both directions and with few requests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from sprawl.base.client.topic_client import Leader
from sprawl.base.config.formats import KeySettings
from sprawl.base.contract.records import SearchOrder
from sprawl.base.security.access import ANONYMOUS
from sprawl.broker.monitoring.unread_queries import _next_record
from sprawl.broker.partitions.fetcher import fill_gap
from sprawl.broker.partitions.partition import Partition
from sprawl.features.sql.topic_records import TopicRecords
from sprawl.features.tables.writer.topic_reader import Fetched
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import Caller
from sprawl.operations.offsets import leaders_of
from sprawl.operations.records.key_search import KeySearch
from sprawl.operations.records.record_reading import Reader, search_cursor
from sprawl.operations.records.record_search import RecordSearch, searchable_partitions
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl_protocol.batches import HEADER_SIZE, headers, read_header, without_producer
from sprawl_protocol.records import Record, build_batch
from tests.scenarios.operating import Operator
from tests.tiers.backups import OFTEN
from tests.tiers.diskless.diskless_cluster import DISKLESS, SETTINGS, restore_from_bucket
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC

WIDE = 2**31 - 1
FAR = 5_000_000_000
OFFSETS = [0, 1, 1 + WIDE, FAR]
"""The batch at offset 1 spans the first gap, as after an import. Empty batches fill the second one."""
MAX_REQUESTS = 1500
Read = Callable[[Any, Partition], Awaitable[list[int]]]


class CountingCluster:
    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        self._requests = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    async def leaders(self, topic: str) -> tuple[None, dict[int, Leader]]:
        return None, {index: Leader(node) for (_, index), node in (await leaders_of(self, [topic])).items()}

    async def ask(self, *arguments: Any, **options: Any) -> Any:
        self._requests += 1
        assert self._requests < MAX_REQUESTS, "the reader is stuck"
        return await self._cluster.ask(*arguments, **options)


async def consume(cluster: Any, _: Partition) -> list[int]:
    return [record.offset for _, record in await Reader(cluster, {(TOPIC, 0): 0}, committed=True).take(10)]


async def key_history(cluster: Any, _: Partition) -> list[int]:
    search = KeySearch(cluster, RecordReader(TOPIC, mask=None, quota=None), b"key", settings=KeySettings())
    return [record.offset for _, record in reversed((await search.history(10)).records)]


async def browse(cluster: Any, order: SearchOrder) -> list[int]:
    leaders = await leaders_of(cluster, [TOPIC])
    reader = RecordReader(TOPIC, mask=None, quota=None)
    partitions = await searchable_partitions(cluster, leaders)
    search = RecordSearch(
        search_cursor(cluster, leaders, None), reader, RecordMatcher(None), partitions, order, page_size=10
    )
    return [record.offset for _, record in await search.next_page(10, 60)]


async def oldest_first(cluster: Any, _: Partition) -> list[int]:
    return await browse(cluster, SearchOrder.OLDEST)


async def newest_first(cluster: Any, _: Partition) -> list[int]:
    return (await browse(cluster, SearchOrder.NEWEST))[::-1]


async def sql(cluster: Any, _: Partition) -> list[int]:
    offsets: list[int] = []

    async def take(fetched: Fetched, end: int) -> int:
        batches = StoredBatches(fetched.batches, fetched.start, end)
        offsets.extend(record.offset for record in batches.records())
        return batches.next_offset

    records = TopicRecords(cluster, TOPIC, cluster.now_ms())
    await records.open({})
    while records.left:
        await records.older(500_000, take)
    assert not records.missing
    return sorted(offsets)


async def by_time(_: Any, partition: Partition) -> list[int]:
    return [(await partition.unified_log.offset_for_timestamp(time)).offset for time in range(1_000, 1_004)]


async def lag_monitor(_: Any, partition: Partition) -> list[int]:
    offsets = []
    for offset in (0, 1, 1 + WIDE, 2 + WIDE):
        while (record := await _next_record(partition, offset)).time_ms is None:
            offset = record.offset
        offsets.append(record.offset)
    return offsets


async def write_around_gaps(world: TieredWorld, configs: dict[str, str]) -> None:
    world.cluster.start()
    world.operator = Operator(world.world, world.cluster)
    if target := configs.get("sprawl.deliver.to"):
        await world.make_topic(1, {}, target)
    await world.make_topic(1, {"local.retention.bytes": "1"} | configs)
    await world.until(lambda: world.leader is not None and world.leader.replica.established)
    partition = world.leader

    async def write() -> None:
        for number, offset in enumerate(OFFSETS):
            fill_gap(partition, offset)
            batch = memoryview(build_batch([Record(0, 1_000 + number, b"key", b"value")], base_offset=offset))
            if offset == 1:
                batch = memoryview(without_producer(read_header(batch), WIDE - 1, batch[HEADER_SIZE:]))
            await partition.append_imported(batch, headers(batch)).wait()

    await world.cluster.members[1].machine.run(write())
    await asyncio.sleep(1)


async def offsets_read_by(read: Read, world: TieredWorld) -> list[int]:
    member = world.cluster.members[1]

    async def on_broker() -> list[int]:
        node = member.node
        client = ClusterClient(node.services, node.routes, node.services.runtime, node.listener)
        return await read(CountingCluster(client.of(Caller(ANONYMOUS, "127.0.0.1"))), world.leader)

    return await member.machine.run(on_broker())


@pytest.mark.parametrize("read", [consume, key_history, oldest_first, newest_first, sql, by_time, lag_monitor])
@pytest.mark.parametrize("is_tiered", [False, True], ids=["disk", "tier"])
def test_reader_finds_the_records_around_wide_gaps(read: Read, is_tiered: bool) -> None:
    async def story(world: TieredWorld) -> None:
        await write_around_gaps(world, {"remote.storage.enable": str(is_tiered)})
        await world.until(lambda: not is_tiered or world.leader.log.local_start_offset > 1 + WIDE)
        assert await offsets_read_by(read, world) == OFFSETS

    run_tiered_cluster(1, story)


@pytest.mark.parametrize(
    ("configs", "expected"),
    [({}, OFFSETS), ({"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}, [FAR]), (DISKLESS, OFFSETS)],
    ids=["tiered", "compacted", "diskless"],
)
def test_restore_keeps_the_offsets_around_wide_gaps(configs: dict[str, str], expected: list[int]) -> None:
    async def story(world: TieredWorld) -> None:
        await write_around_gaps(world, configs)
        await asyncio.sleep(15)
        assert (await restore_from_bucket(world)).missing == []
        await world.until(lambda: world.leader is not None and world.leader.replica.established)
        assert await offsets_read_by(consume, world) == expected

    quick = {"sprawl.tier.backup.age.ms": "2000", "log.cleaner.backoff.ms": "500"}
    run_tiered_cluster(1, story, settings=SETTINGS | OFTEN | quick)


def test_delay_topic_delivers_the_records_around_wide_gaps() -> None:
    async def story(world: TieredWorld) -> None:
        delayed = {"sprawl.deliver.to": "target", "sprawl.deliver.after.ms": "1000", "remote.storage.enable": "false"}
        await write_around_gaps(world, delayed)
        await asyncio.sleep(5)

        async def copies(cluster: Any, _: Partition) -> list[int]:
            return [record.offset for _, record in await Reader(cluster, {("target", 0): 0}, committed=True).take(10)]

        assert len(await offsets_read_by(copies, world)) == len(OFFSETS)

    run_tiered_cluster(1, story)
