"""The messages between a table writer and its converter: a line of JSON, followed by bytes.

The writer sends `BeginTable`, then `TakeRecords` for each fetched partition, and `FinishFiles` when it needs files.
Neither side needs Arrow for the messages.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final, NamedTuple, Protocol, get_args

from sprawl.base.config.formats import KeyFormat, KeySettings, ValueFormat
from sprawl.base.config.validation import SubjectStrategy
from sprawl.features.tables.table_columns import Column
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.schemas.topic_subjects import SchemaRelation
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl_protocol.messages import AbortedTransaction
from sprawl_protocol.primitives import INT64_MAX, Buffer


class TableMode(enum.StrEnum):
    """Formats of a topic's values."""

    AUTO = "auto"
    """Values with a schema, and objects in JSON, have columns. All others are bytes in `kafka.value`."""
    JSON = "json"
    """Values that are not JSON are invalid."""
    VALUE_SCHEMA_ID_PREFIX = "value_schema_id_prefix"
    """Values that name no schema are invalid."""
    VALUE_SCHEMA_LATEST = "value_schema_latest"
    """Values name no schema, and have the newest one of the topic's subject."""
    KEY_VALUE = "key_value"
    """All values are bytes in `kafka.value`."""
    UPSERT = "upsert"
    """As `AUTO`, but only the current row of each key is visible, and change events are reduced to their new row."""


class TruncateEvent(NamedTuple):
    """A truncate event, which deletes the earlier rows of its source table from an upsert table."""

    captured_us: int
    partition: int
    offset: int
    source: str = ""
    """Empty if the event names no table, and so applies to all rows."""


class KeyChange(NamedTuple):
    """A change of the key's fields after which events no longer reach the older rows."""

    old: str
    new: str
    """Both are a `KeyShape.label`."""
    rows: int
    """Number of current rows with the old key."""
    is_ordered: bool = True
    """False if the records do not show which of the two keys is the old one."""


@dataclass(frozen=True, slots=True)
class SourceChanges:
    """The changes of an upsert table's source that affect many rows. Tables store it as JSON."""

    truncations: Sequence[TruncateEvent] = ()
    """The latest of each source table."""
    key_changes: Sequence[KeyChange] = ()
    untruncated_rows: int = 0
    """Number of rows that were kept, because their source table or their order relative to a truncate is unclear."""
    incomplete_rows: int = 0
    """Number of current rows that have Debezium's placeholder instead of a value."""

    @classmethod
    def parse(cls, fields: Mapping[str, Any]) -> SourceChanges:
        truncations = [TruncateEvent(*event) for event in fields["truncations"]]
        key_changes = [KeyChange(*change) for change in fields["key_changes"]]
        return cls(truncations, key_changes, fields["untruncated_rows"], fields.get("incomplete_rows", 0))

    def with_key_settings(self, keys: KeySettings) -> SourceChanges:
        """Applies the topic's current key format, which may have changed since the table's last commit."""
        return self if keys.reports_changes else replace(self, key_changes=())

    @property
    def doubtful_rows(self) -> int:
        return self.untruncated_rows + self.incomplete_rows + sum(change.rows for change in self.key_changes)

    def problems(self) -> Iterator[str]:
        """Yields the reasons why rows may be outdated. `SNAPSHOT_ADVICE` is the remedy."""
        for change in self.key_changes:
            if change.rows and not change.is_ordered:
                yield (
                    f"keys have had the fields ({change.old}) and ({change.new}) in an unknown order, so updates and "
                    f"deletes with one key miss the rows with the other ({change.rows:,} have the first)"
                )
            elif change.rows:
                yield (
                    f"the key has changed from ({change.old}) to ({change.new}), so updates and deletes miss the rows "
                    f"with the old key ({change.rows:,})"
                )
        if self.untruncated_rows:
            yield (
                "a source table was truncated, and rows were kept whose table or order is unclear "
                f"({self.untruncated_rows:,})"
            )
        if self.incomplete_rows:
            yield (
                f"rows have Debezium's placeholder instead of a large value ({self.incomplete_rows:,}), which only an "
                "upsert table with their earlier events can restore, unless the source has REPLICA IDENTITY FULL"
            )


