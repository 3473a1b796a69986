"""Records of a topic: as they come, or from a place; one of them in full; and written again, there or elsewhere.

Belongs to no group and commits nothing. Each look reads on from where the last one ended.
"""

from __future__ import annotations

import enum
import json
import shlex
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from sprawl.admin.operations.errors import DENIED, NOT_FOUND, ClusterRefusedError
from sprawl.admin.operations.layout import layout
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.admin.operations.records.record_lines import Content, RecordLine, one_line
from sprawl.admin.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.admin.operations.records.record_writing import Writer
from sprawl.admin.times import moment, typed_ms
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import Change, ClusterAccess, Form, FormEntry, Note, Plan, Turn, View, ViewContent
from sprawl.base.schemas.framing import RecordPart, SchemaName
from sprawl_protocol.compression import Codec
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

_WIDE: Final = 76
"""Lines fit a terminal of 80 columns."""
_BYTES: Final = 16
_MOST: Final = 64 * 1024
"""Longest value that is shown completely."""


class Shape(enum.StrEnum):
    """Shows record data as text, JSON or bytes. Data that are not UTF-8 are always shown as bytes."""

    TEXT = "text"
    JSON = "json"
    HEX = "hex"

    def next(self) -> Shape:
        shapes = list(Shape)
        return shapes[(shapes.index(self) + 1) % len(shapes)]


def line_of(data: Buffer | None, shape: Shape, most: int = 300) -> str | None:
    """Returns the data on one shortened line; None if there are none."""
    if data is None:
        return None
    raw = bytes(data[: most * 4])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        return raw[:most].hex(" ")
    return " ".join(text.split())[:most]


def lines_of(data: Buffer | None, shape: Shape) -> Iterator[str]:
    """All of it, folded: JSON indented, bytes sixteen to a line."""
    if data is None:
        yield "null"
        return
    raw = bytes(data[:_MOST])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        yield from _dumped(raw)
    else:
        if shape is Shape.JSON:
            text = _indented(text)
        for line in text.splitlines() or [""]:
            yield from (line[at : at + _WIDE] for at in range(0, max(1, len(line)), _WIDE))
    if len(data) > _MOST:
        yield f"... {len(data) - _MOST:,} bytes more"


def _text(raw: bytes, *, whole: bool) -> str | None:
    """None where it is no text; the end of what was cut may lack a few bytes."""
    try:
        text = raw.decode()
    except UnicodeDecodeError as problem:
        if whole or problem.start < len(raw) - 3:
            return None
        text = raw[: problem.start].decode()
    return text if all(letter.isprintable() or letter.isspace() for letter in text) else None


def _indented(text: str) -> str:
    try:
        return json.dumps(json.loads(text), indent=2, ensure_ascii=False)
    except (ValueError, RecursionError):
        return text


def _dumped(raw: bytes) -> Iterator[str]:
    for at in range(0, max(1, len(raw)), _BYTES):
        part = raw[at : at + _BYTES]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield f"{at:06x}  {part.hex(' '):<{3 * _BYTES}} {letters}"


_KEPT: Final = 2000
_AT_ONCE: Final = 1000
_TAIL: Final = 50
_HEADERS: Final = 8
Contents = Mapping[RecordPart, Content]
"""Key and value by their schemas; empty without a registry."""
_FROM: Final = "From where: earliest, latest, an offset, -N records before the end, or 2026-01-31T12:00:00"


