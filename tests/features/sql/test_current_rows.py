"""`latest()` returns exactly the current records, or reports that it does not."""

import json
from random import Random

import pytest

from sprawl.features.sql import newest_records, temporary_files, topic_reading
from sprawl.features.sql.conversation import QueryError
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.writer import table_files, table_writer
from sprawl.features.tables.writer.table_writer import WriterSettings
from tests.features.sql.authoring import LATEST, Author, answer, send
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.rows import write
from tools.cdc.model import AvroSerializer, avro_schema, connect_decimal, connect_struct, envelope

FUTURE_MS = 1 << 44
LOGICAL_TYPES = {
    "balance": (connect_decimal(2), b"\x08\x4a\xb2", "DECIMAL(12,2)", "5434.10"),
    "born": ({"type": "int32", "name": "io.debezium.time.Date"}, 6421, "DATE", "1987-08-01"),
    "seen": (
        {"type": "int64", "name": "io.debezium.time.MicroTimestamp"},
        -1,
        "TIMESTAMP",
        "1969-12-31 23:59:59.999999",
    ),
    "opens": ({"type": "int64", "name": "io.debezium.time.MicroTime"}, 3_600_000_250, "VARCHAR", "01:00:00.000250"),
    "paid": (
        {"type": "string", "name": "io.debezium.time.ZonedTimestamp"},
        "2026-01-31T12:00:00+01:00",
        "TIMESTAMP WITH TIME ZONE",
        "2026-01-31 11:00:00+00",
    ),
    "ratio": (
        connect_struct("io.debezium.data.VariableScaleDecimal", scale="int32", value="bytes"),
        {"scale": 1, "value": b"\xf1"},
        "DECIMAL(38,18)",
        "-1.500000000000000000",
    ),
}


@pytest.mark.parametrize("is_avro", [False, True])
async def test_erasure_does_not_revive_rows_after_the_key_was_widened(tmp_path, is_avro):
    topic, avro = TimedTopic([], []), AvroSerializer()

    def key(kind, number):
        schema = connect_struct("t.Key", id=kind)
        value = {"id": number}
        return avro.encode(avro_schema(schema, optional=False), value) if is_avro else envelope(schema, value)

    for number in range(3):
        send(topic, key("int32", number), number)
    send(topic, key("int64", 1), None, partition=1, timestamp=2000)
    await write(topic, tmp_path, WriterSettings(erase_lag_seconds=60), avro.schemas)
    assert [row["n"] for row in by_pyiceberg(tmp_path / "topics/orders")[0]] == [0, 2]
    assert (await answer(LATEST, topic, Author(), tmp_path, avro.schemas))[0] == [[0], [2]]


@pytest.mark.parametrize("erase_lag", [None, 60])
async def test_rows_that_expired_from_the_table_are_read_from_the_log(tmp_path, monkeypatch, erase_lag):
    monkeypatch.setattr(table_writer, "_CLEANUP_INTERVAL_SECONDS", 0)
    topic = TimedTopic([], [])
    settings = WriterSettings(retention_ms=60_000, erase_lag_seconds=erase_lag)
    for number, timestamp in ((0, FUTURE_MS), (2, 1000), (4, FUTURE_MS)):
        for partition in range(2):
            send(topic, b"%d" % (number + partition), number + partition, partition, timestamp)
        await write(topic, tmp_path, settings)
    send(topic, b"2", None, timestamp=FUTURE_MS)
    await write(topic, tmp_path, settings)
    assert {row["n"] for row in by_pyiceberg(tmp_path / "topics/orders")[0]} - {None} == {0, 1, 4, 5}

    rows, report = await answer(LATEST, topic, Author(), tmp_path)
    assert (rows, report.is_partial) == ([[0], [1], [3], [4], [5]], False)
    assert (await answer("SELECT count(*) FROM orders", topic, Author(), tmp_path))[0] == [[7]]


async def test_rows_that_an_earlier_release_expired_are_still_read_after_the_next_expiry(tmp_path, monkeypatch):
    monkeypatch.setattr(table_writer, "_CLEANUP_INTERVAL_SECONDS", 0)
    topic = TimedTopic([], [])
    settings = WriterSettings(retention_ms=60_000)
    with monkeypatch.context() as earlier_release:
        for module in (table_writer, table_files):
            earlier_release.setattr(module, "EXPIRED", "unknown.property")
        send(topic, b"1", 1, partition=1)
        await write(topic, tmp_path, settings)
    send(topic, b"2", 2, partition=0)
    await write(topic, tmp_path, settings)
    assert by_pyiceberg(tmp_path / "topics/orders")[0] == []

    author = Author(cleanup_policy="compact", sprawl_table_retention_ms="60000")
    assert (await answer(LATEST, topic, author, tmp_path))[0] == [[1], [2]]


async def test_truncated_latest_is_a_sample(tmp_path):
    topic = TimedTopic(range(300))
    for records, is_sample in ((100, True), (1000, False)):
        _, report = await answer("FROM latest(orders)", topic, Author(), tmp_path, records=records)
        assert report.is_sample is is_sample