@dataclass(frozen=True, slots=True)
class BeginTable:
    """Starts from the table's schema, and discards all buffered records and cached schemas."""

    columns: Sequence[Column]
    last_id: int
    mode: str
    has_registry: bool
    types: dict[str, str] = field(default_factory=dict)
    """Configured column types, which override inferred ones."""
    rows: int = 0
    """Rows that the table has."""
    rest: Mapping[str, int] = field(default_factory=dict)
    """Number of their values that do not fit their columns, by field."""
    kinds: str = ""
    """The table's stored `FieldKinds`."""
    connect_types: bool = False
    """Reads Connect's envelope and logical types, which `TableMode.UPSERT` always does."""
    key_format: str = KeyFormat.AUTO
    key_strategy: str = SubjectStrategy.TOPIC
    value_format: str = ValueFormat.AUTO

    @property
    def key_settings(self) -> KeySettings:
        return KeySettings(KeyFormat(self.key_format), SubjectStrategy(self.key_strategy))


@dataclass(frozen=True, slots=True)
class TakeRecords:
    partition: int
    start: int
    """First offset to take; batches may begin earlier."""
    aborted: list[tuple[int, int]]
    """First offset and producer of aborted transactions."""
    end: int | None
    """Exclusive end offset of the records to convert; None for all."""
    fatal: Sequence[int]
    """Offsets of records that have crashed the process, and are invalid."""
    schema: int | None
    """Id of the schema that all values have; None if each names its own."""
    batches: Buffer
    file: BatchesInFile | None = None
    """Place of the batches if `batches` is empty."""

    def stored(self, batches: Buffer, largest: int = LARGEST_RECORD) -> StoredBatches:
        """Returns the requested range of the batches, from `self.batches` or from the segment file."""
        aborted = [AbortedTransaction(producer_id=producer, first_offset=first) for first, producer in self.aborted]
        return StoredBatches(batches, self.start, INT64_MAX if self.end is None else self.end, aborted, largest)


@dataclass(frozen=True, slots=True)
class KnownSchema:
    """A schema of the registry."""

    name: str
    """Its id or GUID."""
    kind: str = ""
    text: str = ""
    references: dict[str, str] = field(default_factory=dict)
    """Schemas that it refers to, in the order of their dependencies."""
    problem: str = ""
    """Reason why values with this schema are invalid."""
    is_unknown: bool = False
    """The registry has no such schema, so the value may only look as if it began with a schema ID."""
    newest: str = ""
    """Id of the newest version of its subject; empty if that is not known."""
    relation: str = SchemaRelation.UNCLEAR


@dataclass(frozen=True, slots=True)
class TakenRecords:
    next_offset: int
    epoch: int
    """Leader epoch of the last batch."""
    rows: int
    is_full: bool = False
    """The process has so much in memory that it needs a `FinishFiles` now."""
    missing: Sequence[str] = ()
    """Missing schemas. The records were not converted, and must be resent after these schemas."""
    is_damaged: bool = False
    """`TakeRecords.file` could not be read. No records were taken."""


@dataclass(frozen=True, slots=True)
class FinishFiles:
    """Requests the Parquet files for all records that were converted so far."""


@dataclass(frozen=True, slots=True)
class MergeFile:
    """Adds the rows of a Parquet file to the one that `FinishMerge` returns."""

    columns: Sequence[Column]
    last_id: int
    ends: Sequence[tuple[int, int]]
    """Partitions, and the offsets from which on their rows are left out."""
    content: Buffer


@dataclass(frozen=True, slots=True)
class MarkTombstones:
    """Marks the tombstones of a Parquet file for `EraseRows`."""

    ends: Sequence[int]
    """The table has all records before these offsets, one for each partition. Later tombstones wait."""
    content: Buffer


@dataclass(frozen=True, slots=True)
class TombstoneCounts:
    recorded: int
    later: int
    is_full: bool


@dataclass(frozen=True, slots=True)
class MarkOlderRows:
    """Finds the rows that the marked tombstones of other partitions erase.

    The response has `is_current` set if the file has none of their keys.
    """

    content: Buffer


@dataclass(frozen=True, slots=True)
class ForgetTombstones:
    """Frees the memory of all marked tombstones."""


@dataclass(frozen=True, slots=True)
class EraseRows:
    """Adds a file's surviving rows to the merged file, if the marked tombstones erase any of its rows."""

    columns: Sequence[Column]
    last_id: int
    content: Buffer
    rows: Sequence[tuple[int, int]] = ()
    """If set, the partitions and offsets of the rows to erase instead."""


