"""A column of JSON has one type, from all values that are read: in any order, and in topics and tables alike."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sprawl.features.sql.conversation import QueryError
from sprawl.features.sql.topic_report import QueriedTopic
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.rows import lines
from tests.features.tables.writing import written


async def agreed(
    query: str, some: list[Any], others: list[Any], lake: Path, columns: str = ""
) -> tuple[Any, QueriedTopic]:
    """Returns the answer that all orders give: of the topic, of files with newer records, and of files alone."""
    answers = []
    for order, (first, then) in enumerate(((some, others), (others, some))):
        place = lake / str(order)
        topic = TimedTopic([])
        await written(lines(*({"a": value} for value in first)), place, topic=topic, columns=columns)
        topic.partitions[0].append(lines(*({"a": value} for value in then)))
        for mode in ("off", "auto"):
            author = Author(sprawl_table_mode=mode, sprawl_table_columns=columns)
            answers.append(await answer(query, topic, author, place, records=100_000))
        await written([None], place, topic=topic, columns=columns)
        answers.append(await answer(query, topic, author, place))
    assert [(rows, report.warnings()) for rows, report in answers] == [(answers[0][0], answers[0][1].warnings())] * 6
    return answers[0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("some", "others", "expression", "expected", "warning"),
    [
        (list(range(1, 1501)), ["", ""], "max(a)", 1500, "are in `rest`: a (2)"),
        (list(range(1, 1501)), ["n/a"] * 12, "max(a)", 1500, "are in `rest`: a (12)"),
        (
            list(range(1, 301)),
            ["n/a"] * 12,
            "max(TRY_CAST(a AS INT))",
            300,
            "are strings, and sort as strings without TRY_CAST: a (300)",
        ),
        ([9, 100], ["250"], "max(a)", 250, None),
        ([[]], [[9, 100]], "max(list_max(a))", 100, None),
        ([{}, {"n": None}, {"n": None}], [7], "max(a)", 7, None),
        ([2**53 + 1], [0.5], "max(a)", str(2**53 + 1), None),
        ([{"n": 1}, {"n": 2}], ["unknown"], "sum(a.n)", 3, "are in `rest`: a (1)"),
        ([[{"n": 9}], [{"n": 10}]], [[{"n": ""}]], "max(a[1].n)", 10, "are in `rest`: a (1)"),
    ],
    ids=[
        "empty texts",
        "few texts",
        "many texts",
        "quoted",
        "empty lists",
        "empty objects",
        "long",
        "objects",
        "in lists",
    ],
)
async def test_the_type_does_not_depend_on_the_order(
    some: list[Any], others: list[Any], expression: str, expected: Any, warning: str | None, tmp_path: Path
) -> None:
    rows, report = await agreed(f"SELECT {expression}, any_value(typeof(a)) FROM orders", some, others, tmp_path)
    assert rows[0][0] == expected
    assert warning in report.warnings()[-1] if warning else not report.warnings()
    assert report.is_partial == bool(report.rows.rest)


@pytest.mark.long
async def test_times_have_the_unit_of_most_in_their_column(tmp_path: Path) -> None:
    query = "SELECT list(year(a) ORDER BY a) FILTER (a IS NOT NULL) FROM orders"
    rows, report = await agreed(query, [631152000000, 44582400000, -31536000000], [86400000], tmp_path, "a timestamptz")
    assert rows == [[[1969, 1970, 1971, 1990]]]
    assert report.warnings() == ["some timestamps seem to use a different unit than the rest of their column: a (1)"]


async def test_numbers_of_older_rows_become_times_in_their_own_unit(tmp_path: Path) -> None:
    topic, _ = await written(lines({"made": 1769853600}), tmp_path)
    await written([None], tmp_path, topic=topic, columns="made timestamptz")
    assert max(row["made"].year for row in by_pyiceberg(tmp_path / "topics/orders")[0] if row["made"]) == 2026


@pytest.mark.parametrize("mode", ["off", "auto"])
async def test_a_field_that_was_null_each_time_is_a_column(mode: str, tmp_path: Path) -> None:
    topic = TimedTopic([])
    await written(lines({"error": None, "who": {"id": 1, "name": None}}), tmp_path, topic=topic)
    query = "SELECT count(error), sum(error), max(who.name LIKE 'A%') FROM orders"
    assert (await answer(query, topic, Author(sprawl_table_mode=mode), tmp_path))[0] == [[0, None, None]]


@pytest.mark.parametrize("condition", ["kafka.timestamp > now() - INTERVAL 1 HOUR", "kafka.key = 'nobody'"])
async def test_a_query_that_finds_no_records_has_the_columns_of_the_others(condition: str, tmp_path: Path) -> None:
    topic = TimedTopic([1000, 2000])
    author = Author(sprawl_table_mode="off")
    rows, report = await answer(f"SELECT sum(time), count(*) FROM orders WHERE {condition}", topic, author, tmp_path)
    assert (rows, report.records, report.warnings()) == ([[None, 0]], 0, [])
    with pytest.raises(QueryError, match='"tyme" not found'):
        await answer(f"SELECT tyme FROM orders WHERE {condition}", topic, author, tmp_path)


async def test_files_that_cannot_get_new_columns_in_time_are_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.features.sql.query_process.record_bytes", lambda _: 1000)
    topic = TimedTopic([])
    await written(lines({"a": 1, "b": "n/a"}), tmp_path, topic=topic)
    topic.partitions[0].append([json.dumps({"a": 0.5}).encode()])
    rows, report = await answer("SELECT sum(a) FROM orders", topic, Author(), tmp_path)
    assert (rows, report.left_out) == ([[1.5]], 0)
    topic.partitions[0].append(lines({"b": 1}, {"b": 2}))
    rows, report = await answer("SELECT sum(b) FROM orders", topic, Author(), tmp_path)
    assert (rows, report.table_rows, report.left_out) == ([[3]], 0, 1)
