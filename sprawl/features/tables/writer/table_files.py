"""Adds the converter's files to tables, and rewrites files that are small or contain rows of lost records.

Sixteen recent files of similar size are merged at a time, and merged files are merged again later. Each row is copied
about twice, and a day of commits leaves a few dozen files.
"""

from __future__ import annotations

import json
import logging
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from sprawl.base.runtime import Buffer
from sprawl.features.tables.conversion import (
    AskConverter,
    DataFile,
    FileContent,
    Files,
    FinishMerge,
    GetColumns,
    LearnRest,
    MergeFile,
    ReadFile,
    RenewFile,
    SeenFile,
    TableColumns,
    TakenRecords,
)
from sprawl.features.tables.iceberg.lake_table import LakeTable, TableChange
from sprawl.features.tables.iceberg.manifests import ManifestEntry
from sprawl.features.tables.iceberg.table_metadata import EXPIRED, Positions, TableVersion
from sprawl.features.tables.iceberg.topic_table import TopicTable
from sprawl.features.tables.table_columns import OFFSET_ID, PARTITION_ID, REST, TIMESTAMP_ID, TableSchema, has_renewed
from sprawl.features.tables.writer.key_scanner import KeyScanner

log = logging.getLogger(__name__)

FILES_AT_ONCE: Final = 16
_MAX_BYTES: Final = 32 * 1024 * 1024
"""Files of this size are not merged further, because the merging process holds them in memory."""
_NO_ENDS: Final[Mapping[int, int]] = {}


