"""Casts Arrow arrays to the types of a table's columns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute

RowMask = NDArray[np.bool_]

NO_FIELDS: Final = "{}"
"""Stands for an object in a column that has no fields yet."""
_EMPTY: Final = {NO_FIELDS, None}


def from_rows(rows: Sequence[Any], kind: pa.DataType) -> pa.Array:
    """Converts cells to an array. UUID columns are built as bytes and then cast, because Arrow cannot build them."""
    return projected(pa.array(rows, _without_uuids(kind)), kind)


def _without_uuids(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_struct(kind):
        return pa.struct([each.with_type(_without_uuids(each.type)) for each in kind])
    if pa.types.is_map(kind):
        return pa.map_(kind.key_type, _without_uuids(kind.item_type))
    if pa.types.is_list(kind):
        return pa.list_(_without_uuids(kind.value_type))
    return pa.binary(16) if kind == pa.uuid() else kind


def as_mask(condition: pa.Array) -> RowMask:
    return np.array(condition.fill_null(False), np.bool_)


def projected(array: pa.Array, kind: pa.DataType) -> pa.Array:
    """Casts the array to `kind`, matching fields by name. Missing fields become null, and extra ones are dropped.

    Raises `ArrowInvalid` if a value does not fit.
    """
    if array.type == kind:
        return array
    if pa.types.is_null(array.type):
        return pa.nulls(len(array), kind)
    if pa.types.is_string(kind) and _has_no_fields(array.type):
        return compute.if_else(array.is_valid(), NO_FIELDS, None).cast(kind)
    if pa.types.is_string(array.type) and pa.types.is_struct(kind) and set(array.unique().to_pylist()) <= _EMPTY:
        return pa.StructArray.from_arrays(
            [pa.nulls(len(array), each.type) for each in kind], fields=list(kind), mask=array.is_null()
        )
    if pa.types.is_list(array.type) and pa.types.is_struct(kind) and not len(array.flatten()):
        return pa.nulls(len(array), kind)  # PHP writes an empty object as a list
    if pa.types.is_nested(array.type) != pa.types.is_nested(kind) or (
        pa.types.is_struct(array.type) != pa.types.is_struct(kind)
    ):
        raise pa.ArrowInvalid(f"{array.type} is not a {kind}")
    if pa.types.is_struct(kind):
        parts = dict(zip((each.name for each in array.type), array.flatten(), strict=True))
        found = [
            projected(parts[each.name], each.type) if each.name in parts else pa.nulls(len(array), each.type)
            for each in kind
        ]
        return pa.StructArray.from_arrays(found, fields=list(kind), mask=array.is_null())
    if pa.types.is_list(kind):
        offsets, values = _compact(array)
        return pa.ListArray.from_arrays(offsets, projected(values, kind.value_type), type=kind, mask=array.is_null())
    if pa.types.is_map(kind):
        offsets, values = _compact(array)
        keys, items = values.flatten()
        return pa.MapArray.from_arrays(offsets, keys, projected(items, kind.item_type), type=kind, mask=array.is_null())
    if pa.types.is_floating(array.type) and pa.types.is_decimal(kind):
        array = array.cast(pa.string())  # has the digits that the record had
    return array.cast(kind)


def _has_no_fields(kind: pa.DataType) -> bool:
    """Returns True for a struct whose fields have only ever been null."""
    return pa.types.is_struct(kind) and all(pa.types.is_null(each.type) or _has_no_fields(each.type) for each in kind)


def _compact(array: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Returns the offsets and items of lists or maps, even for a sliced array."""
    if array.offset:
        array = pa.concat_arrays([array, array.slice(0, 0)])
    if pa.types.is_list(array.type):
        return array.offsets, array.values
    return array.offsets, pa.StructArray.from_arrays([array.keys, array.items], ["key", "value"])
