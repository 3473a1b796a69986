"""Restores the large values that PostgreSQL omits from an update, and that Debezium replaces with a placeholder.

The converter marks such rows with `kafka.incomplete`. Upsert tables and `latest()` then take each value from the key's
previous row in the same partition, because only there the order is certain. If that row is unknown, the mark stays.
"""

from __future__ import annotations

import base64
import hashlib
import json
from functools import reduce
from operator import or_
from typing import Final
from uuid import UUID

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute

from sprawl.features.tables.converter.arrays import RowMask, as_mask, projected
from sprawl.features.tables.table_columns import INCOMPLETE, KAFKA, REST

_TEXT: Final = "__debezium_unavailable_value"
_BYTES: Final = _TEXT.encode()
_UUID: Final = UUID(bytes=hashlib.md5(_BYTES, usedforsecurity=False).digest(), version=3)
_TEXTS: Final = (
    _TEXT,
    base64.b64encode(_BYTES).decode(),
    _BYTES.hex(),
    str(_UUID),
    json.dumps({_TEXT: _TEXT}, separators=(",", ":")),
)
"""The placeholder for text, for bytes in two encodings, for an item of `uuid[]`, and for `hstore`."""


def incomplete_rows(rows: pa.StructArray) -> RowMask:
    """Marks the rows that have a placeholder in any column."""
    masks = (
        as_mask(compute.match_substring(column, _TEXT)) if name == REST else _placeholders(column)
        for name, column in zip(rows.type.names, rows.flatten(), strict=True)
        if name != KAFKA and column.null_count < len(column)
    )
    return reduce(or_, masks, np.zeros(len(rows), np.bool_))


def _placeholders(column: pa.Array, *, in_fields: bool = True) -> RowMask:
    kind = column.type
    found = np.zeros(len(column), np.bool_)
    if pa.types.is_string(kind):
        return as_mask(compute.is_in(column, pa.array(_TEXTS)))
    if pa.types.is_binary(kind):
        return as_mask(compute.equal(column, _BYTES))
    if kind == pa.uuid():
        return as_mask(compute.equal(column.storage, pa.scalar(_UUID.bytes, pa.binary(16))))
    if pa.types.is_struct(kind):
        fields = zip(kind.names, column.flatten(), strict=True)
        return reduce(or_, (_placeholders(field) for name, field in fields if in_fields or name == _TEXT), found)
    if pa.types.is_map(kind) and pa.types.is_string(kind.key_type):
        return as_mask(compute.map_lookup(column, _TEXT, "first").is_valid())
    if pa.types.is_list(kind):
        has_bytes = pa.types.is_integer(kind.value_type)  # an array of numbers gets one item for each byte
        expected = list(_BYTES) if has_bytes else [True]
        rows = np.flatnonzero(as_mask(compute.equal(compute.list_value_length(column), len(expected))))
        if len(rows):
            items = column.take(rows).flatten()
            values = items.fill_null(0).to_numpy() if has_bytes else _placeholders(items)
            found[rows] = (values.reshape(len(rows), -1) == expected).all(axis=1)
    return found


class UnchangedValues:
    """Fills in the values of new rows. Rows have the numbers of `key_versions`.

    Call `collect` with all rows that it `needs`, then `resolve`, and then `filled` with the rows that it `changes`.
    """

    def __init__(self, versions: pa.Table, incomplete: NDArray[np.int64]) -> None:
        """Takes the live rows and tombstones of at least the keys of the `incomplete` new rows."""
        keys = versions["identity"].combine_chunks().dictionary_encode().indices.to_numpy()
        partitions, offsets, rows = (versions[name].to_numpy() for name in ("partition", "offset", "row"))
        order = np.lexsort((offsets, partitions, keys))
        rows = rows[order]
        follows = (np.diff(keys[order], prepend=-1) == 0) & (np.diff(partitions[order], prepend=-1) == 0)
        inherits = follows & np.isin(rows, incomplete)
        is_inherited = np.append(inherits[1:], False)[: len(rows)]
        is_needed = inherits | is_inherited

        self._rows = rows[is_needed]
        """Each row that inherits values, directly after its previous row."""
        self._inherits = inherits[is_needed]
        self._targets = np.flatnonzero(self._inherits & ~is_inherited[is_needed])
        """Indexes of the last row of each such run. The others are superseded."""
        self._collected: list[tuple[NDArray[np.int64], pa.StructArray]] = []
        self._filled: pa.StructArray | None = None

    @property
    def is_resolved(self) -> bool:
        return self._filled is not None

    def needs(self, first_row: int, count: int) -> bool:
        return bool(_within(self._rows, first_row, count).any())

    def changes(self, first_row: int, count: int) -> bool:
        return bool(_within(self._rows[self._targets], first_row, count).any())

    def collect(self, first_row: int, rows: pa.StructArray, kind: pa.StructType) -> None:
        indexes = np.flatnonzero(_within(self._rows, first_row, len(rows)))
        if len(indexes):
            self._collected.append((indexes, projected(rows.take(self._rows[indexes] - first_row), kind)))

    def resolve(self) -> NDArray[np.int64]:
        """Returns the rows that have become complete."""
        if not len(self._targets):
            return np.zeros(0, np.int64)
        indexes, parts = zip(*self._collected, strict=True)
        rows = pa.concat_arrays(parts).take(np.argsort(np.concatenate(indexes)))
        assert len(rows) == len(self._rows), "all rows were collected"
        self._collected = []

        columns = {
            name: column.take(self._targets if name in (KAFKA, REST) else self._sources(column))
            for name, column in zip(rows.type.names, rows.flatten(), strict=True)
        }
        is_incomplete = incomplete_rows(pa.StructArray.from_arrays(list(columns.values()), fields=list(rows.type)))
        kafka = dict(zip(columns[KAFKA].type.names, columns[KAFKA].flatten(), strict=True))
        kafka[INCOMPLETE] = pa.array(is_incomplete, mask=~is_incomplete)
        columns[KAFKA] = pa.StructArray.from_arrays(list(kafka.values()), fields=list(columns[KAFKA].type))
        self._filled = pa.StructArray.from_arrays(list(columns.values()), fields=list(rows.type))
        return np.compress(~is_incomplete, self._rows[self._targets])

    def _sources(self, column: pa.Array) -> NDArray[np.int64]:
        """Returns the index of each target's value. An omitted value is never null, so a null is not its source."""
        is_omitted = self._inherits & _placeholders(column, in_fields=False)
        sources = np.maximum.accumulate(np.where(is_omitted, 0, np.arange(len(column))))[self._targets]
        return np.where(as_mask(column.is_valid())[sources], sources, self._targets)

    def filled(self, first_row: int, rows: pa.StructArray) -> pa.StructArray:
        if self._filled is None:
            return rows
        targets = self._rows[self._targets]
        own = np.flatnonzero(_within(targets, first_row, len(rows)))
        indexes = np.arange(len(rows))
        indexes[targets[own] - first_row] = len(rows) + np.arange(len(own))
        return pa.concat_arrays([projected(rows, self._filled.type), self._filled.take(own)]).take(indexes)


def _within(rows: NDArray[np.int64], first_row: int, count: int) -> RowMask:
    return (rows >= first_row) & (rows < first_row + count)
