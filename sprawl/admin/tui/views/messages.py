"""The records of a topic, one record in full, and the actions that produce records. Uses no consumer group."""

from __future__ import annotations

import enum
import json
import shlex
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.admin.operations.errors import DENIED, NOT_FOUND, ClusterRefusedError
from sprawl.admin.operations.layout import layout
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.admin.operations.records.record_lines import Content, RecordLine, one_line
from sprawl.admin.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.admin.operations.records.record_writing import Writer
from sprawl.admin.times import moment, typed_ms
from sprawl.admin.tui.cells import (
    UNKNOWN,
    HighlightedText,
    Styled,
    Tone,
)
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Form, FormEntry, Jump, Note, Plan, View, ViewContent
from sprawl.base.schemas.framing import RecordPart, SchemaName
from sprawl_protocol.compression import Codec
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

_BYTES: Final = 16
_MAX_SHOWN_BYTES: Final = 64 * 1024
"""Longest value that is shown completely."""


class Shape(enum.StrEnum):
    """Shows record data as text, JSON or bytes. Data that are not UTF-8 are always shown as bytes."""

    TEXT = "text"
    JSON = "json"
    HEX = "hex"

    def next(self) -> Shape:
        shapes = list(Shape)
        return shapes[(shapes.index(self) + 1) % len(shapes)]


def line_of(data: Buffer | None, shape: Shape, limit: int = 300) -> str | None:
    """Returns the data on one shortened line; None if there are none."""
    if data is None:
        return None
    raw = bytes(data[: limit * 4])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        return raw[:limit].hex(" ")
    return HighlightedText(" ".join(text.split())[:limit])


def lines_of(data: Buffer | None, shape: Shape) -> Iterator[str]:
    """Yields the whole value: text as it is, JSON indented, or a hex dump with 16 bytes per line."""
    if data is None:
        yield "null"
        return
    raw = bytes(data[:_MAX_SHOWN_BYTES])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        yield from _dumped(raw)
    else:
        indented = _indented(text) if shape is Shape.JSON else None
        yield from (text.splitlines() or [""]) if indented is None else map(HighlightedText, indented.splitlines())
    if len(data) > _MAX_SHOWN_BYTES:
        yield f"… {len(data) - _MAX_SHOWN_BYTES:,} more bytes"


def _text(raw: bytes, *, whole: bool) -> str | None:
    """Returns None for binary data. Unless the data is `whole`, its last character may be incomplete."""
    try:
        text = raw.decode()
    except UnicodeDecodeError as problem:
        if whole or problem.start < len(raw) - 3:
            return None
        text = raw[: problem.start].decode()
    return text if all(letter.isprintable() or letter.isspace() for letter in text) else None


def _indented(text: str) -> str | None:
    try:
        return json.dumps(json.loads(text), indent=2, ensure_ascii=False)
    except (ValueError, RecursionError):
        return None


def _dumped(raw: bytes) -> Iterator[str]:
    for at in range(0, max(1, len(raw)), _BYTES):
        part = raw[at : at + _BYTES]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield f"{at:06x}  {part.hex(' '):<{3 * _BYTES}} {letters}"


_KEPT: Final = 2000
_AT_ONCE: Final = 1000
_TAIL: Final = 50
_HEADERS: Final = 100
Contents = Mapping[RecordPart, Content]
"""Key and value by their schemas; empty without a registry."""
_FROM: Final = "Start at: earliest, latest, an offset, -N records before the end, or a time such as 2026-01-31T12:00:00"


