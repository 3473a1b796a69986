"""An upsert table equals its source table, for all readers and despite failures."""

import asyncio
import io
from dataclasses import replace
from random import Random
from zlib import crc32

import pytest
from pyarrow import parquet

from sprawl.features.tables.converter.row_keys import _keys_of
from sprawl.features.tables.iceberg.table_metadata import Position
from sprawl.features.tables.table_columns import NO_KEY
from sprawl.features.tables.writer import key_scanner
from sprawl.features.tables.writer.commit_schedule import CommitSchedule, UnwrittenBatch
from sprawl.features.tables.writer.table_writer import LayoutConflict, WriterSettings
from sprawl.features.tables.writer.topic_reader import LostRecords
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.judged import judge
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.erasing import run_erasure
from tests.features.tables.readers import by_duckdb, by_pyiceberg
from tests.features.tables.rows import UPSERT, write
from tools.cdc.model import EventFormat, SourceTable
from tools.simulate.planting import Mutant, planted
from tools.simulate.tables import SimulatedPartition, rows_of

MODE = "sprawl.table.mode"


def produce(topic, records):
    for record in records:
        partition = topic.partitions[crc32(record.key or b"") % len(topic.partitions)]
        partition.append([record.value], key=record.key, timestamp=record.timestamp)


async def current_rows(world):
    """Applies the position deletes as Iceberg's specification describes them."""
    table = (await world.tables()).rows
    version = await table.newest()

    async def read(entry):
        return parquet.ParquetFile(io.BytesIO(await table.read(entry.file))).read().to_pylist()

    deletes = await table.delete_entries(version)
    deleted = {(row["file_path"], row["pos"]): entry.sequence for entry in deletes for row in await read(entry)}
    rows = [
        row
        for entry in await table.files(version)
        for position, row in enumerate(await read(entry))
        if deleted.get((entry.file.path, position), -1) < entry.sequence
    ]
    assert len(rows) == version.live_rows
    return rows


def cells(rows):
    return sorted((row["id"], row["balance"], row["born"]) for row in rows)


@pytest.mark.long
@pytest.mark.parametrize("event_format", EventFormat)
async def test_all_readers_equal_the_source_table(event_format, tmp_path, monkeypatch):
    monkeypatch.setattr(key_scanner, "_SMALL_BYTES", 0)
    source, topic = SourceTable(Random(1), event_format), TimedTopic([], [])
    table = tmp_path / "topics/orders"
    for step, changes in (
        (source.snapshot, 60),
        (lambda: topic.partitions.append(SimulatedPartition()), 2),
        (source.widen, 3),
        (source.snapshot, 10),
        (source.truncate, 5),
    ):
        produce(topic, step() or [])
        for _ in range(changes):
            produce(topic, source.change())
        expected = cells(source.rows.values())

        query = "SELECT id, balance::double, born FROM latest(orders) ORDER BY id"
        rows, report = await answer(query, topic, Author(sprawl_table_mode="upsert"), tmp_path, source.avro.schemas)
        assert rows == [[key, float(balance), str(born)] for key, balance, born in expected]
        assert not report.warnings()
        await write(topic, tmp_path, schemas=source.avro.schemas)
        assert cells(by_duckdb(table)) == cells(by_pyiceberg(table)[0]) == expected


async def racing_writers(world, settings=UPSERT):
    rng = world.runtime.rng
    source = SourceTable(rng, EventFormat.JSON)
    world.faults.unavailable = world.faults.lost_answers = 0.03

    async def dying_writer():
        for _ in range(5):
            writing = asyncio.ensure_future(world.write(settings))
            await asyncio.wait([writing], timeout=rng.random() * 15)
            assert writing.cancel(), writing.exception()
            await asyncio.wait([writing])

    writers = asyncio.gather(dying_writer(), dying_writer())
    steps = [
        source.snapshot,
        source.widen,
        source.truncate,
        lambda: world.topic.partitions.append(SimulatedPartition()),
    ]
    rng.shuffle(steps)
    while not writers.done():
        produce(world.topic, (steps.pop()() or []) if steps and rng.random() < 0.07 else source.change())
        await asyncio.sleep(0.4)
    await writers
    world.faults.heal()
    await world.write(settings, once=True)
    assert cells(await current_rows(world)) == cells(source.rows.values())


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_writers_that_die_and_race_keep_the_current_rows(seed):
    run_erasure(lambda world: racing_writers(world, replace(UPSERT, erase_lag_seconds=9 if seed % 2 else None)), seed)


async def late_partition(world):
    """The old rows are behind an open transaction, so that the writer commits and compacts their deletion first."""
    world.topic.partitions[1].append([b'{"n": 0}'], producer=7, key=b"truncated", timestamp=1000)
    world.send(b"deleted", b'{"n": 1}', partition=1, timestamp=3000)
    world.send(b"kept", b'{"n": 2}', partition=1, timestamp=3000)
    world.send(None, b'{"op": "t", "after": null, "ts_ms": 2000}', timestamp=2000)
    world.send(b"deleted", None, timestamp=4000)
    await world.write(UPSERT, once=True)
    world.topic.partitions[1].finish(7, commit=True)
    await world.write(UPSERT, once=True)
    assert [row["n"] for row in await current_rows(world)] == [2]


