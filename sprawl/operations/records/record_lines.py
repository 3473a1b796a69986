"""The line formats that `topic produce` reads and `topic consume` prints.

`value` is the value alone, and `keyed` is the key, a separator and the value. `json` is one object per line, and is
lossless, because it encodes bytes that are not UTF-8 as `{"base64": ...}`; the other two formats replace such bytes. An
empty line is a record only in the `value` format.

A key or value that was decoded with a schema appears as JSON. In the `json` format, `key_schema` and `value_schema`
identify the schema, so that `topic produce` can encode it again.
"""

from __future__ import annotations

import enum
import json
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol

from msgspec import Struct

from sprawl.records.schemas.exact_json import COMPACT, bytes_of_json, bytes_to_json, write_json
from sprawl.records.schemas.framing import PARTS, Header, RecordPart, headers_of

if TYPE_CHECKING:
    from sprawl_protocol.primitives import Buffer
    from sprawl_protocol.records import Record

_NO_TIMESTAMP: Final = -1
_LARGEST: Final = (1 << 63) - 1


class LineFormat(enum.StrEnum):
    VALUE = "value"
    KEYED = "keyed"
    JSON = "json"


class InputFormat(enum.StrEnum):
    """Formats of the records that a command reads: those above, and tables."""

    VALUE = "value"
    KEYED = "keyed"
    JSON = "json"
    CSV = "csv"


class LineError(ValueError):
    """A line is not a valid record."""

    def __init__(self, problem: str, line: int | None = None) -> None:
        """Creates the error. `line` is the line number, for a parser that has already read past it."""
        super().__init__(problem)
        self.line = line


Warn = Callable[[str], None]
"""Tells the user about input that is left out, or that may be misread."""


class Content(Struct, frozen=True):
    """A key or value as JSON data."""

    json: Any
    schema: str = ""
    """Schema that it was decoded by, or that it is to be encoded by."""
    problem: str = ""
    """Reason why it was not decoded."""


@dataclass(slots=True)
class RecordLine:
    """A record that is to be written. It is not frozen, because that would triple the cost of creating it."""

    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...] = ()
    partition: int | None = None
    timestamp: int | None = field(default=None)
    contents: Mapping[RecordPart, Content] = field(default_factory=dict, compare=False)
    """Key and value as they appear in a JSON line, which is needed to encode them with a schema."""

    @classmethod
    def of(cls, record: Record) -> RecordLine:
        """Returns a copy of a record that was read, without its place and time."""
        key, value = (None if part is None else bytes(part) for part in (record.key, record.value))
        return cls(key, value, headers_of(record))


_AT_ONCE: Final = 10_000
"""Maximum number of records that are yielded together, if a long line has many."""
_AS_IT_IS: Final[Mapping[RecordPart, Content]] = {}
_write_plain_json: Final = json.JSONEncoder(ensure_ascii=False, check_circular=False).encode
"""Equals `write_json` for data without fractions, and saves its search for them."""


class RecordSource(Protocol):
    """Finds records in the lines of a text. Both methods raise `LineError`."""

    def read(self, line: bytes) -> Iterable[RecordLine]:
        """Returns the records that end in this line."""

    def end(self) -> Iterable[RecordLine]:
        """Returns records that were held back. Rejects input that ends within a record."""


class RecordPerLine:
    """A source with one record per line. `read_one` returns None for a line that is not a record."""

    def __init__(self, read_one: Callable[[bytes], RecordLine | None]) -> None:
        self._read_one = read_one

    def read(self, line: bytes) -> Iterable[RecordLine]:
        record = self._read_one(line)
        return () if record is None else (record,)

    def end(self) -> Iterable[RecordLine]:
        return ()


async def records_in(pieces: AsyncGenerator[list[bytes]], source: RecordSource) -> AsyncGenerator[list[RecordLine]]:
    """Yields each chunk's records. Those before an invalid line are yielded before `LineError` is raised."""
    number = 0
    written = False
    records: list[RecordLine] = []
    try:
        async for piece in pieces:
            for line in piece:
                number += 1
                for record in source.read(line):
                    records.append(record)
                    if len(records) == _AT_ONCE:
                        yield records
                        written = True
                        records = []
            if records:
                yield records
                written = True
                records = []
        for record in source.end():
            records.append(record)
        if records:
            yield records
    except LineError as problem:
        if records:
            yield records
        before = "; the records before it were written" if written or records else ""
        raise LineError(f"line {problem.line or number}: {problem}{before}") from None


def text_of_line(line: bytes) -> str:
    """Decodes a line as UTF-8. Raises `LineError`."""
    try:
        return line.decode()
    except UnicodeDecodeError as problem:
        raise LineError(
            f"is not UTF-8 (byte 0x{line[problem.start]:02X}): save the file as UTF-8, or convert it, for example "
            "with iconv -f WINDOWS-1252 -t UTF-8"
        ) from None


