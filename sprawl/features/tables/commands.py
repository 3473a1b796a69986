"""`sprawl-admin table ...`: topics as Apache Iceberg tables."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Annotated

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import LOCAL, Bootstrap, OutputOption, Timeout, show_one, target
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import run
from sprawl.base.config.tables import can_write_tables, column_problem
from sprawl.base.contract.local_commands import WrittenTable
from sprawl.extras import why_unavailable
from sprawl.operations.errors import USAGE

app = CommandSet()


@app.command("run")
def table_run(
    topic: Annotated[str, Argument(complete=completion.topics)],
    to: Annotated[
        str,
        Option("--to", help="A directory, or s3://bucket/prefix.", metavar="DIRECTORY|URL", show_default=False),
    ],
    mode: Annotated[
        str,
        Option(
            "--mode",
            help="Format of the values: auto, json, value_schema_id_prefix, value_schema_latest or key_value. "
            "upsert keeps only the current row of each key.",
            metavar="MODE",
        ),
    ] = "auto",
    columns: Annotated[
        str,
        Option("--columns", help="Types of JSON fields: `amount double, created timestamptz`.", metavar="TYPES"),
    ] = "",
    connect_types: Annotated[
        bool, Option("--connect-types", help="Read the JSON envelope and the logical types of Kafka Connect.")
    ] = False,
    lag: Annotated[
        float,
        Option(
            "--lag", help="Target delay in seconds until a record appears in the table.", metavar="SECONDS", min=0.1
        ),
    ] = 60.0,
    drop_invalid: Annotated[
        bool,
        Option("--drop-invalid", help="Count invalid records without writing them to `invalid/TOPIC`."),
    ] = False,
    drop_lost: Annotated[
        bool,
        Option(
            "--drop-lost",
            help=("Delete rows whose records were lost in an unclean leader election, instead of exiting."),
        ),
    ] = False,
    retention: Annotated[
        float | None,
        Option(
            "--retention",
            help="Delete rows after this many hours, one file at a time.",
            metavar="HOURS",
            min=0,
            show_default="never",
        ),
    ] = None,
    erase_lag: Annotated[
        float | None,
        Option(
            "--erase-lag",
            help=(
                "Seconds within which a tombstone removes its key's rows from all files. All older snapshots are "
                "removed too."
            ),
            metavar="SECONDS",
            min=60,
            show_default="never",
        ),
    ] = None,
    registry: RegistryOption = None,
    once: Annotated[bool, Option("--once", help="Exit once the table has all current records.")] = False,
    bootstrap: Bootstrap = LOCAL,
    output: OutputOption = None,
    timeout: Timeout = 10.0,
) -> None:
    """Write a topic into an Apache Iceberg table, each record exactly once. Works with any Kafka cluster.

    The table is in `topics/TOPIC` there, for DuckDB, pyiceberg, Spark and others. Start the command again after any
    failure: it continues where the table ends.

    Example: `sprawl-admin table run orders --to /srv/lake --once`
    """
    if not can_write_tables():
        fail(f"{why_unavailable('table', 'tables')}.", USAGE)
    from sprawl.features.tables.conversion import TableMode
    from sprawl.features.tables.standalone_writer import write_table
    from sprawl.features.tables.writer.table_writer import WriterSettings

    if mode not in list(TableMode):
        fail(f"{mode}: the mode must be {', '.join(TableMode)}.", USAGE)
    if mode == TableMode.UPSERT and retention is not None:
        fail("--retention would delete current rows from an upsert table: omit it.", USAGE)
    if problem := column_problem(columns):
        fail(f"--columns: {problem}.", USAGE)
    logging.basicConfig(format="%(message)s")
    logging.getLogger("sprawl.features.tables").setLevel(logging.INFO)
    url = to if "://" in to else Path(to).absolute().as_uri()
    schemas = registry_for(registry, bootstrap)
    settings = WriterSettings(
        TableMode(mode),
        lag,
        f"sprawl-table-{topic}",
        columns,
        retention_ms=-1 if retention is None else int(retention * 3_600_000),
        drops_invalid=drop_invalid,
        deletes_lost=drop_lost,
        erase_lag_seconds=erase_lag,
        connect_types=connect_types,
    )
    done = run(
        target(bootstrap, timeout),
        lambda session: write_table(session, topic, url, settings, schemas, once=once),
        once=True,
    )
    show_one(WrittenTable(topic, done.rows, done.invalid, done.files), output)
