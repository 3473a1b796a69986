"""Applies the rules of `key_identities.py` and `key_order.py` to whole columns, for erasure, upserts and `latest()`.

Decoding a key in Python takes 10 µs, which is too slow for a scan of a large table. So keys whose schemas encode alike
are compared without decoding, and JSON keys that differ only in their values are rearranged by one regular expression.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute, parquet

from sprawl.base.config.formats import DEFAULT_KEY_SETTINGS, KeyFormat, KeySettings
from sprawl.base.runtime import Buffer
from sprawl.features.tables.converter.arrays import RowMask, as_mask
from sprawl.features.tables.converter.json_keys import json_identities, json_shapes
from sprawl.features.tables.table_columns import CAPTURED, INCOMPLETE, KAFKA, SOURCE
from sprawl.records.reading.key_format import LONG_BYTES, PREFIX_BYTES, SCHEMA_ADVICE, KeyEvidence, framed_key
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.reading.key_shapes import KeyEncoding, KeyShape
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.schemas.errors import NotFramed
from sprawl.records.schemas.framing import RecordPart, SchemaId

KEY_COLUMNS: Final = tuple(
    f"{KAFKA}.{name}"
    for name in ("partition", "offset", "timestamp", "key", "headers", "tombstone", CAPTURED, SOURCE, INCOMPLETE)
)
_MAX_SHAPES: Final = 100
"""The names of a JSON key's fields can be data."""


def key_columns(file: str | Buffer) -> Iterator[pa.StructArray]:
    """Yields the column `kafka` of a Parquet file in batches, without the records' values."""
    with parquet.ParquetFile(file if isinstance(file, str) else pa.BufferReader(file)) as opened:
        for batch in opened.iter_batches(columns=KEY_COLUMNS, use_threads=False):
            yield batch.column(KAFKA)


def key_versions(kafka: pa.StructArray, identities: pa.Array, first_row: int) -> pa.RecordBatch:
    """Returns the input of `superseded_rows`. The rows are numbered from `first_row`."""
    return pa.record_batch(
        {
            "identity": identities,
            "partition": kafka.field("partition"),
            "offset": kafka.field("offset"),
            "timestamp": kafka.field("timestamp").cast(pa.int64()).fill_null(-1),
            "row": np.arange(first_row, first_row + len(kafka)),
        }
    )


def is_incomplete(kafka: pa.StructArray) -> RowMask:
    """Marks the rows that have Debezium's placeholder instead of a value."""
    return as_mask(kafka.field(INCOMPLETE)) if INCOMPLETE in kafka.type.names else np.zeros(len(kafka), np.bool_)


def overwritten_rows(versions: pa.RecordBatch) -> NDArray[np.int64]:
    """Returns the rows that a later offset supersedes, which needs no knowledge of the other rows."""
    return superseded_rows(pa.table(versions), across_partitions=False)


def superseded_rows(versions: pa.Table, *, across_partitions: bool = True) -> NDArray[np.int64]:
    """Returns the numbers of the rows that are not the current record of their key. No identity may be null."""
    keys = versions["identity"].combine_chunks().dictionary_encode().indices.to_numpy()
    is_repeated = np.bincount(keys)[keys] > 1
    keys = keys[is_repeated]
    partitions, offsets, timestamps, rows = (
        versions[name].to_numpy()[is_repeated] for name in ("partition", "offset", "timestamp", "row")
    )

    order = np.lexsort((offsets, partitions, keys))
    last = order[_ends_run(keys[order]) | _ends_run(partitions[order])]
    if across_partitions:
        order = last[np.lexsort((partitions[last], timestamps[last], keys[last]))]
        last = order[_ends_run(keys[order])]
    return np.delete(rows, last)


def _ends_run(numbers: NDArray[np.int32]) -> RowMask:
    return np.diff(numbers, append=-1).astype(np.bool_)


def schema_headers(kafka: pa.StructArray) -> pa.Array:
    """Returns each row's last header with the ID of its key's schema, or null."""
    headers = kafka.field("headers")
    names, values = headers.flatten().flatten()
    wanted = np.flatnonzero(
        as_mask(compute.equal(names, RecordPart.KEY.header)) & as_mask(compute.not_equal(values, b""))
    )
    if not len(wanted):
        return pa.nulls(len(kafka), pa.binary())
    last = np.full(len(kafka), -1)
    np.maximum.at(last, compute.list_parent_indices(headers).to_numpy()[wanted], wanted)
    return values.take(pa.array(last, mask=last < 0))