def read_value(line: bytes) -> RecordLine:
    return RecordLine(None, line)


def read_keyed(line: bytes, separator: bytes) -> RecordLine | None:
    """Parses a key, a separator and a value. Returns None for an empty line. Raises `LineError`."""
    if not line.strip():
        return None
    key, has_separator, value = line.partition(separator)
    if not has_separator:
        raise LineError(f"no {separator.decode(errors='replace')!r} between a key and a value in {_text(line)!r}")
    return RecordLine(key, value)


def write_line(
    topic: str,
    partition: int,
    record: Record,
    shape: LineFormat,
    separator: str,
    decoded: Mapping[RecordPart, Content] = _AS_IT_IS,
) -> str:
    key, value = map(decoded.get, PARTS) if decoded else (None, None)
    if shape is LineFormat.VALUE:
        return _shown(record.value, value)
    if shape is LineFormat.KEYED:
        return f"{_shown(record.key, key)}{separator}{_shown(record.value, value)}"
    fields = {
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": bytes_to_json(record.key) if key is None else key.json,
        "value": bytes_to_json(record.value) if value is None else value.json,
        "headers": [{"name": name, "value": bytes_to_json(value)} for name, value in record.headers],
    }
    if not decoded:
        return _write_plain_json(fields)
    fields |= {f"{part}_schema": content.schema for part, content in decoded.items() if content.schema}
    fields |= {f"{part}_problem": content.problem for part, content in decoded.items() if content.problem}
    return write_json(fields)


def one_line(value: Any) -> str:
    """Returns JSON on one line. A string stands alone, without quotes."""
    return value if isinstance(value, str) else write_json(value, COMPACT)


def _shown(data: Buffer | None, content: Content | None) -> str:
    return one_line(content.json) if content is not None and content.schema else _text(data)


def record_of_json(fields: Any) -> RecordLine:
    """Parses JSON as `topic consume --format json` prints it. Raises `LineError`."""
    if not isinstance(fields, dict) or "value" not in fields:
        raise LineError(
            "each record must be a JSON object with a `value` field. To write whole objects as values, pass them on "
            "one line each, without --format json: jq -c '.[]' FILE | sprawl-admin topic produce TOPIC"
        )
    return RecordLine(
        _bytes(fields.get("key")),
        _bytes(fields["value"]),
        tuple(_headers(fields.get("headers"))),
        _whole(fields, "partition", 0),
        _whole(fields, "timestamp", _NO_TIMESTAMP),
        {part: Content(fields.get(part), str(fields.get(f"{part}_schema") or "")) for part in PARTS},
    )


def _whole(fields: dict[str, Any], name: str, minimum: int) -> int | None:
    """Parses an integer in any spelling, because spreadsheets and JavaScript turn 0 into 0.0."""
    number = fields.get(name)
    if number is None:
        return None
    try:
        whole = int(number)
    except TypeError, ValueError, OverflowError:
        whole = minimum - 1
    if not minimum <= whole <= _LARGEST or isinstance(number, bool) or (isinstance(number, float) and whole != number):
        raise LineError(f"{name} is {json.dumps(number)}, but must be a 64-bit integer of at least {minimum}")
    return whole


def _headers(headers: Any) -> Iterator[Header]:
    """Parses headers from a list of objects with name (or key) and value, or from one object."""
    if isinstance(headers, dict):
        headers = [{"name": name, "value": value} for name, value in headers.items()]
    if headers is not None and not isinstance(headers, list):
        raise LineError('headers must be [{"name": ..., "value": ...}, ...] or {name: value, ...}')
    for header in headers or ():
        name = header.get("name", header.get("key")) if isinstance(header, dict) else None
        if not isinstance(name, str):
            raise LineError(f"{json.dumps(header)} is not a valid header: its name must be a string")
        try:
            name.encode("utf-8", "surrogateescape")  # header names need not be UTF-8
        except UnicodeEncodeError as problem:
            raise LineError(f"{json.dumps(name)} is not a valid header name: {problem}") from None
        yield name, _bytes(header.get("value"))


def _bytes(value: Any) -> bytes | None:
    """Converts a string, base64 or null to record data, and any other JSON value to its text. Raises `LineError`."""
    if value is None:
        return None
    if isinstance(value, str) or (isinstance(value, dict) and set(value) == {"base64"}):
        try:
            return bytes_of_json(value)
        except ValueError as problem:
            raise LineError(str(problem)) from None
    try:
        return write_json(value, COMPACT).encode(errors="backslashreplace")  # JSON can escape half of an emoji
    except RecursionError:
        raise LineError("a value is nested too deeply") from None


def _text(data: Buffer | None) -> str:
    return "null" if data is None else str(data, "utf-8", "replace")
