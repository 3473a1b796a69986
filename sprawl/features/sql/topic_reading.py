"""Supplies the rows of one topic to a query process.

If the topic has an Iceberg table, most rows are in files that DuckDB reads itself. Newer records, and those of other
topics, are read from the log, newest first. So are records that retention has removed from the table, but not from
the log. The report counts the records that exceed the time limit, or the user's sample.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.base.config.formats import KeyFormat
from sprawl.base.config.tables import column_types
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock
from sprawl.features.sql.conversation import MESSAGE_SECONDS, Conversation
from sprawl.features.sql.messages import (
    LATEST,
    AddDeletes,
    AddFile,
    Done,
    FileSkipped,
    FindOrigins,
    FinishTopic,
    ForTopic,
    MaskFacts,
    MaskNeeds,
    MaskTopic,
    OpenTopic,
    QueryMessage,
    RowFacts,
    TableName,
    TopicSize,
    has_latest,
)
from sprawl.features.sql.topic_access import TopicAccess
from sprawl.features.sql.topic_records import TopicRecords
from sprawl.features.sql.topic_report import QueriedTopic
from sprawl.features.tables.conversion import (
    BeginTable,
    DataFile,
    KnownSchema,
    Message,
    TableMode,
    TakenRecords,
    TakeRecords,
    pack,
    unpack,
)
from sprawl.features.tables.query_source import TableContent, table_content
from sprawl.features.tables.table_columns import NEW_TABLE, TIMESTAMP_ID
from sprawl.features.tables.writer.known_schemas import SchemaVersions, known_schema
from sprawl.features.tables.writer.node_requests import NodeRequests
from sprawl.features.tables.writer.topic_reader import Fetched
from sprawl.records.reading.key_identities import read_json_key
from sprawl.records.reading.quota import ReadQuota
from sprawl.records.reading.topic_mask import TopicMask
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.errors import RegistryError, SchemaError
from sprawl.records.schemas.framing import RecordPart, unframe
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.keys import usual_partitions

if TYPE_CHECKING:
    from sprawl.features.tables.iceberg.topic_table import TopicTable
    from sprawl.features.tables.node_tables import NodeTables

_FILE: Final = "file://"
_ENCODED_KEY: Final = "00"
"""First byte of a key with a schema id, in hex."""
_SAMPLE: Final = 100
"""Number of records sampled to estimate their size."""
_FIRST_RECORDS: Final = 100_000
_MAX_STEP_RECORDS: Final = 500_000
_MAX_STEP_BYTES: Final = 128 * 1024 * 1024
"""Limits on the records that are read between two checks of the deadline."""
_MIN_REMAINING_FRACTION: Final = 0.05
"""Minimum remaining fraction of the limit that justifies another timestamp search."""
_READ_SECONDS: Final = 240.0
"""Time limit for reading all logs of a query, and for downloading its tables' files. With the query itself, it fits
into the deadline of a long request."""
_FINISH_SECONDS: Final = 180.0
"""Includes the comparison of all keys for `latest()`."""
_HIDDEN_FIELDS: Final = "its files contain fields that are masked for you"


@dataclass(frozen=True, slots=True)
class QuerySources:
    """The services that have the records of topics."""

    cluster: NodeRequests
    clock: Clock
    schemas: CompiledSchemas
    tables: NodeTables | None
    max_records: int | None
    """Size of the sample that the user has requested from each log; None for all records."""
    max_file_bytes: int
    """Limit of the files that are read from a bucket."""
    began: float
    """Monotonic time at which the query arrived."""
    quota: ReadQuota | None = None
    spill_directory: str | None = None


@dataclass(frozen=True, slots=True)
class WantedRecords:
    """The part of a topic that a query needs."""

    names: Sequence[TableName] = ()
    """As in `OpenTopic`."""
    since_ms: int | None = None
    keys: Sequence[str] = ()
    only_newest: bool = False
    """Stops after the first step of reading, which probably has enough rows for the query's LIMIT."""