class MessagesView(View):
    name = "messages"
    interval = 1.0
    follows = True
    has_detail = True
    detail_beside = True
    empty = "No records yet. New ones will appear here."
    columns = header("(TIME)", "#>", "OFFSET>", "KEY", "VALUE")

    def __init__(
        self, topic: str, partition: int | None = None, place: SeekPosition | None = None, shape: Shape = Shape.TEXT
    ) -> None:
        """Without a place, shows the last few records and follows new ones."""
        self._topic = topic
        self._partition = partition
        self._place = place
        self._shape = shape
        self._position: Mapping[Partition, int] | None = None
        self._rows: deque[Row] = deque(maxlen=_KEPT)
        self._problem = ""
        """The last reason why a value was not decoded."""
        self.title = f"Messages of {topic}" + ("" if partition is None else f"-{partition}")
        part = "" if partition is None else f" --partition {partition}"
        self.command = f"topic consume {topic}{part} {_option(place)}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        if self._position is None:
            begin = _begin(self._place)
            self._position = await begins(access.session, self._topic, self._partition, begin)
        room = _AT_ONCE if self._tails else min(_AT_ONCE, _KEPT - len(self._rows))
        reader = Reader(access.session, self._position, committed=True)
        records = await reader.take(room)
        self._position = reader.position
        for part, record in sorted(records, key=lambda entry: entry[1].timestamp):
            contents = await _contents(access, part[0], record)
            self._rows.append(self._row(part, record, contents))
            if RecordPart.VALUE in contents and contents[RecordPart.VALUE].problem:
                self._problem = f"{_name(part, record)} is not decoded: {contents[RecordPart.VALUE].problem}"
        notes = (
            []
            if self._tails
            else [Note("", f"Showing up to {_KEPT:,} records. Press o to start elsewhere.", Tone.FAINT)]
        )
        if self._problem:
            notes.append(Note("Schema", self._problem, Tone.WARNING))
        return ViewContent(tuple(self._rows), tuple(notes))

    @property
    def _tails(self) -> bool:
        return self._place is None or self._place.timestamp == LATEST

    def _row(self, part: Partition, record: Record, contents: Contents) -> Row:
        key = line_of(_readable(record.key, contents.get(RecordPart.KEY), self._shape), self._shape)
        value = line_of(_readable(record.value, contents.get(RecordPart.VALUE), self._shape), self._shape)
        cells = Styled(_time(record)[5:23], Tone.FAINT), str(part[1]), record.offset, key, value
        return Row(_name(part, record), cells, source=(part, record))

    def open(self, row: Row) -> View:
        part, record = row.source
        return MessageView(part, record, self._shape if self._shape is Shape.HEX else Shape.JSON)

    def jumps(self) -> Sequence[Jump]:
        def again(place: SeekPosition | None, shape: Shape) -> View:
            return MessagesView(self._topic, self._partition, place, shape)

        return (
            Jump("o", "start at", lambda row, answer: again(place_of(answer), self._shape), _FROM, replaces=True),
            Jump("f", f"as {self._shape.next()}", lambda row, _: again(self._place, self._shape.next()), replaces=True),
        )

    def changes(self) -> Sequence[Change | Form]:
        return (new_record(self._topic, self._partition),)


class MessageView(View):
    name = "message"
    interval = 3600.0

    def __init__(self, part: Partition, record: Record, shape: Shape) -> None:
        self._part = part
        self._record = record
        self._shape = shape
        self._key = ""
        self.title = _name(part, record)
        topic, partition = part
        self.command = f"topic consume {topic} --partition {partition} --from {record.offset} --count 1 --format json"

    @property
    def identity(self) -> str:
        return f"{self.title} as {self._shape}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        record = self._record
        contents = await _contents(access, self._part[0], record)
        size = "tombstone" if record.value is None else f"{len(record.value):,} bytes"
        self._key = line_of(_readable(record.key, contents.get(RecordPart.KEY), self._shape), self._shape) or UNKNOWN
        notes = [Note("Time", _time(record)), Note("Key", self._key)]
        for part, content in contents.items():
            if content.schema or content.problem:
                tone = Tone.WARNING if content.problem else Tone.PLAIN
                notes.append(Note(f"{part.capitalize()} schema", content.problem or content.schema, tone))
        notes += [
            Note("Header", f"{name}={line_of(value, self._shape) or ''}") for name, value in record.headers[:_HEADERS]
        ]
        if len(record.headers) > _HEADERS:
            notes.append(Note("Header", f"and {len(record.headers) - _HEADERS:,} more", Tone.FAINT))
        value = _readable(record.value, contents.get(RecordPart.VALUE), self._shape)
        body = tuple(lines_of(value, self._shape))
        return ViewContent(notes=tuple(notes), body=body, summary=Styled(size, Tone.FAINT))

    def jumps(self) -> Sequence[Jump]:
        shape = self._shape.next()
        return (Jump("f", f"as {shape}", lambda row, _: MessageView(self._part, self._record, shape), replaces=True),)

    def changes(self) -> Sequence[Change]:
        return (Change("P", "produce again", self._again, "Target topic", lambda row: self._part[0], anywhere=True),)

    async def _again(self, access: ClusterAccess, row: Row, topic: str) -> Plan:
        record = self._record
        await writable_partitions(access, topic)
        line = RecordLine.of(record)
        return Plan(
            f"Produce this record to {topic}?",
            [
                f"{self.title}: key {self._key}, {len(record.headers)} headers",
                "It gets a new timestamp, and its key selects the partition.",
            ],
            f"{self.command} --raw | sprawl-admin topic produce {topic} --format json",
            lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
            f"Produced the record to {topic}.",
        )


