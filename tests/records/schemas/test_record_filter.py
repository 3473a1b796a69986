"""Filters find records by fields, headers and places, and say what is wrong with them."""

from __future__ import annotations

import json
from datetime import timedelta, timezone
from typing import Any

import pytest

from sprawl.records.schemas.exact_json import exact_number
from sprawl.records.schemas.record_filter import FilterError, RecordFilter

VALUE = """{"customer": "Ada", "total": 120.50, "paid": true, "id": 12345678901234567890, "sum": "99.90", "none": null,
  "a b": {"0": "x"},
  "items": [{"article": "A-1", "count": 2}, {"article": "B-7", "count": 1}], "tags": ["new", "eu"]}"""


class Fields:
    def field(self, name: str) -> Any:
        return {
            "key": "c-17",
            "value": json.loads(VALUE, parse_float=exact_number),
            "headers": {"source": "shop", "x-id": "7"},
            "partition": 3,
            "offset": 1000,
            "timestamp": 1_769_860_800_000,  # 2026-01-31T12:00Z
        }[name]


@pytest.mark.parametrize(
    "text",
    [
        'value.customer == "Ada" && value.total > 100',
        "value.customer = 'Ada' and not value.total > 200",
        "value.customer = 'Ada' AND NOT (value.total > 200 OR value.AND == 1)",
        "value.total == 120.5 && value.total >= 120.50 && value.total <= 1.205e2",
        "value.id == 12345678901234567890 && value.id != 12345678901234567891",
        'value.sum > 99.8 && value.sum < 100 && value.sum == 99.9 && value.id == "12345678901234567890"',
        'value.items[1].article == "B-7" && value.items.article == "A-1" && value.items.count > 1',
        'value.items.article != "C" && !(value.items.article != "A-1")',
        'value.tags contains "EU" && value.tags contains "eu" && value contains "b-7" && key contains "C-1"',
        "value.paid && value.paid == true && !value.none && value.none == null && value.missing.more == null",
        'headers.source == "shop" && headers["x-id"] == 7 && partition == 3 && offset >= 1000',
        'timestamp >= "2026-01-31T12:00Z" && timestamp < "2026-01-31T12:00:01Z"',
        'value["a b"]["0"] == "x" && value["a b"].0 == "x"',
        'value.customer == "Eve" || value.customer < "B"',
        '"Ada" == value.customer && 100 < value.total',
    ],
)
def test_a_filter_finds_a_record(text: str) -> None:
    wanted = RecordFilter.parse(text)
    assert wanted.matches(Fields())
    assert wanted.needle in VALUE.encode()
    assert not RecordFilter.parse(f"!({text})").matches(Fields())


@pytest.mark.parametrize(
    "text",
    [
        'value.customer == "ada"',
        "value.paid == 1",
        "value.customer > 5",
        'value.total contains "x"',
        'value.none contains "null"',
        "value.items == null",
        "value.missing",
        'value.customer == "Ada" && value.total > 100 && partition == 4',
    ],
)
def test_a_filter_leaves_a_record_out(text: str) -> None:
    assert not RecordFilter.parse(text).matches(Fields())


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "not complete: a field or a value is missing before its end"),
        ("value.customer ==", "a field or a value is missing before its end"),
        ('customer == "ada"', 'write value\\.customer, or "customer" for a string, not customer \\(character 1\\)'),
        ("value.customer == ada", 'or "ada" for a string, not ada \\(character 19\\)'),
        ('value.a == "x" value.b', r"&& or \|\| is missing before value \(character 16\)"),
        ('value.a == "x', 'the quote is not closed: "x'),
        ('value.a like "x"', r"the comparisons are ==, .*, contains, not like \(character 9\)"),
        ("timestamp > 2026-01-31", "strings and times need quotes"),
        ("(value.a", r"\) is missing before its end"),
        ("value.", "the name of a field is missing before its end"),
        ("value[x]", 'expected \\[0\\] or \\["name"\\], not x'),
        ('timestamp > "soon"', '"soon" is not a time: write it as 2026-01-31T12:00'),
        ("5", "a comparison such as == is missing before its end"),
        ("value ; 5", r"unexpected ; 5"),
        ("!" * 50 + "value", "more than 30 parentheses"),
        ("value" * 1000, "5,000 characters, but the limit is 2,000"),
    ],
)
def test_a_wrong_filter_is_explained(text: str, problem: str) -> None:
    with pytest.raises(FilterError, match=problem):
        RecordFilter.parse(text)


def test_a_needle_is_part_of_each_match() -> None:
    assert RecordFilter.parse('value.a == "Ada" && value.b == "Lovelace" && value.c > 5').needle == b"Lovelace"
    for text in ('value.a == "Ada" || value.b == 1', '!(value.a == "Ada")', 'value.a == "17"', 'key == "Ada"'):
        assert RecordFilter.parse(text).needle == b""


def test_a_value_that_is_nested_too_deeply_does_not_fit() -> None:
    class Nested:
        def field(self, name: str) -> Any:
            found: Any = exact_number("1.10")
            for _ in range(2000):
                found = [found]
            return found

    for text in ("value.a == 1", 'value contains "1.10"'):
        assert not RecordFilter.parse(text).matches(Nested())


def test_two_long_lists_are_not_compared_value_by_value() -> None:
    class Lists:
        def field(self, name: str) -> Any:
            return {
                "some": [{"x": at} for at in range(20_000)],
                "others": [{"x": -at} for at in range(1, 20_000)],
                "y": 19_999,
            }

    def matches(text: str) -> bool:
        return RecordFilter.parse(text).matches(Lists())

    assert not matches("value.some.x == value.others.x")
    assert not matches("value.some.x != value.others.x")
    assert matches("value.some.x == value.y")
    assert matches("value.y == value.some.x")


@pytest.mark.parametrize(
    ("text", "matches"),
    [
        ('value.amount > "100"', False),
        ('value.amount == "99.5"', True),
        ('value.zip == "1067"', False),
        ('timestamp == "1970-01-01T02:00"', True),
    ],
)
def test_decimals_compare_by_value_and_times_are_in_the_given_zone(text: str, matches: bool) -> None:
    class Order:
        def field(self, name: str) -> Any:
            return {"amount": "99.50", "zip": "01067"} if name == "value" else 0

    assert RecordFilter.parse(text, timezone(timedelta(hours=2))).matches(Order()) is matches
