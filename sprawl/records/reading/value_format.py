"""Decides which values are Debezium's change events. Ordinary rows can have columns named `op` or `source`, too.

A whole event is evidence of its own format only if its envelope is complete. A flattened event has `__op` or
`__deleted`. Any other value is a row.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from sprawl.base.config.formats import ValueFormat

AFTER: Final = "after"
EVENT_FIELDS: Final = frozenset({"op", "__op", "__deleted"})
"""A value without any of these fields is an ordinary row."""
_SOURCE: Final = "source"
_ROWS: Final = frozenset({"before", AFTER})
_ENVELOPE: Final = frozenset({*_ROWS, _SOURCE, "op", "ts_ms", "ts_us", "ts_ns", "transaction"})
_TIME_FIELDS: Final = {"ts_us": 1, "__ts_us": 1, "ts_ms": 1000, "__ts_ms": 1000}
"""Fields with the time at which the connector read the change, and their units in microseconds."""
_TABLE_NAME: Final = ("db", "keyspace", "schema", "table", "collection")
"""The fields of `source` that name a table, in any of Debezium's connectors."""


class RowOperation(Enum):
    UPSERT = auto()
    DELETE = auto()
    TRUNCATE = auto()


class ChangeEvent(NamedTuple):
    operation: RowOperation
    captured_us: int | None
    source: str | None = None
    """The qualified name of the source table."""


_OPERATIONS: Final = {
    **dict.fromkeys("cru", RowOperation.UPSERT),
    "d": RowOperation.DELETE,
    "t": RowOperation.TRUNCATE,
}


def is_envelope(fields: Collection[str], is_object: Callable[[str], bool], value_format: ValueFormat) -> bool:
    """Returns True for the fields of a whole event. `is_object` must also accept a field that is null.

    Some serializers omit null fields, and some connectors add fields, but an envelope with both is not recognized.
    """
    if value_format is ValueFormat.ROW or "op" not in fields:
        return False
    if not all(is_object(name) for name in _ROWS if name in fields):
        return False
    if value_format is ValueFormat.DEBEZIUM:
        return True
    if _SOURCE in fields and not is_object(_SOURCE):
        return False
    if _ENVELOPE.issuperset(fields):
        return _SOURCE in fields or not _ROWS.isdisjoint(fields)
    return all(name in fields for name in (_SOURCE, *_ROWS))


def _is_whole_event(value: Mapping[str, Any], value_format: ValueFormat) -> bool:
    return is_envelope(value, lambda name: isinstance(value[name], dict | None), value_format)


def event_of(value: Mapping[str, Any], value_format: ValueFormat, *, has_key: bool) -> ChangeEvent | None:
    """Returns None for a value that is an ordinary row."""
    if value_format is ValueFormat.ROW:
        return None
    is_whole = _is_whole_event(value, value_format)
    operation = _OPERATIONS.get(str(value.get("op" if is_whole else "__op")))
    if value.get("__deleted") in ("true", True):
        operation = RowOperation.DELETE
    needs_rows = has_key and value_format is ValueFormat.AUTO and (is_whole or operation is RowOperation.TRUNCATE)
    if operation is None or (needs_rows and _ROWS.isdisjoint(value)):  # only a truncate event has no row, and no key
        return None
    times = (value[name] * unit for name, unit in _TIME_FIELDS.items() if type(value.get(name)) is int)
    captured_us = next((time for time in times if 0 <= time < 1 << 63), None)
    return ChangeEvent(operation, captured_us, _table_of(value.get(_SOURCE)) if is_whole else None)


def row_of(value: dict[str, Any], value_format: ValueFormat) -> dict[str, Any]:
    """Returns the new row of a change event, or else the value itself."""
    row = value.get(AFTER)
    return row if isinstance(row, dict) and _is_whole_event(value, value_format) else value


def _table_of(source: Any) -> str | None:
    if not isinstance(source, dict) or not (source.get("table") or source.get("collection")):
        return None
    name = ".".join(str(source[part]) for part in _TABLE_NAME if source.get(part))
    return name.encode(errors="replace").decode()
