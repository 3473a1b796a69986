"""Gives queries a topic as rows: the files of its table, and the records that are not there yet.

`table_content` names the files, and the offsets at which they end. `RecordRows` converts later records, or those of a
topic without a table, into the same columns. It needs Arrow; `table_content` does not.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sprawl.tables.conversion import BeginTable, DataFile, KnownSchema, TakenRecords, TakeRecords
from sprawl.tables.table_columns import NEW_TABLE, Column

if TYPE_CHECKING:
    import pyarrow as pa

    from sprawl.tables.topic_table import TopicTable


@dataclass(frozen=True, slots=True)
class TableContent:
    """The newest version of a table."""

    columns: Sequence[Column]
    last_id: int
    files: Sequence[DataFile]
    """In the order of their commits. Older files may lack columns, or have `int` where later ones have `long`: join
    them by name. Paths begin with `file://` or `s3://`."""
    positions: Mapping[int, int]
    """Offset of the first record that the table lacks, by partition. Partitions without an entry have no rows."""
    rest: Mapping[str, int]
    """Number of values in the column `rest`, by field."""


async def table_content(table: TopicTable) -> TableContent | None:
    """Returns None for a table that has no version yet. Raises `StoreError`.

    The files stay in the store for an hour at least, also if the table changes meanwhile.
    """
    version = await table.rows.newest()
    if version is None:
        return None
    files = [] if version.snapshot is None else [each.file for each in await table.rows.files(version)]
    schema = version.table_schema
    positions = {partition: each.offset for partition, each in version.positions.items()}
    return TableContent(schema.columns, schema.last_id, files, positions, version.rest)


class RecordRows:
    """Converts fetched batches into an Arrow table, in memory."""

    def __init__(
        self,
        mode: str = "auto",
        columns: Sequence[Column] = NEW_TABLE.columns,
        last_id: int = NEW_TABLE.last_id,
        types: Mapping[str, str] | None = None,
        *,
        has_registry: bool = False,
    ) -> None:
        """`columns` and `last_id` are those of the table whose newest records follow. `types` are those of
        `sprawl.table.columns`, as `sprawl.config.tables.column_types` reads them."""
        from sprawl.tables.converter import Converter  # imports Arrow
        from sprawl.tables.parquet_files import CollectedRows

        self._rows = CollectedRows()
        begin = BeginTable(columns, last_id, mode, has_registry, dict(types or {}))
        self._converter = Converter(begin, self._rows)

    @property
    def size(self) -> int:
        """Returns the memory of the records that were taken."""
        return self._converter.held

    def take(self, records: TakeRecords) -> TakenRecords:
        """Takes the records of one partition. If `missing` names schemas, `know` them and take the records again.

        Raises `ProtocolError`.
        """
        return self._converter.take(records)

    def know(self, schema: KnownSchema) -> None:
        self._converter.know(schema)

    @property
    def rest(self) -> Mapping[str, int]:
        """Returns the number of values in the column `rest`, by field."""
        return self._converter.rest

    def finish(self) -> pa.Table:
        """Returns all records that were taken since the last call. Invalid records are not among them."""
        return self._rows.finish(self._converter.settled_schema())
