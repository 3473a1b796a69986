"""A topic's table, together with the table of its invalid records.

Each commit lists its files of invalid records. This writer or the next adds them to the second table before it changes
the topic's table again, so they are also written exactly once.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import data_files
from sprawl.features.tables.iceberg.lake_table import KnownManifests, LakeTable, TableChange, VerifyStore
from sprawl.features.tables.iceberg.manifests import ManifestEntry
from sprawl.features.tables.iceberg.table_metadata import INVALID, Positions, TableVersion
from sprawl.features.tables.iceberg.table_store import TableStore
from sprawl.features.tables.table_columns import INVALID_RECORDS, NEW_TABLE, TableSchema
from sprawl.tiers.objects.deletion import ConfirmHistory, delete_objects
from sprawl.tiers.objects.errors import NotFound

TOPIC_ID: Final = "sprawl.topic.id"
_NAMES: Final = "topic-ids/"
"""Prefix of the objects that have the name of a topic's table, by topic ID."""
_TOPIC_NAME: Final = re.compile(r"[A-Za-z0-9._-]+")
_ID_DIGITS: Final = 8
_CACHED_LOCATIONS: Final = 64
"""Number of table locations whose manifests are cached, four per topic. Each query reopens its tables."""


class TopicTable:
    def __init__(self, rows: LakeTable, invalid: LakeTable) -> None:
        self.rows = rows
        self.invalid = invalid
        self._sweeps: int | None = None
        """Number of sweeps before this writer stored any file, plus its own. None until it first reads the table."""

    async def settled(self) -> TableVersion:
        """Returns the newest version, after its invalid records have been added to their table. Raises `StoreError`."""
        while True:
            newest = await self.rows.newest()
            assert newest is not None, "it was created when it was opened"
            if self._sweeps is None:
                self._sweeps = newest.sweeps
            if INVALID not in newest.summary or await self._add_invalid(newest):
                return newest

    async def newest_invalid(self) -> TableVersion:
        """Returns the newest version of the table of invalid records. It exists for queries even if it is empty.

        Raises `StoreError`.
        """
        return await _open_or_create(self.invalid, INVALID_RECORDS, {})

    async def change(self, change: TableChange) -> TableVersion | None:
        """Commits a change, and returns the new version. Raises `StoreError`.

        Returns None if another writer has changed the same rows, or may have deleted the new files.
        """
        while change.applies_to(base := await self.settled()) and await self._has_files(base, change.removed):
            if base.sweeps != self._sweeps:
                return None
            if (version := await self.rows.add(base, change)) is not None:
                if change.invalid:
                    await self._add_invalid(version)
                return version
        return None

    async def sweep(self) -> bool:
        """Deletes all data files that no snapshot references. Returns False if another writer committed first.

        Another writer may be about to commit some of the files. Both tables therefore first get a new version that
        fences it. Raises `StoreError`.
        """
        rows, invalid = await self.settled(), await self.newest_invalid()
        keys = await self.rows.unused_files(rows) + await self.invalid.unused_files(invalid)
        if not keys:
            return True
        if not (await self.rows.announce_sweep(rows) and await self.invalid.announce_sweep(invalid)):
            return False
        self._sweeps = rows.sweeps + 1
        await self.rows.delete_files(keys)
        return True

    async def delete(self) -> None:
        """Deletes the table and its table of invalid records. Raises `StoreError`."""
        await self.invalid.delete()
        await self.rows.delete()

    async def _has_files(self, version: TableVersion, files: Sequence[ManifestEntry]) -> bool:
        """Returns True if the version still has all these files, which another writer may have merged."""
        return not files or {file.file.path for file in files} <= {
            each.file.path for each in await self.rows.files(version)
        }

    async def _add_invalid(self, version: TableVersion) -> bool:
        """Commits the invalid records, or returns False if a later version's writer has already done so.

        By then, they may be records that the topic has lost.
        """
        while _is_ahead(version.positions, (table := await self.newest_invalid()).positions):
            newest = await self.rows.newest()
            if newest is None or newest.number > version.number:
                return False
            files = data_files(json.loads(version.summary[INVALID]))
            await self.invalid.add(table, TableChange(table.positions, version.positions, INVALID_RECORDS, files))
        return True