class TopicReading:
    def __init__(
        self,
        sources: QuerySources,
        process: Conversation,
        access: TopicAccess,
        topic: str,
        config: TopicConfig,
        max_records: int,
    ) -> None:
        self._max_records = max_records
        self._sources = sources
        self._process = process
        self._clock = sources.clock
        self._access = access
        self._topic = topic
        self._config = config
        self._masks = access.masks()
        cluster = sources.cluster
        is_metered = sources.quota is not None and sources.quota.is_limited
        find_in_file = None if self._masks or is_metered else cluster.find_in_file
        self._records = TopicRecords(cluster, topic, sources.clock.wall_ms(), find_in_file, sources.quota)
        self._versions = SchemaVersions(sources.schemas, topic, config.value_strategy)
        self._schema_lock = asyncio.Lock()
        self._report = QueriedTopic(topic, allows_sample=sources.max_records is not None)
        self._invalid_in_table = 0
        self._expired: Mapping[int, int] = {}
        """The offsets before which the table may lack rows."""
        self._deadline = sources.began + _READ_SECONDS
        self._skips_files = False
        self._bytes = 0
        self._schema: int | None = None
        """Id of the schema that all values have; None if each names its own."""

    async def read(self, wanted: WantedRecords) -> QueriedTopic:
        """Loads the records that the query needs, and reports what was read.

        Raises `QueryError`, `ApiError`, `RegistryError`.
        """
        records = self._records
        upserts = self._config.sprawl_table_mode == TableMode.UPSERT
        if wanted.keys and has_latest(wanted.names) and (upserts or await self._have_schemas(wanted.keys)):
            wanted = replace(wanted, keys=())  # a record with other key bytes may supersede these
        await records.open(await self._open(self._config, wanted), wanted.since_ms)
        read_records = partial(self._read_keys, wanted.keys) if wanted.keys else partial(self._read_newest, wanted)
        await read_records()
        unread = records.left
        since_ms = records.since_ms if unread else wanted.since_ms

        records.continue_before(self._expired)
        overlaps_files = records.left > 0 and not unread
        if overlaps_files:
            await read_records()
            since_ms = None if records.left else since_ms
        rows = await self._send(FinishTopic(overlaps_files), needs_schemas=False, seconds=_FINISH_SECONDS)
        assert isinstance(rows, RowFacts), "the process answers the end of a topic"
        report = self._report
        report.rows = replace(rows, invalid=rows.invalid + self._invalid_in_table)
        report.table_rows = None if report.table_rows is None else max(report.table_rows - rows.left_out, 0)
        report.is_latest = has_latest(wanted.names)
        report.is_by_key = bool(wanted.keys)
        report.has_key_schema = await self._misses_encoded_keys(wanted.keys)
        report.left_out += unread + records.left + rows.left_out
        report.since_ms = since_ms
        report.limit = self._exceeded_limit(rows) if report.left_out else ""
        has_compacted_history = self._config.compacts and not all(name[0] == LATEST for name in wanted.names)
        report.has_deleted_records = records.has_deleted_records or has_compacted_history
        report.missed_changes = report.missed_changes + records.missed_offsets if report.is_latest else 0
        report.is_upsert = upserts
        has_table = report.is_latest and self._config.sprawl_table_mode != "off" and not report.unread_table
        report.skipped_records = report.skipped_records + records.skipped_offsets if has_table else 0
        report.held_back = records.held_back
        report.missing_partitions = sorted(records.missing)
        report.registry_problem = self._versions.problem
        return report

    def _exceeded_limit(self, rows: RowFacts) -> str:
        if rows.left_out:
            return "its table's files still have former columns, and are too large to convert for a query"
        if self._clock.monotonic() >= self._deadline:
            return f"reading takes longer than {_READ_SECONDS:g} s"
        if self._skips_files:
            return "its table's files exceed the query's memory and a quarter of the broker's free disk space"
        return "the sample is complete"

    async def _read_newest(self, wanted: WantedRecords) -> None:
        records = self._records
        if records.left:
            await records.sample(min(_SAMPLE, self._max_records), self._take)
        count = self._next_count(_FIRST_RECORDS)
        while records.left and count:
            await records.older(count, self._take)
            if wanted.only_newest or self._clock.monotonic() >= self._deadline:
                return
            count = self._next_count(2 * count)

    async def _read_keys(self, keys: Sequence[str]) -> None:
        """Reads the records with these keys. Only they count against the limits, so that old keys are found too."""
        records = self._records
        partitions = {number for key in keys for number in usual_partitions(bytes.fromhex(key), records.partitions)}
        count = _FIRST_RECORDS // 10
        while records.left and self._next_count(count) and self._clock.monotonic() < self._deadline:
            await records.older_of(partitions, count, self._take)
            count = min(2 * count, _MAX_STEP_RECORDS)

    async def _misses_encoded_keys(self, keys: Sequence[str]) -> bool:
        if self._report.records or all(key.startswith(_ENCODED_KEY) for key in keys):
            return False
        return await self._has_key_subject()

    async def _have_schemas(self, keys: Sequence[str]) -> bool:
        if self._config.key_settings.format is KeyFormat.BYTES:
            return False
        for key in keys:
            parsed = read_json_key(bytes.fromhex(key))
            if parsed and parsed.kind and any(field.digits for field in parsed.shape.fields):
                return True  # the identity of a time depends on all versions of the key
            with suppress(SchemaError):
                schema = unframe(RecordPart.KEY, bytes.fromhex(key), ()).schema
                await self._sources.schemas.source(schema, TopicPart(self._topic, RecordPart.KEY))
                return True
        return await self._has_key_subject()

    async def _has_key_subject(self) -> bool:
        try:
            await self._sources.schemas.newest(TopicPart(self._topic, RecordPart.KEY), at_present=True)
        except RegistryError:  # no key schema is known
            return False
        return True

    async def _open(self, config: TopicConfig, wanted: WantedRecords) -> Mapping[int, int]:
        """Returns the offsets at which the files of the topic's table end."""
        may_alter = bool(self._masks) and self._access.may_alter(self._topic)
        is_hidden = self._hides_fields(self._topic)
        upserts = config.sprawl_table_mode == TableMode.UPSERT
        has_table = has_latest(wanted.names) if upserts else config.sprawl_table_mode != "off"
        mode = (
            config.sprawl_table_mode if has_table and (upserts or not is_hidden) else TableMode.AUTO
        )  # masks give JSON
        types = column_types(config.sprawl_table_columns)
        begin = BeginTable(
            NEW_TABLE.columns,
            NEW_TABLE.last_id,
            mode,
            True,
            types,
            connect_types=config.sprawl_table_connect_types,
            key_format=config.key_settings.format,
            key_strategy=config.key_settings.strategy,
            value_format=config.sprawl_value_format,
        )
        opened = OpenTopic(
            wanted.names, begin, keys=wanted.keys, topic=self._topic, spill_directory=self._sources.spill_directory
        )
        positions = None
        if has_table and is_hidden:
            self._report.unread_table = _HIDDEN_FIELDS
        elif has_table and wanted.names:
            positions = await self._open_table(config, opened, wanted)
        if positions is None:
            await self._process.ask(opened, Done)
        if self._masks:
            await self._process.ask(MaskTopic(self._topic, self._masks, {self._topic: may_alter}), Done)
        if mode == TableMode.VALUE_SCHEMA_LATEST:
            self._schema = await self._sources.schemas.newest(TopicPart(self._topic, RecordPart.VALUE), at_present=True)
        return positions or {}

    async def _open_table(
        self, config: TopicConfig, opened: OpenTopic, wanted: WantedRecords
    ) -> Mapping[int, int] | None:
        """Returns the offsets at which the files end; None if the topic must be read without them."""
        if self._sources.tables is None:
            self._report.unread_table = "this broker does not process tables (sprawl.table.worker): use another broker"
            return None
        table = await self._sources.tables.table(self._topic)
        content = None if table is None else await table_content(table)
        if table is None or content is None:
            return None
        if content.layout not in (None, config.table_layout):
            self._report.unread_table = "the table was written with other settings: see the broker's log"
            return None
        if diverged := await self._records.diverged_partitions(content.positions):
            self._report.unread_table = (
                f"it has rows of records that partition {diverged[0]} has lost in a restore or an unclean election: "
                "see the log of the broker that writes it"
            )
            return None
        since_us = (wanted.since_ms or 0) * 1000
        files = [file for file in content.files if file.upper.get(TIMESTAMP_ID, since_us) >= since_us]
        paths = [url.removeprefix(_FILE) for url in map(table.rows.url_of, files) if url.startswith(_FILE)]
        rows = sum(file.rows for file in content.files)
        begin = replace(
            opened.table,
            columns=content.columns,
            last_id=content.last_id,
            rows=rows,
            rest=content.rest,
            kinds=content.kinds,
        )
        await self._process.ask(replace(opened, table=begin, files=paths, changes=content.changes), Done)
        may_spill = has_latest(opened.names) or (self._sources.max_records is None and not wanted.only_newest)
        loaded = files if paths else await self._load(table, files, may_spill=may_spill)
        if self._masks and await self._has_hidden_dead_letters():
            self._report.unread_table = _HIDDEN_FIELDS
            return None
        for file in content.deletes:
            await self._process.ask(AddDeletes([data.path for data in loaded], await table.rows.read(file)), Done)
        self._expired = _expired_offsets(content, config)
        for schema in await self._versions.of_table(content.columns):
            await self._send_to_converter(schema)
        self._report.table_rows = sum(file.rows for file in loaded)
        self._report.left_out = sum(file.rows for file in files) - self._report.table_rows
        if not self._report.left_out:
            self._report.table_rows -= sum(file.rows for file in content.deletes)
        self._report.missed_changes = content.missed_offsets
        self._report.skipped_records = content.skipped_offsets
        self._report.drops_invalid = config.sprawl_table_invalid_record_action == "drop"
        self._invalid_in_table = sum(
            file.rows for file in content.invalid if file.upper.get(TIMESTAMP_ID, since_us) >= since_us
        )
        return _offsets(content)

    async def _load(self, table: TopicTable, files: Sequence[DataFile], *, may_spill: bool) -> list[DataFile]:
        """Sends the process as many of the newest files as fit, and returns them from oldest to newest."""
        loaded = []
        size = 0
        for file in reversed(files):
            size += file.size
            spills = size > self._sources.max_file_bytes
            if spills and (not may_spill or self._clock.monotonic() > self._deadline):
                break
            if isinstance(await self._process.say(AddFile(await table.rows.read(file), spills)), FileSkipped):
                break
            loaded.append(file)
        self._skips_files = len(loaded) < len(files)
        return loaded[::-1]

    async def _has_hidden_dead_letters(self) -> bool:
        origins = await self._process.ask(FindOrigins(), MaskNeeds)
        return any(map(self._hides_fields, origins.topics))

    def _hides_fields(self, topic: str) -> bool:
        return TopicMask(topic, self._masks, self._access.may_alter).hides_own_fields

    def _next_count(self, wanted: int) -> int:
        """Returns the number of records for the next step of reading; 0 if the user's sample is complete."""
        read = self._report.records
        if not read:
            return wanted
        allowed = self._max_records - read
        if allowed < self._max_records * _MIN_REMAINING_FRACTION:
            return 0
        return min(wanted, allowed, _MAX_STEP_RECORDS, _MAX_STEP_BYTES * read // max(self._bytes, 1) + 1)

    async def _take(self, fetched: Fetched, end: int) -> int:
        """Sends records to the process, and returns the next offset."""
        request = TakeRecords(
            fetched.partition, fetched.start, fetched.aborted, end, [], self._schema, fetched.batches, fetched.file
        )
        taken = await self._send_records(request)
        while taken.missing:
            async with self._schema_lock:
                for schema in await self._versions.news(taken.missing):
                    await self._send_to_converter(schema)
            taken = await self._send_records(request)
        self._report.records += taken.rows
        return taken.next_offset

    async def _send_records(self, request: TakeRecords) -> TakenRecords:
        answer = await self._send_to_converter(request)
        assert isinstance(answer, TakenRecords), "the process answers records"
        return answer

    async def _send_to_converter(self, message: Message) -> Message:
        answer = await self._send(ForTopic(b"".join(pack(message))))
        assert isinstance(answer, TopicSize), "the process answers messages for a topic"
        self._bytes = answer.bytes
        return unpack(bytes(answer.answer))

    async def _send(
        self, message: QueryMessage, *, needs_schemas: bool = True, seconds: float = MESSAGE_SECONDS
    ) -> QueryMessage:
        """Resends the message until the process has all permissions and schemas that it asks for.

        Raises `RegistryError` if it `needs_schemas`.
        """
        while isinstance(answer := await self._process.say(message, seconds), MaskNeeds):
            origin, part, name = answer.schema
            facts = MaskFacts({topic: self._access.may_alter(topic) for topic in answer.topics})
            if name:
                try:
                    schema = await known_schema(self._sources.schemas, name, TopicPart(origin, part))
                except RegistryError as problem:
                    if needs_schemas:
                        raise
                    schema = KnownSchema(name, problem=str(problem))
                facts = MaskFacts(place=(origin, part), schema=asdict(schema))
            await self._process.ask(facts, Done)
        return answer


def _offsets(content: TableContent) -> dict[int, int]:
    return {partition: position.offset for partition, position in content.positions.items()}


def _expired_offsets(content: TableContent, config: TopicConfig) -> Mapping[int, int]:
    """Returns the offsets below which the table's rows have expired, and must be read from the log."""
    if content.expired is None:
        return _offsets(content) if config.compacts and config.sprawl_table_retention_ms != -1 else {}
    if content.expired and (content.was_erased or config.sprawl_table_erase_lag_ms >= 0):
        return _offsets(content)  # only the log has the tombstones of its older records
    return content.expired
