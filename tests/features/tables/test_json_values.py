"""Columns of JSON values: usual ones are read at once, unusual ones one by one, with the same result."""

from __future__ import annotations

import json
from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest

from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.schema import extended, parse_type
from sprawl.features.tables.converter.values import FEW_VALUES, ValueColumns
from sprawl.features.tables.table_columns import NEW_TABLE, TableSchema


def rows(*batches: list[bytes | None], first: TableSchema = NEW_TABLE) -> list[dict[str, Any]]:
    """Returns the columns of the last batch that have a value. Few values and many must have the same."""
    answers = []
    for times in (1, FEW_VALUES + 1):
        columns, schema = ValueColumns(TableMode.AUTO, has_registry=False), first
        for each in batches:
            found = columns.convert(RecordColumns(values=each * times), schema)
            schema = found.schema
        rows = found.rows.to_pylist()
        answers.append([{name: value for name, value in (row or {}).items() if value is not None} for row in rows])
    few, many = answers
    assert many == few * (FEW_VALUES + 1)
    return few


@pytest.mark.parametrize(
    ("first", "then", "expected"),
    [
        ({"a": 5}, {"a": 5.5}, {"a": 5.5}),
        ({"a": 5.5}, {"a": 5}, {"a": 5.0}),
        ({"a": 5.5}, {"a": 2**53 + 1}, {"a": 2.0**53, "rest": {"a": 2**53 + 1}}),
        ({"a": 5}, {"a": "5"}, {"a": 5}),
        ({"a": 5}, {"a": "05"}, {"rest": {"a": "05"}}),
        ({"a": 5}, {"a": 1 << 70}, {"a": Decimal(1 << 70)}),
        ({"a": [1]}, {"a": [1.5]}, {"a": [1.5]}),
        ({"a": {"b": 1}}, {"a": {"b": 1.5}}, {"a": {"b": 1.5}}),
        ({"a": {}}, {"a": {"b": 1}}, {"a": {"b": 1}}),
        (
            {"a": 1},
            {"a": 1, "b": [], "c": {}, "d": [{}], "e": [[]]},
            {"a": 1, "b": [], "c": "{}", "d": ["{}"], "e": [[]]},
        ),
        ({"a": {}, "b": {"c": None}}, {"a": {}, "b": {"c": None}}, {"a": "{}", "b": "{}"}),
        ({"a": True}, {"a": 1}, {"rest": {"a": 1}}),
        ({"a": None}, {"a": {"b": 1}}, {"a": {"b": 1}}),
        ({"a": []}, {"a": [1, 2]}, {"a": [1, 2]}),
        ({"a": [1]}, {"a": [1, "x"]}, {"rest": {"a": [1, "x"]}}),
        ({"a": [1, "x"]}, {"a": [2]}, {"a": "[2]"}),
        ({"a": {"b": 1}}, {"a": {"b": "x", "c": 2}}, {"a": {"b": None, "c": 2}, "rest": {"a": {"b": "x"}}}),
        ({"a": 1}, {"A": 2}, {"rest": {"A": 2}}),
        ({"adi": 1}, {"adı": 2, "ADİ": 3}, {"rest": {"adı": 2, "ADİ": 3}}),
        ({"x": 1}, {"a": {"b": 1, "B": 2}}, {"a": {"b": 1}, "rest": {"a": {"B": 2}}}),
        ({"x": 1}, {"a": {"b": 1, "b\0c": 2}}, {"a": {"b": 1}, "rest": {"a": {"b\0c": 2}}}),
        ({"x": 1}, {"a": [{"b": 1, "B": 2}]}, {"rest": {"a": [{"b": 1, "B": 2}]}}),
        ({"a": [{"b": 1}]}, {"a": [{"b": 2, "c": None}, {"b": 3}]}, {"a": [{"b": 2}, {"b": 3}]}),
        ({"a": [{"b": 1}]}, {"a": [{"b": 2, "c": [{"d": None}]}]}, {"a": [{"b": 2}]}),
        ({"a": {"b": 1}}, {"a.b": 2}, {"rest": {"a.b": 2}}),
        ({"a": 1}, {"kafka": 1, "kafka_": 2, "rest": 3}, {"kafka_": 1, "kafka__": 2, "rest_": 3}),
        ({"a": 1}, {"d": {"d": {"d": {"d": {"d": 1}}}}}, {"d": {"d": {"d": {"d": '{"d":1}'}}}}),
        ({"a": "x"}, {"a": "\ud800"}, {"rest": {"a": "\ud800"}}),
    ],
)
def test_a_value_is_in_its_column_or_in_rest(first: Any, then: Any, expected: dict[str, Any]) -> None:
    (found,) = rows([json.dumps(first).encode()], [json.dumps(then).encode()])
    if "rest" in expected:
        found["rest"] = json.loads(found["rest"])
    assert found == expected


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        ("decimal(10,2)", "12.1", Decimal("12.10")),
        ("decimal(10,2)", "2147483648", None),
        ("decimal(30,10)", "1234567890.1234567891", Decimal("1234567890.1234567891")),
        ("decimal(38,10)", "-1234567890123456789012345678", Decimal("-1234567890123456789012345678")),
        ("date", "19724", date(2024, 1, 2)),
        ("date", "-1", date(1969, 12, 31)),
        ("date", "20240102", None),
        ("timestamp", '"2024-01-02T03:04:05+02:00"', datetime.fromisoformat("2024-01-02T01:04:05")),
    ],
)
def test_chosen_types_have_the_whole_value_or_none(kind: str, value: str, expected: Any) -> None:
    chosen = extended(NEW_TABLE, pa.struct([("a", parse_type(kind))]), siblings=False)
    (found,) = rows([b'{"a": %s}' % value.encode()], first=chosen)
    assert found == ({"rest": f'{{"a":{value}}}'} if expected is None else {"a": expected})


