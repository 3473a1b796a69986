"""Small files of a table become few larger ones."""

from __future__ import annotations

import asyncio
import json
import random
from itertools import count

import pytest

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import DataFile, TableMode
from sprawl.features.tables.iceberg.lake_table import TableChange
from sprawl.features.tables.iceberg.manifests import ManifestEntry
from sprawl.features.tables.iceberg.table_metadata import Position, TableSnapshot, TableVersion
from sprawl.features.tables.table_columns import NEW_TABLE, TableSchema
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_files import files_to_merge
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.store import ObjectStore
from tests import unguarded
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulate.tables import SimulatedTopic, rows_of
from tools.simulated_runtime import Simulation

HOUR_MS = 3_600_000


@pytest.mark.parametrize("rows", [[60], [1, 5000], [40, 60, 80]], ids=["steady", "in turns", "uneven"])
def test_a_day_of_commits_leaves_few_files_and_copies_rows_a_few_times(rows: list[int]) -> None:
    numbers = count()

    def entry(some: int, place: int) -> ManifestEntry:
        return ManifestEntry(DataFile(some, 4000 + 20 * some, {}, {}, str(next(numbers))), 1, place, place)

    files: list[ManifestEntry] = []
    maximum = copied = 0
    for minute in range(24 * 60):
        files.append(entry(rows[minute % len(rows)], minute))
        merged = list(files_to_merge(files))
        if merged:
            assert files[len(files) - len(merged) :] == merged
            total = sum(each.file.rows for each in merged)
            files[len(files) - len(merged) :] = [entry(total, merged[-1].sequence)]
            copied += total
        maximum = max(maximum, len(files))
    assert maximum <= 50
    assert copied <= 3 * sum(each.file.rows for each in files)


def test_large_files_stay_as_they_are() -> None:
    large = [ManifestEntry(DataFile(1_000_000, 40 << 20, {}, {}, str(at)), 1, at, at) for at in range(40)]
    assert files_to_merge(large) == ()


@pytest.mark.long
def test_objects_without_a_snapshot_and_old_rows_leave_the_store() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_two_days(node.runtime), on=node, limit=200_000)


async def _two_days(runtime: Runtime) -> None:
    topic, bucket = SimulatedTopic(1, runtime), Bucket()
    topic.healthy = True
    store = ObjectStore(InMemory(bucket, runtime), runtime)
    settings = WriterSettings(
        TableMode.JSON, 1.0, merged_files=3, retention_ms=24 * HOUR_MS, snapshot_age_ms=HOUR_MS, wait_ms=600_000
    )
    writer = TableWriter(
        TopicReader(topic, "orders"),
        unguarded.lake(store, "memory", runtime),
        ConverterProcess(runtime),
        runtime,
        settings,
    )
    writing = asyncio.ensure_future(writer.run())
    await store.put("topics/orders/data/orphan.parquet", b"of a writer that died")
    first: set[str] = set()
    for _ in range(48 * 2):
        now = runtime.clock.wall_ms()
        topic.partitions[0].append([b'{"at":%d}' % now], timestamp=now)
        await asyncio.sleep(1800)
        first = first or {each for each in bucket.names() if "topics/orders/metadata/v1." in each or "/data/" in each}
    writing.cancel()
    table = unguarded.lake_table(store, "topics/orders", "memory/topics/orders", runtime)
    newest = await table.newest()
    assert newest is not None
    ages = [runtime.clock.wall_ms() - row["at"] for row in await rows_of(table, store)]
    assert 23 * HOUR_MS < max(ages) < 37 * HOUR_MS, "a file leaves when all its rows are too old"
    assert len(first) == 3
    assert first.isdisjoint(bucket.names())


@pytest.mark.long
def test_a_writer_waits_shortly_until_a_table_with_many_snapshots_is_clean() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_many_snapshots(node.runtime), on=node, limit=1000)


async def _many_snapshots(runtime: Runtime) -> None:
    store = ObjectStore(Faulty(InMemory(Bucket(), runtime), StoreFaults(), runtime), runtime)
    table = unguarded.lake_table(store, "topics/orders", "memory/topics/orders", runtime)
    version = await table.create(NEW_TABLE, {})
    for number in range(300):
        end = {0: Position(number + 1, 0)}
        file = DataFile(1, 1, {}, {}, f"memory/topics/orders/data/{number}.parquet")
        found = await table.add(version, TableChange(version.positions, end, NEW_TABLE, [file]))
        assert found is not None
        version = found
    began = runtime.clock.monotonic()
    assert await unguarded.lake_table(store, "topics/orders", "memory/topics/orders", runtime).clean(version) == 0
    assert runtime.clock.monotonic() - began < 3


