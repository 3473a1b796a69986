"""A sandboxed DuckDB database for one query, which can access its own tables and nothing else on the host.

DuckDB's configuration lock denies files, network access, extensions and settings. Memory and time are limited.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from threading import Timer
from typing import TYPE_CHECKING, Final

import duckdb

from sprawl.features.sql.messages import LATEST, QueryRefused, TableName
from sprawl.features.sql.result_json import Result, result_of
from sprawl.features.sql.sql_text import quoted_name, quoted_text

if TYPE_CHECKING:
    import pyarrow as pa

_SETTINGS: Final = {
    "autoinstall_known_extensions": "false",
    "autoload_known_extensions": "false",
    "allow_community_extensions": "false",
    "threads": "1",
}
_LOCK: Final = "SET enable_external_access = false; SET lock_configuration = true"
_DEFAULT_SCHEMA: Final = "main"
_LATEST_NAME: Final = re.compile(rf'"{re.escape(LATEST)}"\."([^"]*)"')
_LATEST_ROWS: Final = """
    FROM ({rows}) AS "all rows" SEMI JOIN {places} AS newest
        ON "all rows".kafka.partition = newest.p AND "all rows".kafka.offset = newest.o
    WHERE NOT "all rows".kafka.tombstone
    UNION ALL FROM ({rows}) WHERE kafka.key IS NULL AND NOT kafka.tombstone
"""
"""The newest record of each key. Records without a key are never superseded."""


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


def rows_of(table: str, files: Sequence[str]) -> str:
    """Returns the query for the rows of a table in memory, and those of Parquet files."""
    paths = ", ".join(map(quoted_text, files))
    in_files = f" UNION ALL BY NAME FROM read_parquet([{paths}], union_by_name = true)" if files else ""
    return f"FROM {quoted_name(table)}{in_files}"


class LockedDatabase:
    def __init__(self, memory_bytes: int) -> None:
        self._connection = open_connection(memory_bytes)
        self._files: list[str] = []

    def add(self, names: Sequence[TableName], files: Sequence[str], rows: pa.Table, newest: pa.Table | None) -> None:
        """Adds a table with the rows of Parquet files, and others. `newest`: `NewestRecords.places`, if a name needs
        them. Raises `duckdb.Error`."""
        records, places = (f"{kind} {'.'.join(names[0])}" for kind in ("records", "newest"))
        self._connection.register(records, rows)
        if newest is not None:
            self._connection.register(places, newest)
        content = rows_of(records, files)
        self._files += files
        for name in {tuple(map(str.casefold, name)): name for name in names}.values():  # DuckDB ignores case
            self._create_place(name)
            view = _LATEST_ROWS.format(rows=content, places=quoted_name(places)) if name[0] == LATEST else content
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

    def _create_place(self, name: TableName) -> None:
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
