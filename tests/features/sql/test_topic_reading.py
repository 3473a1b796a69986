"""A topic is read from its table and behind it, with all that the author of the query may see."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sprawl.features.sql import topic_reading
from sprawl.features.tables.conversion import KnownSchema, TableMode
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.rows import framed
from tests.features.tables.writing import written


async def test_a_table_is_read_with_the_records_behind_it(tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written([b'{"id": 1, "who": {"name": "Ada"}}', b'{"id": 2}'], tmp_path, topic=topic)
    topic.partitions[0].append([b'{"id": 3, "who": {"name": "Eve", "city": "Rome"}}'])
    query = "SELECT kafka.offset, id, who.name, who.city FROM orders ORDER BY 1"
    rows, read = await answer(query, topic, Author(), tmp_path)
    assert rows == [[0, 1, "Ada", None], [1, 2, None, None], [2, 3, "Eve", "Rome"]]
    assert read.summary() == "orders: 2 rows of its table and 1 newer record."


async def test_fields_are_hidden_in_avro_too_and_not_read_from_the_table(tmp_path: Path) -> None:
    schema = (
        '{"type": "record", "name": "R", "fields": [{"name": "card", "type": "long"}, {"name": "n", "type": "int"}]}'
    )
    topic = TimedTopic([])
    values = [framed("AVRO", schema, {"card": 41, "n": 1}, 5), b'{"card": 42, "n": 2}']
    await written(values, tmp_path, topic=topic, schemas={"5": KnownSchema("5", "AVRO", schema)})
    author, schemas = Author(["orders:value.card"]), {"5": KnownSchema("5", "AVRO", schema)}
    query = "SELECT card, n, kafka.value FROM orders ORDER BY n"
    rows, read = await answer(query, topic, author, tmp_path, schemas)
    assert (rows, read.table_rows) == ([["•••", 1, None], ["•••", 2, None]], None)
    rows, _ = await answer(query, topic, Author(["orders:value.card"], ["orders"]), tmp_path, schemas)
    assert rows == [[41, 1, None], [42, 2, None]]


async def test_a_table_in_a_bucket_is_read_by_the_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_reading, "_FILE", "none://")  # as if the paths began with `s3://`
    topic = TimedTopic([])
    await written([b'{"id": 1}'], tmp_path, topic=topic)
    await written([b'{"id": 2}'], tmp_path, topic=topic)
    assert (await answer("SELECT sum(id) FROM orders", topic, Author(), tmp_path))[0] == [[3]]
    assert (await answer("SELECT sum(id) FROM orders", topic, Author(), tmp_path, file_bytes=5000))[0] == [[3]]
    rows, read = await answer("SELECT sum(id) FROM orders", topic, Author(), tmp_path, records=9, file_bytes=5000)
    assert rows == [[2]]
    assert read.summary() == "orders: a sample of 1 row of its table and 0 newer records; 1 older one was left out."


async def test_records_that_their_schema_cannot_read_are_counted(tmp_path: Path) -> None:
    schema = json.dumps({"type": "record", "name": "R", "fields": [{"name": "id", "type": "long"}]})
    topic = TimedTopic([])
    topic.partitions[0].append([framed("AVRO", schema, {"id": 1}, 5), b"\0\0\0\0\5"])
    rows, read = await answer(
        "SELECT id FROM orders", topic, Author(), tmp_path, {"5": KnownSchema("5", "AVRO", schema)}
    )
    assert rows == [[1]]
    assert (read.records, read.warnings()) == (2, ["skipped as unreadable: 1 record"])
    assert read.is_partial


async def test_files_older_than_the_time_of_the_query_are_not_read(tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written([b'{"id": 1}'], tmp_path, topic=topic)
    topic.partitions[0].append([b'{"id": 2}'], timestamp=90_000)
    await written([b'{"id": 0}'], tmp_path, topic=topic)
    for since, rows in (("00:00:00", 3), ("00:00:50", 2), ("00:01:39", 0)):
        query = f"SELECT count(*) FROM orders WHERE kafka.timestamp >= '1970-01-01 {since}+00'"
        _, read = await answer(query, topic, Author(), tmp_path)
        assert (read.table_rows, read.records) == (rows, 0)


@pytest.mark.long
async def test_about_as_many_records_are_read_as_the_user_wants(tmp_path: Path) -> None:
    topic = TimedTopic(range(0, 200_000, 100))
    rows, read = await answer("SELECT count(*), min(kafka.offset) FROM orders", topic, Author(), tmp_path, None, 1000)
    assert rows == [[read.records, 2000 - read.records]]
    assert 500 <= read.records <= 1000
    assert read.since_ms is not None


@pytest.mark.parametrize("value", [b'[{"n": 9}]', b'"{\\"n\\": 9}"', b'{"n": 9,}', b"\0\0\0\0\x77\x14"])
@pytest.mark.parametrize("mode", ["off", "auto"])
async def test_records_without_fields_are_counted(value: bytes, mode: str, tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written([b'{"n": 1}', value, None], tmp_path, topic=topic)
    rows, report = await answer("SELECT sum(n) FROM orders", topic, Author(sprawl_table_mode=mode), tmp_path)
    assert (rows, report.rows.without_fields) == ([[1]], 1)
    assert "all columns are NULL for 1 record" in report.summary()


async def test_records_that_a_table_has_set_aside_are_counted(tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written([b'{"n": 1}', b'{"n": 9,}', b"[9]"], tmp_path, TableMode.JSON, topic=topic)
    _, report = await answer("SELECT sum(n) FROM orders", topic, Author(sprawl_table_mode="json"), tmp_path)
    assert (report.rows.invalid, report.rows.without_fields) == (1, 1)


async def test_a_mask_on_another_topic_leaves_the_table_alone(tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written([b'{"n": 1}'] * 3, tmp_path, topic=topic)
    topic.partitions[0].append([b'{"n": 1}'])
    rows, report = await answer("SELECT sum(n) FROM orders", topic, Author(["pay:value.card"]), tmp_path)
    assert (rows, report.summary()) == ([[4]], "orders: 3 rows of its table and 1 newer record.")
    _, report = await answer("SELECT sum(n) FROM orders", topic, Author(["orders:value.card"]), tmp_path)
    assert (report.is_partial, "its table was not read" in report.summary()) == (False, True)
    compacted = Author(["orders:value.card"], cleanup_policy="compact")
    assert (await answer("SELECT sum(n) FROM orders", topic, compacted, tmp_path))[1].is_partial
