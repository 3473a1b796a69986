"""Tombstones remove the rows of their keys from all files of a table, whatever fails."""

import asyncio
from dataclasses import replace

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.conversion import DataFile
from sprawl.features.tables.converter import tombstones
from sprawl.features.tables.iceberg.lake_table import TableChange
from sprawl.features.tables.iceberg.table_metadata import Position
from sprawl.features.tables.iceberg.table_store import TableDirectory, location
from sprawl.features.tables.writer.table_writer import TableWriter
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl_protocol.errors import ErrorCode
from tests import unguarded
from tests.api_errors import raises_code
from tests.cluster.controller.judged import judge
from tests.features.tables.erasing import ERASING, run_erasure
from tests.features.tables.readers import by_duckdb, by_pyiceberg
from tests.features.tables.writing import ConverterHere
from tools.simulate.tables import SimulatedTopic

SETTING = "sprawl.table.erase.lag.ms"


def test_rows_of_a_key_leave_all_files_within_the_lag_and_others_stay():
    async def story(world):
        writing = asyncio.ensure_future(world.write())
        world.send(b"ada", b'{"n": 0}', partition=1)
        for key, value in [(b"ada", b'{"n": 0}'), (b"bob", b'{"n": 1}'), (b"ada", b"no JSON"), (b"bob", b"no JSON")]:
            world.send(key, value)
            await asyncio.sleep(3)
        world.send(None, b'{"n": 4}')
        world.send(None, None)
        world.send(b"ada", None)
        world.send(b"ada", b'{"n": 7, "new": true}')
        await asyncio.sleep(62)
        assert world.in_files() == await world.in_tables() == [(0, 1), (0, 3), (0, 4), (0, 5), (0, 7), (1, 0)]
        assert (await (await world.tables()).rows.newest()).rows == 5
        writing.cancel()

    run_erasure(story)


def test_deleted_row_of_a_former_partition_never_returns_although_it_is_read_late():
    async def story(world):
        world.send(b"ada", None, timestamp=2000)
        await world.write(replace(ERASING, erase_lag_seconds=None), once=True)
        for timestamp in (3000, 1000):  # the last record of a partition counts, whatever the times before it are
            world.send(b"ada", b'{"n": 0}', partition=1, timestamp=timestamp)
        world.send(b"bob", b'{"n": 1}', partition=1)
        writing = asyncio.ensure_future(world.write())
        await asyncio.sleep(62)
        assert world.in_files() == await world.in_tables() == [(1, 2)]
        writing.cancel()

    run_erasure(story)


def test_tombstone_outlives_an_older_row_in_an_open_transaction():
    async def story(world):
        world.topic.partitions[1].append([b'{"n": 0}'], producer=7, key=b"ada")
        world.send(b"ada", None, timestamp=2000)
        writing = asyncio.ensure_future(world.write())
        await asyncio.sleep(30)
        world.topic.partitions[1].finish(7, commit=True)
        await asyncio.sleep(62)
        assert world.in_files() == []
        writing.cancel()

    run_erasure(story)


def test_table_keeps_rows_and_snapshots_until_the_setting_and_a_tombstone_meet():
    async def story(world):
        for _ in range(2):
            world.send(b"ada", b'{"n": 0}')
            await world.write(once=True)
        assert len((await (await world.tables()).rows.newest()).content["snapshots"]) == 2
        world.send(b"ada", None)
        await world.write(replace(ERASING, erase_lag_seconds=None), once=True)
        assert len(await world.in_tables()) == 3
        await world.write(once=True)
        assert world.in_files() == []
        world.send(b"bob", b'{"n": 3}')
        await world.write(once=True)
        assert await world.in_tables() == [(0, 3)], "erased records are not read again"

    run_erasure(story)


def test_writer_cannot_commit_a_file_that_another_one_has_swept():
    async def story(world):
        world.send(b"ada", b'{"n": 0}')
        await world.write(once=True)
        slow = await world.tables()
        base = await slow.settled()

        async def content(path):
            return b"rows"

        file = await slow.rows.store(DataFile(1, 4, {}, {}), content)
        assert await (await world.tables()).sweep()
        assert await slow.change(TableChange(base.positions, {0: Position(2, 0)}, base.table_schema, [file])) is None

    run_erasure(story)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_writers_that_die_and_race_erase_the_right_rows(seed, monkeypatch):
    monkeypatch.setattr(tombstones, "_FULL_BYTES", 500)

    async def story(world):
        rng = world.runtime.rng
        world.faults.unavailable = world.faults.lost_answers = 0.05

        async def dying_writer():
            for _ in range(6):
                writing = asyncio.ensure_future(world.write(replace(ERASING, erase_lag_seconds=9)))
                await asyncio.sleep(rng.random() * 15)
                writing.cancel()
                await asyncio.wait([writing])

        writers = asyncio.gather(dying_writer(), dying_writer())
        kept = {}
        while not writers.done():
            partition, key = rng.randrange(2), b"%d" % rng.randrange(8)
            value = rng.choice([b'{"n": 1}', b'{"n": 2}', b'{"m": "x"}', b"no JSON", None])
            kept.setdefault(key, []).append((partition, world.topic.partitions[partition].end))
            if value is None:
                del kept[key]
            world.send(key, value, partition, world.runtime.clock.wall_ms())
            await asyncio.sleep(0.5)
        await writers
        world.faults.heal()
        await world.write(once=True)
        assert world.in_files() == await world.in_tables() == sorted(row for rows in kept.values() for row in rows)

    run_erasure(story, seed)


async def test_other_engines_read_a_table_after_an_erasure(tmp_path):
    runtime = RealRuntime()
    topic, store = SimulatedTopic(1, runtime), TableDirectory(str(tmp_path), runtime)
    topic.healthy = True
    topic.partitions[0].append([b'{"n": 1}'], key=b"ada")
    for key, value, numbers in ((b"bob", b'{"n": 2}', [1, 2]), (b"ada", None, [2]), (b"bob", None, [])):
        topic.partitions[0].append([value], key=key)
        lake = unguarded.lake(store, location(store.url), runtime)
        await TableWriter(TopicReader(topic, "orders"), lake, ConverterHere(), runtime, ERASING).run(once=True)
        table = tmp_path / "topics/orders"
        assert [row["n"] for row in by_duckdb(table)] == [row["n"] for row in by_pyiceberg(table)[0]] == numbers
    runtime.close()


def test_setting_is_refused_where_it_would_erase_nothing():
    with raises_code(ErrorCode.INVALID_CONFIG, "cleanup.policy=compact"):
        judge({SETTING: "60000"})
    compacted = {SETTING: "60000", "cleanup.policy": "compact"}
    judge(compacted)
