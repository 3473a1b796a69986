"""`sprawl-admin sql QUERY`: queries topics with SQL."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final

import click
from msgspec import UNSET

from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import CommandExit
from sprawl.admin.options import NodeTarget, Output, OutputOption, chosen, for_people, show_rows
from sprawl.admin.output import visible
from sprawl.admin.session import ask
from sprawl.base.contract.sql import SqlRequest, SqlResult
from sprawl.features.sql.exact_numbers import number_restorer
from sprawl.operations.errors import PARTIAL
from sprawl.records.schemas.exact_json import SpelledNumber, write_json

_REQUEST_TIMEOUT_SECONDS: Final = 310.0
"""Longer than a node works on a query."""
_COVERAGE: Final = "_coverage"
"""The column that labels an incomplete result, also after it is redirected to a file."""

app = CommandSet()


@app.command("sql")
def sql(
    where: NodeTarget,
    query: str,
    rows: Annotated[int, Option("--rows", help="Maximum number of rows.", metavar="NUMBER", min=1)] = 10_000,
    records: Annotated[
        int | None,
        Option(
            "--records",
            help="Query a sample: at most this many of the newest records of each topic.",
            metavar="NUMBER",
            min=1,
            show_default="all records",
        ),
    ] = None,
    partial: Annotated[
        bool, Option("--partial", help="Print a result that lacks records, values or rows, and exit with code 8.")
    ] = False,
    output: OutputOption = None,
) -> None:
    """Query topics with SQL. Topics are its tables, and the fields of their values are the columns.

    `kafka.timestamp`, `kafka.offset`, `kafka.partition`, `kafka.key` and `kafka.headers` have the rest of a record.
    `latest(TOPIC)` has the newest record of each key. A query that cannot return its whole result fails. The rows of
    a sample or a partial result have the additional column `_coverage`.

    Example: `sprawl-admin sql "SELECT customer.name, sum(amount) FROM orders GROUP BY 1"`
    """
    request = SqlRequest(query, rows, records or UNSET, partial)
    answer = ask(where, "POST", "/v1/sql", request, _REQUEST_TIMEOUT_SECONDS, answer=SqlResult)
    notes = list(zip(answer.notes, (bool(topic.warnings) for topic in answer.topics), strict=True))
    for note in (note for note, has_warnings in notes if has_warnings):
        click.echo(f"Warning: {visible(note)}", err=True)
    if answer.more_rows:
        click.echo(f"Only {len(answer.rows)} rows are shown: use --rows to show more.", err=True)

    omits_older = any(topic.left_out for topic in answer.topics)
    is_partial = answer.more_rows or (omits_older and not records) or any(topic.partial for topic in answer.topics)
    label = ["partial"] if is_partial else ["sample"] if omits_older else []
    names = _distinct([*(column.name for column in answer.columns), *(_COVERAGE for _ in label)])
    restorers = [number_restorer(column.type) for column in answer.columns]
    exact_rows = ([restore(value) for restore, value in zip(restorers, row, strict=True)] for row in answer.rows)
    keeps_lists = chosen(output) in (Output.JSON, Output.YAML)
    show_rows(
        [dict(zip(names, [*(row if keeps_lists else map(_cell, row)), *label], strict=True)) for row in exact_rows],
        output,
    )
    for note in (note for note, has_warnings in notes if not has_warnings and for_people(output)):
        click.echo(visible(note), err=True)
    if is_partial:
        raise CommandExit(PARTIAL)


def _distinct(names: Sequence[str]) -> list[str]:
    """Makes column names unique, because a join may have two columns named `id`."""
    distinct: list[str] = []
    for column in names:
        name = column
        number = 1
        while name in distinct:
            name = f"{column}_{number}"
            number += 1
        distinct.append(name)
    return distinct


def _cell(value: Any) -> Any:
    """Spells numbers out, because a table would otherwise derive a unit from a column name such as `total`."""
    if value is None or isinstance(value, str):
        return value
    return write_json(value) if isinstance(value, (dict, list, bool)) else SpelledNumber(str(value))
