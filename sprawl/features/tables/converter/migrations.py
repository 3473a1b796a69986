"""Corrects the columns of tables that earlier releases have written. Changed columns make the writer rewrite the files.

Missing properties and fields have their defaults where they are read. The writer also scans old files once for numbers
in `rest` (`writer/table_files.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import pyarrow as pa

from sprawl.features.tables.converter.schema import (
    can_join_numbers,
    chosen_type,
    extended,
    is_column_of,
    leaves,
    split_fields,
    type_at,
    type_name,
    value_type,
    without_columns,
)
from sprawl.features.tables.table_columns import TableSchema


def misplaced_columns(
    schema: TableSchema, shapes: Sequence[pa.StructType], types: Mapping[str, pa.DataType]
) -> Iterator[str]:
    """Yields the columns in which earlier releases stored decimals as text, or bypassed a configured column."""
    columns = value_type(schema)

    def types_at(path: Sequence[str]) -> list[pa.DataType]:
        return [kind for shape in shapes if (kind := type_at(shape, path)) is not None]

    decimals = {path for shape in shapes for path, field in leaves(shape) if pa.types.is_decimal(field.type)}
    for path, column in leaves(columns):
        if not types_at(path):  # after a rollback, a text column exists beside the decimals
            alike = (
                field
                for field in decimals
                if len(field) == len(path) and all(map(is_column_of, path, field, strict=False))
            )
            path = next(alike, path)
        is_text = pa.types.is_string(column.type) and chosen_type(types, ".".join(path)) is None
        if is_text and (wanted := types_at(path)) and all(map(pa.types.is_decimal, wanted)):
            yield path[0]
            yield from (name for name in columns.names if is_column_of(name, path[0]) and not types_at([name]))
    for field, other in split_fields(columns):
        if field in types and types_at(field.split(".")) and not types_at(other.split(".")):
            yield other.partition(".")[0]


def with_joined_numbers(schema: TableSchema, shape: pa.StructType) -> TableSchema:
    """Merges the numeric columns into which an earlier release split one field, such as `amount_double`."""
    columns = value_type(schema)
    for name, other in split_fields(columns):
        if name not in shape.names or other in shape.names or "." in name:
            continue
        kinds = [columns.field(column).type for column in (name, other)]
        if not any(map(pa.types.is_nested, kinds)) and can_join_numbers(*map(type_name, kinds)):
            schema = extended(without_columns(schema, [other]), pa.struct([(name, kinds[1])]), siblings=True)
    return schema
