"""Decodes Protobuf values, and derives columns from their message type."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, date
from typing import Any, Final

import pyarrow as pa
from google.protobuf import json_format, text_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message

from sprawl.features.tables.converter.fitting import as_bytes
from sprawl.features.tables.converter.resolution import (
    Convert,
    RecordField,
    Resolution,
    ValueType,
    list_type,
    map_type,
    record_type,
)
from sprawl.features.tables.converter.schema import MAX_MESSAGES
from sprawl.features.tables.converter.simple_kinds import EXACT_DECIMAL
from sprawl.records.schemas.decimal_bytes import show_decimal
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.protobuf import ProtobufCodec

Reader = Callable[[Any], Any]
"""Turns the value of a field into one for a column."""
_NUMBERS: Final = {
    FieldDescriptor.TYPE_BOOL: pa.bool_(),
    FieldDescriptor.TYPE_INT32: pa.int32(),
    FieldDescriptor.TYPE_SINT32: pa.int32(),
    FieldDescriptor.TYPE_SFIXED32: pa.int32(),
    FieldDescriptor.TYPE_INT64: pa.int64(),
    FieldDescriptor.TYPE_SINT64: pa.int64(),
    FieldDescriptor.TYPE_SFIXED64: pa.int64(),
    FieldDescriptor.TYPE_UINT32: pa.int64(),
    FieldDescriptor.TYPE_FIXED32: pa.int64(),
    FieldDescriptor.TYPE_UINT64: pa.decimal128(20, 0),
    FieldDescriptor.TYPE_FIXED64: pa.decimal128(20, 0),
    FieldDescriptor.TYPE_FLOAT: pa.float32(),
    FieldDescriptor.TYPE_DOUBLE: pa.float64(),
    FieldDescriptor.TYPE_STRING: pa.string(),
    FieldDescriptor.TYPE_BYTES: pa.binary(),
}
_UNREADABLE: Final = (ValueError, TypeError, OverflowError, json_format.Error, RecursionError)
_WRAPPERS: Final = {
    f"google.protobuf.{name}Value"
    for name in ("Bool", "Int32", "Int64", "UInt32", "UInt64", "Float", "Double", "String", "Bytes")
}
_ANY: Final = "google.protobuf.Any"
"""Its message may have a type that the schema does not describe."""
_JSON: Final = {f"google.protobuf.{name}" for name in ("Any", "Duration", "FieldMask", "ListValue", "Struct", "Value")}
_ENCODINGS: Final = (
    {
        FieldDescriptor.TYPE_BOOL,
        FieldDescriptor.TYPE_ENUM,
        FieldDescriptor.TYPE_INT32,
        FieldDescriptor.TYPE_INT64,
        FieldDescriptor.TYPE_UINT32,
        FieldDescriptor.TYPE_UINT64,
    },
    {FieldDescriptor.TYPE_SINT32, FieldDescriptor.TYPE_SINT64},
    {FieldDescriptor.TYPE_FIXED32, FieldDescriptor.TYPE_SFIXED32},
    {FieldDescriptor.TYPE_FIXED64, FieldDescriptor.TYPE_SFIXED64},
    {FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES},
)
"""Sets of wire-compatible types."""
_UNSIGNED: Final = {
    FieldDescriptor.TYPE_UINT32: 32,
    FieldDescriptor.TYPE_FIXED32: 32,
    FieldDescriptor.TYPE_UINT64: 64,
    FieldDescriptor.TYPE_FIXED64: 64,
}
_WIDENINGS: Final = {
    (FieldDescriptor.TYPE_INT32, FieldDescriptor.TYPE_INT64),
    (FieldDescriptor.TYPE_UINT32, FieldDescriptor.TYPE_INT64),
    (FieldDescriptor.TYPE_SINT32, FieldDescriptor.TYPE_SINT64),
}
"""Changes that leave all values and files as they are."""


class ProtobufValues:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        """Compiles the Protobuf schema. Raises `SchemaError`."""
        self._codec = ProtobufCodec(text, references)
        self._descriptors = {message.full_name: message for message in self._codec.messages.values()}
        self._messages: dict[str, tuple[ValueType, Reader]] = {}

    def type_of(self, message: str) -> ValueType | None:
        """Returns a message's type, or None if the schema has no such message."""
        return self._message(self._descriptors[message])[0] if message in self._descriptors else None

    def read(self, framed: Framed) -> tuple[dict[str, Any], str]:
        """Returns the message and its name. Raises `SchemaError`."""
        message = self._codec.parse(framed)
        name = message.DESCRIPTOR.full_name
        self._descriptors.setdefault(name, message.DESCRIPTOR)
        try:
            return self._message(message.DESCRIPTOR)[1](message), name
        except _UNREADABLE as problem:
            raise SchemaError(f"it is not a {name}: {problem}") from None

    def read_all(self, first: Framed, payloads: Sequence[bytes]) -> tuple[list[dict[str, Any] | None], str]:
        """Like `read`, for values that are framed like the first. Those that need `read` are None.

        Raises `SchemaError`.
        """
        parser = self._codec.parser_like(first)
        if parser is None:
            return [None] * len(payloads), ""
        descriptor, parse = parser
        _, read = self._message(descriptor)

        def value_of(data: bytes) -> Any:
            try:
                return read(parse(data))
            except (DecodeError, SchemaError, *_UNREADABLE):
                return None

        return list(map(value_of, payloads)), descriptor.full_name

    def _message(self, descriptor: Descriptor) -> tuple[ValueType, Reader]:
        if descriptor.full_name not in self._messages:
            kind, reader = _message(descriptor, (), iter(range(MAX_MESSAGES)))
            self._messages[descriptor.full_name] = kind or record_type([]), reader
        return self._messages[descriptor.full_name]

    @staticmethod
    def resolve_scalars(writer: ValueType, reader: ValueType) -> Resolution | None:
        source = writer.details.get("type")
        target = reader.details.get("type")
        if not any(source in types and target in types for types in _ENCODINGS):
            return Resolution(reader.column) if (source, writer.column) == (target, reader.column) else None
        symbols = writer.details.get("symbols", {})
        new_symbols = {number: reader.details.get("symbols", {}).get(number) for number in symbols}
        if (source == target and symbols == new_symbols) or (source, target) in _WIDENINGS:
            return Resolution(reader.column)
        effect = (target, tuple(new_symbols.items()))
        return Resolution(reader.column, effect, _cast(writer, reader), _cast(reader, writer))


