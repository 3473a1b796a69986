"""Tables of worlds in which writers die, and the store loses answers. `python -m tools.simulate.tables` runs more."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.store import ObjectStore
from tests import unguarded
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulate.planting import Mutant, planted
from tools.simulate.tables import SimulatedPartition, SimulatedTopic, rows_of, run_world
from tools.simulated_runtime import Simulation


@pytest.mark.parametrize("seed", range(4))
def test_each_committed_record_is_in_the_table_once(seed: int) -> None:
    assert run_world(seed) == []


@pytest.mark.long
@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "rows are committed after others have been",
            "sprawl.features.tables.iceberg.lake_table:TableChange.applies_to",
            ".positions == self.start",
            ".positions is not None",
        ),
        Mutant(
            "invalid records of a dead writer are forgotten",
            "sprawl.features.tables.iceberg.topic_table:TopicTable.settled",
            "INVALID not in newest.summary",
            "True",
        ),
        Mutant(
            "invalid records that an unclean election has removed stay",
            "sprawl.features.tables.writer.table_writer:TableWriter._begin",
            "if change is not None",
            "if False",
        ),
        Mutant(
            "files stay although others have their rows with renewed columns",
            "sprawl.features.tables.writer.table_files:TableFiles._renewed",
            "if not seen.is_current",
            "if False",
        ),
    ],
    ids=lambda bug: bug.name,
)
def test_the_worlds_find_planted_bugs(bug: Mutant) -> None:
    with planted(bug):
        assert any(run_world(seed) for seed in range(20))


def test_a_query_sees_the_records_of_new_partitions() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_new_partition(node.runtime), on=node, limit=20)


async def _new_partition(runtime: Runtime) -> None:
    topic, store = SimulatedTopic(1, runtime), ObjectStore(InMemory(Bucket(), runtime), runtime)
    topic.healthy = True
    lake = unguarded.lake(store, "memory", runtime)
    settings = WriterSettings(TableMode.JSON, 3600.0, wait_ms=0)
    writer = TableWriter(TopicReader(topic, "orders"), lake, ConverterProcess(runtime), runtime, settings)
    writing = asyncio.ensure_future(writer.run())
    for number in range(3):
        topic.partitions[number].append([b'{"n":%d}' % number])
        await writer.catch_up()
        topic.partitions.append(SimulatedPartition())
    rows = await rows_of(unguarded.lake_table(store, "topics/orders", "memory/topics/orders", runtime), store)
    assert sorted(row["n"] for row in rows) == [0, 1, 2]
    writing.cancel()


def test_queries_do_not_wait_for_records_that_came_after_them() -> None:
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_queries_while_records_arrive(node.runtime), on=node, limit=60)


async def _queries_while_records_arrive(runtime: Runtime) -> None:
    topic = SimulatedTopic(1, runtime)
    topic.healthy = True
    lake = unguarded.lake(
        ObjectStore(Faulty(InMemory(Bucket(), runtime), StoreFaults(), runtime), runtime), "memory", runtime
    )
    settings = WriterSettings(TableMode.JSON, 1.0, wait_ms=0)
    writer = TableWriter(TopicReader(topic, "orders"), lake, ConverterProcess(runtime), runtime, settings)

    async def produce() -> None:
        while True:
            topic.partitions[0].append([b'{"n":1}'])
            await asyncio.sleep(0.02)

    tasks = [asyncio.ensure_future(each) for each in (writer.run(), produce())]
    await writer.catch_up()
    for _ in range(5):
        began = runtime.clock.monotonic()
        await writer.catch_up()
        assert runtime.clock.monotonic() - began < 3, "the table is never more than two seconds behind"
    for each in tasks:
        each.cancel()
