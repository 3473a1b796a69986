"""Reads Protobuf values, and the columns that their message type describes."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, date
from typing import Any, Final

import pyarrow as pa
from google.protobuf import json_format, text_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from sprawl.schemas.decimal_bytes import show_decimal
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.framing import Framed
from sprawl.schemas.protobuf import ProtobufCodec
from sprawl.tables.schema import MOST_MESSAGES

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
_WRAPPERS: Final = {
    f"google.protobuf.{name}Value"
    for name in ("Bool", "Int32", "Int64", "UInt32", "UInt64", "Float", "Double", "String", "Bytes")
}
_ANY: Final = "google.protobuf.Any"
"""Its message may have a type that the schema does not describe."""
_JSON: Final = {f"google.protobuf.{name}" for name in ("Any", "Duration", "FieldMask", "ListValue", "Struct", "Value")}


class ProtobufValues:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        """Raises `SchemaError`."""
        self._codec = ProtobufCodec(text, references)
        self._messages: dict[str, tuple[pa.StructType, Reader]] = {}

    def read(self, framed: Framed) -> tuple[dict[str, Any], pa.StructType]:
        """Raises `SchemaError`."""
        message = self._codec.parse(framed)
        name = message.DESCRIPTOR.full_name
        if name not in self._messages:
            kind, reader = _message(message.DESCRIPTOR, (), iter(range(MOST_MESSAGES)))
            self._messages[name] = kind or pa.struct([]), reader
        shape, reader = self._messages[name]
        try:
            return reader(message), shape
        except (ValueError, TypeError, OverflowError, json_format.Error, RecursionError) as problem:
            raise SchemaError(f"it is no {name}: {problem}") from None


def _message(kind: Descriptor, around: tuple[str, ...], left: Iterator[int]) -> tuple[pa.DataType | None, Reader]:
    """`around`: messages in which this one is. One that contains itself is JSON. `left`: see `MOST_MESSAGES`."""
    name = kind.full_name
    if name == "google.protobuf.Timestamp":
        return pa.timestamp("us", "UTC"), _moment
    if name == "google.type.Date":
        return pa.date32(), _date
    if name == "confluent.type.Decimal":
        return pa.string(), lambda value: show_decimal(value.scale, value.value)
    if name in _WRAPPERS:
        return _NUMBERS[kind.fields[0].type], lambda value: value.value
    if name in _JSON or name in around or next(left, None) is None:
        return pa.string(), _as_json
    parts = [(each, *_field(each, (*around, name), left)) for each in kind.fields]
    known = [(each, found, reader) for each, found, reader in parts if found is not None]
    readers = [(each.name, each.has_presence, reader) for each, _, reader in known]

    def read(message: Message) -> dict[str, Any]:
        return {
            name: None if optional and not message.HasField(name) else reader(getattr(message, name))
            for name, optional, reader in readers
        }

    return pa.struct([(each.name, found) for each, found, _ in known]) if known else None, read


def _field(field: FieldDescriptor, around: tuple[str, ...], left: Iterator[int]) -> tuple[pa.DataType | None, Reader]:
    message = field.message_type
    if message is not None and message.GetOptions().map_entry:
        key, value = message.fields_by_name["key"], message.fields_by_name["value"]
        kind, reader = _single(value, around, left)
        if kind is None:
            return None, reader
        return pa.map_(pa.string(), kind), lambda found: {_key(name, key): reader(found[name]) for name in found}
    kind, reader = _single(field, around, left)
    if field.is_repeated and kind is not None:
        return pa.list_(kind), lambda found: [reader(each) for each in found]
    return kind, reader


def _single(field: FieldDescriptor, around: tuple[str, ...], left: Iterator[int]) -> tuple[pa.DataType | None, Reader]:
    if field.message_type is not None:
        return _message(field.message_type, around, left)
    if field.enum_type is not None:
        names = {number: each.name for number, each in field.enum_type.values_by_number.items()}
        return pa.string(), lambda value: names.get(value, str(value))
    return _NUMBERS[field.type], lambda value: value


def _key(name: Any, field: FieldDescriptor) -> str:
    """Keys of maps are text, as in JSON."""
    return str(name).lower() if field.type == FieldDescriptor.TYPE_BOOL else str(name)


def _moment(value: Any) -> Any:
    try:
        return value.ToDatetime(tzinfo=UTC)
    except (ValueError, OverflowError):
        return _as_text(value)


def _date(value: Any) -> Any:
    """A date may lack its year, its day, or both day and month. Then it is text, which has no place in the column."""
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
    except (ValueError, json_format.Error):
        pass  # JSON has no NaN, for example
    return _as_text(message)


def _as_text(message: Message) -> str:
    return str(text_format.MessageToString(message, as_one_line=True))