@pytest.mark.parametrize(
    ("first", "value", "column"),
    [("true", "0.12345678901234567890", "rest"), ("1.5", "1e400", "rest"), ('[1,"x"]', "[1.10]", "a")],
)
def test_numbers_in_text_are_those_of_the_record(first: str, value: str, column: str) -> None:
    (found,) = rows([b'{"a":%s}' % first.encode()], [b'{"a":%s}' % value.encode()])
    assert found == {column: f'{{"a":{value}}}' if column == "rest" else value}


def test_values_cannot_shift_other_rows() -> None:
    """Each would be valid in the middle of a text with one document per line."""
    usual = b'{"a": 1}'
    odd = [b'{"a":2}\n{"a":3}', b"", b'{"a":4}}\n{"v":{"a":5}', b'"x', b'y"', b'{"a":6},"v":{"a":7}', b'{"a":"\xff"}']
    found = rows([usual], [usual, *odd, usual])
    assert found == [{"a": 1}, *[{} for _ in odd], {"a": 1}]


def test_few_unusual_values_are_found_among_usual_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    usual, odd = b'{"a":1}', {700: b'{"a":"x"}', 701: b"no JSON", 1999: b'{"a":1.5}'}
    values = [odd.get(at, usual) for at in range(2000)]
    columns, one_by_one, read = ValueColumns(TableMode.AUTO, has_registry=False), ValueColumns._convert_each, []

    def recorded(self: ValueColumns, records: RecordColumns, schema: TableSchema) -> Any:
        read.append(len(records))
        return one_by_one(self, records, schema)

    monkeypatch.setattr(ValueColumns, "_convert_each", recorded)
    first = columns.convert(RecordColumns(values=values), NEW_TABLE)
    again = columns.convert(RecordColumns(values=values), first.schema)
    assert read[0] == 2000 and read[1:] == [2]
    assert again.rows.equals(first.rows)
    assert again.plain == first.plain == {701: b"no JSON"}
    news = columns.convert(RecordColumns(values=[*values, b'{"a":1,"b":1}', b'{"a":1,"b":1.5}']), first.schema)
    assert [row["b"] for row in news.rows.to_pylist()[-2:]] == [1.0, 1.5], "the type of a column fits all its values"


def test_pretty_printed_and_plain_values_are_read_together() -> None:
    assert rows([b'{\n "a": 1\n}', b'{"a":2}', None]) == [{"a": 1}, {"a": 2}, {}]


def test_a_table_has_at_most_500_columns() -> None:
    columns = ValueColumns(TableMode.JSON, has_registry=False)
    schema: TableSchema = NEW_TABLE
    for start in range(0, 1000, 100):
        found = columns.convert(
            RecordColumns(values=[json.dumps({f"f{at}": at for at in range(start, start + 100)}).encode()]), schema
        )
        schema = found.schema
    assert len(schema.columns) < 500
    (row,) = found.rows.to_pylist()
    assert json.loads(row["rest"])["f999"] == 999


@pytest.mark.long
@pytest.mark.parametrize("value", ["1", "null"])
def test_thousands_of_different_names_do_not_get_a_column_each(value: str) -> None:
    records = RecordColumns(values=[b'{"f%d":%s}' % (at, value.encode()) for at in range(3000)])
    columns = ValueColumns(TableMode.JSON, has_registry=False)
    before = pa.default_memory_pool().total_bytes_allocated()
    columns.convert(records, columns.convert(records, NEW_TABLE).schema)
    allocated = pa.default_memory_pool().total_bytes_allocated() - before
    assert allocated < 3000 * 3000 * 8, "a column for each name takes 8 bytes for each record"
