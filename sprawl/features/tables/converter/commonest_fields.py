"""Assigns the columns of a full table to the most common JSON fields, so that one wide record cannot take them all.

A change rewrites the table's files, so a field takes over a column only if it has twice as many values as the field
that it replaces, and at least 1% as many as the most common field.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import Final, NamedTuple

import pyarrow as pa

from sprawl.features.tables.converter.field_kinds import DEEPEST, FieldCounts, type_for
from sprawl.features.tables.converter.schema import (
    ELEMENT,
    MAX_COLUMNS,
    arrow_schema,
    chosen_type,
    column_name,
    extended,
    has_no_content,
    in_order_of,
    name_in_queries,
    source_name,
    value_type,
    without_columns,
)
from sprawl.features.tables.table_columns import REST, TableSchema

_EXISTING_COLUMN_FACTOR: Final = 2
_MAX_RARITY_RATIO: Final = 100


class _ColumnClaim(NamedTuple):
    """A leaf field that has a column, or competes for one."""

    values: float
    paths: tuple[str, ...]
    """The paths of the objects around the field, and then its own."""
    has_column: bool


def with_commonest_fields(
    schema: TableSchema, root: FieldCounts, chosen: Mapping[str, pa.DataType], fixed: Collection[str]
) -> TableSchema:
    """Gives the columns to the most common fields, and returns the same schema if nothing changes.

    The `fixed` columns come from registered schemas, and are always kept.
    """
    present = {path for claim in _claims(pa.struct(arrow_schema(schema)), None, None) for path in claim.paths}
    if len(present) < MAX_COLUMNS - DEEPEST:  # a field needs room for the objects around it, too
        return schema
    counts = FieldCounts(fields={column_name(name): part for name, part in root.fields.items()})
    staying = {name for name in arrow_schema(schema).names if name in fixed or source_name(name) is None}
    columns = pa.struct([column for column in value_type(schema) if column.name not in staying])
    wanted = _with_new_fields(columns, counts, staying)
    claims = list(_claims(wanted, columns, counts))
    minimum = max((part.total for part in root.fields.values()), default=0) / _MAX_RARITY_RATIO

    def priority(claim: _ColumnClaim) -> tuple[float, bool]:
        if claim.has_column and chosen_type(chosen, claim.paths[-1]):
            return inf, True
        return claim.values * (_EXISTING_COLUMN_FACTOR if claim.has_column else 1), not claim.has_column

    others = present - {path for claim in claims for path in claim.paths}
    kept = {name_in_queries(path): path for path in (*others, REST)}
    for claim in sorted(claims, key=priority, reverse=True):
        new = {name_in_queries(path): path for path in claim.paths if kept.get(name_in_queries(path)) != path}
        has_room = len(kept) + len(new) <= MAX_COLUMNS
        if (claim.has_column or claim.values >= minimum) and has_room and kept.keys().isdisjoint(new):
            kept.update(new)
    paths = set(kept.values())
    if paths <= present | {REST}:
        return schema
    changed = {claim.paths[0] for claim in claims if claim.has_column != (claim.paths[-1] in paths)}
    renewed = pa.struct([column for column in _restricted_to(wanted, paths, "") if column.name in changed])
    return in_order_of(extended(without_columns(schema, changed), renewed, siblings=False, types=chosen), schema)


def _with_new_fields(column: pa.DataType, counts: FieldCounts | None, taken: Collection[str] = ()) -> pa.DataType:
    """Adds the fields that have values, but no column."""
    if counts is not None and pa.types.is_list(column):
        return pa.list_(_with_new_fields(column.value_type, counts.items))
    if counts is None or not pa.types.is_struct(column):
        return column
    parts = {part.name: part.with_type(_with_new_fields(part.type, counts.fields.get(part.name))) for part in column}
    for name, part_counts in counts.fields.items():
        if name not in parts and name not in taken and (kind := type_for(part_counts)) is not None:
            parts[name] = pa.field(name, kind)
    return pa.struct(list(parts.values()))


def _claims(
    wanted: pa.DataType,
    present: pa.DataType | None,
    counts: FieldCounts | None,
    paths: tuple[str, ...] = (),
    prefix: str = "",
    maximum: float = inf,
) -> Iterator[_ColumnClaim]:
    """Yields a claim for each leaf column, with its number of values.

    `maximum` is the count of the enclosing object, so that fields in long lists get no extra weight.
    """
    if pa.types.is_map(wanted):
        yield from _claims(wanted.item_type, None, None, paths, f"{prefix}value.", maximum)
    elif pa.types.is_list(wanted):
        items = None if present is None else present.value_type
        yield from _claims(wanted.value_type, items, counts and counts.items, paths, f"{prefix}{ELEMENT}.", maximum)
    elif not pa.types.is_struct(wanted):
        yield _ColumnClaim(maximum, paths, present is not None)
    else:
        columns = {} if present is None else {part.name: part.type for part in present}
        for part in wanted:
            if part.name and "\0" not in part.name:
                inner = None if counts is None else counts.fields.get(part.name)
                values = 0 if inner is None or has_no_content(part) else min(inner.total, maximum)
                path = prefix + part.name
                yield from _claims(part.type, columns.get(part.name), inner, (*paths, path), f"{path}.", values)


def _restricted_to(kind: pa.DataType, paths: Collection[str], prefix: str) -> pa.DataType:
    if pa.types.is_list(kind):
        return pa.list_(_restricted_to(kind.value_type, paths, f"{prefix}{ELEMENT}."))
    if not pa.types.is_struct(kind):
        return kind
    parts = [part for part in kind if prefix + part.name in paths]
    return pa.struct([part.with_type(_restricted_to(part.type, paths, f"{prefix}{part.name}.")) for part in parts])
