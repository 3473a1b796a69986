"""Finds the tombstones in a table's files, and the rows that they erase.

A tombstone erases its key's older rows in all partitions, by the rule in `reading/key_order.py`. Otherwise a row
in the key's former partition would become current again once the tombstone is removed. For the same reason, keys are
compared by identity, not by their bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from typing import Final

import pyarrow as pa

from sprawl.base.runtime import Buffer
from sprawl.features.tables.conversion import TombstoneCounts
from sprawl.features.tables.converter.key_columns import ColumnIdentities, key_columns
from sprawl.features.tables.table_columns import KAFKA
from sprawl.records.reading.key_order import KeyRank

_FULL_BYTES: Final = 128 * 1024 * 1024
_BYTES_PER_KEY: Final = 400
"""Memory of an entry, besides the bytes of its key."""


class MarkedTombstones:
    def __init__(self, keys: ColumnIdentities) -> None:
        self._keys = keys
        self._offsets: dict[tuple[int, bytes | None], int] = {}
        """Offset of the last erased row, by partition and key."""
        self._ranks: dict[bytes | None, KeyRank] = {}
        """Rank of each key's newest tombstone."""
        self._size = 0

    @property
    def is_full(self) -> bool:
        return self._size >= _FULL_BYTES

    def observe(self, content: Buffer, ends: Sequence[int]) -> TombstoneCounts:
        """Marks the tombstones of a Parquet file that lie before the `ends` of their partitions."""
        recorded = later = 0
        for kafka in key_columns(content):
            for rank, key, offset in self._key_ranks(kafka.filter(kafka.field("tombstone"))):
                if key is None:
                    continue
                if rank.partition >= len(ends) or offset >= ends[rank.partition]:
                    later += 1
                    continue
                self._erase_up_to(rank.partition, key, offset)
                self._ranks[key] = max(rank, self._ranks.get(key, rank))
                self._size += _BYTES_PER_KEY + len(key)
                recorded += 1
        return TombstoneCounts(recorded, later, self.is_full)

    def mark_older_rows(self, content: Buffer) -> bool:
        """Extends the tombstones to other partitions. Returns True if the file has rows of their keys."""
        has_keys = False
        for kafka in key_columns(content):
            is_marked = pa.array([key in self._ranks for key in self._keys.of_rows(kafka).to_pylist()], pa.bool_())
            for rank, key, offset in self._key_ranks(kafka.filter(is_marked)):
                has_keys = True
                if rank.partition != self._ranks[key].partition and rank < self._ranks[key]:
                    self._erase_up_to(rank.partition, key, offset)
        return has_keys

    def _erase_up_to(self, partition: int, key: bytes | None, offset: int) -> None:
        self._offsets[partition, key] = max(offset, self._offsets.get((partition, key), offset))

    def erase_rows_of(self, content: Buffer) -> bool:
        """Returns True if a Parquet file has rows that must be erased."""
        return not all(all(self._surviving_rows(kafka)) for kafka in key_columns(content))

    def kept(self, rows: pa.StructArray) -> pa.StructArray:
        return rows.filter(pa.array(self._surviving_rows(rows.field(KAFKA)), pa.bool_()))

    def _surviving_rows(self, kafka: pa.StructArray) -> list[bool]:
        return [offset > self._offsets.get((partition, key), -1) for partition, key, offset in self._key_offsets(kafka)]

    def _key_offsets(self, kafka: pa.StructArray) -> Iterator[tuple[int, bytes | None, int]]:
        columns = (kafka.field("partition"), self._keys.of_rows(kafka), kafka.field("offset"))
        return zip(*(column.to_pylist() for column in columns), strict=True)

    def _key_ranks(self, kafka: pa.StructArray) -> Iterator[tuple[KeyRank, bytes | None, int]]:
        times = kafka.field("timestamp").cast(pa.int64()).fill_null(-1).to_pylist()
        for time, (partition, key, offset) in zip(times, self._key_offsets(kafka), strict=True):
            yield KeyRank(time, partition), key, offset


def without_rows(erased: Set[tuple[int, int]], rows: pa.StructArray) -> pa.StructArray:
    """Removes the rows with these partitions and offsets."""
    kafka = rows.field(KAFKA)
    places = zip(kafka.field("partition").to_pylist(), kafka.field("offset").to_pylist(), strict=True)
    return rows.filter(pa.array([place not in erased for place in places], pa.bool_()))
