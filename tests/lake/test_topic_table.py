"""The table of invalid records beside a topic's table, with several writers."""

from __future__ import annotations

from uuid import UUID

from sprawl.lake.conversion import DataFile
from sprawl.lake.lake_table import TableChange
from sprawl.lake.table_columns import INVALID_RECORDS, NEW_TABLE, OFFSET_ID, PARTITION_ID
from sprawl.lake.table_metadata import Position
from sprawl.lake.topic_table import Lake
from sprawl.objects.store import ObjectStore
from sprawl.runtime import Runtime
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation


def test_a_late_writer_does_not_add_invalid_records_that_were_lost_meanwhile() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_late_writer(node.runtime), on=node)


async def _late_writer(runtime: Runtime) -> None:
    lake = Lake(ObjectStore(InMemory(Bucket(), runtime), runtime), "memory", runtime)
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
    lake = Lake(ObjectStore(InMemory(Bucket(), runtime), runtime), "memory", runtime)
    old, new = UUID(int=7), UUID("12345678-0000-0000-0000-000000000000")
    await lake.open("orders", old)
    first = await lake.open("orders", new)
    await lake.delete("orders", old)
    assert (await lake.open("orders", new)).rows.location == first.rows.location == "memory/topics/orders-12345678"
