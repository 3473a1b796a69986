"""Gives the process of a query the rows of one topic.

A topic that is a table has most rows in files, which DuckDB reads by itself. Newer records, and those of any other
topic, are read directly: the newest first, up to a limit that the answer names.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from sprawl.config.tables import column_types
from sprawl.config.topics import TopicConfig
from sprawl.runtime import Clock
from sprawl.schemas.compiled import CompiledSchemas
from sprawl.sql.conversation import Conversation
from sprawl.sql.messages import (
    AddFile,
    Done,
    ForTopic,
    MaskFacts,
    MaskNeeds,
    MaskTopic,
    OpenTopic,
    TableName,
    TopicSize,
)
from sprawl.sql.topic_access import TopicAccess
from sprawl.sql.topic_records import TopicRecords
from sprawl.tables.conversion import DataFile, Message, TakenRecords, TakeRecords, pack, unpack
from sprawl.tables.known_schemas import known_schema
from sprawl.tables.node_requests import NodeRequests
from sprawl.tables.query_source import table_content
from sprawl.tables.table_columns import TIMESTAMP_ID
from sprawl.tables.topic_reader import Fetched

if TYPE_CHECKING:
    from sprawl.tables.node_tables import NodeTables
    from sprawl.tables.topic_table import TopicTable

_NEWEST_SCHEMA: Final = "value_schema_latest"
_FILE: Final = "file://"
_SAMPLE: Final = 100
"""Records that tell how many others have a place in the memory."""
_FIRST_RECORDS: Final = 100_000
_MOST_FILE_BYTES: Final = 256 * 1024 * 1024
"""Size of the files that a query reads from a bucket."""
_FIELDS: Final = 100
_NAMED_FIELDS: Final = 5
_LEAST_RECORDS: Final = 100
_LEAST_PART: Final = 0.05
"""Part of the limit that is worth another look for the time since which so many records exist."""
_SECONDS: Final = 15.0
"""Time after which a query reads no further back. It reads the first records also on a busy machine."""


@dataclass(slots=True)
class QueriedTopic:
    """Tells which records of a topic a query has read."""

    name: str
    table_rows: int | None = None
    """Number of rows in the files of its table; None for a topic that was read without a table."""
    records: int = 0
    """Number of records that were read directly."""
    left_out: int = 0
    """Number of older ones that were not read. Offsets without a record count, too."""
    since_ms: int | None = None
    """Time since which all records were read; None if there are no older ones, or if it is not known."""
    missing_partitions: Sequence[int] = ()
    may_lack_fields: bool = False
    """Some fields of some records may be hidden."""
    rest: Mapping[str, int] = field(default_factory=dict)
    """Number of values that fit no column, and are in the column `rest`, by field."""

    invalid: int = 0
    """Number of records whose values cannot be read. They are not in the answer."""

    def add_rest(self, more: Mapping[str, int]) -> None:
        self.rest = dict((Counter(self.rest) + Counter(more)).most_common(_FIELDS))

    def note(self) -> str:
        told = f"{self.name}: "
        if self.table_rows is not None:
            told += f"{_counted(self.table_rows, 'row')} of its table and {_counted(self.records, 'newer record')}"
        elif self.left_out:
            told += f"the newest {_counted(self.records, 'record')}"
        else:
            told += f"all {_counted(self.records, 'record')}"
        if self.since_ms is not None:
            told += f" since {datetime.fromtimestamp(self.since_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
        if self.left_out:
            told += f"; {_counted(self.left_out, 'older one')} {'was' if self.left_out == 1 else 'were'} left out"
        if self.missing_partitions:
            silent = ", ".join(map(str, self.missing_partitions))
            told += f"; partitions {silent} are missing, because their leaders do not answer"
        if self.may_lack_fields:
            told += "; fields that you may not see are hidden"
        if self.invalid:
            told += f"; {_counted(self.invalid, 'record')} of them cannot be read by their schema, and are left out"
        if self.rest:
            fields = ", ".join(f"{name} ({count:,})" for name, count in list(self.rest.items())[:_NAMED_FIELDS])
            told += f"; values that fit no column are in `rest`: {fields}"
        return f"{told}."


@dataclass(frozen=True, slots=True)
class QuerySources:
    """The services that have the records of topics."""

    cluster: NodeRequests
    clock: Clock
    schemas: CompiledSchemas
    tables: NodeTables | None
    most_records: int
    """Limit of those that are read directly from a topic."""


class TopicReading:
    def __init__(self, sources: QuerySources, process: Conversation, access: TopicAccess, topic: str) -> None:
        self._sources = sources
        self._process = process
        self._clock = sources.clock
        self._access = access
        self._masks = access.masks()
        cluster = sources.cluster
        find_in_file = None if self._masks else cluster.find_in_file
        self._records = TopicRecords(cluster, topic, sources.clock.wall_ms(), find_in_file)
        self._found = QueriedTopic(topic)
        self._bytes, self._most_bytes = 0, 0
        self._schema: int | None = None
        """Id of the schema that all values have; None if each names its own."""

    async def read(self, config: TopicConfig, names: Sequence[TableName], since_ms: int | None = None) -> QueriedTopic:
        """`names` are those that the query has for the topic. It wants only records since `since_ms`, if that is given.

        Raises `QueryError`, `ApiError`, `RegistryError`."""
        positions = await self._open(config, names, since_ms)
        records, found = self._records, self._found
        await records.open(positions, since_ms)
        if config.sprawl_table_mode == _NEWEST_SCHEMA and not self._masks:
            self._schema = await self._sources.schemas.newest(f"{found.name}-value", at_present=True)
        if records.left:
            await records.sample(min(_SAMPLE, self._sources.most_records), self._take)
        deadline, count = self._clock.monotonic() + _SECONDS, self._next_count(_FIRST_RECORDS)
        while records.left and count:
            await records.older(count, self._take)
            count = self._next_count(2 * count) if self._clock.monotonic() < deadline else 0
        found.left_out += records.left
        found.since_ms = records.since_ms if records.left else since_ms
        found.missing_partitions = sorted(records.missing)
        return found

    async def _open(self, config: TopicConfig, names: Sequence[TableName], since_ms: int | None) -> Mapping[int, int]:
        """Returns the offsets at which the files of the topic's table end."""
        mode, tables = config.sprawl_table_mode, self._sources.tables
        is_any = mode == "off" or self._masks  # hidden values are text
        opened = OpenTopic(names, "auto" if is_any else mode, column_types(config.sprawl_table_columns))
        has_table = mode != "off" and tables is not None and not self._masks  # its files have all fields
        table = await tables.table(self._found.name) if tables is not None and has_table else None
        content = None if table is None else await table_content(table)
        if table is None or content is None:
            await self._process.ask(opened, Done)
            if self._masks:
                self._found.may_lack_fields = True
                rights = {self._found.name: self._access.may_alter(self._found.name)}
                await self._process.ask(MaskTopic(self._found.name, self._masks, rights), Done)
            return {}
        since_us = 0 if since_ms is None else since_ms * 1000
        files = [each for each in content.files if each.upper.get(TIMESTAMP_ID, since_us) >= since_us]
        here = [each.path.removeprefix(_FILE) for each in files if each.path.startswith(_FILE)]
        opened = replace(opened, columns=content.columns, last_id=content.last_id, files=here)
        await self._process.ask(opened, Done)
        self._found.table_rows = sum(each.rows for each in files)
        self._found.add_rest(content.rest)
        if not here:
            await self._load(table, files)
        return content.positions

    async def _load(self, table: TopicTable, files: Sequence[DataFile]) -> None:
        """Gives the process files of a bucket, the newest first, as far as they have a place."""
        size = 0
        for at, each in reversed(list(enumerate(files))):
            size += each.size
            if size > _MOST_FILE_BYTES:
                left_out = sum(each.rows for each in files[: at + 1])
                self._found.table_rows = sum(each.rows for each in files) - left_out
                self._found.left_out = left_out
                return
            await self._process.ask(AddFile(await table.rows.read(each)), Done)

    def _next_count(self, wanted: int) -> int:
        """Returns the number of older records that have a place, too."""
        read = self._found.records
        if not read:
            return wanted
        fitting = (self._most_bytes - self._bytes) * read // max(self._bytes, 1)
        allowed = self._sources.most_records - read
        is_full = fitting < _LEAST_RECORDS or allowed < self._sources.most_records * _LEAST_PART
        return 0 if is_full else min(wanted, allowed, fitting)

    async def _take(self, fetched: Fetched, end: int) -> int:
        """Returns the next offset."""
        asked = TakeRecords(
            fetched.partition, fetched.start, fetched.aborted, end, [], self._schema, fetched.batches, fetched.file
        )
        taken = await self._ask(asked)
        while taken.missing:
            for name in taken.missing:
                await self._tell(await known_schema(self._sources.schemas, name, f"{self._found.name}-value"))
            taken = await self._ask(asked)
        self._found.records += taken.rows
        return taken.next_offset

    async def _ask(self, asked: TakeRecords) -> TakenRecords:
        answer = await self._tell(asked)
        assert isinstance(answer, TakenRecords), "it answers records"
        return answer

    async def _tell(self, message: Message) -> Message:
        """Repeats the message until the process knows all that it needs to hide fields."""
        packed = ForTopic(b"".join(pack(message)))
        while isinstance(found := await self._process.say(packed), MaskNeeds):
            subject, name = found.schema
            facts = MaskFacts({each: self._access.may_alter(each) for each in found.topics})
            if name:
                schema = await known_schema(self._sources.schemas, name, subject)
                facts = MaskFacts(subject=subject, schema=asdict(schema))
            await self._process.ask(facts, Done)
        assert isinstance(found, TopicSize), "it answers messages for a topic"
        self._bytes, self._most_bytes = found.bytes, found.most
        return unpack(bytes(found.answer))


def _counted(number: int, what: str) -> str:
    return f"{number:,} {what}{'' if number == 1 else 's'}"
