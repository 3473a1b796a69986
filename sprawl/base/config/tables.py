"""A broker's settings for tables, and the check of a topic's table settings."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

from sprawl.base.config.definitions import BOOLEAN, STRING, setting

if TYPE_CHECKING:
    pass

TABLES_FILE: Final = "tables.json"
"""File in the data directory that lists the tables that are deleted together with their topics."""
TABLE_MODE: Final = "sprawl.table.mode"
SNAPSHOT_ADVICE: Final = "take a snapshot into a new topic"
"""The remedy for an upsert table that no longer equals its source."""
OTHER_TABLES: Final = ("automq.table.topic.", "redpanda.iceberg.")
"""Prefixes of the equivalent settings in other products."""
_TYPES: Final = {
    "boolean": ("bool",),
    "int": ("integer", "int4", "int32", "smallint", "tinyint", "int2"),
    "long": ("bigint", "int8", "int64"),
    "float": ("real", "float4"),
    "double": ("double precision", "float8", "float64"),
    "date": (),
    "timestamp": ("datetime", "timestamp without time zone"),
    "timestamptz": ("timestamp with time zone",),
    "string": ("text", "varchar", "char", "json"),
    "uuid": (),
}
"""Types of columns, and their names in SQL."""
_NAMES: Final = {other: name for name, others in _TYPES.items() for other in (name, *others)}
_COLUMN: Final = re.compile(
    rf"(.*\S)\s+(?:({'|'.join(sorted(_NAMES, key=len, reverse=True))})|"
    r"(?:decimal|numeric)\(\s*([1-9]|[12]\d|3[0-8])\s*(?:,\s*(\d\d?)\s*)?\))",
    re.IGNORECASE,
)
_COLUMN_ENDS: Final = re.compile(r",(?![^()]*\))")
"""Commas outside of parentheses."""
_NO_NAME: Final = re.compile(r"[\"'`;:=()\[\]{}<>]")
"""Characters that indicate a mistake in a column name."""


class TableLayout(StrEnum):
    """The meaning of a table's rows, which cannot change once it has some. The values are stored."""

    RECORDS = "records"
    CONNECT_RECORDS = "connect-records"
    CURRENT_ROWS = "current-rows"

    @classmethod
    def of(cls, mode: str, *, connect_types: bool) -> TableLayout:
        if mode == "upsert":
            return cls.CURRENT_ROWS
        return cls.CONNECT_RECORDS if connect_types else cls.RECORDS

    @property
    def description(self) -> str:
        return {
            TableLayout.RECORDS: "a row for each record",
            TableLayout.CONNECT_RECORDS: "a row for each record, with Connect's types",
            TableLayout.CURRENT_ROWS: "the current row of each key",
        }[self]


@dataclass(frozen=True, kw_only=True)
class TableConfig:
    sprawl_table_url: str = setting(
        STRING,
        "",
        "Location of the topics' Iceberg tables, in the format of `sprawl.tier.url`. Defaults to `tables` under "
        "`sprawl.tier.url`, or to `tables` in the data directory for a single broker.",
    )
    sprawl_table_worker: bool = setting(
        BOOLEAN,
        True,
        "Lets this broker write Iceberg tables. To write them on other hosts, use `sprawl-admin table run`.",
    )


def column_types(text: str) -> dict[str, str]:
    """Reads `amount double, customer.since timestamptz`. Raises `ValueError`."""
    types = {}
    for each in filter(None, map(str.strip, _COLUMN_ENDS.split(text))):
        column = _COLUMN.fullmatch(each)
        if column is None:
            raise ValueError(
                f"`{each}` must be NAME TYPE. The types are {', '.join(_TYPES)} and decimal(PRECISION,SCALE)"
            )
        name, kind, digits, scale = column.groups()
        if wrong := _NO_NAME.search(name):
            raise ValueError(f"remove the {wrong[0]} in `{name}`: a column consists of a field name and a type")
        if any(word.lower() in _NAMES for word in name.split()[1:-1]):
            raise ValueError(f"`{each}` has several types: separate columns by commas")
        if int(scale or 0) > int(digits or 0):
            raise ValueError(f"`{each}`: the scale exceeds the precision")
        if name in types:
            raise ValueError(f"`{name}` has two types")
        types[name] = _NAMES[kind.lower()] if kind else f"decimal({digits},{scale or 0})"
    return types


def column_problem(text: str) -> str | None:
    """Returns the reason why `text` is not a valid list of column types, or None."""
    try:
        column_types(text)
    except ValueError as problem:
        return str(problem)
    return None


def can_write_tables() -> bool:
    """Returns True if the libraries of the extra are installed. Arrow takes 170 MB."""
    return all(find_spec(module) is not None for module in ("fastavro", "pyarrow"))
