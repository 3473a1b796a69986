"""A topic's table and the table of its invalid records, with several writers and readers."""

from __future__ import annotations

from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import DataFile
from sprawl.features.tables.iceberg.lake_table import TableChange
from sprawl.features.tables.iceberg.manifests import ManifestEntry, read_manifest, write_manifest
from sprawl.features.tables.iceberg.table_metadata import Position
from sprawl.features.tables.query_source import table_content
from sprawl.features.tables.table_columns import INVALID_RECORDS, NEW_TABLE, OFFSET_ID, PARTITION_ID
from sprawl.tiers.objects.store import ObjectStore
from tests import unguarded
from tests.base.runtime.loop_iterations import turns_of
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation


def test_a_late_writer_does_not_add_invalid_records_that_were_lost_meanwhile() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_late_writer(node.runtime), on=node)


async def _late_writer(runtime: Runtime) -> None:
    lake = unguarded.lake(ObjectStore(InMemory(Bucket(), runtime), runtime), "memory", runtime)
    topic, late = [await lake.open("orders", UUID(int=7)) for _ in range(2)]
    place = {PARTITION_ID: 0, OFFSET_ID: 3}
    file = DataFile(1, 1, place, place, "memory/invalid/orders/data/x.parquet")
    start, end, before = {}, {0: Position(5, 0)}, {0: Position(2, 0)}
    await topic.change(TableChange(start, end, NEW_TABLE, [], invalid=[file]))
    seen = await late.rows.newest()
    assert seen is not None
    await topic.change(TableChange(end, before, NEW_TABLE, []))
    invalid = await topic.invalid.newest()
    assert invalid is not None
    (lost,) = await topic.invalid.files(invalid)
    await topic.invalid.add(invalid, TableChange(end, before, INVALID_RECORDS, [], removed=[lost]))
    assert not await late._add_invalid(seen)
    newest = await late.invalid.newest()
    assert newest is not None
    assert await late.invalid.files(newest) == []


def test_a_table_beside_that_of_a_deleted_topic_stays_there_once_that_is_gone() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_recreated_topic(node.runtime), on=node)


async def _recreated_topic(runtime: Runtime) -> None:
    lake = unguarded.lake(ObjectStore(InMemory(Bucket(), runtime), runtime), "memory", runtime)
    old, new = UUID(int=7), UUID("12345678-0000-0000-0000-000000000000")
    await lake.open("orders", old)
    first = await lake.open("orders", new)
    await lake.delete("orders", old)
    assert (await lake.open("orders", new)).rows.location == first.rows.location == "memory/topics/orders-12345678"


def test_later_queries_read_only_the_new_manifests() -> None:
    with Simulation(seed=1) as world:
        node = world.node("reader")
        world.run(_asked_twice(node.runtime), on=node)


async def _asked_twice(runtime: Runtime) -> None:
    bucket = Bucket()
    writing, reading = (
        unguarded.lake(ObjectStore(InMemory(bucket, runtime), runtime), "memory", runtime) for _ in range(2)
    )
    table, files = await writing.open("orders", UUID(int=7)), _files(2)
    await table.change(TableChange({}, {0: Position(1, 0)}, NEW_TABLE, files[:1]))
    assert (await table_content(await reading.open("orders", UUID(int=7)))).files == files[:1]
    (read,) = [each for each in bucket.names() if each.endswith("-m0.avro")]
    await table.change(TableChange({0: Position(1, 0)}, {0: Position(2, 0)}, NEW_TABLE, files[1:]))
    del bucket.objects[read]
    assert (await table_content(await reading.open("orders", UUID(int=7)))).files == files


async def test_other_tasks_run_while_a_large_manifest_is_written_and_read() -> None:
    entries = [ManifestEntry(each, 1, 1, 1) for each in _files(1000)]
    data, turns = await turns_of(write_manifest(entries, 1, {"schema-id": 0}))
    assert turns > 20
    found, turns = await turns_of(read_manifest(data))
    assert turns > 20
    assert found == entries


def _files(count: int) -> list[DataFile]:
    places = [{PARTITION_ID: 0, OFFSET_ID: at} for at in range(count)]
    return [DataFile(1, 1, each, each, f"memory/topics/orders/data/{at}.parquet") for at, each in enumerate(places)]
