"""Stores the rows that a query has read from a topic's log: in memory, and beyond a limit in temporary Parquet files.

DuckDB can read these files, so they receive rows only after masking.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final

import pyarrow as pa
from pyarrow import parquet

from sprawl.features.sql.temporary_files import TemporaryFiles
from sprawl.features.tables.converter.key_columns import key_columns
from sprawl.features.tables.converter.parquet_files import joined_rows
from sprawl.features.tables.table_columns import KAFKA, NEW_TABLE, TableSchema

_ROW_GROUP_BYTES: Final = 8 * 1024 * 1024
"""Readers load a row group as a whole."""


class LogRows:
    """A `RowSink`. Rows keep the order in which they were added, so those in files precede those in memory."""

    def __init__(self, files: TemporaryFiles, max_bytes: int) -> None:
        self._files = files
        self._max_bytes = max_bytes
        self._in_memory: list[pa.StructArray] = []
        self.schema = NEW_TABLE
        """The current columns. Like the files of a table, earlier rows may lack some."""
        self.paths: list[str] = []
        self.count = 0
        self.size = 0
        """Bytes in memory."""

    def add(self, rows: pa.StructArray, schema: TableSchema) -> None:
        """Raises `NoTemporarySpace`."""
        self.schema = schema
        self._in_memory.append(rows)
        self.count += len(rows)
        self.size += rows.nbytes
        if self.size > self._max_bytes:
            self.spill()

    def spill(self) -> None:
        """Moves the rows from memory into a file. Raises `NoTemporarySpace`."""
        rows = self.in_memory()
        if rows.num_rows:
            content = pa.BufferOutputStream()
            group_rows = max(rows.num_rows * _ROW_GROUP_BYTES // self.size, 1)
            parquet.write_table(
                rows, content, group_rows, compression="zstd", use_dictionary=False, write_statistics=False
            )
            self.paths.append(self._files.on_disk(memoryview(content.getvalue())))
        self._in_memory = []
        self.size = 0

    def in_memory(self) -> pa.Table:
        return joined_rows(self._in_memory, self.schema)

    def held(self) -> Iterator[pa.StructArray]:
        return chain(_rows_of(self.paths), self._in_memory)

    def kafka_columns(self) -> Iterator[pa.StructArray]:
        """Yields the column `kafka` in batches, which may lack the records' values."""
        for path in self.paths:
            yield from key_columns(path)
        yield from (rows.field(KAFKA) for rows in self._in_memory)

    def rewrite(self, fit: Callable[[pa.StructArray], pa.StructArray], schema: TableSchema) -> None:
        """Replaces all rows, batch by batch and in order. Raises `NoTemporarySpace`."""
        paths, self.paths = self.paths, []
        in_memory, self._in_memory = self._in_memory, []
        self.count = self.size = 0
        self.schema = schema
        for path in paths:
            for rows in _rows_of([path]):
                self.add(fit(rows), schema)
            self._files.delete(path)
        while in_memory:
            self.add(fit(in_memory.pop(0)), schema)


def _rows_of(paths: Sequence[str]) -> Iterator[pa.StructArray]:
    for path in paths:
        with parquet.ParquetFile(path) as file:
            for group in range(file.num_row_groups):
                yield from file.read_row_group(group, use_threads=False).to_struct_array().chunks