def test_old_schemas_leave_with_their_snapshots() -> None:
    version = TableVersion.first("lake", "id", NEW_TABLE, {}, 0)
    for hour in range(300):
        column = {"id": 100 + hour, "name": f"f{hour}", "required": False, "type": "long"}
        schema = TableSchema((*version.table_schema.columns, column), 100 + hour)
        snapshot = TableSnapshot(hour, "append", "", {}, added_files=1, added_rows=1)
        version = version.with_schema(schema).then(snapshot, hour * HOUR_MS, HOUR_MS)
    numbers = [each["schema-id"] for each in version.content["schemas"]]
    assert numbers == [each["schema-id"] for each in version.content["snapshots"]]
    assert len(numbers) == 100
    assert len(version.table_schema.columns) == 301


def test_snapshots_stay_until_their_age() -> None:
    version = TableVersion.first("lake", "id", NEW_TABLE, {}, 0)
    for at in range(1000):
        version = version.then(TableSnapshot(at, "append", "", {}), at * 10_000, HOUR_MS)
    assert [each["snapshot-id"] for each in version.content["snapshots"]] == list(range(640, 1000))


def test_a_command_that_ends_at_once_cleans_up_too() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_two_commands(node.runtime), on=node, limit=200_000)


async def _two_commands(runtime: Runtime) -> None:
    topic, bucket = SimulatedTopic(1, runtime), Bucket()
    topic.healthy = True
    store = ObjectStore(InMemory(bucket, runtime), runtime)
    settings = WriterSettings(TableMode.JSON, retention_ms=HOUR_MS)
    await store.put("topics/orders/data/orphan.parquet", b"of a writer that died")
    for at in range(2):
        await asyncio.sleep(25 * HOUR_MS / 1000)
        topic.partitions[0].append([b'{"at":%d}' % at, b"no JSON"], timestamp=runtime.clock.wall_ms())
        writer = TableWriter(
            TopicReader(topic, "orders"),
            unguarded.lake(store, "", runtime),
            ConverterProcess(runtime),
            runtime,
            settings,
        )
        await writer.run(once=True)
    assert [row["at"] for row in await rows_of(unguarded.lake_table(store, "topics/orders", "", runtime), store)] == [1]
    invalid = await rows_of(unguarded.lake_table(store, "invalid/orders", "", runtime), store)
    assert len(invalid) == 1, "invalid records expire too"
    assert "topics/orders/data/orphan.parquet" not in bucket.names()


def test_a_clock_that_was_ahead_keeps_no_snapshots_for_ever() -> None:
    version = TableVersion.first("lake", "id", NEW_TABLE, {}, 0)
    for number in range(200):
        version = version.then(TableSnapshot(number, "append", "", {}), 365 * 24 * HOUR_MS, HOUR_MS)
    for number in range(200, 302):
        version = version.then(TableSnapshot(number, "append", "", {}), number * HOUR_MS, HOUR_MS)
    hours = [each["timestamp-ms"] // HOUR_MS for each in version.content["snapshots"]]
    assert hours == list(range(202, 302))
    assert [each["timestamp-ms"] // HOUR_MS for each in version.content["snapshot-log"]] == hours


@pytest.mark.long
def test_metadata_of_many_partitions_stays_small() -> None:
    version = TableVersion.first("lake", "id", NEW_TABLE, {}, 0)
    for number in range(300):
        positions = {partition: Position((1 << 40) + number, 100) for partition in range(1000)}
        version = version.then(TableSnapshot(number, "append", "", positions), number)
    assert len(version.content["snapshots"]) == 300
    assert version.positions == positions
    assert len(json.dumps(version.content)) < 200_000


@pytest.mark.parametrize("seed", range(30))
def test_snapshots_tell_where_each_leader_epoch_was(seed: int) -> None:
    """As if each had all positions. Lost records take partitions back, and new partitions come later."""
    rng, history = random.Random(seed), []
    version = TableVersion.first("lake", "id", NEW_TABLE, {}, 0)
    for number in range(30):
        positions = {
            partition: Position(rng.randrange(100), max(0, number // 4 - rng.randrange(3)))
            for partition in range(1 + number // 10)
        }
        history.append(positions)
        version = version.then(TableSnapshot(number, "append", "", positions), number)
    for partition in range(4):
        for epoch in range(9):
            known = [each[partition] for each in history if partition in each and each[partition].epoch <= epoch]
            expected = Position(min(known[-1].offset, 50), known[-1].epoch) if known else None
            assert version.common_position(partition, epoch, 50) == expected
