"""Columns in Iceberg's JSON form, and the columns that every table has.

This module does not import Arrow, because a broker reads table metadata and only its workers load Arrow.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

KAFKA: Final = "kafka"
REST: Final = "rest"
SCHEMA: Final = "schema"
"""Field of `kafka` that names the schema of a record's value. A table gets it with the first such record."""
EMBEDDED: Final = "connect"
"""Stands in `kafka.schema` for a schema that Connect's JSON converter has embedded in the value."""
CAPTURED: Final = "captured"
"""Field of `kafka` in an upsert table, with the time at which the connector read the change."""
SOURCE: Final = "source"
"""Field of `kafka` in an upsert table, with the change's source table. It is added with the first such event."""
INCOMPLETE: Final = "incomplete"
"""Field of `kafka` that is true if the row has Debezium's placeholder for a value. The first such row adds it."""
_READERS: Final = "id of the value's schema. The rows of each schema are as this version reads them: "
Column = Mapping[str, Any]
"""A field: id, name, required and type."""


@dataclass(frozen=True, slots=True)
class TableSchema:
    columns: tuple[Column, ...]
    last_id: int
    """The highest id that a column ever had."""


def _column(number: int, name: str, kind: Any, *, required: bool = False) -> Column:
    return {"id": number, "name": name, "required": required, "type": kind}


PARTITION_ID: Final = 2
OFFSET_ID: Final = 3
TIMESTAMP_ID: Final = 4
_HEADER: Final = {"type": "struct", "fields": [_column(8, "name", "string"), _column(9, "value", "binary")]}
_KAFKA_COLUMN: Final = _column(
    1,
    KAFKA,
    {
        "type": "struct",
        "fields": [
            _column(PARTITION_ID, "partition", "int", required=True),
            _column(OFFSET_ID, "offset", "long", required=True),
            _column(TIMESTAMP_ID, "timestamp", "timestamptz"),
            _column(5, "key", "binary"),
            _column(6, "headers", {"type": "list", "element-id": 7, "element-required": False, "element": _HEADER}),
            _column(10, "tombstone", "boolean"),
            _column(11, "value", "binary"),
        ],
    },
    required=True,
)
"""Each record's position in its topic, and everything except its value. It also holds values that have no columns."""
NEW_TABLE: Final = TableSchema((_KAFKA_COLUMN,), 11)
INVALID_RECORDS: Final = TableSchema((_KAFKA_COLUMN, _column(12, "reason", "string")), 12)
"""Their values are in `kafka.value`."""
NO_KEY: Final = "it has no key, which an upsert table requires: add a primary key, or set message.key.columns"
"""A stored reason, by which erasure distinguishes a missing key from an unreadable one."""


def readers_of(columns: Sequence[Column]) -> dict[str, str]:
    """Returns the writer schemas of the rows, each with the version that they were resolved to.

    They are stored in the description of `kafka.schema`, so that they change atomically with the columns.
    """
    column = _schema_column(columns)
    return {} if column is None else dict(json.loads(column["doc"].removeprefix(_READERS)))


def with_readers(schema: TableSchema, readers: Mapping[str, str], *, renew: bool = False) -> TableSchema:
    """Returns the schema with `readers` recorded in the `kafka.schema` column.

    `renew` gives that column a new ID, so that files with such rows are rewritten.
    """
    if readers == readers_of(schema.columns):
        return schema
    present = _schema_column(schema.columns)
    number = schema.last_id + 1 if present is None or renew else present["id"]
    column = {**_column(number, SCHEMA, "string"), "doc": _READERS + json.dumps(readers)}
    kafka, *others = schema.columns
    fields = [field for field in kafka["type"]["fields"] if field is not present]
    kafka = {**kafka, "type": {"type": "struct", "fields": [*fields, column]}}
    return TableSchema((kafka, *others), max(schema.last_id, number))


def with_kafka_field(schema: TableSchema, name: str, kind: str) -> TableSchema:
    kafka, *others = schema.columns
    fields = kafka["type"]["fields"]
    if any(field["name"] == name for field in fields):
        return schema
    column = _column(schema.last_id + 1, name, kind)
    return TableSchema(({**kafka, "type": {"type": "struct", "fields": [*fields, column]}}, *others), column["id"])


def _schema_column(columns: Sequence[Column]) -> Column | None:
    return next((field for field in columns[0]["type"]["fields"] if field["name"] == SCHEMA), None)


def has_renewed(before: TableSchema, after: TableSchema) -> bool:
    """Returns True if files with the columns `before` must be written again."""
    return before is not after and not column_ids(before.columns) <= column_ids(after.columns)


def column_ids(columns: Sequence[Column]) -> set[int]:
    return {number for column in columns for number in (column["id"], *_inner_ids(column["type"]))}


def _inner_ids(kind: Any) -> Iterator[int]:
    if isinstance(kind, dict):
        yield from column_ids(kind.get("fields", ()))
        for part in ("element", "key", "value"):
            if part in kind:
                yield kind[f"{part}-id"]
                yield from _inner_ids(kind[part])
