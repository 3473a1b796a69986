"""Removes the rows of keys with a tombstone from all files of a topic's table.

`erase` rewrites files without these rows, and commits a snapshot without any earlier ones. `sweep` later deletes the
files that no snapshot references, so that running queries can finish. The tombstones are removed together with their
rows. So the table itself shows the remaining work, and the next writer completes it after a crash.

`erase_rows` serves `topic erase`, which removes the rows of one key and leaves those of other tombstones.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping, Sequence
from posixpath import basename
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.features.tables.conversion import (
    AskConverter,
    EraseRows,
    Files,
    FinishMerge,
    ForgetTombstones,
    MarkOlderRows,
    MarkTombstones,
    SeenFile,
    TakenRecords,
    TombstoneCounts,
)
from sprawl.features.tables.iceberg.lake_table import LakeTable, TableChange
from sprawl.features.tables.iceberg.table_metadata import TableVersion
from sprawl.features.tables.iceberg.topic_table import TopicTable
from sprawl.features.tables.writer.key_scanner import KeyScanner
from sprawl.features.tables.writer.table_files import TableFiles
from sprawl.features.tables.writer.upserts import TableUpserts

log = logging.getLogger(__name__)

_RUNS_PER_LAG: Final = 3
"""One run erases, and the next one sweeps. The last third of the time is for the work itself."""
RowsByFile = Mapping[str, Sequence[tuple[int, int]]]
"""Partitions and offsets of rows, by the name of their file without its directory."""


class TableErasure:
    """Erases rows from one table.

    All methods raise `StoreError`, `RegistryError`, and `OSError` if the converter's process ended. They return None
    if another writer committed first.
    """

    def __init__(
        self, ask: AskConverter, clock: Clock, lag_seconds: float, keys: KeyScanner, upserts: TableUpserts | None
    ) -> None:
        self._keys = keys
        self._upserts = upserts
        self._ask = ask
        self._files = TableFiles(ask)
        self._clock = clock
        self._interval = lag_seconds / _RUNS_PER_LAG
        self._without_tombstones: set[str] = set()
        """Paths of files that are known to have no tombstones."""
        self._needs_sweep = True
        """True at first, because the writer before may have died."""
        self.due_at = -math.inf

    async def run(self, topic: TopicTable, ends: Sequence[int], *, is_last: bool) -> TableVersion | None:
        """Runs one erasure pass, and returns the latest version.

        The table has all records before `ends`. `is_last`: no later run will sweep.
        """
        began = self._clock.monotonic()
        if not await self._sweep(topic):
            return None
        if self._upserts is None:
            is_erased = await self._erase_keys(topic, ends)
        else:
            is_erased = await self._erase_deleted_rows(self._upserts, topic, ends)
        if not is_erased:
            return None
        if is_last and not await self._sweep(topic):
            return None
        self.due_at = began + self._interval
        return await topic.settled()

    async def erase_rows(self, topic: TopicTable, rows: RowsByFile) -> bool:
        """Removes rows, all earlier snapshots, and their files. Returns False if another writer committed first.

        In an upsert table, a tombstone must have deleted the rows.
        """
        base = await topic.settled()
        invalid = await topic.newest_invalid()
        if invalid.snapshot is not None:
            change = await self._without_rows(topic.invalid, invalid, rows)
            await topic.invalid.newest()  # a commit needs a version read within the last minutes
            if await topic.invalid.add(invalid, change) is None:
                return False
        if base.snapshot is not None:
            if self._upserts is None:
                change = await self._without_rows(topic.rows, base, rows)
            else:
                change = await self._upserts.erasure(topic.rows, base, {})
            if await topic.change(change) is None:
                return False
        return await topic.sweep()

    async def _without_rows(self, table: LakeTable, base: TableVersion, rows: RowsByFile) -> TableChange:
        paths = {entry.file.path for entry in await table.files(base) if basename(entry.file.path) in rows}
        return await self._without_erased(table, base, paths, rows)

    async def _erase_keys(self, topic: TopicTable, ends: Sequence[int]) -> bool:
        while True:
            base = await topic.settled()
            invalid = await self._prepare_keys(topic, base)
            if not await self._mark_tombstones(topic.rows, base, ends):
                return True
            self._needs_sweep = True
            if not await self._erase(topic, base, invalid):
                return False

    async def _erase_deleted_rows(self, upserts: TableUpserts, topic: TopicTable, ends: Sequence[int]) -> bool:
        """Erases all deleted rows of an upsert table, because a truncate event leaves no tombstones."""
        base = await topic.settled()
        if not base.has_deleted_rows:
            return True
        self._needs_sweep = True
        for entry in await topic.rows.files(base) if (await topic.newest_invalid()).rows else ():
            invalid = await self._prepare_keys(topic, base)
            counts = await self._ask(MarkTombstones(ends, await topic.rows.read(entry.file)), TombstoneCounts)
            if counts.recorded and not await self._erase_invalid(topic, invalid):
                return False
            await self._ask(ForgetTombstones(), TakenRecords)
        return await topic.change(await upserts.erasure(topic.rows, base, dict(enumerate(ends)))) is not None

    async def _prepare_keys(self, topic: TopicTable, base: TableVersion) -> TableVersion:
        """Lets the converter compare the keys of both tables. Returns the version of the invalid records."""
        invalid = await topic.newest_invalid()
        for table, version in ((topic.rows, base), (topic.invalid, invalid)):
            await self._keys.prepare(table, [entry.file for entry in await table.files(version)])
        return invalid

    async def _sweep(self, topic: TopicTable) -> bool:
        self._needs_sweep = self._needs_sweep and not await topic.sweep()
        return not self._needs_sweep

    async def _mark_tombstones(self, table: LakeTable, base: TableVersion, ends: Sequence[int]) -> bool:
        """Gives the converter as many tombstones as it can hold. Returns False if the table has none."""
        await self._ask(ForgetTombstones(), TakenRecords)
        files = [entry.file for entry in await table.files(base)]
        self._without_tombstones &= {file.path for file in files}
        has_tombstones = False
        for file in files:
            if file.path not in self._without_tombstones:
                counts = await self._ask(MarkTombstones(ends, await table.read(file)), TombstoneCounts)
                if not counts.recorded and not counts.later:
                    self._without_tombstones.add(file.path)
                has_tombstones |= counts.recorded > 0
                if counts.is_full:
                    break
        return has_tombstones

    async def _erase(self, topic: TopicTable, base: TableVersion, invalid: TableVersion) -> bool:
        """Erases the marked rows, invalid records first, because the tombstones are removed with the other rows."""
        suspects = await self._with_marked_keys(topic.rows, base)
        if invalid.snapshot is not None and not await self._erase_invalid(topic, invalid):
            return False
        version = await topic.change(await self._without_erased(topic.rows, base, suspects))
        if version is not None:
            log.info("table at %s: %d rows erased by tombstones", topic.rows.location, base.rows - version.rows)
        return version is not None

    async def _erase_invalid(self, topic: TopicTable, invalid: TableVersion) -> bool:
        suspects = await self._with_marked_keys(topic.invalid, invalid)
        change = await self._without_erased(topic.invalid, invalid, suspects)
        await topic.invalid.newest()  # a commit needs a version read within the last minutes
        return await topic.invalid.add(invalid, change) is not None

    async def _with_marked_keys(self, table: LakeTable, base: TableVersion) -> set[str]:
        """Returns the paths of the files with marked keys. The converter must see all files before it erases a row."""
        return {
            entry.file.path
            for entry in await table.files(base)
            if not (await self._ask(MarkOlderRows(await table.read(entry.file)), SeenFile)).is_current
        }

    async def _without_erased(
        self, table: LakeTable, base: TableVersion, suspects: set[str], rows: RowsByFile | None = None
    ) -> TableChange:
        schema = base.table_schema
        removed, added = [], []
        for entry in await table.files(base):
            if entry.file.path not in suspects:
                continue
            listed = () if rows is None else rows[basename(entry.file.path)]
            request = EraseRows(schema.columns, schema.last_id, await table.read(entry.file), listed)
            seen = await self._ask(request, SeenFile)
            if not seen.is_current:
                removed.append(entry)
                kept = await self._files.store(table, (await self._ask(FinishMerge(), Files)).rows)
                added += kept
                if entry.file.path in self._without_tombstones:
                    self._without_tombstones.update(file.path for file in kept)
        return TableChange(base.positions, base.positions, schema, added, removed=removed, erases=True)
