"""Finds the tombstones in a table's files, and the rows that they erase. Runs in the converter.

As in compaction, a tombstone concerns the rows of its key in its partition, up to its own offset.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import pyarrow as pa
from pyarrow import parquet

from sprawl.runtime import Buffer
from sprawl.tables.table_columns import KAFKA

_COLUMNS: Final = [f"{KAFKA}.{name}" for name in ("partition", "offset", "key", "tombstone")]
_FULL_BYTES: Final = 128 * 1024 * 1024
_BYTES_PER_KEY: Final = 200
"""Memory of an entry, besides the bytes of its key."""


class NotedTombstones:
    def __init__(self) -> None:
        self._offsets: dict[tuple[int, bytes | None], int] = {}
        """Offset of the newest tombstone, by partition and key."""
        self._size = 0

    @property
    def is_full(self) -> bool:
        return self._size >= _FULL_BYTES

    def note(self, content: Buffer) -> int:
        """Notes the tombstones of a Parquet file, and returns their number."""
        count = 0
        for kafka in _kafka_columns(content):
            for partition, key, offset in _places(kafka.filter(kafka.field("tombstone"))):
                if key is not None:
                    self._offsets[partition, key] = max(offset, self._offsets.get((partition, key), offset))
                    self._size += _BYTES_PER_KEY + len(key)
                    count += 1
        return count

    def erase_rows_of(self, content: Buffer) -> bool:
        """Returns True if a Parquet file has rows that must go."""
        return not all(all(self._stay(kafka)) for kafka in _kafka_columns(content))

    def kept(self, rows: pa.StructArray) -> pa.StructArray:
        return rows.filter(pa.array(self._stay(rows.field(KAFKA)), pa.bool_()))

    def _stay(self, kafka: pa.StructArray) -> list[bool]:
        return [offset > self._offsets.get((partition, key), -1) for partition, key, offset in _places(kafka)]


def _kafka_columns(content: Buffer) -> Iterator[pa.StructArray]:
    for batch in parquet.ParquetFile(pa.BufferReader(content)).iter_batches(columns=_COLUMNS):
        yield batch.column(KAFKA)


def _places(kafka: pa.StructArray) -> Iterator[tuple[int, bytes | None, int]]:
    return zip(*(kafka.field(name).to_pylist() for name in ("partition", "key", "offset")), strict=True)