async def test_keys_that_exceed_the_memory_give_the_same_result(tmp_path, monkeypatch):
    monkeypatch.setattr(newest_records, "_BYTES_PER_ROW", 10_000_000)
    rng, topic, current = Random(1), TimedTopic([], [], []), {}
    for number in range(200):
        key = rng.randrange(50)
        current[key] = rng.choice([number, number, None])
        spelling = json.dumps({"id": key}, separators=rng.choice([None, (",", ":")])).encode()
        send(topic, spelling, current[key], rng.randrange(3), timestamp=number)
        if number in (50, 150):
            await write(topic, tmp_path, WriterSettings())
    expected = sorted([number] for number in current.values() if number is not None)
    assert (await answer(LATEST, topic, Author(), tmp_path))[0] == expected
    query = "SELECT n FROM latest(orders) WHERE n > 90 AND kafka.offset >= 1 ORDER BY n LIMIT 5"
    assert (await answer(query, topic, Author(), tmp_path))[0] == [row for row in expected if row[0] > 90][:5]

    monkeypatch.setattr(temporary_files, "_DISK_SHARE", 0)
    with pytest.raises(QueryError, match="free space"):
        await answer(LATEST, topic, Author(), tmp_path)


async def test_condition_on_one_spelling_does_not_hide_a_tombstone_with_another(tmp_path):
    topic = TimedTopic([])
    send(topic, b'{"id":1}', 1)
    send(topic, envelope(connect_struct("t.Key", id="int32"), {"id": 1}), None)
    assert (await answer("""FROM latest(orders) WHERE kafka.key = '{"id":1}'""", topic, Author(), tmp_path))[0] == []


async def test_upserts_read_an_envelope_without_a_schema(tmp_path):
    topic = TimedTopic([])
    for number, event in ((1, {"op": "c", "after": {"n": 1}}), (2, {"n": 2}), (2, {"op": "d", "after": None})):
        topic.partitions[0].append([envelope(None, event)], key=envelope(None, {"id": number}))
    assert (await answer(LATEST, topic, Author(sprawl_table_mode="upsert"), tmp_path))[0] == [[1]]


async def test_invalid_record_of_an_upsert_topic_makes_latest_partial(tmp_path):
    topic = TimedTopic([])
    send(topic, b"ada", 1)
    send(topic, None, 2)
    for _ in ("before the commit", "after it"):
        rows, report = await answer(LATEST, topic, Author(sprawl_table_mode="upsert"), tmp_path)
        assert (rows, report.is_partial) == ([[1]], True)
        await write(topic, tmp_path)


async def test_upsert_topic_keeps_its_events_and_its_masks(tmp_path):
    topic = TimedTopic([])
    topic.partitions[0].append([b'{"op": "c", "after": {"n": %d, "email": "a"}}' % number for number in (1, 2)])
    query = "SELECT op, after.n, row.n, row.email FROM orders, latest(orders) AS row ORDER BY 2"
    author = Author(["orders:value.after.email"], sprawl_table_mode="upsert")
    assert (await answer(query, topic, author, tmp_path))[0] == [["c", 1, 2, "•••"], ["c", 2, 2, "•••"]]


@pytest.mark.parametrize("is_avro", [False, True])
async def test_connect_types_are_suggested_and_then_read(tmp_path, is_avro):
    schema = connect_struct("t.Value", **{name: case[0] for name, case in LOGICAL_TYPES.items()})
    value = {name: case[1] for name, case in LOGICAL_TYPES.items()}
    topic, avro = TimedTopic([]), AvroSerializer()
    topic.partitions[0].append([avro.encode(avro_schema(schema), value) if is_avro else envelope(schema, value)])

    query = f"SELECT {'born' if is_avro else 'payload.born'} FROM orders"
    rows, report = await answer(query, topic, Author(), tmp_path, avro.schemas)
    assert (rows, report.rows.has_connect_types) == ([[6421]], True)

    query = f"SELECT {', '.join(f'[typeof({name}), {name}::text]' for name in LOGICAL_TYPES)} FROM orders"
    [row], report = await answer(query, topic, Author(sprawl_table_connect_types="true"), tmp_path, avro.schemas)
    assert row == [list(case[2:]) for case in LOGICAL_TYPES.values()]
    assert not report.rows.has_connect_types


async def test_latest_downloads_files_beyond_its_memory_or_is_partial(tmp_path, monkeypatch):
    monkeypatch.setattr(topic_reading, "_FILE", "not local")
    topic, author = TimedTopic([]), Author(sprawl_table_mode="upsert")
    for number in range(10):
        send(topic, b"%d" % (number % 9), number)
        if number >= 8:
            await write(topic, tmp_path)
    rows, report = await answer(LATEST, topic, author, tmp_path, file_bytes=0)
    assert (rows, report.is_partial) == ([[number] for number in range(1, 10)], False)
    monkeypatch.setattr(temporary_files, "_DISK_SHARE", 0)
    assert (await answer(LATEST, topic, author, tmp_path, file_bytes=0))[1].is_partial


@pytest.mark.parametrize("mode", [TableMode.UPSERT, TableMode.AUTO])
async def test_changes_that_never_reached_the_table_make_latest_partial(tmp_path, mode):
    topic = TimedTopic([1])
    await write(topic, tmp_path, WriterSettings(mode))
    for number in range(3):
        send(topic, b"%d" % number, number)
    topic.partitions[0].start = 3
    for _ in ("before the commit", "after it"):
        _, report = await answer(LATEST, topic, Author(sprawl_table_mode=mode.value), tmp_path)
        assert (report.missed_changes, report.is_partial) == (2, True)
        await write(topic, tmp_path, WriterSettings(mode))