def _cast(source: ValueType, target: ValueType) -> Convert:
    """Returns a function that reads a value as the target's parser does: a number loses the bits beyond its type."""
    kind = target.details["type"]
    if kind == FieldDescriptor.TYPE_BYTES:
        return as_bytes
    if kind == FieldDescriptor.TYPE_STRING:
        return lambda value: as_bytes(value).decode(errors="replace")
    numbers = {name: number for number, name in source.details.get("symbols", {}).items()}
    bits = _UNSIGNED.get(kind) or (64 if target.column == pa.int64() else 32)
    minimum = 0 if kind in _UNSIGNED else -(1 << bits - 1)

    def cast(value: Any) -> Any:
        number = int(numbers.get(value, value))
        if kind == FieldDescriptor.TYPE_BOOL:
            return number != 0
        if kind == FieldDescriptor.TYPE_SINT32:  # its sign is the lowest bit
            number = number % (1 << 31) + (minimum if number < 0 else 0)
        number = (number - minimum) % (1 << bits) + minimum
        return target.details["symbols"].get(number, str(number)) if kind == FieldDescriptor.TYPE_ENUM else number

    return cast


def _message(kind: Descriptor, around: tuple[str, ...], left: Iterator[int]) -> tuple[ValueType | None, Reader]:
    """Returns the column type and the reader for a message type.

    `around` has the enclosing messages: a recursive message becomes JSON. For `left`, see `MAX_MESSAGES`.
    """
    name = kind.full_name
    if name == "google.protobuf.Timestamp":
        return ValueType(pa.timestamp("us", "UTC")), _timestamp
    if name == "google.type.Date":
        return ValueType(pa.date32()), _date
    if name == "confluent.type.Decimal":
        return ValueType(EXACT_DECIMAL), lambda value: show_decimal(value.scale, value.value)
    if name in _WRAPPERS:
        return ValueType(_NUMBERS[kind.fields[0].type]), lambda value: value.value
    if name in _JSON or name in around or next(left, None) is None:
        return ValueType(pa.string()), _as_json
    fields = []
    readers = []  # only for the fields whose attribute is not their value
    for field in kind.fields:
        field_type, reader = _field(field, (*around, name), left)
        if field_type is not None:
            default = None if field.has_presence else reader(field.default_value)
            fields.append(RecordField(field.name, field_type, default, number=field.number))
            if field.has_presence or reader is not _unchanged:
                readers.append((field.name, field.has_presence, reader))
    names = [field.name for field in fields]

    def read(message: Message) -> dict[str, Any]:
        value = {}
        for name in names:
            value[name] = getattr(message, name)
        for name, optional, reader in readers:
            value[name] = None if optional and not message.HasField(name) else reader(value[name])
        return value

    return record_type(fields) if fields else None, read


