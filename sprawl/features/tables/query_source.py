"""Provides queries with the files of a topic's table, and the offsets at which they end."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sprawl.base.config.tables import TableLayout
from sprawl.features.tables.conversion import DataFile, SourceChanges
from sprawl.features.tables.table_columns import Column

if TYPE_CHECKING:
    from sprawl.features.tables.iceberg.table_metadata import Positions
    from sprawl.features.tables.iceberg.topic_table import TopicTable


@dataclass(frozen=True, slots=True)
class TableContent:
    """The newest version of a table."""

    columns: Sequence[Column]
    last_id: int
    files: Sequence[DataFile]
    """In the order of their commits. Older files may lack columns, or have `int` where later ones have `long`: join
    them by name."""
    positions: Positions
    """Position of the first record that the table lacks, by partition. Partitions without an entry have no rows."""
    rest: Mapping[str, int]
    """Number of values in the column `rest`, by field."""
    kinds: str
    """The stored `FieldKinds`."""
    invalid: Sequence[DataFile]
    """The files of the table of invalid records."""
    layout: TableLayout | None
    deletes: Sequence[DataFile]
    """The position delete files of an upsert table."""
    changes: SourceChanges
    expired: Mapping[int, int] | None
    """As in `TableVersion`."""
    was_erased: bool
    missed_offsets: int
    skipped_offsets: int


async def table_content(table: TopicTable) -> TableContent | None:
    """Returns the table's content, or None for a table that has no version yet. Raises `StoreError`.

    The files stay in the store for an hour at least, also if the table changes meanwhile.
    """
    version = await table.rows.newest()
    if version is None:
        return None
    files = [] if version.snapshot is None else [entry.file for entry in await table.rows.files(version)]
    invalid = await table.invalid.newest()
    entries = [] if invalid is None or invalid.snapshot is None else await table.invalid.files(invalid)
    schema = version.table_schema
    invalid_files = [entry.file for entry in entries]
    return TableContent(
        schema.columns,
        schema.last_id,
        files,
        version.positions,
        version.rest,
        version.kinds,
        invalid_files,
        layout=version.layout,
        deletes=[entry.file for entry in await table.rows.delete_entries(version)],
        changes=version.source_changes,
        expired=version.expired,
        was_erased=version.sweeps > 0,
        missed_offsets=version.missed_offsets,
        skipped_offsets=version.skipped_offsets,
    )
