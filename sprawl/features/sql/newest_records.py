"""Finds the latest record of each key for `latest()`.

Keys are compared by identity, even if they are masked for the query's user. This therefore runs before the query, which
only gets one bit for each row. Keys that do not fit into memory are divided by hash among temporary files, and each
file is resolved separately.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from tempfile import TemporaryFile
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute, ipc, parquet

from sprawl.features.sql.log_rows import LogRows
from sprawl.features.sql.temporary_files import NoTemporarySpace, check_space, spill_limit
from sprawl.features.tables.conversion import BeginTable, SourceChanges, TableMode
from sprawl.features.tables.converter.arrays import RowMask, as_mask
from sprawl.features.tables.converter.key_columns import (
    ColumnIdentities,
    is_incomplete,
    key_columns,
    key_versions,
    overwritten_rows,
    schema_headers,
    superseded_rows,
)
from sprawl.features.tables.converter.schema import arrow_schema
from sprawl.features.tables.converter.source_changes import SourceChangeScan, source_tables
from sprawl.features.tables.converter.unchanged_values import UnchangedValues
from sprawl.records.reading.loaded_codecs import LoadedCodecs

HIDDEN_KEYS: Final = pa.schema([("p", pa.int32()), ("o", pa.int64()), ("k", pa.binary()), ("h", pa.binary())])
"""Partition, offset, key, and the header that names the key's schema, which may be null."""
_BYTES_PER_ROW: Final = 200
_KEY_COPIES: Final = 3
"""With `_BYTES_PER_ROW`, the memory that `superseded_rows` needs."""
_MAX_TEMPORARY_FILES: Final = 256
_MAX_SKEW: Final = 1.3


@dataclass(frozen=True, slots=True)
class NewestRecords:
    is_current: pa.BooleanArray
    """True for each row that belongs to the result: first those of the table's files, then those of the log."""
    without_key: int
    problem: str
    """Reason why one key may count as several."""
    changes: SourceChanges


class KeyVersions:
    def __init__(
        self, table: BeginTable, files: Sequence[str], rows: LogRows, hidden: pa.Table, memory_bytes: int
    ) -> None:
        """Collects the schemas of all keys. `hidden` has the columns of `HIDDEN_KEYS`."""
        self._files = files
        self._log = rows
        self._hidden = _by_row(hidden, rows) if hidden.num_rows else None
        self._upserts = table.mode == TableMode.UPSERT
        self._identities = ColumnIdentities(table.key_settings, are_primary_keys=self._upserts)
        self._sources: set[str] = set()
        self._rows = 0
        needed_bytes = 0
        for kafka, keys, headers in self._batches():
            self._sources |= source_tables(kafka)
            self._identities.observe(keys, headers)
            self._rows += len(keys)
            needed_bytes += _BYTES_PER_ROW * len(keys) + _KEY_COPIES * keys.nbytes
        self._parts = min(math.ceil(needed_bytes / memory_bytes), _MAX_TEMPORARY_FILES)

    def newest(
        self, codecs: LoadedCodecs, deleted: RowMask | None, stored: SourceChanges, directory: str
    ) -> NewestRecords:
        """Selects the current records, and all without a key. Raises `SchemaNeeded`, `NoTemporarySpace`.

        `deleted` covers the rows of all files of an upsert table, which has also `stored` the changes of its source.
        The log's rows get the values that they inherit from earlier rows.
        """
        self._identities.resolve(codecs)
        file_rows = self._rows - self._log.count
        is_current = np.ones(self._rows, np.bool_)
        changes = SourceChangeScan(stored, self._identities, self._sources)
        if deleted is not None:
            is_current[:file_rows] = ~deleted
        for kafka in self._log.kafka_columns() if self._upserts else ():
            changes.add_truncations(kafka)

        without_key = 0
        inheriting_keys = self._inheriting_keys()
        inherited_versions: list[pa.RecordBatch] = []

        def versions() -> Iterator[pa.RecordBatch]:
            nonlocal without_key
            first = 0
            for kafka, keys, headers in self._batches():
                is_live = is_current[first : first + len(kafka)]
                is_tombstone = as_mask(kafka.field("tombstone"))
                is_live &= ~is_tombstone & ~changes.scan(first, kafka, keys, headers)
                has_key = as_mask(keys.is_valid())
                without_key += int(np.count_nonzero(is_live & ~has_key))
                batch = key_versions(kafka, self._identities.of(keys, headers), first)
                batch = batch.filter(has_key & (is_live | is_tombstone))
                if len(inheriting_keys):
                    inherited_versions.append(batch.filter(compute.is_in(batch["identity"], inheriting_keys)))
                yield batch
                first += len(kafka)

        for rows in _superseded(versions(), self._parts, directory):
            is_current[rows] = False
        if inherited_versions:
            incomplete = changes.incomplete[changes.incomplete >= file_rows]
            unchanged = UnchangedValues(pa.Table.from_batches(inherited_versions), incomplete)
            self._collect(unchanged)
            changes.mark_complete(unchanged.resolve())
            self._fill(unchanged, file_rows)
        return NewestRecords(pa.array(is_current), without_key, self._identities.problem, changes.result(is_current))

    def _inheriting_keys(self) -> pa.Array:
        """Returns the identities of the records of an upsert table that have placeholders."""
        chunks = self._log.kafka_columns() if self._upserts else ()
        if not any(is_incomplete(kafka).any() for kafka in chunks):
            return pa.array([], pa.binary())
        identities = [
            self._identities.of(keys, headers).filter(is_incomplete(kafka))
            for kafka, keys, headers in self._batches_of_log()
        ]
        return pa.concat_arrays(identities).drop_null().unique()

    def _collect(self, unchanged: UnchangedValues) -> None:
        kind = pa.struct(list(arrow_schema(self._log.schema)))
        first = 0
        for path in self._files:
            with parquet.ParquetFile(path) as file:
                for group in range(file.num_row_groups):
                    count = file.metadata.row_group(group).num_rows
                    if unchanged.needs(first, count):
                        rows = file.read_row_group(group, use_threads=False).to_struct_array()
                        unchanged.collect(first, rows.combine_chunks(), kind)
                    first += count
        for rows in self._log.held():
            unchanged.collect(first, rows, kind)
            first += len(rows)

    def _fill(self, unchanged: UnchangedValues, first: int) -> None:
        def filled(rows: pa.StructArray) -> pa.StructArray:
            nonlocal first
            first += len(rows)
            return unchanged.filled(first - len(rows), rows)

        self._log.rewrite(filled, self._log.schema)

    def _batches(self) -> Iterator[tuple[pa.StructArray, pa.Array, pa.Array]]:
        """Yields the column `kafka` of the files and then of the records, with the real keys and their headers."""
        for path in self._files:
            for kafka in key_columns(path):
                yield kafka, kafka.field("key"), schema_headers(kafka)
        yield from self._batches_of_log()

    def _batches_of_log(self) -> Iterator[tuple[pa.StructArray, pa.Array, pa.Array]]:
        first = 0
        for kafka in self._log.kafka_columns():
            keys = kafka.field("key")
            headers = schema_headers(kafka)
            if self._hidden is not None:
                hidden = self._hidden.slice(first, len(kafka))
                keys = compute.coalesce(hidden["k"].combine_chunks(), keys)
                headers = compute.coalesce(hidden["h"].combine_chunks(), headers)
            yield kafka, keys, headers
            first += len(kafka)


