"""Applies the rules of `key_identities.py` and `key_order.py` to whole columns, for erasure, upserts and `latest()`.

Decoding a key in Python takes 10 µs, which is too slow for a scan of a large table. So keys whose schemas encode alike
are compared without decoding, and JSON keys that differ only in their values are rearranged by one regular expression.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute, parquet

from sprawl.base.runtime import Buffer
from sprawl.base.schemas.compiled import SchemaCodec
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.framing import Framed, RecordPart, SchemaId, unframe
from sprawl.broker.reading.key_identities import KeyIdentities, schemaless_identity
from sprawl.broker.reading.loaded_codecs import LoadedCodecs, is_undecided
from sprawl.features.tables.table_columns import CAPTURED, KAFKA

RowMask = NDArray[np.bool_]
KEY_COLUMNS: Final = tuple(
    f"{KAFKA}.{name}" for name in ("partition", "offset", "timestamp", "key", "headers", "tombstone", CAPTURED)
)
_PREFIXES: Final = {b"\0": 5, b"\1": 17}
"""Length of the schema ID that each magic byte begins."""
_LONG_BYTES: Final = 8
_MAX_SCHEMAS: Final = 10_000
"""Binary keys can resemble any number of schema IDs."""
_MAX_TEMPLATES: Final = 8
_MAX_TEMPLATE_BYTES: Final = 4096
_NUMBER: Final = "0|-?[1-9][0-9]{0,39}"
_TEXT: Final = r'"[ !#-\[\]-~]*"'
_FIELD: Final = re.compile(rf'"(\w+)": ?({_NUMBER}|{_TEXT})(?=[,}}])')
"""A field whose value has only one spelling."""


def key_columns(file: str | Buffer) -> Iterator[pa.StructArray]:
    """Yields the column `kafka` of a Parquet file in batches, without the records' values."""
    with parquet.ParquetFile(file if isinstance(file, str) else pa.BufferReader(file)) as opened:
        for batch in opened.iter_batches(columns=KEY_COLUMNS, use_threads=False):
            yield batch.column(KAFKA)


def as_mask(condition: pa.Array) -> RowMask:
    return np.array(condition.fill_null(False), np.bool_)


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

    Identities are comparable only until the next `resolve`, because a further schema may add a field to all keys.
    """

    def __init__(self) -> None:
        self._schema_ids: set[bytes | None] = set()
        """The prefixes and headers of all keys. None stands for keys without either."""
        self._are_longs = True
        self._known_ids: list[bytes] = []
        self._identities = KeyIdentities({})
        self._encode_alike = False
        self.problem = ""
        """Reason why one key may count as several."""

    def observe(self, keys: pa.Array, headers: pa.Array) -> None:
        self._are_longs &= not as_mask(compute.not_equal(compute.binary_length(keys), _LONG_BYTES)).any()
        if len(self._schema_ids) < _MAX_SCHEMAS:
            schema_ids, _ = _unframed(keys, headers)
            self._schema_ids.update(schema_ids.filter(keys.is_valid()).unique().to_pylist())

    def resolve(self, codecs: LoadedCodecs) -> None:
        """Looks up the schemas of the observed keys. Raises `SchemaNeeded`."""
        known: dict[SchemaId, SchemaCodec] = {}
        self._known_ids = []
        self.problem = ""
        for schema_id in sorted(filter(None, self._schema_ids)):
            try:
                schema = _framed(b"", schema_id).schema
                known[schema] = codecs.codec(RecordPart.KEY, schema)
                self._known_ids.append(schema_id)
            except SchemaError as failure:
                if is_undecided(failure) and len(self._schema_ids) > 1:
                    self.problem = str(failure)

        are_all_known = len(self._known_ids) == len(self._schema_ids)
        if self._are_longs and not are_all_known:  # 64-bit numbers, some of which begin like a schema ID
            self._known_ids = []
            known = {}
        self._identities = KeyIdentities(known)
        self._encode_alike = are_all_known and self._identities.encode_alike(len(self._known_ids))
        if self._identities.has_unmatched_fields:
            self.problem = "some versions of the key schema lack fields that have no default"

    def of_rows(self, kafka: pa.StructArray) -> pa.Array:
        return self.of(kafka.field("key"), schema_headers(kafka))

    def of(self, keys: pa.Array, headers: pa.Array) -> pa.Array:
        """Returns equal bytes for equal keys, and null for a missing key."""
        if not self._known_ids:
            return _schemaless_identities(keys)
        schema_ids, contents = _unframed(keys, headers)
        if self._encode_alike:
            return contents
        if len(self._known_ids) == len(self._schema_ids) and self._identities.are_json:
            return _schemaless_identities(contents)

        has_schema = compute.and_(compute.is_in(schema_ids, pa.array(self._known_ids)), keys.is_valid())
        decoded = keys.filter(has_schema).to_pylist()
        for index, header in enumerate(headers.filter(has_schema).to_pylist()):
            with suppress(SchemaError):  # the key only begins like one with a schema
                decoded[index] = self._identities.of(_framed(decoded[index], header))
        return compute.replace_with_mask(_schemaless_identities(keys), has_schema, pa.array(decoded, pa.binary()))


def _framed(key: bytes, header: bytes | None) -> Framed:
    return unframe(RecordPart.KEY, key, [(RecordPart.KEY.header, header)])


def _unframed(keys: pa.Array, headers: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Splits keys into the bytes that identify their schema, if any, and their contents."""
    schema_ids = headers
    contents = keys
    for magic, length in _PREFIXES.items():
        has_prefix = as_mask(compute.starts_with(keys, magic))
        if has_prefix.any():
            has_prefix &= as_mask(headers.is_null()) & as_mask(compute.greater(compute.binary_length(keys), length))
            schema_ids = compute.if_else(has_prefix, compute.binary_slice(keys, 0, length), schema_ids)
            contents = compute.if_else(has_prefix, compute.binary_replace_slice(keys, 0, length, b""), contents)
    return schema_ids, contents


