"""Writes a topic's records to its table exactly once, despite crashes.

It reads from the offsets in the table's latest snapshot, and commits rows together with the next offsets. If another
writer commits first, it discards its rows and restarts from the table's new offsets.
"""

from __future__ import annotations

import asyncio
import logging
import math
from asyncio.tasks import sleep
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.base.config.formats import DEFAULT_KEY_SETTINGS, KeySettings, ValueFormat
from sprawl.base.config.tables import SNAPSHOT_ADVICE, TableLayout, column_types
from sprawl.base.config.validation import SubjectStrategy
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.pauses import Backoff, wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.features.tables.conversion import (
    BeginTable,
    Files,
    FinishFiles,
    KnownSchema,
    Message,
    SourceChanges,
    TableMode,
    TakenRecords,
    TakeRecords,
    pack,
    unpack,
)
from sprawl.features.tables.iceberg.lake_table import TableChange
from sprawl.features.tables.iceberg.table_metadata import (
    EXPIRED,
    INVALID,
    LAYOUT,
    SKIPPED,
    SNAPSHOT_AGE_MS,
    Gap,
    Position,
    Positions,
    TableVersion,
)
from sprawl.features.tables.iceberg.topic_table import Lake, TopicTable
from sprawl.features.tables.table_columns import TableSchema
from sprawl.features.tables.writer.commit_schedule import CommitSchedule, UnwrittenBatch, has_reached
from sprawl.features.tables.writer.erasure import TableErasure
from sprawl.features.tables.writer.fatal_records import ConverterEndedError, FatalRecords
from sprawl.features.tables.writer.key_scanner import KeyScanner
from sprawl.features.tables.writer.known_schemas import SchemaVersions
from sprawl.features.tables.writer.table_files import FILES_AT_ONCE, TableFiles
from sprawl.features.tables.writer.topic_reader import Fetched, LostRecords, TopicReader
from sprawl.features.tables.writer.upserts import TableUpserts
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.framing import RecordPart
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl.tiers.objects.errors import StoreError
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 1.0
_IDLE_POLL_SECONDS: Final = 5.0
"""Maximum interval between polls for records, if no query is waiting."""
_REGISTRY_BACKOFF_SECONDS: Final = 2.0
_COORDINATOR_ERRORS: Final = frozenset(
    {ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR}
)
_COORDINATOR_BACKOFFS: Final = (0.1, 0.4, 1.6)
"""Seconds to wait for a coordinator. The first group of a cluster creates its topic."""
_REPORTED_BACKOFF_SECONDS: Final = 2.0
"""Backoff from which errors are worth reporting. New partitions and leader changes cause brief errors."""
_CLEANUP_INTERVAL_SECONDS: Final = 3600.0
_HOUR_MS: Final = 3_600_000
_RECHECK_SECONDS: Final = 30.0
"""Seconds between checks for new partitions."""


class LayoutConflict(Exception):
    """The table was written with settings that give its rows another meaning."""


class RecordConverter(Protocol):
    async def ask(self, topic: str, *message: Buffer) -> bytes:
        """Sends a message to the converter, and returns the response.

        Raises `OSError` if the topic's records are lost and have to be read again.
        """
        ...

    async def forget(self, topic: str) -> None:
        """Frees the memory of a topic."""
        ...


@dataclass(frozen=True, slots=True)
class WriterSettings:
    mode: TableMode = TableMode.AUTO
    lag_seconds: float = 60.0
    """Target time until a record is in the table."""
    group: str = ""
    """Consumer group that shows how far the table is; empty for none."""
    columns: str = ""
    """Types of JSON fields, as in `sprawl.table.columns`."""
    retention_ms: int = -1
    """Age at which rows leave the table, a file at a time; -1: never."""
    drops_invalid: bool = False
    """Counts invalid records instead of storing them in a table of their own."""
    deletes_lost: bool = False
    """Deletes rows whose records an unclean election has removed. Otherwise the writer stops."""
    snapshot_age_ms: int = SNAPSHOT_AGE_MS
    """Age at which snapshots expire."""
    merged_files: int = FILES_AT_ONCE
    """Number of small files that become one."""
    wait_ms: int = 500
    """Time that a leader may hold a fetch without records. 0: the writer waits itself."""
    erase_lag_seconds: float | None = None
    """Time in which a tombstone in the table removes the rows of its key from all files; None: never."""
    strategy: SubjectStrategy = SubjectStrategy.TOPIC
    """Decides between subjects that have the same schema."""
    connect_types: bool = False
    keys: KeySettings = DEFAULT_KEY_SETTINGS
    value_format: ValueFormat = ValueFormat.AUTO
    follows_renames: bool = False
    """Lets the topic find its table after an undelete under another name."""

    @property
    def layout(self) -> TableLayout:
        return TableLayout.of(self.mode, connect_types=self.connect_types)


