"""Turns the result of a query into JSON.

Numbers that a float cannot hold exactly are text, because browsers and `jq` would round them. Times, intervals and
UUIDs are text as DuckDB writes them.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

import duckdb

from sprawl.schemas.exact_json import bytes_to_json
from sprawl.sql.sql_text import quoted_name

_PLAIN: Final = frozenset(
    {
        *("boolean", "varchar", "blob", "float", "double", "decimal"),
        *("tinyint", "smallint", "integer", "bigint", "hugeint"),
        *("utinyint", "usmallint", "uinteger", "ubigint", "uhugeint"),
    }
)
"""Types that Python has, too. DuckDB writes all others as text."""
_EXACT: Final = 1 << 53


@dataclass(frozen=True, slots=True)
class Result:
    columns: list[tuple[str, str]]
    rows: list[str]
    """Each is a list in JSON."""
    is_cut: bool


def result_of(connection: duckdb.DuckDBPyConnection, query: str, most_rows: int, most_bytes: int) -> Result:
    """Raises `duckdb.Error`."""
    try:
        found = connection.sql(query)
        columns = [(name, str(kind)) for name, kind in zip(found.columns, found.types, strict=True)]
        wanted = [_readable(each) for each in found.types]
        if any(kind != str(each) for kind, each in zip(wanted, found.types, strict=True)):
            found = found.project(", ".join(f"#{at}::{kind}" for at, kind in enumerate(wanted, 1)))
        return _read(found, columns, most_rows, most_bytes)
    except (duckdb.InterruptException, duckdb.OutOfMemoryException):
        raise
    except duckdb.Error:
        connection.execute(query)  # its error names the line
        raise


def _read(found: duckdb.DuckDBPyRelation, columns: list[tuple[str, str]], most_rows: int, most_bytes: int) -> Result:
    rows: list[str] = []
    size = 0
    for row in found.limit(most_rows + 1).fetchall():
        text = json.dumps([_value(each) for each in row], ensure_ascii=False)
        size += len(text)
        if rows and (len(rows) == most_rows or size > most_bytes):
            return Result(columns, rows, is_cut=True)
        rows.append(text)
    return Result(columns, rows, is_cut=False)


def _readable(kind: Any) -> str:
    """Returns the type in which a value is fetched."""
    match kind.id:
        case "struct" if all(name for name, _ in kind.children):
            return f"STRUCT({', '.join(f'{quoted_name(name)} {_readable(each)}' for name, each in kind.children)})"
        case "map":
            (_, key), (_, value) = kind.children
            return f"MAP({_readable(key)}, {_readable(value)})"
        case "list" | "array":
            return f"{_readable(kind.children[0][1])}[]"
    return str(kind) if kind.id in _PLAIN else "VARCHAR"


def _value(value: Any) -> Any:
    match value:
        case bool() | None | str():
            return value
        case int():
            return value if -_EXACT <= value <= _EXACT else str(value)
        case float():
            return value if value - value == 0 else str(value)
        case Decimal():
            number = float(value)
            return number if Decimal(repr(number)) == value else format(value, "f")
        case bytes():
            return bytes_to_json(value)
        case dict():
            return {name if isinstance(name, str) else str(name): _value(each) for name, each in value.items()}
        case list() | tuple():
            return [_value(each) for each in value]
    return str(value)
