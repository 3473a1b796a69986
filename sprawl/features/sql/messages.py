"""The messages between a broker and a query process: a line of JSON, followed by bytes.

A query starts with `ParseQuery`. Each topic follows as `OpenTopic`, its schemas and records, and `FinishTopic`.
`RunQuery` ends the query. Every message has one response.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Final, get_args

from sprawl.features.tables.conversion import BeginTable, SourceChanges
from sprawl_protocol.primitives import Buffer

LATEST: Final = "latest()"
"""First part of the name that stands for `latest(topic)`. No topic can have it."""
TableName = tuple[str, ...]
"""A table as a query names it: `orders.v1` is `("orders", "v1")`, and `"orders.v1"` is `("orders.v1",)`."""


@dataclass(frozen=True, slots=True)
class ParseQuery:
    """Starts a query, and discards the previous one with its topics."""

    text: str


@dataclass(frozen=True, slots=True)
class TableUse:
    """A name after FROM or JOIN, which is not necessarily a topic."""

    name: TableName
    since_ms: int | None = None
    """Time before which no record can match; None if there is no bound."""
    keys: Sequence[str] = ()
    """The only keys that can match, in hex; empty if any key can."""
    limit: int | None = None
    """Number of rows that complete the result, whichever records they come from; None if it needs all records."""

    @property
    def is_latest(self) -> bool:
        return self.name[0] == LATEST

    @property
    def topic(self) -> str:
        return ".".join(self.name[1:] if self.is_latest else self.name)


@dataclass(frozen=True, slots=True)
class ParsedQuery:
    tables: Sequence[TableUse]


@dataclass(frozen=True, slots=True)
class OpenTopic:
    """Opens a topic. It replaces the previous topic, unless that one is finished."""

    names: Sequence[TableName]
    """The query's names for this topic. Empty for a sample, which only adds columns to the previous topic."""
    table: BeginTable
    files: Sequence[str] = ()
    """Paths of the Parquet files that have the older records, the oldest first."""
    keys: Sequence[str] = ()
    """As in `TableUse`."""
    topic: str = ""
    changes: SourceChanges = field(default_factory=SourceChanges)
    spill_directory: str | None = None
    """Directory for unnamed temporary files. The system's default is often in memory."""


@dataclass(frozen=True, slots=True)
class FindOrigins:
    """Asks for the topics that dead letters in the files were copied from. The response is `MaskNeeds`."""


@dataclass(frozen=True, slots=True)
class FinishTopic:
    """Ends the current topic's records. The response is `RowFacts`, or `MaskNeeds` if a key's schema is missing."""

    overlaps_files: bool = False
    """Some records may also be in the files."""


@dataclass(frozen=True, slots=True)
class RowFacts:
    """Counts a topic's records and values that its columns do not show exactly as they were written."""

    invalid: int = 0
    """Records that cannot be read, and have no row."""
    without_fields: int = 0
    """Rows whose value has no fields, while others have."""
    has_hidden_fields: bool = False
    has_unresolved_versions: bool = False
    """Records with hidden fields had several schemas."""
    rest: Mapping[str, int] = field(default_factory=dict)
    """Values that fit no column, by field."""
    numbers_as_text: Mapping[str, int] = field(default_factory=dict)
    other_units: Mapping[str, int] = field(default_factory=dict)
    """Times whose size suggests another unit than their column has, by field."""
    split: Sequence[tuple[str, str]] = ()
    """Pairs of columns that share the values of one field."""
    incomplete_columns: Sequence[str] = ()
    """Fields that the query uses, without the column that has the rest of their values."""
    left_out: int = 0
    """Rows of files that could not get the columns of newer records within the limits."""
    without_key: int = 0
    """Records in `latest()` that have no key."""
    key_problem: str = ""
    """Reason why `latest()` may count one key as several."""
    source_problems: Sequence[str] = ()
    """Reasons why `latest()` may return rows that their source no longer has."""
    has_connect_types: bool = False
    """Values have Connect's envelope or logical types, which were not interpreted."""


@dataclass(frozen=True, slots=True)
class MaskTopic:
    """Hides fields in all records of the topic that was opened last."""

    topic: str
    rules: Sequence[str]
    """The rules of `sprawl.masked.fields`."""
    may_alter: Mapping[str, bool]
    """Whether the query's user has ALTER permission, by topic."""


