"""`sprawl-admin sql QUERY`: asks topics with SQL."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Annotated, Any, Final

import typer

from sprawl.admin.options import NodeTarget, Output, OutputOption, chosen, for_people, show_rows
from sprawl.admin.output import visible
from sprawl.admin.session import ask

_WARNINGS: Final = ("left_out", "missing_partitions", "may_lack_fields", "invalid", "rest")
"""Facts about a topic that scripts should know, too."""

_SECONDS: Final = 120.0
"""Longer than a node works on a query."""

app = typer.Typer()


@app.command("sql")
def sql(
    where: NodeTarget,
    query: Annotated[str, typer.Argument(show_default=False)],
    rows: Annotated[int, typer.Option("--rows", help="Largest number of rows.", metavar="NUMBER", min=1)] = 10_000,
    records: Annotated[
        int, typer.Option("--records", help="Read so many of the newest records at most.", metavar="NUMBER", min=1)
    ] = 1_000_000,
    output: OutputOption = None,
) -> None:
    """Ask topics with a query in SQL. Topics are its tables, and the fields of their values are the columns.

    `kafka.timestamp`, `kafka.offset`, `kafka.partition`, `kafka.key` and `kafka.headers` have the rest of a record.

    Example: `sprawl-admin sql "SELECT customer.name, sum(amount) FROM orders GROUP BY 1"`
    """
    found = ask(where, "POST", "/v1/sql", {"query": query, "rows": rows, "records": records}, _SECONDS)
    names = _distinct([each["name"] for each in found["columns"]])
    keeps_lists = chosen(output) in (Output.JSON, Output.YAML)
    show_rows(
        [
            {name: value if keeps_lists else _cell(value) for name, value in zip(names, row, strict=True)}
            for row in found["rows"]
        ],
        output,
    )
    if found["more_rows"]:
        typer.echo(f"There are more than these {len(found['rows'])} rows: use --rows.", err=True)
    for topic, note in zip(found["topics"], found["notes"], strict=True):
        if for_people(output) or any(topic[each] for each in _WARNINGS):
            typer.echo(visible(note), err=True)


def _distinct(names: Sequence[str]) -> list[str]:
    """Returns names of which none repeats: a join may have two columns `id`."""
    found: list[str] = []
    for each in names:
        name, number = each, 1
        while name in found:
            name, number = f"{each}_{number}", number + 1
        found.append(name)
    return found


def _cell(value: Any) -> Any:
    return json.dumps(value, ensure_ascii=False) if isinstance(value, (dict, list, bool)) else value