class MessagesView(View):
    name = "messages"
    every = 1.0
    follows = True
    empty = "no records yet; new ones appear here"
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
        self._records: deque[tuple[Partition, Record]] = deque(maxlen=_KEPT)
        self._rows: deque[Row] = deque(maxlen=_KEPT)
        self._problem = ""
        """The last reason why a value was not decoded."""
        self.title = f"messages of {topic}" + ("" if partition is None else f"-{partition}")
        part = "" if partition is None else f" --partition {partition}"
        self.command = f"topic consume {topic}{part} {_option(place)}"

    async def look(self, access: ClusterAccess) -> ViewContent:
        if self._position is None:
            begin = _begin(self._place)
            self._position = await begins(access.session, self._topic, self._partition, begin)
        room = _AT_ONCE if self._tails else min(_AT_ONCE, _KEPT - len(self._records))
        reader = Reader(access.session, self._position, committed=True)
        found = await reader.take(room)
        self._position = reader.position
        for part, record in sorted(found, key=lambda one: one[1].timestamp):
            contents = await _contents(access, part[0], record)
            self._records.append((part, record))
            self._rows.append(self._row(part, record, contents))
            if RecordPart.VALUE in contents and contents[RecordPart.VALUE].problem:
                self._problem = f"{_name(part, record)} is shown as it is: {contents[RecordPart.VALUE].problem}"
        notes = [] if self._tails else [Note("shown", f"the first {_KEPT:,} from there on; `o` goes elsewhere")]
        if self._problem:
            notes.append(Note("schema", self._problem, Tone.WARNING))
        return ViewContent(tuple(self._rows), tuple(notes))

    @property
    def _tails(self) -> bool:
        return self._place is None or self._place.timestamp == LATEST

    def _row(self, part: Partition, record: Record, contents: Contents) -> Row:
        key = line_of(_readable(record.key, contents.get(RecordPart.KEY), self._shape), self._shape)
        value = line_of(_readable(record.value, contents.get(RecordPart.VALUE), self._shape), self._shape)
        return Row(
            f"{part[0]}-{part[1]}@{record.offset}", (_time(record)[5:23], str(part[1]), record.offset, key, value)
        )

    def open(self, row: Row) -> View:
        part, record = next(each for each in self._records if _name(*each) == row.key)
        return MessageView(part, record, self._shape if self._shape is Shape.HEX else Shape.JSON)

    def turns(self) -> Sequence[Turn]:
        def again(place: SeekPosition | None, shape: Shape) -> View:
            return MessagesView(self._topic, self._partition, place, shape)

        return (
            Turn("o", "from", lambda row, answer: again(place_of(answer), self._shape), _FROM, instead=True),
            Turn("f", f"as {self._shape.next()}", lambda row, _: again(self._place, self._shape.next()), instead=True),
        )

    def changes(self) -> Sequence[Change | Form]:
        return (new_record(self._topic, self._partition),)


