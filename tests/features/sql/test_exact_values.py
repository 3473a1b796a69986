"""Numbers stay numbers with all their digits, or the answer says so. Common fields have columns."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest

from sprawl.features.tables.conversion import KnownSchema
from tests.features.sql.authoring import Author, amount, answer, avro, evolved
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.rows import framed, lines
from tests.features.tables.writing import written

PROTO = """syntax = "proto3"; import "confluent/type/decimal.proto";
message Order { confluent.type.Decimal amount = 1; }"""
PRICES = ("9.50", "25", "100")


def decimal(precision: int, scale: int) -> dict[str, Any]:
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


async def answers(query: str, topic: TimedTopic, lake: Path, schemas: Any = None, columns: str = "") -> Any:
    """Returns the rows and warnings on which the topic, its table, and the table after its next commit agree."""
    results = []
    for mode in ("off", "auto", "auto"):
        author = Author(sprawl_table_mode=mode, sprawl_table_columns=columns)
        rows, report = await answer(query, topic, author, lake, schemas, records=100_000)
        results.append((rows, report.warnings()))
        if len(results) == 2:
            await written([None], lake, topic=topic, schemas=schemas, columns=columns)
    assert results == [results[0]] * 3
    return results[0]


@pytest.mark.parametrize(
    ("kind", "schema", "values"),
    [
        ("AVRO", amount(decimal(64, 2)), PRICES),
        ("AVRO", amount(["null", decimal(65, 30)]), PRICES),
        ("PROTOBUF", PROTO, [{"value": price, "scale": len(price.partition(".")[2])} for price in PRICES]),
    ],
)
async def test_decimals_of_connect_are_numbers(kind: str, schema: str, values: Any, tmp_path: Path) -> None:
    topic, schemas = await evolved(kind, tmp_path, (schema, [{"amount": value} for value in values]))
    assert await answers("SELECT max(amount), sum(amount) FROM orders", topic, tmp_path, schemas) == (
        [[100, 134.5]],
        [],
    )


async def test_a_decimal_with_more_digits_than_a_column_is_in_rest(tmp_path: Path) -> None:
    values = [{"amount": "1" + "0" * 40}, {"amount": "0." + "0" * 20 + "1"}]
    topic, schemas = await evolved("AVRO", tmp_path, (amount(decimal(90, 21)), values))
    rows, warnings = await answers("SELECT rest FROM orders WHERE rest NOTNULL ORDER BY 1", topic, tmp_path, schemas)
    assert [float(json.loads(rest)["amount"]) for (rest,) in rows] == [1e-21, 1e40]
    assert warnings == ["values that fit no column are in `rest`: amount (2)"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "value", "column", "expression", "expected"),
    [
        ("string", "1.25", "amount decimal(10,2)", "amount + 1", 2.25),
        (decimal(64, 2), "1.25", "amount double", "amount + 1", 2.25),
        ("long", 1_772_355_600_000, "amount timestamptz", "year(amount)", 2026),
        ("int", 7, "amount string", "amount || '!'", "7!"),
        (
            json.loads(avro({"name": "net", "type": "string"}, name="Sum")),
            {"net": "2"},
            "amount.net int",
            "amount.net",
            2,
        ),
        ({"type": "map", "values": "int"}, {"net": 2}, "amount json", "amount", '{"net":2}'),
    ],
)
async def test_a_chosen_type_holds_the_values_of_a_schema(
    kind: Any, value: Any, column: str, expression: str, expected: Any, tmp_path: Path
) -> None:
    topic, schemas = await evolved("AVRO", tmp_path, (amount(kind), [{"amount": value}]))
    topic.partitions[0].append([framed("AVRO", amount(kind), {"amount": value})])
    query = f"SELECT {expression} FROM orders WHERE NOT kafka.tombstone"
    assert await answers(query, topic, tmp_path, schemas, column) == ([[expected]] * 2, [])


async def test_rows_keep_their_values_when_a_chosen_type_is_taken_back(tmp_path: Path) -> None:
    topic, schemas = TimedTopic([]), {"1": KnownSchema("1", "AVRO", amount("string"))}
    values = [framed("AVRO", amount("string"), {"amount": "1.25"})]
    await written(values, tmp_path, topic=topic, schemas=schemas, columns="amount decimal(10,2)")
    newer = avro({"name": "amount", "type": "string"}, {"name": "pieces", "type": "int", "default": 1})
    schemas["2"] = KnownSchema("2", "AVRO", newer)
    await written(values, tmp_path, topic=topic, schemas=schemas)
    rows, _ = by_pyiceberg(tmp_path / "topics" / "orders")
    assert [(row.get("amount_string") or row["amount"], row["pieces"]) for row in rows] == [("1.25", 1)] * 2


OLD_SCHEMA = avro(
    {"name": "amount", "type": decimal(64, 2)},
    {"name": "tax", "type": "string"},
    {"name": "parts", "type": {"type": "array", "items": json.loads(amount(decimal(64, 2))) | {"name": "Part"}}},
)
OLD_VALUES = [{"amount": price, "tax": price, "parts": [{"amount": price}]} for price in PRICES]
OLD_COLUMNS = "tax decimal(10,2)"


async def test_a_table_of_0_2_0_gets_its_decimals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That release wrote `OLD_VALUES` with `OLD_COLUMNS`: `amount` is text, and `tax` is in `tax_string`."""
    ZipFile(Path(__file__).parents[1] / "tables" / "table_of_c6626e3.zip").extractall(tmp_path)
    monkeypatch.setattr("sprawl.features.sql.topic_reading._FILE", "none://")  # the table was written at another path
    topic = TimedTopic([])
    topic.partitions[0].append([framed("AVRO", OLD_SCHEMA, value) for value in (*OLD_VALUES, OLD_VALUES[0])])
    query = "SELECT max(amount), sum(tax), max(parts[1].amount), count(amount) FROM orders"
    schemas = {"1": KnownSchema("1", "AVRO", OLD_SCHEMA)}
    assert await answers(query, topic, tmp_path, schemas, OLD_COLUMNS) == ([[100, 144, 100, 4]], [])


