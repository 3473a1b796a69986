"""`sprawl-admin sql` prints numbers with all their digits, and as numbers."""

from __future__ import annotations

import json
from decimal import Decimal

import pytest

from sprawl.admin.options import Output
from sprawl.base.contract.sql import SqlColumn, SqlResult
from sprawl.features.sql import commands
from sprawl.features.sql.locked_database import LockedDatabase

ID = 1544712660300000001
PRICE = "-123456789012345678.12"
QUERY = f"""SELECT {ID} AS id, {PRICE} AS price, 55637 AS total, '{ID}' AS text,
    [{{'a, "b")': {ID}, 't': '{ID}', 'at': NULL::TIMESTAMPTZ, 'm': MAP {{'k': {PRICE}}}, 'r': row(1, 2)}}] AS nested"""


@pytest.fixture(autouse=True)
def answered(monkeypatch: pytest.MonkeyPatch) -> None:
    database = LockedDatabase(1 << 28)
    result = database.run(QUERY, seconds=60, rows=1, max_bytes=1000)
    database.close()
    columns = [SqlColumn(*column) for column in result.columns]
    answer = SqlResult(columns, False, [], [], 1, list(map(json.loads, result.rows)))
    monkeypatch.setattr(commands, "ask", lambda *_, **__: answer)


def printed(output: Output, capsys: pytest.CaptureFixture[str]) -> str:
    commands.sql(None, QUERY, output=output)
    return capsys.readouterr().out


def test_json_has_numbers(capsys: pytest.CaptureFixture[str]) -> None:
    [row] = json.loads(printed(Output.JSON, capsys), parse_float=Decimal)
    assert (row["id"], row["price"], row["text"]) == (ID, Decimal(PRICE), str(ID))
    [item] = row["nested"]
    assert (item['a, "b")'], item["t"], item["m"]) == (ID, str(ID), {"k": Decimal(PRICE)})


def test_yaml_and_csv_have_numbers(capsys: pytest.CaptureFixture[str]) -> None:
    assert f"- id: {ID}\n  price: {PRICE}\n" in printed(Output.YAML, capsys)
    assert printed(Output.CSV, capsys).splitlines()[1].startswith(f"{ID},{PRICE},55637,{ID},")


def test_terminal_adds_no_units_to_the_columns_of_a_query(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "300")
    assert {str(ID), PRICE, "55637"} <= set(printed(Output.TABLE, capsys).split())