def record_ids(partitions: pa.Array, offsets: pa.Array) -> pa.Array:
    return compute.binary_join_element_wise(partitions.cast(pa.string()), offsets.cast(pa.string()), "@")


def record_ids_of(batches: Iterable[pa.StructArray]) -> pa.ChunkedArray:
    """Takes batches of the column `kafka`."""
    ids = (record_ids(kafka.field("partition"), kafka.field("offset")) for kafka in batches)
    return pa.chunked_array(ids, pa.string())


def _by_row(hidden: pa.Table, rows: LogRows) -> pa.Table:
    return hidden.take(compute.index_in(record_ids_of(rows.kafka_columns()), record_ids(hidden["p"], hidden["o"])))


def _superseded(batches: Iterable[pa.RecordBatch], parts: int, directory: str) -> Iterator[NDArray[np.int64]]:
    """Yields the numbers of all superseded rows, one part of the keys at a time. Raises `NoTemporarySpace`."""
    if parts <= 1:
        if in_memory := list(batches):
            yield superseded_rows(pa.Table.from_batches(in_memory))
        return

    options = ipc.IpcWriteOptions(compression="lz4", use_threads=False)
    try:
        with ExitStack() as stack:
            hasher = stack.enter_context(duckdb.connect(config={"threads": 1, "enable_external_access": False}))
            files = [stack.enter_context(TemporaryFile(dir=directory)) for _ in range(parts)]
            writers: list[ipc.RecordBatchStreamWriter] = []
            max_bytes = spill_limit(directory)
            for batch in batches:
                check_space(sum(file.tell() for file in files), max_bytes)
                writers = writers or [ipc.new_stream(file, batch.schema, options=options) for file in files]
                hashes = hasher.from_arrow(pa.table(batch)).project("hash(identity) AS h").fetchnumpy()["h"]
                targets = (hashes % parts).astype(np.uint8)
                if np.bincount(targets, minlength=1).max() > _MAX_SKEW * len(batch) / parts:  # a hot key
                    overwritten = overwritten_rows(batch)
                    yield overwritten
                    is_kept = ~np.isin(batch["row"], overwritten)
                    batch = batch.filter(is_kept)
                    targets = targets[is_kept]
                remaining = batch.take(np.argsort(targets, kind="stable"))
                for writer, count in zip(writers, np.bincount(targets, minlength=parts), strict=True):
                    writer.write_batch(remaining.slice(0, count))
                    remaining = remaining.slice(count)
            for writer, file in zip(writers, files, strict=True):
                writer.close()
                file.seek(0)
                yield superseded_rows(ipc.open_stream(file, options=ipc.IpcReadOptions(use_threads=False)).read_all())
    except OSError as problem:
        raise NoTemporarySpace(str(problem)) from None