def test_deletes_apply_to_older_rows_that_arrive_later():
    run_erasure(late_partition)


@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "compaction drops tombstones before the other partitions have caught up",
            "sprawl.features.tables.writer.upsert_compaction:SettledTombstones.record_commit",
            "has_reached(positions, log_ends)",
            "True",
        ),
        Mutant(
            "the next commit forgets a truncate event",
            "sprawl.features.tables.writer.upserts:TableUpserts._begin",
            "base.source_changes",
            "type(base.source_changes)()",
        ),
    ],
    ids=lambda bug: bug.name,
)
def test_late_partition_finds_planted_bugs(bug):
    with planted(bug), pytest.raises(AssertionError):
        run_erasure(late_partition)


@pytest.mark.long
def test_deletes_and_files_stay_bounded():
    async def story(world):
        for key in range(60):
            world.send(b"%d" % key, b'{"n": 0}')
        for number in range(1, 31):
            world.send(b"%d" % number, None if number % 3 == 0 else b'{"n": 1}')
            await world.write(UPSERT, once=True)
            version = await (await world.tables()).rows.newest()
            assert version.rows < version.live_rows * 4 / 3
            assert int(version.summary["total-delete-files"]) <= 8
            assert int(version.summary["total-data-files"]) <= 12
        assert sorted(row["n"] for row in await current_rows(world)) == [0] * 30 + [1] * 20

    run_erasure(story)


def test_erasure_removes_the_bytes_of_deleted_and_truncated_rows():
    async def story(world):
        world.send(b"truncated", b'{"n": 0}')
        world.send(None, b'{"op": "t", "after": null}')
        world.send(b"ada", b'{"schema": {"type": "struct", "fields": [{"field": "n", "type": "int8"}]}, "payload": 1}')
        world.send(b"ada", b'{"n": 3}')
        world.send(b"bob", b'{"n": 4}')
        await world.write(UPSERT, once=True)
        world.send(b"ada", b'{"op": "d", "before": {"n": 3}}')
        await world.write(replace(UPSERT, erase_lag_seconds=60), once=True)
        assert world.in_files() == [(0, 4)]

    run_erasure(story)


def test_record_without_a_key_is_invalid_and_does_not_block_the_erasure_check():
    async def story(world):
        world.topic.partitions[0].append([b'{"n": 1}'] * 300, key=b"ada")
        world.send(None, b'{"n": 2}')
        await world.write(UPSERT, once=True)
        assert [row["n"] for row in await current_rows(world)] == [1]
        assert [row["reason"] for row in await rows_of((await world.tables()).invalid, world.store)] == [NO_KEY]
        files = [data for key, (data, _) in world.bucket.objects.items() if key.endswith(".parquet")]
        assert {_keys_of(parquet.ParquetFile(io.BytesIO(data))).problem for data in files} == {""}

    run_erasure(story)


def test_unclean_election_restores_the_rows_that_lost_records_had_replaced():
    async def story(world):
        for value in (b'{"n": 1}', b'{"n": 2}'):
            world.send(b"ada", value)
            await world.write(UPSERT, once=True)
        world.topic.partitions[0].lose(1)
        with pytest.raises(LostRecords):
            await world.write(UPSERT, once=True)
        await world.write(replace(UPSERT, deletes_lost=True), once=True)
        assert [row["n"] for row in await current_rows(world)] == [1]

    run_erasure(story)


@pytest.mark.parametrize("layouts", [(UPSERT, WriterSettings()), (WriterSettings(), UPSERT)])
def test_writer_leaves_a_table_of_another_layout_untouched(layouts):
    async def story(world):
        world.send(b"ada", b'{"n": 1}')
        await world.write(layouts[0], once=True)
        world.send(b"ada", b'{"n": 2}')
        with pytest.raises(LayoutConflict):
            await world.write(layouts[1], once=True)
        assert world.in_files() == [(0, 0)]

    run_erasure(story)


def test_settings_that_would_drop_or_corrupt_rows_are_rejected():
    judge({MODE: "upsert"}, before={})
    judge({MODE: "json"}, before={MODE: "auto"})
    for retention in ("1000", "-2"):
        with raises_code(ErrorCode.INVALID_CONFIG, "current rows"):
            judge({MODE: "upsert", "sprawl.table.retention.ms": retention})
    for other in ({MODE: "upsert"}, {MODE: "auto", "sprawl.table.connect.types": "true"}):
        for before, after in (({MODE: "auto"}, other), (other, {MODE: "auto"})):
            with raises_code(ErrorCode.INVALID_CONFIG, "rebuild"):
                judge(after, before=before)


def test_slow_commit_starts_early_but_not_continuously():
    schedule, batch = CommitSchedule(60), UnwrittenBatch({0: Position(1, 0)}, began=0, rows=1)
    assert not schedule.is_due(batch, 59)
    schedule.expect_duration(5)
    assert schedule.is_due(batch, 50)
    schedule.expect_duration(500)
    assert not schedule.is_due(batch, 29)