class Lake:
    """The store that holds all tables."""

    def __init__(
        self,
        store: TableStore,
        location: str,
        runtime: Runtime,
        *,
        confirm: ConfirmHistory,
        verify: VerifyStore | None = None,
    ) -> None:
        """Wraps a table store. `location` is the store's URL for readers."""
        self.store = store
        self._confirm = confirm
        self._verify = verify
        self._location = location
        self._runtime = runtime
        self._known: Callable[[str], KnownManifests] = lru_cache(_CACHED_LOCATIONS)(lambda _: {})

    async def open(self, topic: str, topic_id: UUID | None) -> TopicTable:
        """Opens the table of a topic, or creates it. A later topic of the same name gets a table of its own.

        Raises `StoreError`.
        """
        if (existing := await self.find(topic, topic_id)) is not None:
            return existing  # an earlier location may have become free
        known = str(topic_id or "")
        for table in self._candidate_tables(topic, known):
            if _belongs_to_topic(await _open_or_create(table.rows, NEW_TABLE, {TOPIC_ID: known}), known):
                break
        return table

    async def find(self, topic: str, topic_id: UUID | None) -> TopicTable | None:
        """Returns a topic's table, or None. Raises `StoreError`."""
        known = str(topic_id or "")
        if (table := await self._find_named(topic, known)) is not None:
            return table
        former = await self._former_name(known)
        return None if former is None else await self._find_named(former, known)

    async def remember_name(self, topic: str, topic_id: UUID | None) -> None:
        """Records the name under which a topic has its table, because an undelete can rename the topic.

        Raises `StoreError`.
        """
        known = str(topic_id or "")
        if known and await self._former_name(known) != topic and await self._find_named(topic, known):
            await self.store.put(_NAMES + known, topic.encode())

    async def _former_name(self, topic_id: str) -> str | None:
        try:
            return bytes(await self.store.get(_NAMES + topic_id)).decode(errors="replace") if topic_id else None
        except NotFound:
            return None

    async def _find_named(self, name: str, topic_id: str) -> TopicTable | None:
        for table in self._candidate_tables(name, topic_id) if _TOPIC_NAME.fullmatch(name) else ():
            if _belongs_to_topic(await table.rows.newest(), topic_id):
                return table
        return None

    async def delete(self, topic: str, topic_id: UUID) -> None:
        """Deletes the table of a deleted topic, if it is still there. Raises `StoreError`."""
        former = await self._former_name(str(topic_id))
        for name in dict.fromkeys((topic, former or topic)):
            for table in self._candidate_tables(name, str(topic_id)) if _TOPIC_NAME.fullmatch(name) else ():
                if _belongs_to_topic(await table.rows.newest(), str(topic_id)):
                    await table.delete()
        if former is not None:
            await delete_objects(self.store, [f"{_NAMES}{topic_id}"], self._confirm)

    def table(self, place: str) -> LakeTable:
        return LakeTable(
            self.store,
            place,
            f"{self._location}/{place}",
            self._runtime,
            self._known(place),
            confirm=self._confirm,
            verify=self._verify,
        )

    def _candidate_tables(self, topic: str, topic_id: str) -> list[TopicTable]:
        """Returns the places where the table of a topic may be."""
        names = (topic, f"{topic}-{topic_id[:_ID_DIGITS]}")
        return [TopicTable(self.table(f"topics/{name}"), self.table(f"invalid/{name}")) for name in names]


async def _open_or_create(table: LakeTable, schema: TableSchema, properties: dict[str, str]) -> TableVersion:
    return await table.newest() or await table.create(schema, properties)


def _belongs_to_topic(version: TableVersion | None, topic_id: str) -> bool:
    return version is not None and version.content["properties"].get(TOPIC_ID) == topic_id


def _is_ahead(positions: Positions, others: Positions) -> bool:
    return any(
        partition not in others or each.offset > others[partition].offset for partition, each in positions.items()
    )
