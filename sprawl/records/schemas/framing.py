"""Reads and writes the schema ID of a record.

The ID precedes the data, as a zero byte and a four-byte ID, or as the byte 1 and a GUID. Newer producers put the same
bytes into a header instead, and leave the data unchanged. In both cases, the indexes of a Protobuf message follow the
ID.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final
from uuid import UUID

from msgspec import Struct

from sprawl.records.schemas.errors import NotFramed
from sprawl_protocol.text import whole_number

if TYPE_CHECKING:
    from sprawl_protocol.primitives import Buffer
    from sprawl_protocol.records import Record

SchemaId = int | UUID
Header = tuple[str, bytes | None]

_BY_ID: Final = 0
_BY_GUID: Final = 1
_LENGTHS: Final = {_BY_ID: 4, _BY_GUID: 16}


class RecordPart(enum.StrEnum):
    """Parts of a record that have a schema."""

    KEY = "key"
    VALUE = "value"

    @property
    def header(self) -> str:
        return _HEADERS[self]


PARTS: Final = tuple(RecordPart)
"""For loops that run per record, because iterating over an enum takes a microsecond."""
_HEADERS: Final = {part: f"__{part}_schema_id" for part in PARTS}
_HEADER_NAMES: Final = frozenset(_HEADERS.values())


class Framed(Struct, frozen=True, gc=False):
    schema: SchemaId
    data: bytes
    """Begins with the indexes of a Protobuf message unless a header has them."""
    header: bytes | None = None
    """The remainder of the schema header; None if the ID was a prefix of the data."""


def headers_of(record: Record) -> tuple[Header, ...]:
    return tuple((name, None if value is None else bytes(value)) for name, value in record.headers)


def may_have_schema(record: Record) -> bool:
    """Returns False if `unframe` would raise `NotFramed` for both the key and the value."""
    for name, _ in record.headers:
        if name in _HEADER_NAMES:
            return True
    key, value = record.key, record.value
    return bool((value and value[0] in _LENGTHS) or (key and key[0] in _LENGTHS))


def unframe(part: RecordPart, data: bytes, headers: Iterable[tuple[str, Buffer | None]]) -> Framed:
    """Splits a key or value into its schema ID and its payload. Raises `NotFramed`.

    The last schema header wins, because a forwarded record may still carry an earlier one.
    """
    header_name = _HEADERS[part]
    named = None
    for name, value in headers:
        if name == header_name and value:
            named = value
    if named is not None:
        schema, rest = _split(bytes(named))
        return Framed(schema, data, rest)
    schema, rest = _split(data)
    return Framed(schema, rest)


def frame(part: RecordPart, schema: SchemaId, indexes: bytes, data: bytes) -> tuple[bytes, tuple[Header, ...]]:
    """Prefixes the data with the schema ID. A GUID goes into a header instead, as with newer producers."""
    if isinstance(schema, UUID):
        return data, ((part.header, bytes((_BY_GUID,)) + schema.bytes + indexes),)
    return bytes((_BY_ID,)) + schema.to_bytes(4) + indexes + data, ()


def _split(data: bytes) -> tuple[SchemaId, bytes]:
    length = _LENGTHS.get(data[0]) if data else None
    if length is None or len(data) <= length:
        raise NotFramed("it has no schema reference: expected magic byte 0 and a schema ID, or magic byte 1 and a GUID")
    named, rest = data[1 : length + 1], data[length + 1 :]
    return (UUID(bytes=named) if data[0] == _BY_GUID else int.from_bytes(named)), rest


class SchemaName(Struct, frozen=True, gc=False):
    schema: SchemaId | str
    """A subject stands for its newest version."""
    message: str = ""
    """Names a message of a Protobuf schema; empty for its first one."""

    @classmethod
    def parse(cls, text: str) -> SchemaName:
        schema, _, message = text.strip().partition("#")
        if (schema_id := whole_number(schema)) is not None:
            return cls(schema_id, message)
        try:
            return cls(UUID(schema), message)
        except ValueError:
            return cls(schema, message)

    def __str__(self) -> str:
        return f"{self.schema}#{self.message}" if self.message else str(self.schema)
