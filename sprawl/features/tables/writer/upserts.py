"""Keeps one row per key visible in an upsert table, by adding position deletes to each of its changes.

Every change starts from the files of one snapshot, and is committed only on top of that snapshot. There is no index, so
a crash leaves nothing to recover.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from sprawl.features.tables.conversion import (
    AskConverter,
    BeginDeletes,
    CollectUnchanged,
    CompactFile,
    DataFile,
    DeleteCounts,
    Files,
    FillUnchanged,
    FindUnchanged,
    FinishDeletes,
    FinishMerge,
    KeyScan,
    LoadDeletes,
    MoveDeletes,
    TakenRecords,
    UnchangedFiles,
)
from sprawl.features.tables.iceberg.lake_table import LakeTable, RowDeletes, TableChange
from sprawl.features.tables.iceberg.manifests import ManifestEntry
from sprawl.features.tables.iceberg.table_metadata import Positions, TableVersion
from sprawl.features.tables.writer.commit_schedule import Ends
from sprawl.features.tables.writer.key_scanner import KeyScanner
from sprawl.features.tables.writer.table_files import TableFiles
from sprawl.features.tables.writer.upsert_compaction import SettledTombstones, files_to_compact, in_groups

_MAX_DELETE_FILES: Final = 8


class TableUpserts:
    """Prepares changes, which the caller commits.

    All methods raise `StoreError`, and `OSError` if the converter's process ended.
    """

    def __init__(self, ask: AskConverter, keys: KeyScanner) -> None:
        self._ask = ask
        self._keys = keys
        self._files = TableFiles(ask)
        self._settled = SettledTombstones()
        self._deleted: Mapping[str, int] = {}
        """Number of deleted rows after the last change, by file."""
        self._kept_tombstones: dict[str, int] = {}
        """Number of deleted rows that another rewrite would keep as well, by file."""

    async def upsert(self, table: LakeTable, base: TableVersion, addition: TableChange) -> TableChange:
        """Adds deletes for the rows that the new ones supersede. Raises `RegistryError`."""
        files = await self._begin(table, base, addition.files)
        if addition.files:
            await self._keys.prepare(table, files)
            for file in addition.files:
                await self._keys.scan(table, file, KeyScan.CHANGES)
            for file in files:
                await self._keys.scan(table, file, KeyScan.VERSIONS)
            addition = replace(addition, files=await self._with_unchanged_values(table, files, addition.files))
        return await self._finish(table, base, addition)

    async def _with_unchanged_values(
        self, table: LakeTable, files: Sequence[DataFile], added: Sequence[DataFile]
    ) -> list[DataFile]:
        """Returns the new files, after rewriting those whose rows inherit values from earlier rows."""
        unchanged = await self._ask(FindUnchanged([file.path for file in added]), UnchangedFiles)
        for file in files:
            if file.path in unchanged.sources:
                await self._ask(CollectUnchanged(file.path, await table.read(file)), TakenRecords)
        return [await self._filled(table, file) if file.path in unchanged.targets else file for file in added]

    async def _filled(self, table: LakeTable, file: DataFile) -> DataFile:
        await self._ask(FillUnchanged(file.path, await table.read(file)), TakenRecords)
        [filled] = await self._files.store(table, (await self._ask(FinishMerge(), Files)).rows)
        await self._ask(MoveDeletes(file.path, filled.path), TakenRecords)
        return filled

    async def renewal(self, table: LakeTable, base: TableVersion, change: TableChange) -> TableChange:
        """Moves the deletes to files that were rewritten with other column types."""
        await self._begin(table, base)
        for removed, added in zip(change.removed, change.files, strict=True):
            assert removed.file.rows == added.rows, "a renewed file has the same rows in the same order"
            await self._ask(MoveDeletes(removed.file.path, added.path), TakenRecords)
        return await self._finish(table, base, change)

    def settle(self, committed: TableVersion, log_ends: Ends) -> None:
        """Allows compaction to drop tombstones. `log_ends` were observed after the commit."""
        before = self._settled.offsets
        self._settled.record_commit(committed.positions, log_ends)
        if self._settled.offsets != before:
            self._kept_tombstones.clear()

    async def compaction(self, table: LakeTable, base: TableVersion) -> TableChange | None:
        """Rewrites files that are small or have many deleted rows, if any. `base` is the result of an `upsert`."""
        kept = self._kept_tombstones = {path: n for path, n in self._kept_tombstones.items() if path in self._deleted}
        removable = {path: rows - kept.get(path, 0) for path, rows in self._deleted.items()}
        groups = files_to_compact(await table.files(base), removable)
        if not groups:
            return None
        change = await self._rewrite(table, base, groups, settled=self._settled.offsets, ends={})
        kept.update((file.path, self._deleted[file.path]) for file in change.files)
        return change

    async def erasure(self, table: LakeTable, base: TableVersion, ends: Ends) -> TableChange:
        """Removes all deleted rows, and all earlier snapshots. The table has all records before `ends`."""
        await self._begin(table, base)
        counts = await self._ask(FinishDeletes(only_new=True), DeleteCounts)
        groups = in_groups(entry for entry in await table.files(base) if counts.deleted[entry.file.path])
        return replace(await self._rewrite(table, base, groups, settled=ends, ends={}), erases=True)

    async def rewind(self, table: LakeTable, base: TableVersion, starts: Positions) -> TableChange:
        """Removes the rows from the logs' starts on, so that the writer reads them again.

        This restores the rows that lost records had superseded, as far as the log still has them.
        """
        self._settled = SettledTombstones()
        groups = in_groups(await table.files(base))
        change = await self._rewrite(
            table, base, groups, settled={}, ends={partition: start.offset for partition, start in starts.items()}
        )
        deletes = change.deletes
        if deletes is not None:  # offsets are reused
            truncations = [event._replace(partition=-1) for event in deletes.changes.truncations]
            deletes = replace(deletes, changes=replace(deletes.changes, truncations=truncations))
        return replace(change, end=starts, deletes=deletes)

    async def _rewrite(
        self,
        table: LakeTable,
        base: TableVersion,
        groups: Sequence[Sequence[ManifestEntry]],
        *,
        settled: Ends,
        ends: Ends,
    ) -> TableChange:
        await self._begin(table, base)
        schema = base.table_schema
        added = []
        for group in groups:
            for entry in group:
                request = CompactFile(
                    schema.columns,
                    schema.last_id,
                    ends=list(ends.items()),
                    settled=list(settled.items()),
                    path=entry.file.path,
                    content=await table.read(entry.file),
                )
                await self._ask(request, TakenRecords)
            if merged := (await self._ask(FinishMerge(), Files)).rows:
                [file] = await self._files.store(table, merged)
                await self._ask(MoveDeletes(None, file.path), TakenRecords)
                added.append(file)
        removed = [entry for group in groups for entry in group]
        change = TableChange(base.positions, base.positions, schema, added, removed=removed)
        return await self._finish(table, base, change)

    async def _begin(self, table: LakeTable, base: TableVersion, added: Sequence[DataFile] = ()) -> list[DataFile]:
        """Gives the converter the table's deletes, and returns all data files."""
        files = [*(entry.file for entry in await table.files(base)), *added]
        await self._ask(BeginDeletes({file.path: file.rows for file in files}, base.source_changes), TakenRecords)
        for entry in await table.delete_entries(base):
            await self._ask(LoadDeletes(await table.read(entry.file)), TakenRecords)
        return files

    async def _finish(self, table: LakeTable, base: TableVersion, change: TableChange) -> TableChange:
        """Adds a delete file. It replaces all others if they are many, or may refer to removed files."""
        kept = await table.delete_entries(base)
        if change.removed or len(kept) >= _MAX_DELETE_FILES:
            kept = []
        counts = await self._ask(FinishDeletes(only_new=bool(kept)), DeleteCounts)
        self._deleted = counts.deleted
        added = await self._files.store(table, counts.files)
        return replace(change, deletes=RowDeletes(base.sequence, added, kept, counts.changes))