@dataclass(frozen=True, slots=True)
class MaskNeeds:
    """Response to a `ForTopic` or `FinishTopic` that was not processed. Resend that message after `MaskFacts`."""

    topics: Sequence[str] = ()
    """Topics whose permissions are not known."""
    schema: tuple[str, str, str] = ("", "", "")
    """A topic, `key` or `value`, and the name of a schema."""


@dataclass(frozen=True, slots=True)
class MaskFacts:
    may_alter: Mapping[str, bool] = field(default_factory=dict)
    place: tuple[str, str] = ("", "")
    """The topic and the part that have the schema."""
    schema: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `KnownSchema`."""


@dataclass(frozen=True, slots=True)
class AddFile:
    """Adds a Parquet file from a bucket to the current topic. Files must be added from newest to oldest."""

    content: Buffer
    spills: bool = False
    """Stores the file on disk instead of in memory."""


@dataclass(frozen=True, slots=True)
class FileSkipped:
    """The response to `AddFile` if the disk has too little free space."""


@dataclass(frozen=True, slots=True)
class AddDeletes:
    """Gives a position delete file to the topic that was opened last, after its data files."""

    paths: Sequence[str]
    """The table's own paths of those files, the oldest first."""
    content: Buffer


@dataclass(frozen=True, slots=True)
class ForTopic:
    """A message of `sprawl.features.tables.conversion` for the topic that was opened last."""

    message: Buffer


@dataclass(frozen=True, slots=True)
class TopicSize:
    """The response to `ForTopic`."""

    bytes: int
    """Uncompressed size of the topic's records so far."""
    answer: Buffer
    """A message of `sprawl.features.tables.conversion`."""


@dataclass(frozen=True, slots=True)
class RunQuery:
    seconds: float
    rows: int
    bytes: int


@dataclass(frozen=True, slots=True)
class QueryRows:
    columns: Sequence[tuple[str, str]]
    """Names and types."""
    count: int
    is_cut: bool
    """There are more rows than the limit."""
    rows: Buffer
    """JSON: a list of lists."""


@dataclass(frozen=True, slots=True)
class Done:
    """The response to messages that have no result."""


@dataclass(frozen=True, slots=True)
class QueryRefused:
    """The error response to any message."""

    reason: str
    is_unknown_name: bool = False
    """The query may name a column that the records lack."""
    is_limit: bool = False
    """The query needs too much memory or time."""


QueryMessage = (
    ParseQuery | ParsedQuery | OpenTopic | AddFile | MaskTopic | MaskNeeds | MaskFacts | ForTopic | TopicSize
) | (AddDeletes | FileSkipped | FindOrigins | FinishTopic | RowFacts | RunQuery | QueryRows | Done | QueryRefused)
_BODIES: Final = {
    "AddDeletes": "content",
    "AddFile": "content",
    "ForTopic": "message",
    "TopicSize": "answer",
    "QueryRows": "rows",
}
_KINDS: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(QueryMessage)}


def pack(message: QueryMessage) -> tuple[bytes, Buffer]:
    """Returns the message's JSON line and its payload."""
    kind = type(message).__name__
    fields = {name: getattr(message, name) for name in message.__slots__}
    body: Buffer = fields.pop(_BODIES.get(kind, ""), b"")
    return json.dumps([kind, fields], default=asdict).encode() + b"\n", body


def unpack(data: bytes) -> QueryMessage:
    end = data.index(b"\n")
    kind, fields = json.loads(data[:end])
    if kind in _BODIES:
        fields[_BODIES[kind]] = memoryview(data)[end + 1 :]
    if kind == "ParsedQuery":
        fields["tables"] = [TableUse(**{**use, "name": tuple(use["name"])}) for use in fields["tables"]]
    if kind == "OpenTopic":
        fields["table"] = BeginTable(**fields["table"])
        fields["changes"] = SourceChanges.parse(fields["changes"])
    message: QueryMessage = _KINDS[kind](**fields)
    return message


def has_latest(names: Sequence[TableName]) -> bool:
    return any(name[0] == LATEST for name in names)
