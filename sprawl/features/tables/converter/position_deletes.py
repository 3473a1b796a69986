"""Finds the rows of an upsert table that are no longer current, and reads and writes them as position delete files.

A tombstone is stored as a row that is deleted from the start. It stays in its file until the table has all earlier
records, because an older row of its key may still arrive from another partition.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence, Set
from itertools import islice
from typing import Final

import numpy as np
import pyarrow as pa
from pyarrow import compute, parquet

from sprawl.base.runtime import Buffer
from sprawl.features.tables.conversion import CompactFile, DataFile, DeleteCounts, SourceChanges, UnchangedFiles
from sprawl.features.tables.converter.arrays import RowMask, as_mask
from sprawl.features.tables.converter.key_columns import (
    ColumnIdentities,
    key_columns,
    key_versions,
    schema_headers,
    superseded_rows,
)
from sprawl.features.tables.converter.parquet_files import WrittenFile
from sprawl.features.tables.converter.refitting import rows_of_file
from sprawl.features.tables.converter.source_changes import SourceChangeScan
from sprawl.features.tables.converter.unchanged_values import UnchangedValues
from sprawl.features.tables.table_columns import KAFKA

_COLUMNS: Final = pa.schema(
    pa.field(name, kind, nullable=False, metadata={"PARQUET:field_id": number})
    for name, kind, number in (("file_path", pa.string(), "2147483546"), ("pos", pa.int64(), "2147483545"))
)
"""See "Position Delete Files" in Iceberg's specification."""
_ROWS_PER_BATCH: Final = 100_000
_BATCHES_PER_LOOKUP: Final = 10
"""Each lookup hashes all changed keys again, so it covers several batches."""


def mark_deleted(deleted: Mapping[str, RowMask], content: Buffer) -> None:
    """Applies a delete file to the masks of data files, by path."""
    file = parquet.ParquetFile(pa.BufferReader(content), read_dictionary=["file_path"])
    for batch in file.iter_batches(use_threads=False):
        paths, positions = batch.columns
        for index, path in enumerate(paths.dictionary.to_pylist()):
            if path in deleted:
                deleted[path][positions.filter(compute.equal(paths.indices, index)).to_numpy()] = True


