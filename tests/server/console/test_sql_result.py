"""The console shows and saves the rows of a query as they are."""

from __future__ import annotations

from typing import Any

import pytest

from tests.server.console.scripts import computed

pytestmark = pytest.mark.needs("node")


def answer(types: dict[str, str], *rows: list[Any]) -> dict[str, Any]:
    return {"columns": [{"name": name, "type": kind} for name, kind in types.items()], "rows": rows}


@pytest.mark.parametrize(
    ("value", "kind", "text"),
    [
        (1234567890123457, "BIGINT", "1234567890123457"),
        (12345678901234.56, "DOUBLE", "12345678901234.56"),
        (0.1 + 0.2, "DOUBLE", "0.3"),
        (71188.6500000001, "DOUBLE", "71188.65"),
        (3.141592653589793, "DOUBLE", "3.141592653589793"),
    ],
)
def test_numbers_keep_their_digits(value: float, kind: str, text: str) -> None:
    assert computed("shownText(...value)", [value, kind]) == text
    assert computed("csvOf(value)", answer({"n": kind}, [value]))[-1] == f'"{text}"\r\n'


def test_long_numbers_and_decimals_sort_by_value() -> None:
    ordered = [None, "-12.50", "-3", 7, "7.25", "7.5", "1234567890123456788", "1234567890123456789"]
    assert computed("compared && value.toSorted(module.compared)", ordered[::-1], "table.mjs") == ordered


def test_a_numeric_first_column_labels_the_bars() -> None:
    rows = answer({"status": "INTEGER", "count": "BIGINT", "total": "DOUBLE"}, [200, 5, 1.5], [404, 1, 2.5])
    assert computed("chartOf(value)", rows) == {"time": -1, "labels": [0], "numbers": [1, 2]}


def test_only_formulas_get_an_apostrophe_in_a_file() -> None:
    rows = answer({"day": "DATE", "id": "UBIGINT", "note": "VARCHAR"}, ["2026-12-26", str(2**64 - 1), "=1+1"])
    assert computed("csvOf(value)", rows)[-1] == f'"2026-12-26","{2**64 - 1}","\'=1+1"\r\n'


@pytest.mark.parametrize(("kind", "first", "second"), [("VARCHAR", "tea", "coffee"), ("INTEGER", 200, 404)])
def test_each_category_has_its_own_line_over_time(kind: str, first: Any, second: Any) -> None:
    types = {"what": kind, "day": "DATE", "count": "BIGINT"}
    rows = answer(types, [first, "2026-01-02", 2], [second, "2026-01-01", 50], [first, "2026-01-01", 1])
    lines = computed("linesOverTime(value, module.chartOf(value))", rows)["series"]
    assert [(line["label"], line["values"]) for line in lines] == [(str(second), [50, None]), (str(first), [1, 2])]


def test_the_editor_colours_no_keyword_in_texts_comments_or_fields() -> None:
    tokens = computed("tokensOf(value)", "SELECT sum(kafka.offset), 'from' -- from", "sql_tokens.mjs")
    coloured = [token for token in tokens if token[0]]
    assert coloured == [["keyword", "SELECT"], ["call", "sum"], ["string", "'from'"], ["comment", "-- from"]]


def test_file_of_a_sample_is_labeled() -> None:
    rows = {**answer({"n": "BIGINT"}, [7]), "topics": [{"sample": True}]}
    assert computed("csvOf(module.labeled(value))", rows)[1:] == ['"n","_coverage"\r\n', '"7","sample"\r\n']
