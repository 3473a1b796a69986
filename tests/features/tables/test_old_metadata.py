"""The metadata of a table does not grow with the number of its commits."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import DataFile, TableMode
from sprawl.features.tables.iceberg.lake_table import LakeTable, TableChange
from sprawl.features.tables.iceberg.table_metadata import Position, TableVersion
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.store import ObjectStore
from tests import unguarded
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.tables import SimulatedTopic, rows_of
from tools.simulated_runtime import Simulation


def on_a_bucket(story) -> None:
    with Simulation(seed=1) as world:
        node, bucket = world.node("writer"), Bucket()
        store = ObjectStore(InMemory(bucket, node.runtime), node.runtime)
        world.run(story(node.runtime, bucket, store), on=node, limit=100_000)


def table_in(store: ObjectStore, runtime: Runtime, place: str = "topics/orders") -> LakeTable:
    return unguarded.lake_table(store, place, f"memory/{place}", runtime)


async def commit(table: LakeTable, base: TableVersion) -> TableVersion | None:
    file = DataFile(1, 1, {}, {}, f"memory/topics/orders/data/{base.number}.parquet")
    return await table.add(base, TableChange(base.positions, {0: Position(base.number, 0)}, NEW_TABLE, [file]))


def versions(bucket: Bucket) -> list[int]:
    names = [name.rpartition("/v")[2] for name in bucket.names() if name.endswith(".metadata.json")]
    return sorted(int(name.partition(".")[0]) for name in names)


def test_only_the_newest_versions_stay_and_a_slow_writer_cannot_bring_one_back() -> None:
    async def story(runtime: Runtime, bucket: Bucket, store: ObjectStore) -> None:
        table, slow = table_in(store, runtime), table_in(store, runtime)
        version = await table.create(NEW_TABLE, {})
        outdated = await slow.newest()
        for _ in range(49):
            version = await commit(table, version)
        assert versions(bucket) == list(range(31, 51))
        assert await commit(slow, outdated) is None
        assert (await slow.newest()).number == (await table_in(store, runtime).newest()).number == 50
        await table.clean(version)
        assert versions(bucket) == list(range(31, 51))

    on_a_bucket(story)


@pytest.mark.long
def test_manifests_leave_an_hour_after_their_snapshots() -> None:
    async def story(runtime: Runtime, bucket: Bucket, store: ObjectStore) -> None:
        table = table_in(store, runtime)
        table.snapshot_age_ms = 1
        version = await table.create(NEW_TABLE, {})
        for _ in range(200):
            await asyncio.sleep(180)
            version = await commit(table, await table.newest())
        await table.clean(version)
        assert len(version.content["snapshots"]) == 100
        assert 100 < sum("/snap-" in name for name in bucket.names()) <= 122
        assert len(await table_in(store, runtime).files(version)) == 200

    on_a_bucket(story)


def test_files_of_invalid_records_are_merged() -> None:
    async def story(runtime: Runtime, bucket: Bucket, store: ObjectStore) -> None:
        topic = SimulatedTopic(1, runtime)
        topic.healthy = True
        settings = WriterSettings(TableMode.JSON, 1.0, merged_files=3)
        lake = unguarded.lake(store, "memory", runtime)
        writing = asyncio.create_task(
            TableWriter(TopicReader(topic, "orders"), lake, ConverterProcess(runtime), runtime, settings).run()
        )
        for _ in range(12):
            topic.partitions[0].append([b"no JSON"])
            await asyncio.sleep(5)
        writing.cancel()
        invalid = table_in(store, runtime, "invalid/orders")
        assert len(await invalid.files(await invalid.newest())) <= 4
        assert sorted(row["kafka"]["offset"] for row in await rows_of(invalid, store)) == list(range(12))

    on_a_bucket(story)