@pytest.mark.long
@pytest.mark.parametrize("usual", [1, 3000], ids=["one by one", "together"])
async def test_a_fraction_that_a_double_rounds_is_in_rest_too(usual: int, tmp_path: Path) -> None:
    topic = TimedTopic([])
    doubles = [b'{"a": 0.30000000000000004, "b": [0.10000000000000001, 1.5000000000000000000]}'] * usual
    await written(doubles, tmp_path, topic=topic)
    topic.partitions[0].append([*doubles, b'{"a": 1.000000000000000001, "b": [0.5, 90071992547409.931]}'])
    query = "SELECT a, b[1], rest FROM orders WHERE rest NOTNULL"
    rows, warnings = await answers(query, topic, tmp_path)
    assert rows == [[1, 0.5, '{"a":1.000000000000000001,"b":[0.5,90071992547409.931]}']]
    assert warnings == ["values that fit no column are in `rest`: a (1), b (1)"]
    query = "SELECT max(a)::TEXT FROM orders"
    assert (await answers(query, topic, tmp_path, columns="a decimal(38,18)"))[0] == [["1.000000000000000001"]]


def wide(count: int) -> dict[str, int]:
    return {f"f{number}": number for number in range(count)}


@pytest.mark.long
@pytest.mark.parametrize(
    "first", [{"details": wide(500)}, wide(3000), {"sender": wide(600)}, {"items": [wide(600)] * 60}], ids=range(4)
)
async def test_one_wide_record_does_not_keep_the_columns_from_common_fields(first: Any, tmp_path: Path) -> None:
    topic = TimedTopic([])
    common = {"sender": {"login": "ada"}, "lines": [{"pieces": 2}]}
    await written(lines(first, common), tmp_path, topic=topic)
    topic.partitions[0].append(lines(*[common] * 49))
    query = "SELECT count(sender.login), sum(lines[1].pieces), count(rest) FROM orders"
    for mode in ("off", "auto"):
        assert (await answer(query, topic, Author(sprawl_table_mode=mode), tmp_path))[0] == [[50, 100, 1]]
    await written([None], tmp_path, topic=topic)
    rows, _ = by_pyiceberg(tmp_path / "topics" / "orders")
    assert sum((row["sender"] or {}).get("login") == "ada" for row in rows) == 50
    [row] = [row for row in rows if row["kafka"]["offset"] == 0]
    assert all(f"f{number}" in str(row) for number in (0, 250, 499)), "the wide record keeps its values"