@dataclass(slots=True)
class WriterProgress:
    """A writer's counters since it started."""

    rows: int = 0
    invalid: int = 0
    files: int = 0
    commits: int = 0


class TableWriter:
    def __init__(
        self,
        reader: TopicReader,
        lake: Lake,
        converter: RecordConverter,
        runtime: Runtime,
        settings: WriterSettings,
        schemas: CompiledSchemas | None = None,
        progress: WriterProgress | None = None,
        record_event: Callable[[str, str, str], None] = lambda kind, subject, reason: None,
        apart: RecordConverter | None = None,
    ) -> None:
        """Creates a writer.

        Without `schemas`, values are treated as schemaless. `apart` converts records that may crash the process, so
        that other topics can keep using `converter`.
        """
        self._schemas = schemas
        self._versions: SchemaVersions | None = None
        self._record_event = record_event
        self._reader = reader
        self._lake = lake
        self._converter = converter
        self._isolated_converter = apart or converter
        self._runtime = runtime
        self._clock = runtime.clock
        self._settings = settings
        self._clean_at = runtime.clock.monotonic() + _CLEANUP_INTERVAL_SECONDS
        self._backoff = Backoff(first=0.5, longest=30.0, healthy=60.0)
        self._files = TableFiles(self._ask)
        self._keys = KeyScanner(self._ask, reader.topic, schemas)
        self._upserts = TableUpserts(self._ask, self._keys) if settings.mode is TableMode.UPSERT else None
        erase_lag = settings.erase_lag_seconds
        self._erasure = (
            None if erase_lag is None else TableErasure(self._ask, runtime.clock, erase_lag, self._keys, self._upserts)
        )
        self._erase_ends: Mapping[int, int] | None = None
        """The ends of the partitions for which a due erasure waits."""
        self._schedule = CommitSchedule[asyncio.Future[None]](settings.lag_seconds)
        if self._upserts is not None:
            self._schedule.expect_duration(settings.lag_seconds)  # the table's size is not known yet
        self._lost: LostRecords | None = None
        """Set until the table has no rows of these records."""
        self._fatal = FatalRecords()
        self._batch = UnwrittenBatch({}, 0.0)
        self._query_waiting = asyncio.Event()
        self._next_check = -math.inf
        """Time of the next check for new partitions."""
        self._registry_problem = ""
        """The last registry error that was logged."""
        self.progress = progress or WriterProgress()
        self.rest: Mapping[str, int] = {}
        """Number of values in the column `rest`, by field."""
        self.source_changes = SourceChanges()
        self._first_offsets: dict[int, int] = {}
        """The log starts at which this writer has begun partitions that the table did not have."""
        self.waiting_since: float | None = None
        """Time since which a record waits for the table; None if none waits."""

    @property
    def _subject(self) -> TopicPart:
        return TopicPart(self._reader.topic, RecordPart.VALUE)

    @property
    def target_seconds(self) -> float:
        return self._settings.lag_seconds

    async def catch_up(self) -> None:
        """Returns once the table has the records that are committed now. Raises `ClientError`, `ApiError`."""
        done, _ = await self._request_commit()
        await done

    async def _request_commit(
        self, *, with_open_transactions: bool = False
    ) -> tuple[asyncio.Future[None], dict[int, int]]:
        """Requests a commit of the topic's current records. Returns a future for it, and their end offsets."""
        await self._reader.refresh()
        ends = await (self._reader.high_watermarks() if with_open_transactions else self._reader.ends())
        if ends.keys() - self._batch.positions.keys():
            self._next_check = -math.inf
        done = asyncio.get_running_loop().create_future()
        self._schedule.add_query(done, ends)
        self._query_waiting.set()
        return done, ends

    async def run(self, *, once: bool = False) -> None:
        """Writes until it is cancelled; with `once`, until the table has the records that there are now.

        Raises `LostRecords`, `LayoutConflict`.
        """
        done = False
        while not done:
            began = self._clock.monotonic()
            try:
                done = await self._write(once=once)
            except LostRecords as lost:
                if lost is self._lost:
                    raise
                self._lost = lost
            except (ClientError, StoreError, ApiError, RegistryError, OSError) as problem:
                if isinstance(problem, ConverterEndedError):
                    self._fatal.record_death(await self._runtime.in_thread(self._batch.offsets))
                self._mark_waiting()
                pause = self._backoff.after(self._clock.monotonic() - began)
                is_usual = (
                    isinstance(problem, ApiError) and problem.code.retriable and pause < _REPORTED_BACKOFF_SECONDS
                )
                level = logging.INFO if is_usual else logging.WARNING
                log.log(level, "table of %s: %s; retrying in %.1f s", self._reader.topic, problem, pause)
                await sleep(pause)

    async def _write(self, *, once: bool) -> bool:
        """Commits the topic's records to its table. Returns False if the caller must restart, as after a conflict."""
        await self._reader.open()
        topic = await self._lake.open(self._reader.topic, self._reader.id)
        if self._settings.follows_renames:
            await self._lake.remember_name(self._reader.topic, self._reader.id)
        base = await self._begin(topic)
        if base is None:
            return False
        ends = await self._reader.ends() if once else {}
        self._erase_ends = None
        self._next_check = -math.inf
        while True:
            batch, now = self._batch, self._clock.monotonic()
            all_read = once and has_reached(batch.positions, ends)
            if self._schedule.is_due(batch, now) or (all_read and batch.has_changes):
                committed = await self._commit(topic, base, batch)
                if committed is None:
                    log.info("table of %s: another writer committed first", self._reader.topic)
                    return False
                self._schedule.record_commit(batch, now)
                batch = self._batch = UnwrittenBatch(batch.positions, now)
                base = await self._merge(topic, committed) or committed
                if self._upserts is not None:
                    self._schedule.expect_duration(self._clock.monotonic() - now)
                if await self._has_found_fatal():
                    return False
            base = await self._erase(topic, base, now, is_last=all_read)
            if base is None:
                return False
            if now >= self._clean_at and self._erase_ends is None:
                base = await self._clean(topic, base)
                self._clean_at = now + _CLEANUP_INTERVAL_SECONDS
            self._release_queries(base.positions if batch.has_changes else batch.positions)
            if all_read:
                return True
            if now >= self._next_check:
                await self._reader.refresh()
                batch.positions = await self._with_new_partitions(batch.positions)
                if not batch.rows:
                    await self._commit_group_offsets(batch.positions)
                self._next_check = now + _RECHECK_SECONDS
                if self._versions is not None and await self._send_schemas(await self._versions.news()):
                    base = await self._renew(topic, base)
                    if base is None:
                        return False
            await self._read(batch)

    async def _begin(self, topic: TopicTable) -> TableVersion | None:
        """Returns the version from which to continue; None if the tables have changed meanwhile.

        Raises `LostRecords`, `LayoutConflict`.
        """
        topic.rows.snapshot_age_ms = topic.invalid.snapshot_age_ms = self._settings.snapshot_age_ms
        invalid = await topic.newest_invalid()  # before the rows: it can be ahead of them only after lost records
        base = await topic.settled()
        if base.layout is not None and base.layout is not self._settings.layout:
            self._mark_waiting()
            raise LayoutConflict(
                f"the table has {base.layout.description}, and cannot change to {self._settings.layout.description}. "
                f"Restore its settings, or rebuild it by removing {topic.rows.location} and {topic.invalid.location}"
            )
        self._batch = UnwrittenBatch(await self._with_new_partitions(base.positions), self._clock.monotonic())
        if base.content["last-updated-ms"] // _HOUR_MS < self._clock.wall_ms() // _HOUR_MS:
            self._clean_at = -math.inf  # a command may exit within the hour, so the first one in each hour cleans up
        self.rest = base.rest
        self.source_changes = base.source_changes.with_key_settings(self._settings.keys)
        schema, types = base.table_schema, column_types(self._settings.columns)
        begin = BeginTable(
            schema.columns,
            schema.last_id,
            self._settings.mode,
            self._schemas is not None,
            types,
            base.rows,
            base.rest,
            base.kinds,
            self._settings.connect_types,
            key_format=self._settings.keys.format,
            key_strategy=self._settings.keys.strategy,
            value_format=self._settings.value_format,
        )
        await self._ask(begin, TakenRecords)
        self._keys.reset()
        if self._schemas is not None:
            self._versions = SchemaVersions(self._schemas, self._reader.topic, self._settings.strategy)
            await self._send_schemas(await self._versions.of_table(schema.columns))
        change = await self._files.without_lost(topic.invalid, invalid, base.positions)
        if change is not None and await topic.invalid.add(invalid, change) is None:
            return None
        if self._lost is not None:
            await self._delete_lost(topic, base, self._lost)
            self._lost = None
            return None
        await self._reader.check(base.positions)
        renewed = await self._renew(topic, base)
        if renewed is not None:
            self._record_rest(renewed.rest)
        return renewed

    async def _with_new_partitions(self, known: Positions) -> dict[int, Position]:
        positions = await self._reader.starts(known)
        self._first_offsets |= {partition: positions[partition].offset for partition in positions.keys() - known.keys()}
        return positions

    async def _renew(self, topic: TopicTable, base: TableVersion) -> TableVersion | None:
        """Gives all files the current column types. Returns None if another writer committed first."""
        change = await self._files.renewal(topic, base)
        if change is not None and self._upserts is not None:
            change = await self._upserts.renewal(topic.rows, base, change)
        return base if change is None else await topic.change(change)

    async def _merge(self, topic: TopicTable, base: TableVersion) -> TableVersion | None:
        """Returns a version with fewer files or deleted rows; None if nothing was changed."""
        if INVALID in base.summary:
            await self._files.merge_invalid(topic, self._settings.merged_files)
        if self._upserts is None:
            return await self._files.merge(topic, base, self._settings.merged_files)
        if self._erasure is None:  # erasure needs the tombstones, and removes them itself
            await self._reader.refresh()
            self._upserts.settle(base, await self._reader.high_watermarks())
        change = await self._upserts.compaction(topic.rows, base)
        return None if change is None else await topic.change(change)

    async def _send_schemas(self, schemas: Sequence[KnownSchema]) -> bool:
        """Sends new schemas to the converter, and returns True if there were any."""
        for schema in schemas:
            await self._ask(schema, TakenRecords)
        return bool(schemas)

    def _release_queries(self, committed: Mapping[int, Position]) -> None:
        """Releases the queries whose records are in the table."""
        for done in self._schedule.answered(committed):
            if not done.done():
                done.set_result(None)

    async def _has_found_fatal(self) -> bool:
        """Returns True once the table has all records that may have crashed the converter."""
        if self._fatal.is_searching:
            self._fatal.mark_committed({at: position.offset for at, position in self._batch.positions.items()})
            if not self._fatal.is_searching:
                await self._isolated_converter.forget(self._reader.topic)
                return True
        return False

    async def _read(self, batch: UnwrittenBatch) -> None:
        """Gives new records to the converter. Returns after a while if there are none."""
        self._query_waiting.clear()
        try:
            fetched = await self._reader.fetch(batch.positions, self._settings.wait_ms)
            schema = None
            if fetched and self._settings.mode is TableMode.VALUE_SCHEMA_LATEST and self._schemas is not None:
                schema = await self._schemas.newest(self._subject, at_present=True)
            for records in fetched:
                await self._convert_fetched(batch, records, schema)
                if batch.is_suspect:
                    break
            self._registry_problem = ""
            if not fetched and not batch.rows:
                self.waiting_since = None
            if not fetched and not self._settings.wait_ms:
                idle = min(max(_POLL_SECONDS, self._settings.lag_seconds / 10), _IDLE_POLL_SECONDS)
                await wait_for_event(self._query_waiting, _POLL_SECONDS if self._schedule.has_queries else idle)
        except RegistryError as problem:
            self._mark_waiting()
            if str(problem) != self._registry_problem:
                self._registry_problem = str(problem)
                log.warning("table of %s is waiting for a schema: %s", self._reader.topic, problem)
            batch.began = -math.inf  # the records before it need not wait
            await sleep(_REGISTRY_BACKOFF_SECONDS)

    async def _convert_fetched(self, batch: UnwrittenBatch, fetched: Fetched, schema: int | None) -> None:
        partition, before = fetched.partition, batch.positions[fetched.partition]
        if fetched.start > before.offset:
            gap = Gap(partition, before.offset, fetched.start - 1)
            batch.gaps.append(gap)
            reason = (
                f"records {gap.first} to {gap.last} of partition {partition} were deleted before they were written "
                "to the table"
            )
            log.warning("table of %s: %s", self._reader.topic, reason)
            self._record_event("table-gap", self._reader.topic, reason)
        end, fatal = self._fatal.end(partition, fetched.start), self._fatal.found(partition, fetched.start)
        records = TakeRecords(
            partition, fetched.start, fetched.aborted, end, fatal, schema, fetched.batches, fetched.file
        )
        batch.taking, batch.is_suspect = records, end is not None
        taken = await self._ask(records, TakenRecords)
        if taken.is_damaged:
            batch.taking = None
            self._reader.record_damage(partition)
            return
        if taken.missing:
            assert self._versions is not None, "the converter was told that there is a registry"
            await self._send_schemas(await self._versions.news(taken.missing))
            taken = await self._ask(records, TakenRecords)
        epoch = before.epoch if taken.epoch < 0 else taken.epoch
        others = {at: position for at, position in batch.positions.items() if at != partition}
        batch.positions = {**others, partition: Position(taken.next_offset, epoch)}  # it comes last in the next fetch
        batch.taking = None
        if taken.rows and not batch.rows:
            batch.began = self._clock.monotonic()
            self._mark_waiting()
        batch.rows += taken.rows
        batch.is_full = taken.is_full

    def _mark_waiting(self) -> None:
        if self.waiting_since is None:
            self.waiting_since = self._clock.monotonic()

    async def _commit(self, topic: TopicTable, base: TableVersion, batch: UnwrittenBatch) -> TableVersion | None:
        """Commits the buffered records. Returns None if another writer has changed the table."""
        renewed = await self._renew(topic, base)
        if renewed is None:
            return None
        files = await self._ask(FinishFiles(), Files)
        invalid = [] if self._settings.drops_invalid else files.invalid
        properties: dict[str, str] = {LAYOUT: self._settings.layout, EXPIRED: "{}"} if base.layout is None else {}
        if skipped := sum(
            self._first_offsets[partition] for partition in batch.positions.keys() - base.positions.keys()
        ):
            properties[SKIPPED] = str(base.skipped_offsets + skipped)
        addition = TableChange(
            start=base.positions,
            end=batch.positions,
            schema=TableSchema(tuple(files.columns), files.last_id),
            files=await self._files.store(topic.rows, files.rows),
            invalid=await self._files.store(topic.invalid, invalid, len(files.rows)),
            gaps=batch.gaps,
            rest=files.rest,
            kinds=files.kinds,
            properties=properties,
        )
        if self._upserts is not None:
            addition = await self._upserts.upsert(topic.rows, renewed, addition)
        version = await topic.change(addition)
        if version is not None:
            self.progress.rows += sum(file.rows for file in addition.files)
            self.progress.invalid += sum(file.rows for file in files.invalid)
            self.progress.files += len(addition.files)
            self.progress.commits += 1
            self.waiting_since = None
            self._record_rest(version.rest)
            self._record_source_changes(version.source_changes.with_key_settings(self._settings.keys))
            log.info("table of %s: %d more records, version %d", self._reader.topic, batch.rows, version.number)
            await self._commit_group_offsets(batch.positions)
        return version

    def _record_source_changes(self, changes: SourceChanges) -> None:
        if changes.doubtful_rows and not self.source_changes.doubtful_rows:
            log.warning("table of %s: %s: %s", self._reader.topic, "; ".join(changes.problems()), SNAPSHOT_ADVICE)
        self.source_changes = changes

    def _record_rest(self, rest: Mapping[str, int]) -> None:
        for name in rest.keys() - self.rest.keys():
            reason = (
                f"{rest[name]} values of {name} do not fit its column, and are in the `rest` column. To keep all "
                f"values in one column, set sprawl.table.columns='{name} string' (or another suitable type) on the "
                "topic"
            )
            log.warning("table of %s: %s", self._reader.topic, reason)
            self._record_event("table-rest", self._reader.topic, reason)
        self.rest = rest

    async def _delete_lost(self, topic: TopicTable, base: TableVersion, lost: LostRecords) -> None:
        """Deletes the rows of records that the topic has lost.

        Raises `LostRecords` if such rows exist and the settings forbid deleting them.
        """
        partition, epoch, end = lost.split
        position = base.common_position(partition, epoch, end)
        if partition not in base.positions or position == base.positions[partition]:
            return  # they were not committed yet
        start = (await self._reader.starts({}))[partition].offset
        if position is None or position.offset < start or self._upserts is not None:
            position = Position(start, -1)  # rows of records that retention has deleted stay
        change = await self._without_lost(topic, base, lost, position)
        if change is None:
            return
        if await topic.change(change) is not None:
            reason = f"{lost}. The table has the records before offset {position.offset}, and resumes from that offset"
            log.warning("table of %s: %s", self._reader.topic, reason)
            self._record_event("table", self._reader.topic, reason)

    async def _without_lost(
        self, topic: TopicTable, base: TableVersion, lost: LostRecords, position: Position
    ) -> TableChange | None:
        partition = lost.split.partition
        if self._upserts is not None:
            if not self._settings.deletes_lost:
                raise lost
            return await self._upserts.rewind(topic.rows, base, await self._reader.starts({}))
        change = await self._files.without_lost(topic.rows, base, {partition: position})
        if change is not None and not self._settings.deletes_lost:
            kept = sum(file.rows for file in change.files)
            if kept < sum(entry.file.rows for entry in change.removed):
                raise lost
        return change

    async def _erase(self, topic: TopicTable, base: TableVersion, now: float, *, is_last: bool) -> TableVersion | None:
        """Erases rows when that is due, before retention removes their tombstones. Returns None after a conflict."""
        precedes_retention = self._settings.retention_ms >= 0 and now >= self._clean_at
        if self._erasure is None or not (now >= self._erasure.due_at or is_last or precedes_retention):
            return base
        committed = base.positions if self._batch.has_changes else self._batch.positions
        if is_last:
            self._erase_ends = {partition: position.offset for partition, position in committed.items()}
        elif self._erase_ends is None:
            _, self._erase_ends = await self._request_commit(with_open_transactions=True)
        if not has_reached(committed, self._erase_ends):  # a row of another partition could outlive its tombstone
            return base
        ends = [end for _, end in sorted(self._erase_ends.items())]
        self._erase_ends = None
        version = await self._erasure.run(topic, ends, is_last=is_last)
        return version if version is not None and version.positions == base.positions else None

    async def _clean(self, topic: TopicTable, base: TableVersion) -> TableVersion:
        """Removes rows that are too old, and objects that no snapshot needs."""
        if self._settings.retention_ms >= 0:
            before = (self._clock.expiry_ms() - self._settings.retention_ms) * 1000
            base = await self._files.remove_old(topic, base, before, self._keys) or base
            await self._files.remove_old_invalid(topic, before)
        for table in (topic.rows, topic.invalid):
            if (newest := await table.newest()) is not None:
                await table.clean(newest)
        return base

    async def _commit_group_offsets(self, positions: Mapping[int, Position]) -> None:
        """Commits the table's positions as group offsets. They serve only to display its lag."""
        if not self._settings.group:
            return
        for pause in (*_COORDINATOR_BACKOFFS, None):
            try:
                await self._reader.commit(self._settings.group, positions)
                return
            except (ApiError, ClientError) as problem:
                if pause is None or not isinstance(problem, ApiError) or problem.code not in _COORDINATOR_ERRORS:
                    log.warning("table of %s: its lag cannot be shown: %s", self._reader.topic, problem)
                    return
            await sleep(pause)

    async def _ask[M: Message](self, message: Message, answer: type[M]) -> M:
        converter = self._isolated_converter if self._fatal.is_searching else self._converter
        reply = unpack(await converter.ask(self._reader.topic, *pack(message)))
        assert isinstance(reply, answer), "the converter answers each message in its own way"
        return reply
