"""A record that ends the converter's process becomes invalid, and the table goes on."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import cast

import pyarrow as pa
import pytest

from sprawl.base.runtime import Buffer, Runtime
from sprawl.features.tables.conversion import (
    BeginTable,
    Files,
    FinishFiles,
    Message,
    TableMode,
    TakenRecords,
    TakeRecords,
    pack,
    unpack,
)
from sprawl.features.tables.converter import converter
from sprawl.features.tables.converter.converter import Converter
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.values import ValueColumns
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.fatal_records import ConverterEndedError, FatalRecords
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.records import Record, build_batch
from tests import unguarded
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.tables import SimulatedTopic, rows_of
from tools.simulated_runtime import Simulation


@pytest.mark.long
def test_a_fatal_record_is_invalid_and_all_others_have_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    convert = Converter._convert

    def end_process(self: Converter, partition: int, records: RecordColumns) -> None:
        if b"fatal" in records.values:
            raise OSError("the process was killed by signal 11")
        convert(self, partition, records)

    monkeypatch.setattr(Converter, "_convert", end_process)
    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(_written(node.runtime, [*[b"x"] * 300, b"fatal", *[b"x"] * 200]), on=node, limit=1000)


class CountedProcess(ConverterProcess):
    deaths = 0

    async def ask(self, topic: str, *message: Buffer) -> bytes:
        try:
            return await super().ask(topic, *message)
        except ConverterEndedError:
            self.deaths += 1
            raise


async def _written(runtime: Runtime, values: Sequence[bytes]) -> None:
    topic, store = SimulatedTopic(2, runtime), ObjectStore(InMemory(Bucket(), runtime), runtime)
    topic.healthy = True
    topic.partitions[0].append([b"y"] * 10)
    for at in range(0, len(values), 50):
        topic.partitions[1].append(values[at : at + 50])
    settings = WriterSettings(TableMode.KEY_VALUE)
    common, apart = CountedProcess(runtime), CountedProcess(runtime)
    writer = TableWriter(
        TopicReader(topic, "orders"), unguarded.lake(store, "", runtime), common, runtime, settings, apart=apart
    )
    await writer.run(once=True)
    assert common.deaths == 1, "other topics use this process"
    assert apart.deaths > 1
    rows = await rows_of(unguarded.lake_table(store, "topics/orders", "", runtime), store)
    places = sorted((row["kafka"]["partition"], row["kafka"]["offset"]) for row in rows)
    assert places == [(0, at) for at in range(10)] + [(1, at) for at in range(len(values)) if values[at] != b"fatal"]
    (invalid,) = await rows_of(unguarded.lake_table(store, "invalid/orders", "", runtime), store)
    assert (invalid["kafka"]["offset"], invalid["kafka"]["value"]) == (300, b"fatal")
    assert "crashes the record converter process" in invalid["reason"]


def test_a_million_records_need_few_deaths() -> None:
    records, fatal, deaths = FatalRecords(), 345_678, 0
    start = 0
    while fatal not in records.found(0, 0):
        end = records.end(0, start) or 1_000_000
        if start <= fatal < end:
            deaths += 1
            assert deaths <= 6
            records.record_death({0: range(start, end), 1: range(5 if deaths < 3 else 0)})
        else:
            start = end


def test_deaths_with_other_records_blame_none() -> None:
    records = FatalRecords()
    for at in range(10):
        records.record_death({0: range(at, at + 1)})
    assert records.found(0, 0) == []


async def test_a_topic_that_begins_while_the_process_ends_gets_a_new_one() -> None:
    workers = list[EndingWorker]()

    async def start_worker(function: str, memory_bytes: int) -> EndingWorker:
        workers.append(EndingWorker())
        return workers[-1]

    process = ConverterProcess(cast("Runtime", SimpleNamespace(start_worker=start_worker)))
    await process.ask("orders", b"records")
    forgetting = asyncio.create_task(process.forget("orders"))
    await workers[0].ending.wait()
    assert await process.ask("payments", b"records") == b"taken"
    workers[0].ended.set()
    await forgetting
    assert await process.ask("payments", b"records") == b"taken"
    assert len(workers) == 2


class EndingWorker:
    def __init__(self) -> None:
        self.ending, self.ended = asyncio.Event(), asyncio.Event()

    def check(self) -> None:
        if self.ending.is_set():
            raise OSError("the process was killed by signal 9")

    async def ask(self, *message: Buffer) -> bytes:
        return b"taken"

    async def stop(self) -> None:
        self.ending.set()
        await self.ended.wait()


def test_a_topic_ends_its_files_early_if_the_rows_of_all_need_much_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the process of many topics runs out of memory before any of them is committed, again and again."""
    monkeypatch.setattr(converter, "_FULL_BYTES", 50_000)
    converters = converter.Converters()

    def ask(topic: str, message: Message) -> Message:
        return unpack(converters(b"".join([topic.encode(), b"\n", *pack(message)])))

    def take(topic: str, size: int) -> bool:
        taken = ask(topic, TakeRecords(0, 0, [], None, (), None, build_batch([Record(0, 0, None, b"x" * size)])))
        assert isinstance(taken, TakenRecords)
        return taken.is_full

    for topic in ("large", "small", "idle"):
        ask(topic, BeginTable(NEW_TABLE.columns, NEW_TABLE.last_id, "key_value", has_registry=False))
    assert [take("large", 30_000), take("small", 10_000)] == [False, False]
    assert [take("large", 15_000), take("small", 1000)] == [True, False]
    files = ask("large", FinishFiles())
    assert isinstance(files, Files)
    assert [each.rows for each in files.rows] == [2]
    assert not take("large", 30_000)


def test_a_record_is_not_invalid_because_other_topics_need_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    def convert(*_: object) -> None:
        raise pa.ArrowMemoryError("realloc failed")

    monkeypatch.setattr(ValueColumns, "convert", convert)
    begun = Converter(BeginTable(NEW_TABLE.columns, NEW_TABLE.last_id, "auto", has_registry=False))
    begun.answer(TakeRecords(0, 0, [], None, (), None, build_batch([Record(0, 0, None, b"{}")])))
    with pytest.raises(MemoryError):
        begun.answer(FinishFiles())
