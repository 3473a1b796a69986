"""Recognizes Debezium's change events, whole or flattened, for a table of current rows."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import Any, Final, NamedTuple

import pyarrow as pa
from pyarrow import compute

from sprawl.features.tables.conversion import TruncateEvent
from sprawl.features.tables.converter.key_columns import RowMask, as_mask
from sprawl.features.tables.converter.resolution import RecordType, ValueType
from sprawl.features.tables.table_columns import CAPTURED

AFTER: Final = "after"
EVENT_FIELDS: Final = frozenset({"op", "__op", "__deleted"})
"""A value without any of these fields is an ordinary row."""
_TIME_FIELDS: Final = {"ts_us": 1, "__ts_us": 1, "ts_ms": 1000, "__ts_ms": 1000}
"""Fields with the time at which the connector read the change, and their units in microseconds."""


class RowOperation(Enum):
    UPSERT = auto()
    DELETE = auto()
    TRUNCATE = auto()


class ChangeEvent(NamedTuple):
    operation: RowOperation
    captured_us: int | None


_OPERATIONS: Final = {
    **dict.fromkeys("cru", RowOperation.UPSERT),
    "d": RowOperation.DELETE,
    "t": RowOperation.TRUNCATE,
}


def is_whole_event(fields: Collection[str]) -> bool:
    """Returns True for the fields of Debezium's envelope. Some serializers omit those that are null."""
    return "op" in fields and (AFTER in fields or "before" in fields or ("source" in fields and "ts_ms" in fields))


def event_of(value: Mapping[str, Any]) -> ChangeEvent | None:
    """Returns None for a value that is an ordinary row."""
    is_whole = is_whole_event(value) and isinstance(value.get(AFTER), dict | None)
    operation = _OPERATIONS.get(str(value.get("op" if is_whole else "__op")))
    if value.get("__deleted") in ("true", True):
        operation = RowOperation.DELETE
    if operation is None:
        return None
    times = (value[name] * unit for name, unit in _TIME_FIELDS.items() if type(value.get(name)) is int)
    return ChangeEvent(operation, next((time for time in times if 0 <= time < 1 << 63), None))


def row_of(value: dict[str, Any]) -> dict[str, Any]:
    """Returns the new row of a change event, or else the value itself."""
    row = value.get(AFTER)
    return row if isinstance(row, dict) and is_whole_event(value) else value


def row_type(kind: ValueType) -> ValueType:
    """Returns the type of what `row_of` returns."""
    fields = {field.name: field.type for field in kind.fields} if isinstance(kind, RecordType) else {}
    row = fields.get(AFTER)
    return row if isinstance(row, RecordType) and is_whole_event(fields) else kind


def last_truncation(kafka: pa.StructArray, earlier: TruncateEvent | None) -> TruncateEvent | None:
    """Returns the latest of `earlier` and the truncate events of these rows, which are tombstones without a key."""
    events = kafka.filter(kafka.field("key").is_null())
    columns = (_capture_times(events), events.field("partition"), events.field("offset"))
    truncations = list(map(TruncateEvent, *(column.to_pylist() for column in columns)))
    return max(truncations if earlier is None else [earlier, *truncations], default=None)


def truncated_rows(kafka: pa.StructArray, truncation: TruncateEvent) -> RowMask:
    """Marks the rows that precede a truncate event, which is written to only one partition."""
    return as_mask(
        compute.if_else(
            compute.equal(kafka.field("partition"), truncation.partition),
            compute.less(kafka.field("offset"), truncation.offset),
            compute.less(_capture_times(kafka), truncation.captured_us),
        )
    )


def _capture_times(kafka: pa.StructArray) -> pa.Array:
    return compute.coalesce(kafka.field(CAPTURED), kafka.field("timestamp")).cast(pa.int64()).fill_null(-1)