@dataclass(frozen=True, slots=True)
class RowKeys:
    """The keys of a Parquet file's rows, as `converter/row_keys.py` reads them."""

    batches: dict[int, bytearray]
    """By partition: a record with an empty value for each row that is no tombstone."""
    problem: str
    """The reason why the file may have further keys."""
    offsets: dict[int, list[int]] = field(default_factory=dict)
    """By partition: the offset of each row. The records of `batches` are numbered from 0."""


@dataclass(frozen=True, slots=True)
class FinishMerge:
    """Asks for the merged file."""


@dataclass(frozen=True, slots=True)
class GetColumns:
    """Requests the columns that the records converted so far need."""


@dataclass(frozen=True, slots=True)
class TableColumns:
    columns: Sequence[Column]
    last_id: int
    kinds: str = ""


@dataclass(frozen=True, slots=True)
class LearnRest:
    """Adds columns for the values in a file's `rest`.

    It is for files from an earlier version, which neither counted such values nor renewed columns.
    """

    content: Buffer


@dataclass(frozen=True, slots=True)
class RenewFile:
    """Rewrites a file's rows into the merged file, unless the file already has the current columns."""

    content: Buffer
    with_rest: bool
    """Also rewrites a file with values in `rest`, which may fit a column now."""
    columns: Sequence[Column]
    last_id: int
    kinds: str
    """With `columns` and `last_id`, describes the version of the table that has the file."""


@dataclass(frozen=True, slots=True)
class SeenFile:
    is_current: bool = True
    """The file can stay."""
    is_outgrown: bool = False
    """Its numbers need other columns. Begin again with `GetColumns`."""


@dataclass(frozen=True, slots=True)
class DataFile:
    """A Parquet file, as a manifest describes it."""

    rows: int
    size: int
    lower: dict[int, int]
    """Smallest values by column id: partition, offset and time in microseconds."""
    upper: dict[int, int]
    path: str = ""
    """Empty until it is uploaded."""


@dataclass(frozen=True, slots=True)
class Files:
    columns: Sequence[Column]
    last_id: int
    rows: list[DataFile]
    invalid: list[DataFile]
    rest: Mapping[str, int] = field(default_factory=dict)
    """Change of the number of values in `rest`, by field."""
    kinds: str = ""


@dataclass(frozen=True, slots=True)
class ReadFile:
    """Asks for the content of one of the `Files` in the previous response."""

    number: int
    """Files of invalid records follow those of rows."""
    path: str = ""
    """Where the converter stores the file. It returns the content only if that fails, or if the path is empty."""


@dataclass(frozen=True, slots=True)
class FileContent:
    content: Buffer
    """Empty if the file was stored."""


@dataclass(frozen=True, slots=True)
class FindKeyRanges:
    """Requests the `KeyRanges` of the Parquet file that ends with this footer."""

    content: Buffer


@dataclass(frozen=True, slots=True)
class KeyRanges:
    ranges: Sequence[tuple[int, int]]
    """Start and end of the bytes that hold the rows' keys and positions in the topic."""


class KeyScan(enum.StrEnum):
    SCHEMAS = "schemas"
    """Collects the keys' schema IDs for `ResolveKeys`."""
    CHANGES = "changes"
    """Collects the keys that a new file changes."""
    VERSIONS = "versions"
    """Collects the rows of the changed keys."""
    ENDS = "ends"
    """Requests `PartitionEnds`."""


@dataclass(frozen=True, slots=True)
class ScanKeys:
    purpose: KeyScan
    path: str
    ranges: Sequence[tuple[int, int]]
    """The parts of the file that `content` has. The last one includes the footer."""
    content: Buffer


@dataclass(frozen=True, slots=True)
class PartitionEnds:
    ends: Sequence[tuple[int, int]]
    """Partitions, which may repeat, and the offsets after their last rows."""


@dataclass(frozen=True, slots=True)
class ResolveKeys:
    """Prepares the comparison of keys. Repeat it with each schema that the response lists as missing."""

    schema: KnownSchema | None = None


@dataclass(frozen=True, slots=True)
class BeginDeletes:
    """Starts a change of an upsert table, which `FinishDeletes` ends."""

    files: Mapping[str, int]
    """Number of rows by path, including new files."""
    changes: SourceChanges


@dataclass(frozen=True, slots=True)
class LoadDeletes:
    """Applies one of the table's position delete files."""

    content: Buffer


@dataclass(frozen=True, slots=True)
class CompactFile:
    """Like `MergeFile`, but leaves out deleted rows."""

    columns: Sequence[Column]
    last_id: int
    ends: Sequence[tuple[int, int]]
    settled: Sequence[tuple[int, int]]
    """Partitions, and the offsets before which their tombstones are no longer needed."""
    path: str
    content: Buffer


