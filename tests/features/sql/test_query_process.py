"""A SQL query can access only its own topics."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sprawl.features.sql.messages import ParseQuery, QueryRefused
from sprawl.features.sql.query_process import QueryProcess
from sprawl.features.sql.topic_names import why_ambiguous
from tests.features.sql.asking import answer, send_to_process

ORDERS = [b'{"who": {"name": "ada"}, "amount": 12}', b'{"who": {"name": "bob"}, "amount": 0.5}']


def test_record_fields_are_queryable_as_columns() -> None:
    query = "SELECT who.name, sum(amount), max(kafka.offset) FROM orders GROUP BY 1 ORDER BY 1"
    assert answer(query, {"orders": ORDERS}) == [["ada", 12, 0], ["bob", 0.5, 1]]


@pytest.mark.parametrize("name", ['"orders-v1.Old"', "orders.v1", "a.b.c", '"order"', "Orders", "temperature"])
def test_topics_with_any_name_are_tables(name: str) -> None:
    assert answer(f"SELECT count(*) FROM {name}", {name.replace('"', ""): ORDERS}) == [[2]]


def test_topics_that_differ_only_by_case_are_refused_in_one_query() -> None:
    assert "topics orders and Orders" in why_ambiguous(["orders", "people", "Orders"])
    assert not why_ambiguous(["orders", "people"])


def test_topics_can_be_joined() -> None:
    topics = {"orders": [b'{"id": 1, "who": 7}'], "people": [b'{"who": 7, "name": "ada"}']}
    assert answer("SELECT id, name FROM orders JOIN people USING (who)", topics) == [[1, "ada"]]


def test_numbers_keep_all_digits_and_times_are_text() -> None:
    query = (
        "SELECT sum(9007199254740993 + x), 1.10::DECIMAL(9, 2), 123456789012345678.12::DECIMAL(20, 2), "
        "'2026-01-02 03:04:05+01'::TIMESTAMPTZ, [INTERVAL 1 MONTH], {'at': DATE '2026-01-02'}, 'nan'::DOUBLE, "
        "'\\xFF'::BLOB, 'a'::BLOB, NULL, true FROM range(1) t(x)"
    )
    assert answer(query) == [
        [
            *("9007199254740993", 1.1, "123456789012345678.12", "2026-01-02 02:04:05+00", ["1 month"]),
            *({"at": "2026-01-02"}, "nan", {"base64": "/w=="}, "a", None, True),
        ]
    ]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT * FROM read_text('{file}')",
        "SELECT * FROM '{file}'",
        "SELECT * FROM glob('/*')",
        "SELECT * FROM read_csv('http://127.0.0.1:1/x.csv')",
        "COPY (SELECT 1) TO '{file}'",
        "ATTACH '{file}'",
        "INSTALL httpfs",
        "LOAD httpfs",
        "SET memory_limit = '90GB'",
        "PRAGMA enable_profiling",
        "CREATE TABLE x AS SELECT 1",
        "SELECT 1; SELECT 2",
        "CREATE TABLE t AS SELECT 1; SELECT 2 -- pivot",
        "CREATE TABLE t AS SELECT 1 AS a; PIVOT t ON a",
        "CREATE TABLE t AS PIVOT (SELECT 1 AS a) ON a",
        "WITH p AS (PIVOT (SELECT 1 AS a) ON a) INSERT INTO t FROM p",
        "EXPLAIN ANALYZE CREATE TABLE t AS SELECT 1",
        "FROM enable_logging(storage = 'stdout')",
        "FROM system.main.\"Enable_Logging\" /* */ (storage = 'stdout')",
        "PIVOT (FROM range(1) t(a), enable_profiling(save_location = '{file}')) ON a",
        "FROM query('FROM enable_logging()')",
        "FROM ORDERS",  # a variable of this module
    ],
)
def test_a_query_reaches_no_files_networks_or_settings(query: str, tmp_path: Path) -> None:
    file = tmp_path / "secret.csv"
    file.write_text("secret\n1\n")
    found = answer(query.replace("{file}", str(file)))
    assert isinstance(found, QueryRefused), found
    assert file.read_text() == "secret\n1\n"


def test_errors_are_those_of_duckdb_with_the_line() -> None:
    for query, told in [
        ("SELECT x\nFROM orders", 'column "x" not found'),
        ("SELECT 1\nFROM nothing", "nothing does not exist"),
        ("SELECT 1\nFRO orders", "syntax error"),
        ("SELECT 1,\n'a'::INT FROM orders", "Could not convert string 'a' to INT32"),
    ]:
        found = answer(query, {"orders": ORDERS})
        assert told in found.reason
        assert "LINE " in found.reason


@pytest.mark.long
def test_a_query_may_take_so_much_time_and_memory() -> None:
    found = answer("SELECT count(*) FROM range(10000000000) a, range(10000000000) b", seconds=0.05)
    assert (found.is_limit, "takes longer than 0.05 s" in found.reason) == (True, True)
    found = answer("SELECT list(x) FROM range(1000000000) t(x)")
    assert (found.is_limit, "MB of memory" in found.reason) == (True, True)


def test_pivots_and_explanations_name_topics_too() -> None:
    assert answer(
        "PIVOT (SELECT who.name AS name, amount FROM orders) ON name USING sum(amount)", {"orders": ORDERS}
    ) == [[12, 0.5]]
    assert "plan" in answer("EXPLAIN SELECT amount FROM orders", {"orders": ORDERS})[0][0]
    assert answer("DESCRIBE orders", {"orders": ORDERS})[1][:2] == ["who", 'STRUCT("name" VARCHAR)']


def test_a_bug_is_told_as_one(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(*_: object, **__: object) -> None:
        raise AttributeError("no fetchmany")

    monkeypatch.setattr("sprawl.features.sql.locked_database.LockedDatabase.run", run)
    found = answer("SELECT 1")
    assert ("failed because of a bug" in found.reason, "no fetchmany" in found.reason) == (True, True)


@pytest.mark.parametrize(
    ("query", "since"),
    [
        ("SELECT 1 FROM orders WHERE kafka.timestamp > '1970-01-01 00:00:05+00' AND id = 1", 5000),
        ("SELECT 1 FROM orders o WHERE o.kafka.timestamp BETWEEN to_timestamp(0) + INTERVAL 1 HOUR AND now()", None),
        ("SELECT 1 FROM orders o WHERE '1970-01-01'::TIMESTAMP + INTERVAL 1 MINUTE <= o.kafka.timestamp", 60_000),
        ("SELECT 1 FROM orders WHERE kafka.timestamp > '1970-01-01 00:00:05+00' OR id = 1", None),
        ("SELECT 1 FROM orders WHERE NOT kafka.timestamp > '1970-01-01 00:00:05+00'", None),
        ("SELECT 1 FROM orders kafka WHERE kafka.timestamp > '1970-01-01 00:00:05+00'", None),
        ("SELECT (SELECT count(*) FROM orders) FROM orders WHERE kafka.timestamp > '1970-01-01 00:00:05+00'", None),
        ("SELECT 1 FROM orders WHERE kafka.timestamp > (SELECT now())", None),
        ("SELECT 1 FROM orders WHERE kafka.timestamp > repeat('x', 9)", None),
        ("SELECT 1 FROM orders JOIN others USING (id) WHERE orders.kafka.timestamp > '1970-01-01 00:00:05+00'", None),
    ],
)
def test_older_records_are_not_needed_if_each_row_must_be_newer(query: str, since: int | None) -> None:
    assert send_to_process(QueryProcess(), ParseQuery(query)).tables[0].since_ms == since


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        (
            "SELECT 'timeout from pay-v1', 'ö, pay-v1' FROM pay-v1 -- from pay-v1",
            [["timeout from pay-v1", "ö, pay-v1"]],
        ),
        ("SELECT pay, pay-v1 FROM pay-v1 ORDER BY 1, pay-v1", [[5, 3]]),
        ("SELECT 3 IS DISTINCT FROM pay-v1, substring('abcd' FROM pay-v1) FROM pay-v1", [[False, "cd"]]),
        ("SELECT count(*) FROM pay-v1 a, /* ; */ 2026.order b JOIN order c ON true;", [[1]]),
        ("SELECT count(*) FROM (pay-v1 a JOIN order b ON true), unnest([1, 2])", [[2]]),
        ("PIVOT pay-v1 ON pay USING sum(v1) GROUP BY v1 -- from nothing", [[2, 2]]),
        ("SELECT ';', 'enable_logging()', $$latest(x)$$", [[";", "enable_logging()", "latest(x)"]]),
    ],
)
def test_only_the_names_of_tables_get_quotes(query: str, rows: list[object]) -> None:
    assert answer(query, {name: [b'{"pay": 5, "v1": 2}'] for name in ("pay-v1", "2026.order", "order")}) == rows


@pytest.mark.parametrize("start", ["-- why\nEXPLAIN", "EXPLAIN(ANALYZE)", "EXPLAIN (FORMAT JSON)", "explain analyze"])
def test_each_form_of_explain_finds_the_topics(start: str) -> None:
    assert "plan" in answer(f"{start} SELECT amount FROM orders", {"orders": ORDERS})[0][0]


def test_numbers_are_written_with_their_own_digits() -> None:
    query = "SELECT 1544712660300000000::DECIMAL(20, 0), 5::DECIMAL(20, 0), 0.00000001::DECIMAL(18, 8), "
    query += "0.1::FLOAT, MAP {true: 1}"
    assert json.dumps(answer(query)) == '[["1544712660300000000", 5, "0.00000001", 0.1, {"true": 1}]]'


@pytest.mark.parametrize(
    ("condition", "keys"),
    [
        ("kafka.key = 'c77' AND id > 1", [b"c77"]),
        ("'Björn' = o.kafka.key", ["Björn".encode()]),
        ("kafka.key IN ('C:\\x', 'it''s', '{\"id\":1}')", [b"C:\\x", b"it's", b'{"id":1}']),
        ("kafka.key = '\\x00\\xFF' OR decode(kafka.key) = 'ö'", [b"\0\xff", "ö".encode()]),
        ("kafka.key = 'c77' OR id = 1", []),
        ("kafka.key <> 'ö'", []),
        ("kafka.key NOT IN ('ö')", []),
        ("kafka.key = encode(name)", []),
        ("decode(kafka.key) = 77", []),
    ],
)
def test_other_keys_are_not_needed_if_each_row_must_have_one_of_some(condition: str, keys: list[bytes]) -> None:
    [use] = send_to_process(QueryProcess(), ParseQuery(f"FROM orders o WHERE {condition}")).tables
    assert list(map(bytes.fromhex, use.keys)) == keys