def _schemaless_identities(keys: pa.Array) -> pa.Array:
    identities = keys
    pending = as_mask(compute.starts_with(keys, "{"))
    untried = pending.copy()
    for _ in range(_MAX_TEMPLATES):
        if not untried.any():
            break
        sample = int(untried.argmax())
        untried[sample] = False
        if (similar := _identities_like(keys[sample].as_py(), keys)) is not None:
            identities = compute.coalesce(similar, identities)
            pending &= as_mask(similar.is_null())
            untried &= pending
    if not pending.any():
        return identities
    others = pa.array(map(schemaless_identity, keys.filter(pending).to_pylist()), pa.binary())
    return compute.replace_with_mask(identities, pa.array(pending), others)


def _identities_like(sample: bytes, keys: pa.Array) -> pa.Array | None:
    """Returns the identities of the keys that differ from `sample` only in simple values, and null for the others.

    Returns None if the sample's identity is not just a rearrangement of its last object's fields.
    """
    if len(sample) > _MAX_TEMPLATE_BYTES or not sample.isascii() or b"\\" in sample or b"Decimal" in sample:
        return None
    key = sample.decode()
    identity = schemaless_identity(sample).decode()
    fields = list(_FIELD.finditer(key, key.rindex("{")))
    in_order = sorted(fields, key=lambda field: field[1])
    name = identity.partition("{")[0]
    if not fields or identity != name + "{" + ",".join(f'"{field[1]}":{field[2]}' for field in in_order) + "}":
        return None

    pattern = "^"
    end = 0
    for field in fields:
        pattern += f"{re.escape(key[end : field.start(2)])}(?P<{field[1]}>{_NUMBER}|{_TEXT})"
        end = field.end(2)
    pattern += f"{re.escape(key[end:])}$"
    if key == identity:
        return compute.if_else(compute.match_substring_regex(keys, pattern), keys, None)

    values = compute.extract_regex(keys, pattern)
    pieces: list[bytes | pa.Array] = []
    for field in in_order:
        separator = "," if pieces else name + "{"
        pieces += [f'{separator}"{field[1]}":'.encode(), compute.struct_field(values, field[1])]
    return compute.binary_join_element_wise(*pieces, b"}", b"")