class MessageView(View):
    name = "message"
    every = 3600.0
    columns = header("VALUE")

    def __init__(self, part: Partition, record: Record, shape: Shape) -> None:
        self._part = part
        self._record = record
        self._shape = shape
        self._key = ""
        self.title = _name(part, record)
        topic, partition = part
        self.command = f"topic consume {topic} --partition {partition} --from {record.offset} --count 1 --format json"

    async def look(self, access: ClusterAccess) -> ViewContent:
        record = self._record
        contents = await _contents(access, self._part[0], record)
        size = "no value" if record.value is None else f"{len(record.value):,} bytes"
        self._key = line_of(_readable(record.key, contents.get(RecordPart.KEY), self._shape), self._shape) or "-"
        notes = [Note("time", _time(record)), Note("key", self._key), Note("size", size)]
        notes += [Note(f"{part} by schema", each.schema) for part, each in contents.items() if each.schema]
        notes += [
            Note(f"{part} as it is", each.problem, Tone.WARNING) for part, each in contents.items() if each.problem
        ]
        notes += [
            Note(f"header {name}", line_of(value, self._shape) or "-") for name, value in record.headers[:_HEADERS]
        ]
        value = _readable(record.value, contents.get(RecordPart.VALUE), self._shape)
        lines = islice(lines_of(value, self._shape), 5000)
        return ViewContent(tuple(Row(str(at), (line,)) for at, line in enumerate(lines)), tuple(notes))

    def turns(self) -> Sequence[Turn]:
        shape = self._shape.next()
        return (Turn("f", f"as {shape}", lambda row, _: MessageView(self._part, self._record, shape), instead=True),)

    def changes(self) -> Sequence[Change]:
        return (Change("P", "produce again", self._again, "Into which topic?", lambda row: self._part[0]),)

    async def _again(self, access: ClusterAccess, row: Row, topic: str) -> Plan:
        record = self._record
        await writable_partitions(access, topic)
        line = RecordLine.of(record)
        return Plan(
            f"Write this record into {topic}?",
            [
                f"{self.title}: key {self._key}, {len(record.headers)} headers",
                "with the time of now, to the partition that its key belongs to",
            ],
            f"{self.command} --raw | sprawl-admin topic produce {topic} --format json",
            lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
            f"written into {topic}",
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
    """Local, as the places that are asked for are."""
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


_LOOKED_AT: Final = 20
"""Number of records in which a schema is looked for."""


def new_record(topic: str | None = None, partition: int | None = None) -> Form:
    """The form that writes a new record: key, value, headers, partition, and schemas where there is a registry.

    Without a topic, the record goes into the one that the cursor is on.
    """

    def topic_of(row: Row) -> str:
        return row.key if topic is None else topic

    async def entries(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
        lines = [
            FormEntry("key", "none"),
            FormEntry("value", "none: a tombstone, which deletes the key in compacted topics"),
            FormEntry("headers", "such as source=shell 'note=with blanks'"),
            FormEntry("partition", "as the key says", "" if partition is None else str(partition)),
        ]
        if access.schemas is None:
            return lines
        found = await _newest_schemas(access, topic_of(row))
        hint = "none; an id, a subject, or `topic` for its newest"
        return [*lines, *(FormEntry(f"{part} schema", hint, found.get(part, "")) for part in RecordPart)]

    async def plan(access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
        return await _plan(access, topic_of(row), answers)

    title = f"A new record in {'{name}' if topic is None else topic}"
    return Form("P", "produce", title, entries, plan, anywhere=topic is not None)


async def _newest_schemas(access: ClusterAccess, topic: str) -> dict[RecordPart, str]:
    """Returns the schemas of the topic's last records."""
    assert access.schemas is not None
    found: dict[RecordPart, str] = {}
    reader = Reader(access.session, await begins(access.session, topic, None, StartPosition(tail=1)), committed=True)
    for _, record in await reader.take(_LOOKED_AT):
        contents = await access.schemas.contents(topic, record)
        found |= {part: each.schema for part, each in contents.items() if each.schema}
    return found


async def _plan(access: ClusterAccess, topic: str, answers: Mapping[str, str]) -> Plan:
    """Raises `ValueError`, `ClusterRefusedError` for what could not be written."""
    key, value, partition = answers["key"], answers["value"], answers["partition"]
    if not key and not value:
        raise ValueError("a record has a key or a value")
    if partition and not partition.isdecimal():
        raise ValueError(f"{partition}: a partition is a number")
    there = await writable_partitions(access, topic)
    if partition and int(partition) not in there:
        raise ClusterRefusedError(f"{topic} has no partition {partition}; the last one is {max(there)}", NOT_FOUND)
    headers = list(assignments(answers["headers"], "a header is NAME=VALUE, such as source=shell"))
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
        f"Write this record into {topic}?",
        [
            f"key: {key or 'none'}",
            f"value: {line_of(value.encode(), Shape.TEXT) if value else 'none, a tombstone'}",
            f"{len(line.headers)} headers, {len(line.value or b''):,} bytes of value",
            f"to partition {partition}"
            if partition
            else "to the partition that its key belongs to, or any without one",
        ],
        shlex.join(words),
        lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
        f"written into {topic}",
    )


async def writable_partitions(access: ClusterAccess, topic: str) -> list[int]:
    """Raises `ClusterRefusedError` if there is no such topic, or if only the cluster writes to it."""
    placed = await layout(access.session, topic)
    if placed[0].internal:
        raise ClusterRefusedError(f"{topic} is an internal topic: only the cluster writes to it", DENIED)
    return [each.partition for each in placed]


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
    """`EARLIEST` and `LATEST` among them."""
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
        raise ValueError(f"{text}: neither earliest, latest, an offset, +N, -N nor a time") from None
    return SeekPosition(f"--to-datetime {text.strip()}", timestamp=timestamp)