async def _contents(access: ClusterAccess, topic: str, record: Record) -> Contents:
    return {} if access.schemas is None else await access.schemas.contents(topic, record)


def _readable(data: Buffer | None, content: Content | None, shape: Shape) -> Buffer | None:
    """Returns the JSON of decoded data, unless bytes are wanted."""
    decoded = content is not None and content.schema and shape is not Shape.HEX
    return one_line(content.json).encode() if decoded and content is not None else data


def _name(part: Partition, record: Record) -> str:
    return f"{part[0]}-{part[1]}@{record.offset}"


def _time(record: Record) -> str:
    """Returns the record's timestamp in local time, which is also what the prompts accept."""
    return moment(record.timestamp).astimezone().isoformat(sep=" ", timespec="milliseconds")


def _begin(place: SeekPosition | None) -> StartPosition:
    if place is None:
        return StartPosition(tail=_TAIL)
    if place.by is not None:
        return StartPosition(tail=abs(place.by))
    if place.offset is not None:
        return StartPosition(offset=place.offset)
    if place.timestamp == LATEST:
        return StartPosition(latest=True)
    return StartPosition() if place.timestamp == EARLIEST else StartPosition(timestamp=place.timestamp)


def _option(place: SeekPosition | None) -> str:
    if place is None:
        return f"--tail {_TAIL} --follow"
    if place.by is not None:
        return f"--tail {abs(place.by)}"
    return f"--from {place.option.rpartition(' ')[2].removeprefix('--to-')}"


_SCHEMA_SAMPLE: Final = 20
"""Number of records that are searched for a schema."""


