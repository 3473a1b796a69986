"""Converts a query result to JSON.

Numbers that a float cannot represent exactly become strings, because browsers and `jq` would round them. Times,
intervals and UUIDs are strings in DuckDB's format.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

import duckdb

from sprawl.features.sql.sql_text import quoted_name
from sprawl.records.schemas.avro_text import shortest_float
from sprawl.records.schemas.exact_json import bytes_to_json

_PLAIN_TYPES: Final = frozenset(
    {
        *("boolean", "varchar", "blob", "float", "double", "decimal"),
        *("tinyint", "smallint", "integer", "bigint", "hugeint"),
        *("utinyint", "usmallint", "uinteger", "ubigint", "uhugeint"),
    }
)
"""Types that Python has, too. DuckDB writes all others as text."""
_MAX_SAFE_INTEGER: Final = 1 << 53
_ROWS_PER_FETCH: Final = 16
_RESULT: Final = "rows of the result"


@dataclass(frozen=True, slots=True)
class Result:
    columns: list[tuple[str, str]]
    rows: list[str]
    """Each is a list in JSON."""
    is_cut: bool


def result_of(connection: duckdb.DuckDBPyConnection, query: str, max_rows: int, max_bytes: int) -> Result:
    """Runs a query, and returns its rows as JSON, up to the limits. Raises `duckdb.Error`."""
    try:
        relation = connection.sql(query)
        columns = [(name, str(kind)) for name, kind in zip(relation.columns, relation.types, strict=True)]
        casts = [f"#{at}::{_readable(kind)} AS c{at}" for at, kind in enumerate(relation.types, 1)]
        connection.register(_RESULT, relation.project(", ".join(casts)).limit(max_rows + 1))
        connection.execute(f"FROM {quoted_name(_RESULT)}")
        return _read(connection, columns, relation.types, max_rows, max_bytes)
    except duckdb.InterruptException, duckdb.OutOfMemoryException:
        raise
    except duckdb.Error:
        connection.execute(query)  # its error names the line
        raise


def _read(
    connection: duckdb.DuckDBPyConnection,
    columns: list[tuple[str, str]],
    types: Sequence[Any],
    max_rows: int,
    max_bytes: int,
) -> Result:
    """Fetches a few rows at a time, because DuckDB's memory limit does not cover Python objects."""
    rows: list[str] = []
    size = 0
    is_float = [kind.id == "float" for kind in types]
    while fetched := connection.fetchmany(_ROWS_PER_FETCH):
        for row in fetched:
            cells = [
                shortest_float(cell) if short and cell else cell for cell, short in zip(row, is_float, strict=True)
            ]
            text = json.dumps(list(map(_value, cells)), ensure_ascii=False)
            size += len(text)
            if rows and (len(rows) == max_rows or size > max_bytes):
                return Result(columns, rows, is_cut=True)
            rows.append(text)
    return Result(columns, rows, is_cut=False)


def _readable(kind: Any) -> str:
    """Returns the type in which a value is fetched."""
    match kind.id:
        case "struct" if all(name for name, _ in kind.children):
            return f"STRUCT({', '.join(f'{quoted_name(name)} {_readable(child)}' for name, child in kind.children)})"
        case "map":
            (_, key), (_, value) = kind.children
            return f"MAP({_readable(key)}, {_readable(value)})"
        case "list" | "array":
            return f"{_readable(kind.children[0][1])}[]"
    return str(kind) if kind.id in _PLAIN_TYPES else "VARCHAR"


def _value(value: Any) -> Any:
    match value:
        case bool() | None | str():
            return value
        case int():
            return value if -_MAX_SAFE_INTEGER <= value <= _MAX_SAFE_INTEGER else str(value)
        case float():
            return value if value - value == 0 else str(value)
        case Decimal() if value == int(value):
            return _value(int(value))
        case Decimal():
            number = float(value)
            return number if Decimal(repr(number)) == value and "e" not in repr(number) else format(value, "f")
        case bytes():
            return bytes_to_json(value)
        case dict():
            return {_name(key): _value(item) for key, item in value.items()}
        case list() | tuple():
            return list(map(_value, value))
    return str(value)


def _name(key: Any) -> str:
    """Converts a map key to the string that JSON requires."""
    value = _value(key)
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
