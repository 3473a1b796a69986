"""Writes the tables of the topics whose first partition this broker leads.

Each topic therefore has one writer. A table tolerates the two writers that may briefly overlap after a leader change.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final, Self
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.formats import ValueFormat
from sprawl.base.config.tables import TABLE_MODE
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.durations import duration_text
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.own_settings import topic_settings, topics_that_set
from sprawl.cluster.metadata.settings import suspend_unconfirmed_cleanup
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.iceberg.lake_table import VerifyStore
from sprawl.features.tables.iceberg.table_store import (
    TableStore,
    location,
    reader_settings,
    url_of_tables,
)
from sprawl.features.tables.iceberg.topic_table import Lake, TopicTable
from sprawl.features.tables.table_deletions import TableDeletions
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.node_requests import GROUP, NodeRequests, topics_with_tables
from sprawl.features.tables.writer.table_writer import LayoutConflict, TableWriter, WriterProgress, WriterSettings
from sprawl.features.tables.writer.topic_reader import LostRecords, TopicReader
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.tiers.objects.deletion import ConfirmHistory
from sprawl.tiers.objects.errors import StoreError
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 1.0
"""Minimum interval between checks of changed metadata."""
_CATCH_UP_SECONDS: Final = 25.0
"""Longest time that a query waits for the newest records. DuckDB abandons a request after 30 s."""
_BYTES_PER_READ: Final = 512 * 1024
"""Bytes of a partition that are read in one iteration of the event loop. Producers wait for it: 0.1 ms, or 3 ms if each
batch has one small record. Smaller reads cost more time in total."""
_RETRY_SECONDS: Final = 600.0
"""Seconds before retrying a table that cannot continue by itself."""
_RETRY_STEP: Final = f"remove the cause; the broker retries every {duration_text(_RETRY_SECONDS)}"


@dataclass(frozen=True, slots=True)
class TableStop:
    """The reason why a table cannot continue by itself, and the fix."""

    cause: str
    step: str
    command: str | None = None

    @classmethod
    def of(cls, topic: str, problem: LostRecords | LayoutConflict | StoreError) -> Self:
        if isinstance(problem, LostRecords):
            step = "to delete the rows of the lost records and continue, accept the loss"
            return cls(str(problem), step, f"sprawl-admin topic accept-loss {topic}")
        return cls(str(problem), _RETRY_STEP)

    def __str__(self) -> str:
        return f"{self.cause}. Fix: {self.step}" + (f" with `{self.command}`" if self.command else "")


@dataclass(frozen=True, slots=True)
class _WantedTable:
    topic: str
    id: UUID
    settings: WriterSettings


class NodeTables:
    def __init__(
        self,
        config: Callable[[], BrokerConfig],
        runtime: Runtime,
        cluster: NodeRequests,
        schemas: Callable[[], CompiledSchemas],
        record_event: Callable[[str, str, str], None],
        ask_node: Callable[[int, str], Awaitable[None]],
        confirm: ConfirmHistory,
        open_store: Callable[[str, Runtime], Awaitable[TableStore]],
        verify_store: VerifyStore,
    ) -> None:
        self._config = config
        self._runtime = runtime
        self._cluster = cluster
        self._schemas = schemas
        self._record_event = record_event
        self._ask_node = ask_node
        self._confirm = confirm
        self._verify_store = verify_store
        self._open_store = open_store
        self._opening = asyncio.Lock()
        self._converter = ConverterProcess(runtime)
        self._isolated_converter = ConverterProcess(runtime)
        """A separate converter for topics whose records may crash it."""
        self._lake: Lake | None = None
        self._writing: dict[_WantedTable, asyncio.Task[None]] = {}
        self._deletions = TableDeletions(config().data_dir, runtime, self._delete)
        self.writers: dict[str, TableWriter] = {}
        """By topic."""
        self._begun = asyncio.Event()
        """Is set, and replaced, when a writer begins, or pauses."""
        self.stopped: dict[str, TableStop] = {}
        """The tables that cannot continue now, by topic."""
        self._suspended: set[UUID] = set()
        """Topics whose tables an erasure is rewriting."""
        self._changed = asyncio.Event()
        self._wanted = asyncio.Event()
        """Set if a query waits for a writer that has not begun."""
        self.progress = WriterProgress()
        """Counts for all tables of this node."""

    @property
    def url(self) -> str:
        return url_of_tables(self._config(), self._runtime)

    def lags(self) -> dict[str, tuple[float, float]]:
        """Returns each table's lag and target lag in seconds, by topic. The lag of a stopped table is unknown."""
        now = self._runtime.clock.monotonic()
        return {
            topic: (0.0 if each.waiting_since is None else now - each.waiting_since, each.target_seconds)
            for topic, each in self.writers.items()
            if topic not in self.stopped
        }

    async def run(self, changed: asyncio.Event) -> None:
        """Starts and stops writers as topics and leaders change. Each metadata change sets `changed`."""
        self._changed = changed
        try:
            await self._deletions.open()
            while True:
                changed.clear()
                image = self._cluster.image
                tables = self._tables_of(image)
                written_here = [each.id for each in self._writing]
                await self._follow(
                    frozenset(each for each, leader in tables.items() if leader == self._cluster.node_id)
                )
                await self._deletions.follow(image, self._deletable(image), written_here)
                await wait_for_event(self._wanted, _POLL_SECONDS)
                self._wanted.clear()
                await changed.wait()
        finally:
            await self._follow(frozenset())
            await self._deletions.stop()
            await self._converter.stop()
            await self._isolated_converter.stop()
            if self._lake is not None:
                await self._lake.store.close()

    def _deletable(self, image: MetadataImage) -> dict[UUID, str]:
        """Returns the topics, live or kept for an undelete, whose tables are deleted with them, even if disabled."""
        known = self._deletions.topic_ids
        live = [topic for topic, _ in topics_that_set(image, TABLE_MODE)]
        live += [image.topics_by_id[topic_id] for topic_id in known if topic_id in image.topics_by_id]
        topics = [(topic.id, topic.name, topic_settings(image, topic.name)) for topic in live]
        topics += [
            (kept.id, kept.name, kept.settings)
            for kept in deleted_topics(image)
            if not kept.obstacle and (kept.id in known or TABLE_MODE in kept.settings)
        ]
        return {topic_id: name for topic_id, name, own in topics if own.in_force(self._config()).sprawl_table_delete}

    def _tables_of(self, image: MetadataImage) -> dict[_WantedTable, int]:
        """Returns the tables of all topics, and the nodes that write them."""
        broker = self._config()
        return {
            _wanted(topic, suspend_unconfirmed_cleanup(own.in_force(broker), own, broker)): topic.partitions[0].leader
            for topic, own in topics_with_tables(image)
        }

    async def _follow(self, wanted: frozenset[_WantedTable]) -> None:
        await self._stop(self._writing.keys() - wanted)
        for each in wanted - self._writing.keys():
            if each.id not in self._suspended:
                self._writing[each] = asyncio.create_task(self._write(each), name=f"table of {each.topic}")

    async def _stop(self, tables: Collection[_WantedTable]) -> None:
        await cancel_all([self._writing.pop(each) for each in tables])
        for each in tables:
            await self._converter.forget(each.topic)
            await self._isolated_converter.forget(each.topic)

    @asynccontextmanager
    async def suspended(self, topic_id: UUID) -> AsyncIterator[None]:
        """Stops a table's writer and discards its buffered rows, so that the caller's commits have no conflicts."""
        self._suspended.add(topic_id)
        try:
            await self._stop([each for each in self._writing if each.id == topic_id])
            yield
        finally:
            self._suspended.discard(topic_id)
            self._changed.set()

    async def _delete(self, topic: str, number: UUID) -> None:
        """Deletes a topic's table. Raises `StoreError`."""
        await (await self._open_lake()).delete(topic, number)

    async def _open_lake(self) -> Lake:
        """Returns the lake, and opens its store on first use. Raises `StoreError`."""
        async with self._opening:
            if self._lake is None:
                for_readers = location(self.url)
                store = await self._open_store(self.url, self._runtime)
                self._lake = Lake(store, for_readers, self._runtime, confirm=self._confirm, verify=self._verify_store)
            return self._lake

    async def table(self, topic: str) -> TopicTable | None:
        """Returns a topic's table, or None if the topic does not exist. Raises `StoreError`."""
        found = self._cluster.image.topics.get(topic)
        if found is None:
            return None
        return await (await self._open_lake()).open(topic, found.id)

    async def reader_settings(self) -> Mapping[str, str]:
        """Returns what other programs need to find the tables' files. Raises `StoreError`."""
        return await reader_settings((await self._open_lake()).store)

    async def catch_up(self, topic: str) -> None:
        """Waits until the topic's table has the records that are committed now. Raises `ApiError`, `ClientError`."""
        found = self._cluster.image.topics.get(topic)
        leader = -1 if found is None else found.partitions[0].leader
        if leader == -1:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "partition 0, whose leader writes the table, is offline")
        if leader == self._cluster.node_id:
            await self.catch_up_here(topic)
        else:
            await self._ask_node(leader, topic)

    async def catch_up_here(self, topic: str, seconds: float = _CATCH_UP_SECONDS) -> None:
        """Waits until a table that this broker writes has the current records. Raises `ApiError`, `ClientError`."""
        try:
            async with asyncio.timeout(seconds):
                while topic not in self.writers and topic not in self.stopped:
                    begun = self._begun
                    self._wanted.set()
                    await begun.wait()
                if topic in self.stopped:
                    reason = f"broker {self._cluster.node_id} has stopped writing it: run `sprawl-admin cluster doctor`"
                    raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, reason)
                await self.writers[topic].catch_up()
        except TimeoutError:
            reason = f"broker {self._cluster.node_id} has not written them within {seconds:g} s"
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, reason) from None

    async def _write(self, wanted: _WantedTable) -> None:
        while True:
            try:
                lake = await self._open_lake()
                reader = TopicReader(self._cluster, wanted.topic, _BYTES_PER_READ, self._cluster.find_in_file)
                writer = TableWriter(
                    reader,
                    lake,
                    self._converter,
                    self._runtime,
                    wanted.settings,
                    self._schemas(),
                    self.progress,
                    self._record_event,
                    self._isolated_converter,
                )
                self.writers[wanted.topic] = writer
                self._mark_begun()
                await writer.run()
            except (LostRecords, LayoutConflict, StoreError) as problem:
                stop = TableStop.of(wanted.topic, problem)
                log.error("table of %s is no longer updated: %s", wanted.topic, stop)
                self._record_event("table", wanted.topic, str(stop))
                await self._pause(wanted.topic, stop)
            except Exception:
                log.exception("table of %s: failed, retrying in %d s", wanted.topic, _RETRY_SECONDS)
                cause = f"its writer has failed with the error in the log of broker {self._cluster.node_id}"
                await self._pause(wanted.topic, TableStop(cause, _RETRY_STEP))
            finally:
                self.writers.pop(wanted.topic, None)

    async def _pause(self, topic: str, stop: TableStop) -> None:
        self.stopped[topic] = stop
        self._mark_begun()
        try:
            await sleep(_RETRY_SECONDS)
        finally:
            del self.stopped[topic]

    def _mark_begun(self) -> None:
        self._begun.set()
        self._begun = asyncio.Event()


def _wanted(topic: TopicImage, config: TopicConfig) -> _WantedTable:
    retention = config.sprawl_table_retention_ms
    erase_lag = config.sprawl_table_erase_lag_ms
    settings = WriterSettings(
        TableMode(config.sprawl_table_mode),
        config.sprawl_table_target_lag_ms / 1000,
        GROUP + topic.name,
        config.sprawl_table_columns,
        config.retention_ms if retention == -2 else retention,
        config.sprawl_table_invalid_record_action == "drop",
        all(config.accepts_loss(topic.id, partition.index, partition.leader_epoch) for partition in topic.partitions),
        config.sprawl_table_history_expire_max__snapshot__age__ms,
        wait_ms=0,
        erase_lag_seconds=None if erase_lag < 0 else erase_lag / 1000,
        strategy=config.value_strategy,
        connect_types=config.sprawl_table_connect_types,
        keys=config.key_settings,
        value_format=ValueFormat(config.sprawl_value_format),
        follows_renames=True,
    )
    return _WantedTable(topic.name, topic.id, settings)
