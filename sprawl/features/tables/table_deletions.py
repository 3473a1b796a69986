"""Deletes the tables of purged topics, even if the object store is down or all brokers restart meanwhile.

Each broker stores a list of the tables that are deleted with their topics. A table is removed from the list once it has
been deleted, or with `sprawl.table.delete=false`. It stays in the list if it is only disabled.
"""

from __future__ import annotations

import asyncio
import json
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.config.tables import TABLES_FILE
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.checksums import checksummed_json, verified_json
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.recoveries import last_recovery_id
from sprawl.tiers.objects.errors import StoreError

log = logging.getLogger(__name__)

_RETRY_SECONDS: Final = 600.0
_MAX_TAKEOVER_DELAY_SECONDS: Final = 60.0
"""Maximum delay before a broker checks for the table of a deleted topic that another, possibly offline,
broker wrote."""


class TableDeletions:
    def __init__(self, directory: str, runtime: Runtime, delete: Callable[[str, UUID], Awaitable[None]]) -> None:
        """Sets up the tracking of tables.

        `delete` deletes the table of a topic, if it is still there, or raises `StoreError`.
        """
        self._path = f"{directory}/{TABLES_FILE}"
        self._runtime = runtime
        self._delete = delete
        self._tables: dict[UUID, str] = {}
        """Topics by id."""
        self._wanted: Collection[UUID] = ()
        """Topics with a table that are live, or can be undeleted."""
        self._cluster = ""
        self._offset = -1
        """Offset of the metadata that had all these topics. Older metadata may lack some that exist."""
        self._running: dict[UUID, asyncio.Task[None]] = {}
        self._writing = asyncio.Lock()

    @property
    def topic_ids(self) -> Collection[UUID]:
        return self._tables.keys()

    async def open(self) -> None:
        """Loads the list of tables that the previous process stored."""
        files = self._runtime.files
        try:
            if files.exists(self._path):
                found = json.loads(verified_json(await self._runtime.in_thread(lambda: files.read_bytes(self._path))))
                self._tables = {UUID(number): topic for number, topic in found["topics"].items()}
                self._cluster, self._offset = found["cluster"], found["offset"]
        except (OSError, ValueError, LookupError, TypeError, AttributeError) as problem:
            log.warning("%s cannot be read: %s; tables of previously deleted topics may remain", self._path, problem)

    async def follow(self, image: MetadataImage, tables: Mapping[UUID, str], written_here: Collection[UUID]) -> None:
        """Begins to delete the tables of topics that can no longer be undeleted.

        `tables` are those that are deleted with their topics, which are live or can be undeleted.
        """
        cluster = image.cluster_id + last_recovery_id(image)
        if self._tables and cluster != self._cluster:
            self._tables = {}  # tables may be all that is left of another cluster, or of topics that a recovery lost
        elif image.offset < self._offset:
            return
        self._cluster = cluster
        self._wanted = frozenset(tables)
        gone = {
            number: topic
            for number, topic in self._tables.items()
            if number not in image.topics_by_id and number not in tables
        }
        for number, topic in gone.items():
            if number not in self._running:
                pause = (
                    0.0 if number in written_here else self._runtime.rng.uniform(0.1, 1.0) * _MAX_TAKEOVER_DELAY_SECONDS
                )
                task = restarting(partial(self._run, number, topic, pause), f"deletion of the table of {topic}")
                self._running[number] = task
        await self._store({**tables, **gone}, image.offset)

    async def stop(self) -> None:
        await cancel_all(self._running.values())

    async def _run(self, number: UUID, topic: str, pause: float) -> None:
        while True:
            await sleep(pause)
            if number in self._wanted:
                del self._running[number]
                return
            try:
                await self._delete(topic, number)
                break
            except StoreError as problem:
                pause = _RETRY_SECONDS
                log.warning("table of %s: cannot delete it with its topic: %s; retrying", topic, problem)
        await self._store({each: name for each, name in self._tables.items() if each != number}, self._offset)
        del self._running[number]

    async def _store(self, known: dict[UUID, str], offset: int) -> None:
        if known == self._tables:
            return
        self._tables, self._offset = known, offset
        async with self._writing:
            topics = {str(number): topic for number, topic in self._tables.items()}
            content = json.dumps({"cluster": self._cluster, "offset": self._offset, "topics": topics}).encode()
            try:
                await self._runtime.in_thread(
                    lambda: self._runtime.files.write_atomic(self._path, checksummed_json(content))
                )
            except OSError as problem:
                log.warning(
                    "%s: %s; if all brokers stop now, the table of a deleted topic may be left behind",
                    self._path,
                    problem,
                )
