"""Columns get other types if the numbers of a field need them, whatever came first."""

from __future__ import annotations

import json
from decimal import Decimal
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest
from pyiceberg.table import StaticTable

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.iceberg.table_metadata import FITTED, REST_COUNTS
from sprawl.features.tables.iceberg.table_store import TableDirectory
from tests import unguarded
from tests.features.tables.readers import by_duckdb, by_pyiceberg, duck
from tests.features.tables.rows import lines
from tests.features.tables.writing import written
from tools.simulate.tables import SimulatedTopic, rows_of


async def test_a_sum_is_right_if_whole_numbers_came_first(tmp_path: Path) -> None:
    topic, _ = await written(lines({"price": 12}), tmp_path)
    topic, _ = await written(lines({"price": 12.5}, {"price": 0.99}), tmp_path, topic=topic)
    await written(lines({"price": 3}), tmp_path, topic=topic)
    table = tmp_path / "topics/orders"
    assert by_duckdb(table, "SELECT sum(price) AS sum FROM this") == [{"sum": pytest.approx(28.49)}]
    rows, _ = by_pyiceberg(table)
    assert [row["price"] for row in rows] == [12.0, 12.5, 0.99, 3.0]
    assert "rest" not in rows[0]


async def test_older_snapshots_keep_their_columns(tmp_path: Path) -> None:
    topic, _ = await written(lines({"price": 12}), tmp_path)
    await written(lines({"price": 12.5}), tmp_path, topic=topic)
    place = tmp_path / "topics/orders/metadata"
    version = (place / "version-hint.text").read_text()
    table = StaticTable.from_metadata(str(place / f"v{version}.metadata.json"))
    first = table.snapshots()[0].snapshot_id
    assert table.scan(snapshot_id=first).to_arrow()["price"].to_pylist() == [12]
    scan = f"iceberg_scan('{tmp_path / 'topics/orders'}', snapshot_from_id => {first})"
    assert duck().execute(f"SELECT price FROM {scan}").fetchall() == [(12,)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "then", "expected"),
    [
        ([2**53 + 1, 1], [0.5], [Decimal(2**53 + 1), 1, Decimal("0.5")]),
        ([1], [2**64 - 1], [1, Decimal(2**64 - 1)]),
        ([[1], []], [[1.5]], [[1.0], [], [1.5]]),
        ([{"n": [{"m": 1}]}], [{"n": [{"m": 1.5}]}], [{"n": [{"m": 1.0}]}, {"n": [{"m": 1.5}]}]),
        ([[], None], [[1]], [[], None, [1]]),
        ([{}, None], [{"n": 1}], [{"n": None}, None, {"n": 1}]),
        ([{}], ["text"], ["{}", "text"]),
        ([[]], ["text"], ["[]", "text"]),
        ([[], {}], [[], {"n": 1}], [None, None, None, {"n": 1}]),
        ([5, 1.5, True], ["A7"] * 11, ["5", "1.5", "true", *["A7"] * 11]),
        (["A7"], [5, 1.5, False], ["A7", "5", "1.5", "false"]),
        ([5, "A7"], [1.5, "B"], ["5", "A7", "1.5", "B"]),
        ([5, "A7"], [1.5], [5.0, None, 1.5]),
        (["n/a"], [{"n": 1}, {"n": 2}], [None, {"n": 1}, {"n": 2}]),
        ([True], [1, 2], [None, 1, 2]),
        ([1], [True, False], [None, True, False]),
        ([[1], []], [[1, "x"]] * 11, ["[1]", "[]", *['[1,"x"]'] * 11]),
    ],
)
async def test_all_values_of_a_field_are_in_one_column(
    first: list[Any], then: list[Any], expected: list[Any], tmp_path: Path
) -> None:
    topic, _ = await written(lines(*({"a": each} for each in first)), tmp_path)
    await written(lines(*({"a": each} for each in then)), tmp_path, topic=topic)
    assert [row["a"] for row in by_duckdb(tmp_path / "topics/orders")] == expected
    assert [row["a"] for row in by_pyiceberg(tmp_path / "topics/orders")[0]] == expected


async def test_a_few_texts_among_numbers_change_no_sum(tmp_path: Path) -> None:
    """One bad record among many must not take a dashboard its column."""
    topic, _ = await written(lines(*[{"price": 1}] * 200), tmp_path)
    await written(lines({"price": "n/a"}, {"price": 2.5}), tmp_path, topic=topic)
    query = "SELECT sum(price) AS sum, any_value(rest) AS rest FROM this"
    assert by_duckdb(tmp_path / "topics/orders", query) == [{"sum": 202.5, "rest": '{"price":"n/a"}'}]


async def test_a_type_that_is_chosen_later_counts_for_all_rows(tmp_path: Path) -> None:
    topic, _ = await written(lines({"made": "2026-01-31T10:00:00Z", "who": {"id": 7}}, {"made": "soon"}), tmp_path)
    await written(lines({"made": 1769853600}), tmp_path, topic=topic, columns="made timestamptz, who.id string")
    rows = by_duckdb(tmp_path / "topics/orders", "SELECT epoch(made) AS made, who.id, rest FROM this ORDER BY kafka")
    assert rows == [
        {"made": 1769853600, "id": "7", "rest": None},
        {"made": None, "id": None, "rest": '{"made":"soon"}'},
        {"made": 1769853600, "id": None, "rest": None},
    ]


async def test_an_object_can_become_text(tmp_path: Path) -> None:
    topic, _ = await written(lines({"who": {"name": "Ann", "age": 7}}, {"who": {"name": "Bob"}}, {"n": 1}), tmp_path)
    await written(lines({"who": {"name": "Eve"}}), tmp_path, topic=topic, columns="who string")
    rows = by_duckdb(tmp_path / "topics/orders", "SELECT who FROM this ORDER BY kafka.offset")
    assert [row["who"] for row in rows] == ['{"name":"Ann","age":7}', '{"name":"Bob"}', None, '{"name":"Eve"}']


async def test_a_table_of_the_last_release_continues_with_right_values(tmp_path: Path) -> None:
    """That release left numbers with fractions in `rest` if whole ones came first."""
    ZipFile(Path(__file__).parent / "table_of_aab9c99.zip").extractall(tmp_path)
    runtime = RealRuntime()
    topic = SimulatedTopic(1, runtime)
    topic.partitions[0].append([b"{}"] * 7)  # the table has them
    topic, _ = await written(lines({"price": 1}), tmp_path, topic=topic)
    store = TableDirectory(str(tmp_path), runtime)
    table = unguarded.lake_table(store, "topics/orders", "", runtime)
    rows = sorted(await rows_of(table, store), key=lambda row: row["kafka"]["offset"])
    newest = await table.newest()
    runtime.close()
    assert [row["price"] for row in rows] == [12.0, 3.0, 12.5, 0.99, None, None, None, 1.0]
    assert [row["who"] for row in rows[:4]] == [{"age": 7.0}, None, {"age": 7.5}, None]
    assert [row["rest"] for row in rows if row["rest"]] == ['{"price":"n/a"}']
    assert rows[5]["kafka"]["value"] == b"[1]"
    assert newest is not None
    assert json.loads(newest.content["properties"][REST_COUNTS]) == {"price": 1}
    assert newest.content["properties"][FITTED] == str(newest.sequence)
