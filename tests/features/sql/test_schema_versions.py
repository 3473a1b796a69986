"""Each record is read as the newest version of its schema sees it, in topics and in tables."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest

from sprawl.features.tables.conversion import KnownSchema
from tests.features.sql.authoring import Author, amount, answer, avro, evolved
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.rows import framed
from tests.features.tables.writing import written
from tools.sql_answers.schema_evolution import FORMATS, is_same

SEEDS = range(3)


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", FORMATS)
async def test_generated_versions_are_read_as_the_library_of_the_format_does(
    name: str, seed: int, tmp_path: Path
) -> None:
    """The last version has no commit yet, so that the query itself must bring the table's files up to date."""
    schema = FORMATS[name](random.Random(seed))
    topic = TimedTopic([])
    schemas: dict[str, KnownSchema] = {}
    records = []
    for number in range(1, 5):
        for _ in range(5):
            schema.step()
        schemas[str(number)] = KnownSchema(str(number), schema.kind, schema.text())
        values = [schema.record() for _ in range(8)]
        records += [(value, schema.text()) for value in values]
        values = [b"\0" + number.to_bytes(4) + value for value in values]
        if number < 4:
            await written(values, tmp_path, topic=topic, schemas=schemas)
        else:
            topic.partitions[0].append(values)
    query = f"SELECT {', '.join(schema.names())} FROM orders ORDER BY kafka.offset"
    for mode in ("off", "auto"):
        rows, _ = await answer(query, topic, Author(sprawl_table_mode=mode), tmp_path, schemas)
        for row, (value, writer) in zip(rows, records, strict=True):
            judged = schema.judge(value, writer)
            for field, cell in zip(schema.names(), row, strict=True):
                assert is_same(cell, judged[field]), f"table {mode}, {field}: {cell!r} instead of {judged[field]!r}"


def proto(fields: str) -> str:
    return f'syntax = "proto3"; message Order {{ {fields} }}'


async def test_other_engines_find_a_widened_field_in_one_column(tmp_path: Path) -> None:
    versions = (amount("int"), [{"amount": 10}, {"amount": 20}]), (amount("double"), [{"amount": 0.5}])
    await evolved("AVRO", tmp_path, *versions)
    table = tmp_path / "topics/orders"
    assert [(row["amount"], row["kafka"]["schema"]) for row in by_pyiceberg(table)[0]] == [
        (10, "1"),
        (20, "1"),
        (0.5, "2"),
    ]


async def test_a_version_without_records_counts_already(tmp_path: Path) -> None:
    topic, schemas = await evolved("AVRO", tmp_path, (amount("int"), [{"amount": 10}]))
    renamed = avro(
        {"name": "total", "type": "long", "aliases": ["amount"]}, {"name": "unit", "type": "string", "default": "EUR"}
    )
    schemas["2"] = KnownSchema("2", "AVRO", renamed)
    for mode in ("off", "auto"):
        rows, report = await answer(
            "SELECT total, unit FROM orders", topic, Author(sprawl_table_mode=mode), tmp_path, schemas
        )
        assert (rows, report.warnings()) == ([[10, "EUR"]], [])


async def test_a_narrower_version_takes_no_digits_from_the_table_for_good(tmp_path: Path) -> None:
    wide, narrow = proto("int64 amount = 1;"), proto("int32 amount = 1;")
    topic, schemas = await evolved("PROTOBUF", tmp_path, (wide, [{"amount": 2**40 + 5}]), (narrow, [{"amount": 1}]))
    rows, report = await answer("SELECT sum(amount) FROM orders", topic, Author(), tmp_path, schemas)
    assert (rows, report.rows.rest) == ([[6]], {"amount": 1})
    schemas["3"] = KnownSchema("3", "PROTOBUF", wide)
    await written([None], tmp_path, topic=topic, schemas=schemas)
    assert sum(row["amount"] or 0 for row in by_pyiceberg(tmp_path / "topics/orders")[0]) == 2**40 + 6


MILLISECONDS = {"type": "long", "logicalType": "timestamp-millis"}


def decimal(scale: int) -> dict[str, Any]:
    return {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}


@pytest.mark.parametrize(
    ("before", "value", "after", "seen"),
    [
        ("long", 1500, MILLISECONDS, "1970-01-01 00:00:01.5+00"),
        (MILLISECONDS, 1500, "long", 1500),
        (MILLISECONDS, 1500, {"type": "long", "logicalType": "timestamp-micros"}, "1970-01-01 00:00:01.5+00"),
        (decimal(2), "12.25", decimal(4), 12.25),
        (decimal(2), "12.25", decimal(1), 12.25),
        (["int", "long"], {"int": 5}, "double", 5),
        (["int", "string"], {"int": 5}, ["string", "long"], {"string": None, "long": 5}),
    ],
)
async def test_logical_types_and_unions_keep_their_meaning(
    before: Any, value: Any, after: Any, seen: Any, tmp_path: Path
) -> None:
    topic, schemas = await evolved("AVRO", tmp_path, (amount(before), [{"amount": value}]))
    schemas["2"] = KnownSchema("2", "AVRO", amount(after))
    for mode in ("off", "auto"):
        rows, report = await answer(
            "SELECT amount FROM orders", topic, Author(sprawl_table_mode=mode), tmp_path, schemas
        )
        assert (rows, report.warnings()) == ([[seen]], [])


async def test_another_type_of_record_gets_no_defaults_of_the_newest_schema(tmp_path: Path) -> None:
    refund = avro({"name": "reason", "type": "string"}, name="Refund")
    topic, schemas = await evolved(
        "AVRO", tmp_path, (refund, [{"reason": "late"}]), (amount("int", default=9), [{"amount": 1}])
    )
    assert (await answer("SELECT sum(amount), count(reason) FROM orders", topic, Author(), tmp_path, schemas))[0] == [
        [1, 1]
    ]


async def test_a_field_that_an_incompatible_version_has_split_is_named(tmp_path: Path) -> None:
    topic, schemas = await evolved(
        "AVRO", tmp_path, (amount("string"), [{"amount": "9"}]), (amount("int"), [{"amount": 1}])
    )
    rows, report = await answer(
        "SELECT sum(amount) FROM orders", topic, Author(sprawl_table_mode="off"), tmp_path, schemas
    )
    assert rows == [[1]]
    assert (report.is_partial, report.rows.incomplete_columns) == (True, ["amount"])
    assert report.warnings()[-1].endswith("split across two columns: amount and amount_string")


async def test_a_field_that_the_last_release_has_split_is_named_and_then_joined(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The table has 10 in `amount`, and 0.5 in `amount_double`."""
    ZipFile(Path(__file__).parents[1] / "tables/table_of_f82b4e6.zip").extractall(tmp_path)
    monkeypatch.setattr("sprawl.features.sql.topic_reading._FILE", "none://")  # the table was written at another path
    topic = TimedTopic([])
    topic.partitions[0].append([b"{}"] * 2)  # the table has them
    schemas = {"2": KnownSchema("2", "AVRO", amount("double"))}
    query = "SELECT sum(amount) FROM orders"
    _, report = await answer(query, topic, Author(), tmp_path, schemas)
    assert report.rows.split == [["amount", "amount_double"]]
    topic.partitions[0].append([framed("AVRO", amount("double"), {"amount": 2}, 2)])
    for _ in ("before the commit", "after it"):
        rows, report = await answer(query, topic, Author(), tmp_path, schemas)
        assert (rows, report.warnings()) == ([[12.5]], [])
        await written([None], tmp_path, topic=topic, schemas=schemas)