def _field(field: FieldDescriptor, around: tuple[str, ...], left: Iterator[int]) -> tuple[ValueType | None, Reader]:
    message = field.message_type
    if message is not None and message.GetOptions().map_entry:
        key = message.fields_by_name["key"]
        kind, reader = _singular_field(message.fields_by_name["value"], around, left)
        return kind and map_type(kind), lambda entries: {_key(name, key): reader(entries[name]) for name in entries}
    kind, reader = _singular_field(field, around, left)
    if field.is_repeated and kind is not None:
        return list_type(kind), lambda items: list(map(reader, items[:]))  # a slice is quicker than an iterator
    return kind, reader


def _singular_field(
    field: FieldDescriptor, around: tuple[str, ...], left: Iterator[int]
) -> tuple[ValueType | None, Reader]:
    if field.message_type is not None:
        return _message(field.message_type, around, left)
    if field.enum_type is not None:
        names = {number: symbol.name for number, symbol in field.enum_type.values_by_number.items()}
        kind = ValueType(pa.string(), details={"type": field.type, "symbols": names})
        return kind, lambda value: names.get(value, str(value))
    return ValueType(_NUMBERS[field.type], details={"type": field.type}), _unchanged


def _unchanged(value: Any) -> Any:
    return value


def _key(name: Any, field: FieldDescriptor) -> str:
    """Converts a map key to text, as in JSON."""
    return str(name).lower() if field.type == FieldDescriptor.TYPE_BOOL else str(name)


def _timestamp(value: Any) -> Any:
    try:
        return value.ToDatetime(tzinfo=UTC)
    except ValueError, OverflowError:
        return _as_text(value)


def _date(value: Any) -> Any:
    """Converts a `google.type.Date`. A partial date becomes text, which does not fit a date column."""
    try:
        return date(value.year, value.month, value.day)
    except ValueError:
        return f"{value.year:04}-{value.month:02}-{value.day:02}" if value.ListFields() else None


def _as_json(message: Message) -> Any:
    pool = message.DESCRIPTOR.file.pool
    try:
        return json_format.MessageToDict(message, preserving_proto_field_name=True, descriptor_pool=pool)
    except TypeError:
        if message.DESCRIPTOR.full_name == _ANY:
            return {"@type": message.type_url, "value": b64encode(message.value).decode()}
    except ValueError, json_format.Error:
        pass  # JSON has no NaN, for example
    return _as_text(message)


def _as_text(message: Message) -> str:
    return str(text_format.MessageToString(message, as_one_line=True))