@dataclass(frozen=True, slots=True)
class MoveDeletes:
    """Transfers deletes to the file at `path`."""

    source: str | None
    """A file with the same rows in the same order; None for the result of `CompactFile`."""
    path: str


@dataclass(frozen=True, slots=True)
class FindUnchanged:
    """Requests the `UnchangedFiles` for the placeholders in these new files, after the keys were scanned."""

    paths: Sequence[str]


@dataclass(frozen=True, slots=True)
class UnchangedFiles:
    sources: Sequence[str]
    """The files to send with `CollectUnchanged`."""
    targets: Sequence[str]
    """The files to send with `FillUnchanged` afterwards."""


@dataclass(frozen=True, slots=True)
class CollectUnchanged:
    path: str
    content: Buffer


@dataclass(frozen=True, slots=True)
class FillUnchanged:
    """Like `MergeFile`, but replaces placeholders with the collected values."""

    path: str
    content: Buffer


@dataclass(frozen=True, slots=True)
class FinishDeletes:
    """Requests the `DeleteCounts`, whose file the writer may then read."""

    only_new: bool


@dataclass(frozen=True, slots=True)
class DeleteCounts:
    deleted: Mapping[str, int]
    """Number of deleted rows, by data file."""
    changes: SourceChanges
    files: Sequence[DataFile] = ()


Message = (
    BeginTable
    | KnownSchema
    | TakeRecords
    | TakenRecords
    | FinishFiles
    | MergeFile
    | MarkTombstones
    | TombstoneCounts
    | MarkOlderRows
    | ForgetTombstones
    | EraseRows
    | FinishMerge
    | GetColumns
    | TableColumns
    | LearnRest
    | RenewFile
    | SeenFile
    | Files
    | ReadFile
    | FileContent
    | FindKeyRanges
    | KeyRanges
    | ScanKeys
    | PartitionEnds
    | ResolveKeys
    | BeginDeletes
    | LoadDeletes
    | CompactFile
    | MoveDeletes
    | FindUnchanged
    | UnchangedFiles
    | CollectUnchanged
    | FillUnchanged
    | FinishDeletes
    | DeleteCounts
)
_BODIES: Final = {
    "TakeRecords": "batches",
    "MergeFile": "content",
    "MarkTombstones": "content",
    "MarkOlderRows": "content",
    "EraseRows": "content",
    "LearnRest": "content",
    "RenewFile": "content",
    "FileContent": "content",
    "FindKeyRanges": "content",
    "ScanKeys": "content",
    "LoadDeletes": "content",
    "CompactFile": "content",
    "CollectUnchanged": "content",
    "FillUnchanged": "content",
}
_KINDS: Final[dict[str, Any]] = {each.__name__: each for each in get_args(Message)}


class AskConverter(Protocol):
    async def __call__[M: Message](self, message: Message, answer: type[M]) -> M: ...


def pack(message: Message) -> tuple[bytes, Buffer]:
    """Returns the message's JSON line and its payload."""
    kind = type(message).__name__
    fields = {name: getattr(message, name) for name in message.__slots__}
    body: Buffer = fields.pop(_BODIES.get(kind, ""), b"")
    return json.dumps({"message": kind, **fields}, default=asdict).encode() + b"\n", body


def unpack(data: bytes) -> Message:
    end = data.index(b"\n")
    fields, body = json.loads(data[:end]), memoryview(data)[end + 1 :]
    kind = fields.pop("message")
    if kind in _BODIES:
        fields[_BODIES[kind]] = body
    if kind == "Files":
        fields["rows"], fields["invalid"] = data_files(fields["rows"]), data_files(fields["invalid"])
    if kind == "DeleteCounts":
        fields["files"] = data_files(fields["files"])
    if kind == "ResolveKeys" and fields["schema"]:
        fields["schema"] = KnownSchema(**fields["schema"])
    if "changes" in fields:
        fields["changes"] = SourceChanges.parse(fields["changes"])
    message: Message = _KINDS[kind](**fields)
    return message


def data_files(descriptions: Sequence[dict[str, Any]]) -> list[DataFile]:
    """Reads descriptions of files from JSON, whose object keys are strings."""
    return [
        DataFile(
            **{
                **description,
                "lower": {int(name): value for name, value in description["lower"].items()},
                "upper": {int(name): value for name, value in description["upper"].items()},
            }
        )
        for description in descriptions
    ]
