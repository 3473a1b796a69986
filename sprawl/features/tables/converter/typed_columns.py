"""Builds columns from many decoded values of one schema, and skips fitting where a column has its field's type."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pyarrow as pa

from sprawl.features.tables.converter.arrays import from_rows, projected
from sprawl.features.tables.converter.fitting import NOTHING, typed_column_fitter
from sprawl.features.tables.converter.resolution import Resolution
from sprawl.features.tables.converter.schema import column_name


def typed_rows(
    values: Sequence[Mapping[str, Any]], resolution: Resolution, places: Mapping[str, str], columns: pa.StructType
) -> tuple[pa.StructArray, set[int]]:
    """Returns a row for each value, and the indexes of the values that do not fit completely.

    Each field of the resolution must have a column in `places`.
    """
    targets = [(field, columns.field(places[column_name(field.name)])) for field in resolution.column]
    is_resolved = resolution.effect is not None
    plain_fields = [
        field
        for field, column in targets
        if _needs_no_fitting(field.type, column.type, places, f"{column.name}.", is_resolved=is_resolved)
    ]
    plain = _without_fitting(values, plain_fields)

    arrays = {}
    unfit: set[int] = set()
    for field, column in targets:
        if field.name in plain:
            arrays[column.name] = projected(plain[field.name], column.type)
            continue
        fit = typed_column_fitter(column.type, field.type, places, f"{column.name}.")
        fitted = [fit(value.get(field.name)) for value in values]
        unfit.update(at for at, (_, left) in enumerate(fitted) if left is not NOTHING)
        arrays[column.name] = from_rows([cell for cell, _ in fitted], column.type)
    parts = [arrays[column.name] if column.name in arrays else pa.nulls(len(values), column.type) for column in columns]
    return pa.StructArray.from_arrays(parts, fields=list(columns)), unfit


def _without_fitting(values: Sequence[Mapping[str, Any]], fields: Sequence[pa.Field]) -> dict[str, pa.Array]:
    """Omits the fields in which Arrow rejects a value, such as a recursive message for a text column."""
    try:
        rows = pa.array(values, pa.struct(fields))
    except pa.ArrowException, OverflowError, TypeError, ValueError:
        middle = len(fields) // 2
        return _without_fitting(values, fields[:middle]) | _without_fitting(values, fields[middle:]) if middle else {}
    return dict(zip(rows.type.names, rows.flatten(), strict=True))


def _needs_no_fitting(
    shape: pa.DataType, column: pa.DataType, places: Mapping[str, str], path: str, *, is_resolved: bool
) -> bool:
    """Returns True if Arrow either converts a value as the fitter does, or raises an exception."""
    if pa.types.is_struct(shape) and pa.types.is_struct(column):
        if any(places.get(path + field.name) != field.name for field in shape):
            return False
        parts = [(field.name, field.type, column.field(field.name).type) for field in shape]
    elif pa.types.is_map(shape) and pa.types.is_map(column):
        parts = [("value", shape.item_type, column.item_type)]
    elif pa.types.is_list(shape) and pa.types.is_list(column):
        parts = [("element", shape.value_type, column.value_type)]
    elif pa.types.is_temporal(shape):
        return shape == column and not is_resolved  # resolution leaves a number if a time is beyond the calendar
    else:
        return shape == column and not pa.types.is_decimal(shape) and shape != pa.uuid()
    return all(
        _needs_no_fitting(inner, target, places, f"{path}{name}.", is_resolved=is_resolved)
        for name, inner, target in parts
    )
