"""Interprets JSON numbers as timestamps, in their column's unit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import pyarrow as pa

from sprawl.features.tables.converter.field_kinds import FieldCounts, FieldKinds, unit_of
from sprawl.features.tables.converter.schema import ELEMENT, chosen_type, source_name, value_type
from sprawl.features.tables.table_columns import TableSchema

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_MICROSECONDS: Final = 1_000_000
Path = tuple[str | None, ...]
"""Names of fields. None stands for the items of a list."""


class TimeUnits:
    def __init__(self, schema: TableSchema, kinds: FieldKinds, only: Mapping[str, pa.DataType] | None = None) -> None:
        """Finds the schema's time columns. `only` restricts them to those with a configured type."""
        self._kinds = kinds
        self._paths = [
            path for column in value_type(schema) for path in _time_paths((source_name(column.name),), column.type)
        ]
        if only is not None:
            self._paths = [
                path for path in self._paths if chosen_type(only, ".".join(step or ELEMENT for step in path))
            ]

    def units(self) -> dict[Path, int]:
        """Returns the unit of each column whose rows have read numbers as times."""
        return {path: unit for path in self._paths if (unit := self._counts_at(path).unit)}

    def with_times(self, documents: Sequence[dict[str, Any]]) -> Sequence[dict[str, Any]]:
        """Returns copies that have times in place of numbers. A number beyond the calendar stays."""
        for path in self._paths:
            numbers = [number for document in documents for number in _numbers(document, path)]
            if not numbers:
                continue
            counts = self._counts_at(path)
            if not counts.unit and any(numbers):
                votes = Counter(counts.by_unit) + Counter(unit_of(number) for number in numbers if number)
                counts.unit = FieldCounts(by_unit=votes).commonest_unit()
            documents = [_convert_at_path(document, path, 0, counts.unit or 1) for document in documents]
        return documents

    def _counts_at(self, path: Path) -> FieldCounts:
        counts = self._kinds.root
        for step in path:
            if step is None:
                counts.items = counts.items or FieldCounts()
                counts = counts.items
            else:
                counts = counts.fields.setdefault(step, FieldCounts())
        return counts


def with_numbers(row: dict[str, Any], units: Mapping[Path, int]) -> dict[str, Any]:
    """Converts a row's times back to the numbers from which they were parsed."""
    for path, unit in units.items():
        row = _convert_at_path(row, path, unit, 0)
    return row


def _time_paths(path: Path, column: pa.DataType) -> Iterator[Path]:
    if pa.types.is_timestamp(column):
        yield path
    elif pa.types.is_list(column):
        yield from _time_paths((*path, None), column.value_type)
    elif pa.types.is_struct(column):
        for part in column:
            yield from _time_paths((*path, part.name), part.type)


def _is_number(value: Any) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def _numbers(value: Any, path: Path) -> Iterator[float]:
    if not path:
        if _is_number(value):
            yield value
    elif path[0] is None and isinstance(value, list):
        for item in value:
            yield from _numbers(item, path[1:])
    elif isinstance(value, dict):
        yield from _numbers(value.get(path[0]), path[1:])


def _convert_at_path(value: Any, path: Path, numbers_in: int, times_in: int) -> Any:
    """Converts the times at a path to numbers in the unit `numbers_in`, or its numbers in `times_in` to times."""
    if path and path[0] is None and isinstance(value, list):
        return [_convert_at_path(item, path[1:], numbers_in, times_in) for item in value]
    if path and isinstance(value, dict) and path[0] in value:
        return {**value, path[0]: _convert_at_path(value[path[0]], path[1:], numbers_in, times_in)}
    if not path and numbers_in and isinstance(value, datetime):
        parts = (value.replace(tzinfo=UTC) - _EPOCH) // _MICROSECOND * numbers_in
        return parts / _MICROSECONDS if parts % _MICROSECONDS else parts // _MICROSECONDS
    if not path and times_in and _is_number(value):
        with suppress(OverflowError, ValueError):
            scaled = value * _MICROSECONDS
            return _EPOCH + _MICROSECOND * (scaled // times_in if isinstance(value, int) else round(scaled / times_in))
    return value
