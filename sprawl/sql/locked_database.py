"""A DuckDB database for one query. The query reaches its tables, and nothing else of this machine.

DuckDB's own lock refuses files, addresses, extensions and settings. Memory and time have limits.
"""

from __future__ import annotations

from collections.abc import Sequence
from threading import Timer
from typing import TYPE_CHECKING, Final

import duckdb

from sprawl.sql.messages import QueryRefused, TableName
from sprawl.sql.result_json import Result, result_of
from sprawl.sql.sql_text import quoted_name, quoted_text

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


def locked_connection(memory_bytes: int) -> duckdb.DuckDBPyConnection:
    """Returns a connection that reaches nothing."""
    connection = _connection(memory_bytes)
    connection.execute(_LOCK)
    return connection


def _connection(memory_bytes: int) -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={**_SETTINGS, "memory_limit": f"{memory_bytes}B"})
    connection.execute("SET TimeZone = 'UTC'; SET temp_directory = ''")
    connection.execute("SET python_enable_replacements = false")  # variables are no tables
    return connection


class LockedDatabase:
    def __init__(self, memory_bytes: int) -> None:
        self._connection = _connection(memory_bytes)
        self._files: list[str] = []

    def add(self, names: Sequence[TableName], files: Sequence[str], rows: pa.Table | None) -> None:
        """Adds a table with the rows of Parquet files, and others. Raises `duckdb.Error`."""
        sources = []
        if files:
            paths = ", ".join(map(quoted_text, files))
            sources.append(f"FROM read_parquet([{paths}], union_by_name = true)")
            self._files += files
        if rows is not None:
            given = f"records {len(self._files)} {names[0]}"
            self._connection.register(given, rows)
            sources.append(f"FROM {quoted_name(given)}")
        content = " UNION ALL BY NAME ".join(sources)
        for name in {tuple(map(str.casefold, each)): each for each in names}.values():  # DuckDB ignores case
            self._create_place(name)
            self._connection.execute(f"CREATE VIEW {'.'.join(map(quoted_name, name))} AS {content}")

    def run(self, query: str, *, seconds: float, rows: int, most_bytes: int) -> Result:
        """Raises `duckdb.Error`."""
        paths = ", ".join(map(quoted_text, self._files))
        self._connection.execute(f"SET allowed_paths = [{paths}]")
        self._connection.execute(_LOCK)
        timer = Timer(seconds, self._connection.interrupt)
        timer.start()
        try:
            return result_of(self._connection, query, rows, most_bytes)
        finally:
            timer.cancel()

    def close(self) -> None:
        self._connection.close()

    def _create_place(self, name: TableName) -> None:
        """DuckDB takes `a.b.c` for the table `c` in the schema `b` of the database `a`."""
        database, schema = [None, None, *name[:-1]][-2:]
        if database is not None:
            self._connection.execute(f"ATTACH IF NOT EXISTS ':memory:' AS {quoted_name(database)}")
        if schema is not None and schema != _DEFAULT_SCHEMA:
            place = [each for each in (database, schema) if each is not None]
            self._connection.execute(f"CREATE SCHEMA IF NOT EXISTS {'.'.join(map(quoted_name, place))}")


def refusal_of(problem: Exception, seconds: float, memory_bytes: int) -> QueryRefused:
    """Returns DuckDB's error, or the limit that the query has passed."""
    limit = ""
    if isinstance(problem, duckdb.InterruptException):
        limit = f"takes longer than {seconds:g} s"
    elif isinstance(problem, (duckdb.OutOfMemoryException, MemoryError)):
        limit = f"needs more than {memory_bytes // (1024 * 1024)} MB of memory"
    if limit:
        return QueryRefused(f"The query {limit}. Ask for less, such as fewer rows or groups.", is_limit=True)
    return QueryRefused(str(problem), is_syntax=isinstance(problem, duckdb.ParserException))
