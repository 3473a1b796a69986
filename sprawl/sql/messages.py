"""The messages between a node and the process of a query: a line of JSON, followed by bytes.

A query begins with `ParseQuery`. Each of its topics follows with `OpenTopic`, its schemas and records. `RunQuery` ends
it. Each message has one answer.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Final, get_args

from sprawl.tables.table_columns import NEW_TABLE, Column
from sprawl_protocol.primitives import Buffer

TableName = tuple[str, ...]
"""A table as a query names it: `orders.v1` is `("orders", "v1")`, and `"orders.v1"` is `("orders.v1",)`."""


@dataclass(frozen=True, slots=True)
class ParseQuery:
    """Forgets the query before, and its topics."""

    text: str


@dataclass(frozen=True, slots=True)
class ParsedQuery:
    tables: Sequence[TableName]
    """Names behind FROM and JOIN. Some may be no topics."""
    since: Sequence[int | None]
    """Time for each table, in milliseconds since 1970, before which no record counts. None: all may count."""


@dataclass(frozen=True, slots=True)
class OpenTopic:
    names: Sequence[TableName]
    """Names that the query has for this topic."""
    mode: str
    types: Mapping[str, str] = field(default_factory=dict)
    has_registry: bool = True
    columns: Sequence[Column] = NEW_TABLE.columns
    last_id: int = NEW_TABLE.last_id
    files: Sequence[str] = ()
    """Paths of the Parquet files that have the older records."""


@dataclass(frozen=True, slots=True)
class MaskTopic:
    """Hides fields in all records of the topic that was opened last."""

    topic: str
    rules: Sequence[str]
    """Those of `sprawl.masked.fields`."""
    may_alter: Mapping[str, bool]
    """Rights of the author of the query, by topic."""


@dataclass(frozen=True, slots=True)
class MaskNeeds:
    """Answers `ForTopic`: the records were not taken. Send them again after `MaskFacts`."""

    topics: Sequence[str] = ()
    """Topics whose rights are not known."""
    schema: tuple[str, str] = ("", "")
    """A subject, and the name of a schema."""


@dataclass(frozen=True, slots=True)
class MaskFacts:
    may_alter: Mapping[str, bool] = field(default_factory=dict)
    subject: str = ""
    schema: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `KnownSchema`."""


@dataclass(frozen=True, slots=True)
class AddFile:
    """Gives a Parquet file from a bucket to the topic that was opened last."""

    content: Buffer


@dataclass(frozen=True, slots=True)
class ForTopic:
    """A message of `sprawl.tables.conversion` for the topic that was opened last."""

    message: Buffer


@dataclass(frozen=True, slots=True)
class TopicSize:
    """Answers `ForTopic`."""

    bytes: int
    """Memory that the records of all topics take."""
    most: int
    """Memory that they may take."""
    answer: Buffer
    """A message of `sprawl.tables.conversion`."""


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
    rest: Sequence[Mapping[str, int]] = ()
    """Number of values that fit no column, by field, for each topic in the order in which they were opened. Rows in
    files do not count."""
    invalid: Sequence[int] = ()
    """Number of records that cannot be read, for each topic."""


@dataclass(frozen=True, slots=True)
class Done:
    """Answers messages without another answer."""


@dataclass(frozen=True, slots=True)
class QueryRefused:
    """Answers any message."""

    reason: str
    is_syntax: bool = False
    is_limit: bool = False
    """The query needs too much memory or time."""


QueryMessage = (
    ParseQuery | ParsedQuery | OpenTopic | AddFile | MaskTopic | MaskNeeds | MaskFacts | ForTopic | TopicSize
) | (RunQuery | QueryRows | Done | QueryRefused)
_BODIES: Final = {"AddFile": "content", "ForTopic": "message", "TopicSize": "answer", "QueryRows": "rows"}
_KINDS: Final[dict[str, Any]] = {each.__name__: each for each in get_args(QueryMessage)}


def pack(message: QueryMessage) -> tuple[bytes, Buffer]:
    """Returns the line, and the bytes behind it."""
    kind = type(message).__name__
    fields = {name: getattr(message, name) for name in message.__slots__}
    body: Buffer = fields.pop(_BODIES.get(kind, ""), b"")
    return json.dumps([kind, fields], default=asdict).encode() + b"\n", body


def unpack(data: bytes) -> QueryMessage:
    end = data.index(b"\n")
    kind, fields = json.loads(data[:end])
    if kind in _BODIES:
        fields[_BODIES[kind]] = memoryview(data)[end + 1 :]
    found: QueryMessage = _KINDS[kind](**fields)
    return found