class TableFiles:
    """Stores, merges and rewrites a table's files.

    All methods raise `StoreError`, and `OSError` if the converter's process ended.
    """

    def __init__(self, ask: AskConverter) -> None:
        self._ask = ask

    async def store(self, table: LakeTable, files: Sequence[DataFile], first: int = 0) -> list[DataFile]:
        """Stores files of the converter's last response, from the number `first` on."""

        async def read(number: int, path: str) -> Buffer:
            return (await self._ask(ReadFile(number, path), FileContent)).content

        return [await table.store(file, partial(read, number)) for number, file in enumerate(files, first)]

    async def merge(self, topic: TopicTable, base: TableVersion, at_once: int) -> TableVersion | None:
        """Returns a version with fewer files; None if there are few, or another writer committed first."""
        files = files_to_merge(await topic.rows.files(base), at_once)
        if not files:
            return None
        merged = await self._merged(topic.rows, base.table_schema, files)
        return await topic.change(_replacement(base, merged, files))

    async def merge_invalid(self, topic: TopicTable, at_once: int) -> None:
        base = await topic.newest_invalid()
        if files := files_to_merge(await topic.invalid.files(base), at_once):
            merged = await self._merged(topic.invalid, base.table_schema, files)
            await topic.invalid.add(base, _replacement(base, merged, files))

    async def renewal(self, topic: TopicTable, base: TableVersion) -> TableChange | None:
        """Rewrites files whose column types have changed. Returns None if there are none."""
        unfitted = await self._learn_rest(topic.rows, base)
        while True:
            columns = await self._ask(GetColumns(), TableColumns)
            schema = TableSchema(tuple(columns.columns), columns.last_id)
            if not unfitted and not has_renewed(base.table_schema, schema):
                return None
            files = await topic.rows.files(base)
            if not files:
                return None
            log.info("table at %s: column types have changed; rewriting %d files", topic.rows.location, len(files))
            renewed = await self._renewed(topic.rows, base, files, unfitted)
            if renewed is not None:
                removed, added, rest = renewed
                kinds = (await self._ask(GetColumns(), TableColumns)).kinds  # with the units of the new files
                return TableChange(
                    base.positions, base.positions, schema, added, removed=removed, rest=rest, kinds=kinds
                )

    async def _learn_rest(self, table: LakeTable, base: TableVersion) -> Collection[str]:
        """Adds columns for the numbers that earlier releases left in `rest`, and returns the affected files."""
        if base.fitted == base.sequence or all(entry["name"] != REST for entry in base.schema["fields"]):
            return ()
        entries = [entry for entry in await table.files(base) if entry.sequence > base.fitted]
        log.info(
            "table at %s: scanning %d files written by an earlier Sprawl version for numbers in the `rest` column",
            table.location,
            len(entries),
        )
        for entry in entries:
            await self._ask(LearnRest(await table.read(entry.file)), SeenFile)
        return {entry.file.path for entry in entries}

    async def _renewed(
        self, table: LakeTable, base: TableVersion, files: Sequence[ManifestEntry], unfitted: Collection[str]
    ) -> tuple[list[ManifestEntry], list[DataFile], Mapping[str, int]] | None:
        """Rewrites files with the current columns, or returns None if these have changed again.

        The result has the files to remove, the files to add, and the change of the `rest` counts.
        """
        removed, added, rest = [], [], Counter[str]()
        before = base.table_schema
        for entry in files:
            content = await table.read(entry.file)
            renewal = RenewFile(content, entry.file.path in unfitted, before.columns, before.last_id, base.kinds)
            seen = await self._ask(renewal, SeenFile)
            if seen.is_outgrown:
                await self._ask(FinishMerge(), Files)
                return None
            if not seen.is_current:
                removed.append(entry)
            merged = await self._ask(FinishMerge(), Files)
            rest.update(merged.rest)
            added += await self.store(table, merged.rows)
        return removed, added, rest

    async def remove_old(
        self, topic: TopicTable, base: TableVersion, before: int, keys: KeyScanner
    ) -> TableVersion | None:
        """Removes files whose rows are all older than a time in microseconds. Returns None if there are none."""
        old = [entry for entry in await topic.rows.files(base) if entry.file.upper.get(TIMESTAMP_ID, before) < before]
        if not old:
            return None
        expired = base.expired or {}
        for entry in old:
            for partition, end in await keys.partition_ends(topic.rows, entry.file):
                expired[partition] = max(end, expired.get(partition, 0))
        if base.expired is None:  # an earlier release may have removed any rows of the other partitions
            expired = {partition: position.offset for partition, position in base.positions.items()} | expired
        return await topic.change(replace(_replacement(base, [], old), properties={EXPIRED: json.dumps(expired)}))

    async def remove_old_invalid(self, topic: TopicTable, before: int) -> None:
        """Like `remove_old`, for the table of invalid records. After a conflict, the next cleanup repeats it."""
        base = await topic.newest_invalid()
        old = [
            entry for entry in await topic.invalid.files(base) if entry.file.upper.get(TIMESTAMP_ID, before) < before
        ]
        if old:
            await topic.invalid.add(base, _replacement(base, [], old))

    async def without_lost(self, table: LakeTable, base: TableVersion, positions: Positions) -> TableChange | None:
        """Returns the change that rewinds a table to earlier positions, or None if it is not past them."""
        earlier = {at: entry for at, entry in positions.items() if at in base.positions and entry < base.positions[at]}
        if not earlier:
            return None
        ends = {partition: entry.offset for partition, entry in earlier.items()}
        files = [
            entry
            for entry in await table.files(base)
            if any(
                entry.file.lower[PARTITION_ID] <= partition <= entry.file.upper[PARTITION_ID]
                and entry.file.upper[OFFSET_ID] >= end
                for partition, end in ends.items()
            )
        ]
        kept = [file for entry in files for file in await self._merged(table, base.table_schema, [entry], ends)]
        return _replacement(base, kept, files, {**base.positions, **earlier})

    async def _merged(
        self, table: LakeTable, schema: TableSchema, files: Sequence[ManifestEntry], ends: Mapping[int, int] = _NO_ENDS
    ) -> list[DataFile]:
        """Merges files into one, and drops the rows from the offsets `ends` onward."""
        for entry in files:
            content = await table.read(entry.file)
            await self._ask(MergeFile(schema.columns, schema.last_id, list(ends.items()), content), TakenRecords)
        return await self.store(table, (await self._ask(FinishMerge(), Files)).rows)


def _replacement(
    base: TableVersion, files: list[DataFile], removed: Sequence[ManifestEntry], end: Positions | None = None
) -> TableChange:
    return TableChange(base.positions, end or base.positions, base.table_schema, files, removed=removed)


def files_to_merge(files: Sequence[ManifestEntry], at_once: int = FILES_AT_ONCE) -> Sequence[ManifestEntry]:
    """Returns adjacent files to merge, or nothing. `files` come in the order of their rows."""
    largest = 1
    while largest < max((entry.file.rows for entry in files), default=0) * at_once:
        minimum, largest = largest, largest * at_once
        run = _newest_up_to(files, largest)
        if sum(entry.file.rows >= minimum for entry in run) >= at_once:
            return run
    return ()


def _newest_up_to(files: Sequence[ManifestEntry], rows: int) -> Sequence[ManifestEntry]:
    """Returns the newest files that are each below the row limit, and together fit into one file."""
    size = 0
    for at, entry in enumerate(reversed(files)):
        size += entry.file.size
        if entry.file.rows >= rows or size > _MAX_BYTES:
            return files[len(files) - at :]
    return files