class DeletedRows:
    """The deleted rows of all data files during one commit. It needs two bytes per row."""

    def __init__(
        self, files: Mapping[str, int], changes: SourceChanges, keys: ColumnIdentities, sources: Set[str]
    ) -> None:
        """Takes the number of rows in each file, by path."""
        self._keys = keys
        self._changes = SourceChangeScan(changes, keys, sources)
        self._all_rows = np.zeros(sum(files.values()), np.bool_)
        self._first_rows = dict(zip(files, np.cumsum([0, *files.values()]).tolist(), strict=False))
        self._deleted: dict[str, RowMask] = {
            path: self._all_rows[first : first + files[path]] for path, first in self._first_rows.items()
        }
        self._stored = {path: np.zeros(rows, np.bool_) for path, rows in files.items()}
        """The deletes that the table already has."""
        self._changed_keys: list[pa.Array] = []
        self._versions: list[pa.RecordBatch] = []
        """The live rows and the tombstones of the changed keys."""
        self._compacted: list[RowMask] = []
        """The deletes of the file that is being written."""
        self._unchanged: UnchangedValues | None = None

    def counts(self) -> DeleteCounts:
        deleted = {path: int(np.count_nonzero(rows)) for path, rows in self._deleted.items()}
        return DeleteCounts(deleted, self._changes.result(~self._all_rows))

    def load(self, content: Buffer) -> None:
        mark_deleted(self._stored, content)
        for path, rows in self._stored.items():
            self._deleted[path] |= rows

    def add_changes(self, content: Buffer) -> None:
        """Collects the keys and truncate events of a new file. All new files must precede the first `scan`."""
        for kafka in key_columns(content):
            self._changed_keys.append(self._keys.of_rows(kafka).drop_null())
            self._changes.add_truncations(kafka)

    def scan(self, path: str, content: Buffer) -> None:
        """Deletes a file's tombstones and truncated rows, and collects its versions of the changed keys."""
        changed = pa.chunked_array(self._changed_keys, pa.binary())
        candidates = self._candidates(path, content)
        while batches := list(islice(candidates, _BATCHES_PER_LOOKUP)):
            versions = pa.Table.from_batches(batches)
            self._versions += versions.filter(compute.is_in(versions["identity"], changed)).to_batches()

    def _candidates(self, path: str, content: Buffer) -> Iterator[pa.RecordBatch]:
        first = self._first_rows[path]
        for kafka in key_columns(content):
            deleted = self._all_rows[first : first + len(kafka)]
            is_tombstone = as_mask(kafka.field("tombstone"))
            keys = kafka.field("key"), schema_headers(kafka)
            deleted |= self._changes.scan(first, kafka, *keys)
            yield key_versions(kafka, self._keys.of(*keys), first).filter(is_tombstone | ~deleted)
            deleted |= is_tombstone
            first += len(kafka)

    def find_unchanged(self, new_paths: Sequence[str]) -> UnchangedFiles:
        """Finds the rows from which those of the new files inherit values. The new files are the last ones."""
        incomplete = self._changes.incomplete
        incomplete = incomplete[incomplete >= min(self._first_rows[path] for path in new_paths)]
        if not len(incomplete) or not self._versions:
            return UnchangedFiles([], [])
        unchanged = self._unchanged = UnchangedValues(pa.Table.from_batches(self._versions), incomplete)
        places = {path: (first, len(self._deleted[path])) for path, first in self._first_rows.items()}
        return UnchangedFiles(
            sources=[path for path, place in places.items() if unchanged.needs(*place)],
            targets=[path for path, place in places.items() if unchanged.changes(*place)],
        )

    def collect_unchanged(self, path: str, content: Buffer, kind: pa.StructType) -> None:
        assert self._unchanged is not None, "`find_unchanged` has listed the file"
        for first, rows in self._numbered_rows(path, content):
            self._unchanged.collect(first, rows, kind)

    def fill_unchanged(self, path: str, content: Buffer) -> Iterator[pa.StructArray]:
        """Yields all rows of a new file, with the collected values."""
        assert self._unchanged is not None, "`find_unchanged` has listed the file"
        if not self._unchanged.is_resolved:
            self._changes.mark_complete(self._unchanged.resolve())
        for first, rows in self._numbered_rows(path, content):
            yield self._unchanged.filled(first, rows)

    def _numbered_rows(self, path: str, content: Buffer) -> Iterator[tuple[int, pa.StructArray]]:
        first = self._first_rows[path]
        for rows in rows_of_file(content):
            yield first, rows
            first += len(rows)

    def compact(self, request: CompactFile) -> Iterator[pa.StructArray]:
        """Yields the rows of a file that its replacement must keep."""
        remaining = self._deleted.pop(request.path)
        for rows in rows_of_file(request.content):
            deleted, remaining = np.split(remaining, [len(rows)])
            kafka = rows.field(KAFKA)
            partitions = kafka.field("partition").to_numpy()
            offsets = kafka.field("offset").to_numpy()
            is_needed = as_mask(kafka.field("tombstone")) & as_mask(kafka.field("key").is_valid())
            for partition, end in request.settled:
                is_needed &= (partitions != partition) | (offsets >= end)
            keep = ~deleted | is_needed
            for partition, end in request.ends:
                keep &= (partitions != partition) | (offsets < end)
            if keep.any():
                self._compacted.append(deleted[keep])
                yield rows.filter(keep)

    def move(self, source: str | None, path: str) -> None:
        if source is None:
            self._deleted[path] = np.concatenate(self._compacted)
            self._compacted = []
        else:
            self._deleted[path] = self._deleted.pop(source)
            self._stored[path] = self._stored.pop(source)

    def finish(self, *, only_new: bool) -> list[WrittenFile]:
        """Deletes the superseded versions of the changed keys. Returns a delete file, unless it would be empty."""
        if self._versions:
            self._all_rows[superseded_rows(pa.Table.from_batches(self._versions))] = True

        output = io.BytesIO()
        count = 0
        with parquet.ParquetWriter(output, _COLUMNS, compression="zstd", use_dictionary=["file_path"]) as writer:
            for path, deleted in sorted(self._deleted.items()):
                positions = np.flatnonzero(deleted & ~self._stored[path] if only_new else deleted)
                count += len(positions)
                for start in range(0, len(positions), _ROWS_PER_BATCH):
                    part = positions[start : start + _ROWS_PER_BATCH]
                    writer.write_table(pa.table([pa.repeat(path, len(part)), part], schema=_COLUMNS))
        content = output.getvalue()
        return [WrittenFile(DataFile(count, len(content), {}, {}), content)] if count else []