class ColumnIdentities:
    """Computes the identities of a topic's keys. Call `observe` with all keys, then `resolve`, and then `of`.

    Identities are comparable only until the next `resolve`.
    """

    def __init__(self, settings: KeySettings = DEFAULT_KEY_SETTINGS, *, are_primary_keys: bool = False) -> None:
        """Starts without keys. With `are_primary_keys`, schemaless JSON keys must also have the same fields."""
        self._evidence = KeyEvidence(settings)
        self._reads_json = settings.format is not KeyFormat.BYTES
        self.reports_changes: Final = settings.reports_changes
        self._has_plain_shapes = are_primary_keys and self.reports_changes
        self._json_shapes: set[KeyShape] = set()
        self._references: dict[bytes, SchemaId] = {}
        """The prefixes and headers of the confirmed schemas."""
        self._identities = KeyIdentities({}, reads_json=self._reads_json)
        self._are_all_confirmed = False
        self._encode_alike = False
        self.shapes: list[KeyShape] = []
        self.conflicts: list[tuple[int, int]] = []
        """The indexes of shapes in which one key can have two identities."""
        self.problem = ""
        """Reason why one key may count as several."""

    def observe(self, keys: pa.Array, headers: pa.Array) -> None:
        references, contents = _unframed(keys, headers)
        has_key = as_mask(keys.is_valid())
        has_reference = has_key & as_mask(references.is_valid())
        has_prefix = has_reference & as_mask(headers.is_null())
        self._evidence.has_unframed_keys |= bool((has_key & ~has_reference).any())
        self._evidence.add(
            references.filter(has_prefix).unique().to_pylist(),
            references.filter(has_reference & ~has_prefix).unique().to_pylist(),
            are_longs=not (has_prefix & as_mask(compute.not_equal(compute.binary_length(keys), LONG_BYTES))).any(),
        )
        for shape, _ in self._shapes_in_json(contents):
            if len(self._json_shapes) >= _MAX_SHAPES:
                break
            self._json_shapes.add(shape)

    def _shapes_in_json(self, contents: pa.Array) -> Iterator[tuple[KeyShape, RowMask | int]]:
        for shape, rows in json_shapes(contents, only_envelopes=not self._has_plain_shapes) if self._reads_json else ():
            if self._has_plain_shapes or shape.encoding is KeyEncoding.CONNECT:
                yield shape, rows

    def resolve(self, codecs: LoadedCodecs) -> None:
        """Looks up the schemas of the observed keys. Raises `SchemaNeeded`."""
        schemas = self._evidence.resolve(codecs)
        identities = self._identities = KeyIdentities(schemas.confirmed, self._json_shapes, reads_json=self._reads_json)
        references = self._evidence.prefixes | self._evidence.headers
        self._references = {
            reference: schema for reference in references if (schema := _schema_of(reference)) in schemas.confirmed
        }
        self._are_all_confirmed = len(self._references) == len(references) and not self._evidence.has_unframed_keys
        self._encode_alike = self._are_all_confirmed and identities.encode_alike(len(references))

        self.shapes = list(dict.fromkeys(identities.shapes))
        pairs = combinations(range(len(self.shapes)), 2) if self.reports_changes else ()
        self.conflicts = [pair for pair in pairs if identities.rules.conflict(*(self.shapes[index] for index in pair))]
        self.problem = ""
        if len(references) + self._evidence.has_unframed_keys > 1:
            self.problem = schemas.problem
            if schemas.unconfirmed and schemas.are_plausible:
                self.problem = f"keys begin with the IDs of schemas that are not registered for it: {SCHEMA_ADVICE}"

    def of_rows(self, kafka: pa.StructArray) -> pa.Array:
        return self.of(kafka.field("key"), schema_headers(kafka))

    def of(self, keys: pa.Array, headers: pa.Array) -> pa.Array:
        """Returns equal bytes for equal keys, and null for a missing key."""
        if not self._references:
            return json_identities(keys, self._identities) if self._reads_json else keys
        references, contents = _unframed(keys, headers)
        if self._encode_alike:
            return contents
        if self._are_all_confirmed and self._identities.are_json and _are_objects(contents):
            return json_identities(contents, self._identities)

        has_schema = as_mask(compute.is_in(references, pa.array(self._references))) & as_mask(keys.is_valid())
        framed = (column.filter(has_schema).to_pylist() for column in (keys, headers))
        decoded = pa.array(map(self._identities.of_key, *framed, strict=False), pa.binary())
        return compute.replace_with_mask(json_identities(keys, self._identities), pa.array(has_schema), decoded)

    def shape_indexes(self, keys: pa.Array, headers: pa.Array) -> NDArray[np.int16]:
        """Returns the index of each key's shape in `shapes`, or -1."""
        index_of = {shape: index for index, shape in enumerate(self.shapes)}
        indexes = np.full(len(keys), -1, np.int16)
        references, contents = _unframed(keys, headers)
        for shape, json_rows in self._shapes_in_json(contents):
            indexes[json_rows] = index_of.get(shape, -1)
        for reference, schema in self._references.items():
            rows = np.flatnonzero(as_mask(compute.equal(references, reference)) & as_mask(keys.is_valid()))
            shapes = self._identities.shapes_of(schema)
            if len(shapes) == 1:
                indexes[rows] = index_of[shapes[0]]
            for row in rows.tolist() if len(shapes) > 1 else ():  # the key names one of Protobuf's messages
                if content := self._identities.content_of(keys[row].as_py(), headers[row].as_py()):
                    indexes[row] = index_of[content.shape]
        return indexes


def _schema_of(reference: bytes) -> SchemaId:
    """Returns the schema ID in a header, or -1 if the header is malformed."""
    try:
        return framed_key(b"", reference).schema
    except NotFramed:
        return -1


def _are_objects(contents: pa.Array) -> bool:
    return not as_mask(compute.invert(compute.starts_with(contents, "{"))).any()


def _unframed(keys: pa.Array, headers: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Splits keys into the bytes that identify their schema, if any, and their contents."""
    references = headers
    contents = keys
    for magic, length in PREFIX_BYTES.items():
        has_prefix = as_mask(compute.starts_with(keys, magic))
        if has_prefix.any():
            has_prefix &= as_mask(headers.is_null()) & as_mask(compute.greater(compute.binary_length(keys), length))
            references = compute.if_else(has_prefix, compute.binary_slice(keys, 0, length), references)
            contents = compute.if_else(has_prefix, compute.binary_replace_slice(keys, 0, length, b""), contents)
    return references, contents
