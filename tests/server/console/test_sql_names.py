"""Queries in the console begin with the fields of the topic."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

import sprawl.server.console

MODULE = Path(sprawl.server.console.__file__).with_name("static") / "sql_names.mjs"
COLUMNS = [
    {"name": "kafka", "type": 'STRUCT("partition" INTEGER, "offset" BIGINT, "timestamp" TIMESTAMP WITH TIME ZONE)'},
    {"name": "order", "type": "BIGINT"},
    {"name": "customer", "type": 'STRUCT("full, name" VARCHAR, address STRUCT(zip VARCHAR, at STRUCT(x DOUBLE)[]))'},
    {"name": "amount", "type": "DECIMAL(9,2)"},
]

pytestmark = pytest.mark.needs("node")


def called(expression: str, *given: Any) -> Any:
    script = f"""
        const names = await import(process.argv[1]);
        const given = JSON.parse(process.argv[2]);
        console.log(JSON.stringify(names.{expression}));
    """
    command = ["node", "--input-type=module", "--eval", script, MODULE.as_uri(), json.dumps(given)]
    return json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)


def test_fields_have_their_path_with_the_quotes_that_sql_needs() -> None:
    found = called("fieldsOf(given[0])", COLUMNS)
    assert {each["path"]: each["type"] for each in found[2:]} == {
        "kafka.timestamp": "TIMESTAMP WITH TIME ZONE",
        '"order"': "BIGINT",
        'customer."full, name"': "VARCHAR",
        "customer.address.zip": "VARCHAR",
        "customer.address.at": "STRUCT(x DOUBLE)[]",
        "amount": "DECIMAL(9,2)",
    }


def test_examples_sum_a_number_by_a_text() -> None:
    found = called("examplesOf('orders-v1', names.fieldsOf(given[0]))", COLUMNS)
    title, query = found[-1]
    assert title == 'By customer."full, name"'
    assert query.startswith('SELECT customer."full, name", count(*) AS records, sum("order")\nFROM "orders-v1"\n')


def test_names_are_offered_by_any_of_their_parts() -> None:
    names = ["customer.name", "customer.city", "cities"]
    assert called("completions('SELECT cit', 10, given[0])", names) == {
        "word": "cit",
        "found": ["cities", "customer.city"],
    }
    assert called("completions('SELECT 12', 9, given[0])", names)["found"] == []
