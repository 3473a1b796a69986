"""Buffers rows and writes them to Parquet files, recording each file's minimum and maximum offsets and timestamps."""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import pyarrow as pa
from pyarrow import compute, parquet

from sprawl.features.tables.conversion import DataFile
from sprawl.features.tables.converter.arrays import projected
from sprawl.features.tables.converter.refitting import rows_of_file
from sprawl.features.tables.converter.schema import arrow_schema
from sprawl.features.tables.table_columns import KAFKA, OFFSET_ID, PARTITION_ID, TIMESTAMP_ID, TableSchema

_ROW_GROUP_BYTES: Final = 16 * 1024 * 1024
"""Buffered bytes per row group. Larger row groups make files hardly smaller."""
_COLUMNS_WITH_BOUNDS: Final = {"partition": PARTITION_ID, "offset": OFFSET_ID, "timestamp": TIMESTAMP_ID}
"""Columns by which engines skip files. Parquet's own statistics have the others."""


@dataclass(slots=True)
class WrittenFile:
    description: DataFile
    content: bytes


class RowSink(Protocol):
    """Receives a converter's rows. `FileWriter` describes the methods."""

    @property
    def size(self) -> int: ...
    def add(self, rows: pa.StructArray, schema: TableSchema) -> None: ...
    def held(self) -> Iterator[pa.StructArray]: ...
    def rewrite(self, fit: Callable[[pa.StructArray], pa.StructArray], schema: TableSchema) -> None: ...


class FileWriter:
    """Writes as few files as possible: a new one begins only where the schema changes after a row group."""

    def __init__(self) -> None:
        self._waiting: list[pa.Table] = []
        self._waiting_bytes = 0
        self._open: _OpenFile | None = None
        self._done: list[WrittenFile] = []

    @property
    def size(self) -> int:
        """The memory of all rows that were added since the last `finish`."""
        written = sum(len(each.content) for each in self._done)
        return self._waiting_bytes + written + (0 if self._open is None else self._open.size)

    def add(self, rows: pa.StructArray, schema: TableSchema) -> None:
        """Buffers rows, and writes a row group when it is full.

        `rows` has all columns of the schema, which may only have grown since the last call.
        """
        self._waiting.append(rows)
        self._waiting_bytes += rows.nbytes
        if self._waiting_bytes >= _ROW_GROUP_BYTES:
            self._write(schema)

    def held(self) -> Iterator[pa.StructArray]:
        """Yields all rows that were added since the last `finish`."""
        self._close()
        for each in self._done:
            yield from rows_of_file(each.content)
        yield from self._waiting

    def rewrite(self, fit: Callable[[pa.StructArray], pa.StructArray], schema: TableSchema) -> None:
        """Migrates all buffered and written rows to the new columns."""
        self._close()
        done, self._done, waiting, self._waiting, self._waiting_bytes = self._done, [], self._waiting, [], 0
        for each in done:
            for rows in rows_of_file(each.content):
                self.add(fit(rows), schema)
        for rows in waiting:
            self.add(fit(rows), schema)

    def finish(self, schema: TableSchema) -> list[WrittenFile]:
        """Returns the files with all rows that were added."""
        self._write(schema)
        self._close()
        done, self._done = self._done, []
        return done

    def _write(self, schema: TableSchema) -> None:
        if not self._waiting:
            return
        table = joined_rows(self._waiting, schema)
        self._waiting, self._waiting_bytes = [], 0
        if self._open is not None and self._open.schema != schema:
            self._close()
        if self._open is None:
            self._open = _OpenFile(schema, table.schema)
        self._open.write(table)

    def _close(self) -> None:
        if self._open is not None:
            self._done.append(self._open.close())
            self._open = None


class _OpenFile:
    def __init__(self, schema: TableSchema, arrow: pa.Schema) -> None:
        self.schema = schema
        self._content = io.BytesIO()
        self._writer = parquet.ParquetWriter(self._content, arrow, compression="zstd")
        self._rows = 0
        self._lower: dict[int, int] = {}
        self._upper: dict[int, int] = {}

    @property
    def size(self) -> int:
        return self._content.tell()

    def write(self, table: pa.Table) -> None:
        self._writer.write_table(table)
        self._rows += table.num_rows
        kafka = table[KAFKA]
        for name, number in _COLUMNS_WITH_BOUNDS.items():
            found = compute.min_max(compute.struct_field(kafka, name))
            minimum, maximum = (
                found[each].cast(pa.int64()).as_py() for each in ("min", "max")
            )  # times in microseconds
            if minimum is not None and maximum is not None:
                self._lower[number] = min(minimum, self._lower.get(number, minimum))
                self._upper[number] = max(maximum, self._upper.get(number, maximum))

    def close(self) -> WrittenFile:
        self._writer.close()
        content = self._content.getvalue()
        return WrittenFile(DataFile(self._rows, len(content), self._lower, self._upper), content)


def joined_rows(rows: Sequence[pa.StructArray], schema: TableSchema) -> pa.Table:
    arrow = arrow_schema(schema)
    kind = pa.struct(list(arrow))
    return pa.Table.from_batches(
        [pa.RecordBatch.from_struct_array(projected(row, kind)) for row in rows], pa.schema(kind)
    ).cast(arrow)