def new_record(topic: str | None = None, partition: int | None = None) -> Form:
    """Returns the form that produces a record. Without a topic, it uses the selected row's."""

    def topic_of(row: Row) -> str:
        return row.key if topic is None else topic

    async def entries(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
        lines = [
            FormEntry("key", "none"),
            FormEntry("value", "empty: a tombstone"),
            FormEntry("headers", "such as source=shell 'note=with spaces'"),
            FormEntry("partition", "chosen by the key", "" if partition is None else str(partition)),
        ]
        if access.schemas is None:
            return lines
        schema_ids = await _newest_schemas(access, topic_of(row))
        hint = "none, an ID, a subject, or `topic` for the latest"
        return [*lines, *(FormEntry(f"{part} schema", hint, schema_ids.get(part, "")) for part in RecordPart)]

    async def plan(access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
        return await _plan(access, topic_of(row), answers)

    title = f"New record in {'{name}' if topic is None else topic}"
    return Form("P", "produce", title, entries, plan, anywhere=topic is not None)


async def _newest_schemas(access: ClusterAccess, topic: str) -> dict[RecordPart, str]:
    """Returns the schemas of the topic's last records."""
    assert access.schemas is not None
    schema_ids: dict[RecordPart, str] = {}
    reader = Reader(access.session, await begins(access.session, topic, None, StartPosition(tail=1)), committed=True)
    for _, record in await reader.take(_SCHEMA_SAMPLE):
        contents = await access.schemas.contents(topic, record)
        schema_ids |= {part: content.schema for part, content in contents.items() if content.schema}
    return schema_ids


async def _plan(access: ClusterAccess, topic: str, answers: Mapping[str, str]) -> Plan:
    """Raises `ValueError`, `ClusterRefusedError` if the record cannot be produced."""
    key, value, partition = answers["key"], answers["value"], answers["partition"]
    if not key and not value:
        raise ValueError("Enter a key or a value.")
    if partition and not partition.isdecimal():
        raise ValueError(f"The partition must be a number, not {partition}.")
    there = await writable_partitions(access, topic)
    if partition and int(partition) not in there:
        raise ClusterRefusedError(f"{topic} has no partition {partition}. The highest is {max(there)}.", NOT_FOUND)
    headers = list(assignments(answers["headers"], "expected NAME=VALUE, such as source=shell"))
    line = RecordLine(
        key.encode() if key else None,
        value.encode() if value else None,
        tuple((name, text.encode()) for name, text in headers),
        int(partition) if partition else None,
    )
    words = ["topic", "produce", topic]
    if key:
        words += ["--key", key]
    words += ["--value", value] if value else ["--tombstone"]
    words += [word for name, text in headers for word in ("--header", f"{name}={text}")]
    words += ["--partition", partition] if partition else []
    if access.schemas is not None:
        named = {part: answers[f"{part} schema"] for part in RecordPart if answers[f"{part} schema"]}
        words += [word for part, text in named.items() for word in (f"--{part}-schema", text)]
        line = await access.schemas.encode(topic, line, {part: SchemaName.parse(text) for part, text in named.items()})
    return Plan(
        f"Produce this record to {topic}?",
        [
            f"Key: {key or 'none'}",
            f"Value: {line_of(value.encode(), Shape.TEXT) if value else 'none (a tombstone)'}",
            f"Headers: {len(line.headers)}, value size: {len(line.value or b''):,} bytes",
            f"Partition: {partition or ('chosen by the key' if key else 'any')}",
        ],
        shlex.join(words),
        lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
        f"Produced the record to {topic}.",
    )


async def writable_partitions(access: ClusterAccess, topic: str) -> list[int]:
    """Raises `ClusterRefusedError` if there is no such topic, or if only the cluster writes to it."""
    placed = await layout(access.session, topic)
    if placed[0].internal:
        raise ClusterRefusedError(f"{topic} is an internal topic, which only brokers may write to.", DENIED)
    return [partition.partition for partition in placed]


def assignments(answer: str, wrong: str) -> Iterator[tuple[str, str]]:
    """Splits `a=1 'b=with blanks'`. Raises `ValueError` with the text `wrong`."""
    for word in shlex.split(answer):
        name, separator, value = word.partition("=")
        if not separator or not name:
            raise ValueError(f"{word}: {wrong}")
        yield name, value


@dataclass(frozen=True, slots=True)
class SeekPosition:
    """A position in a log: a time, an offset, or a distance from the present offset."""

    option: str
    """Option for the same position in `sprawl-admin group seek`."""
    timestamp: int | None = None
    """May be `EARLIEST` or `LATEST`."""
    offset: int | None = None
    by: int | None = None


def place_of(text: str) -> SeekPosition:
    """Raises `ValueError`."""
    match text.strip().lower():
        case "earliest":
            return SeekPosition("--to-earliest", timestamp=EARLIEST)
        case "latest":
            return SeekPosition("--to-latest", timestamp=LATEST)
        case number if number.isdecimal():
            return SeekPosition(f"--to-offset {number}", offset=int(number))
        case step if step[:1] in ("+", "-") and step[1:].isdecimal():
            return SeekPosition(f"--by {int(step)}", by=int(step))
    try:
        timestamp = typed_ms(text.strip())
    except ValueError:
        raise ValueError(f"Invalid position {text}. Use earliest, latest, an offset, +N, -N or a time.") from None
    return SeekPosition(f"--to-datetime {text.strip()}", timestamp=timestamp)
