"""A sandboxed DuckDB database for one query, which can access its own tables and nothing else on the host.

DuckDB's configuration lock denies files, network access, extensions and settings. Memory and time are limited.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from threading import Timer
from typing import Final

import duckdb
import pyarrow as pa

from sprawl.features.sql.messages import LATEST, QueryRefused, TableName
from sprawl.features.sql.newest_records import NewestRecords
from sprawl.features.sql.result_json import Result, result_of
from sprawl.features.sql.sql_text import quoted_name, quoted_text

_SETTINGS: Final = {
    "autoinstall_known_extensions": "false",
    "autoload_known_extensions": "false",
    "allow_community_extensions": "false",
    "threads": "1",
}
_LOCK: Final = "SET enable_external_access = false; SET lock_configuration = true"
_DEFAULT_SCHEMA: Final = "main"
_LATEST_NAME: Final = re.compile(rf'"{re.escape(LATEST)}"\."([^"]*)"')
_SELECTED_ROWS: Final = (
    'SELECT "all rows".* FROM {rows} AS "all rows" POSITIONAL JOIN {mask} AS "row mask" WHERE "row mask".selected'
)


def locked_connection(memory_bytes: int) -> duckdb.DuckDBPyConnection:
    """Returns a connection without external access."""
    connection = open_connection(memory_bytes)
    connection.execute(_LOCK)
    return connection


def open_connection(memory_bytes: int) -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={**_SETTINGS, "memory_limit": f"{memory_bytes}B"})
    connection.execute("SET TimeZone = 'UTC'; SET temp_directory = ''")
    connection.execute("SET python_enable_replacements = false")  # Python variables must not be visible as tables
    return connection


class LockedDatabase:
    def __init__(self, memory_bytes: int) -> None:
        self._connection = open_connection(memory_bytes)
        self._files: list[str] = []
        self._registered = 0

    def add(
        self, names: Sequence[TableName], files: Sequence[str], rows: pa.Table, newest: NewestRecords | None
    ) -> None:
        """Adds a table of Parquet files and rows in memory. `latest()` needs `newest`. Raises `duckdb.Error`."""
        sources = [self._register(rows)]
        if files:
            sources.append(f"read_parquet([{', '.join(map(quoted_text, files))}], union_by_name = true)")
        all_rows = [f"FROM {source}" for source in sources]
        masks = []
        if newest is not None:
            file_rows = len(newest.is_current) - rows.num_rows
            masks = [newest.is_current[file_rows:], newest.is_current[:file_rows]]
        latest_rows = [
            _SELECTED_ROWS.format(rows=source, mask=self._register(pa.table({"selected": mask})))
            for source, mask in zip(sources, masks, strict=False)
        ]
        self._files += files
        for name in {tuple(map(str.casefold, name)): name for name in names}.values():  # DuckDB ignores case
            self._create_namespace(name)
            view = " UNION ALL BY NAME ".join(latest_rows if name[0] == LATEST else all_rows)
            self._connection.execute(f"CREATE VIEW {'.'.join(map(quoted_name, name))} AS {view}")

    def run(self, query: str, *, seconds: float, rows: int, max_bytes: int) -> Result:
        """Locks the database down, and runs a query with a timeout. Raises `duckdb.Error`."""
        paths = ", ".join(map(quoted_text, self._files))
        self._connection.execute(f"SET allowed_paths = [{paths}]")
        self._connection.execute(_LOCK)
        timer = Timer(seconds, self._connection.interrupt)
        timer.start()
        try:
            return result_of(self._connection, query, rows, max_bytes)
        finally:
            timer.cancel()

    def close(self) -> None:
        self._connection.close()

    def _register(self, rows: pa.Table) -> str:
        """Returns a quoted name for rows in memory. It has a space, which no topic's name can."""
        self._registered += 1
        name = f"records {self._registered}"
        self._connection.register(name, rows)
        return quoted_name(name)

    def _create_namespace(self, name: TableName) -> None:
        """Creates a name's database and schema: DuckDB reads `a.b.c` as table `c` in schema `b` of database `a`."""
        database, schema = [None, None, *name[:-1]][-2:]
        if database is not None:
            self._connection.execute(f"ATTACH IF NOT EXISTS ':memory:' AS {quoted_name(database)}")
        if schema is not None and schema != _DEFAULT_SCHEMA:
            place = [part for part in (database, schema) if part is not None]
            self._connection.execute(f"CREATE SCHEMA IF NOT EXISTS {'.'.join(map(quoted_name, place))}")


def refusal_of(problem: Exception, seconds: float, memory_bytes: int) -> QueryRefused:
    """Returns DuckDB's error, or the limit that the query has exceeded."""
    limit = ""
    if isinstance(problem, duckdb.InterruptException):
        limit = f"takes longer than {seconds:g} s"
    elif isinstance(problem, (duckdb.OutOfMemoryException, MemoryError)):
        limit = f"needs more than {memory_bytes // (1024 * 1024)} MB of memory"
    if limit:
        return QueryRefused(f"The query {limit}. Request fewer rows, groups or columns.", is_limit=True)
    return QueryRefused(
        _LATEST_NAME.sub(r"latest(\1)", str(problem)), is_unknown_name=isinstance(problem, duckdb.BinderException)
    )
