"""Codec of a Protobuf schema, by the library `protobuf`.

Messages are shown as Protobuf's own JSON, with names as they are in the schema. Values of Confluent's type for decimals
are text.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import deepcopy
from functools import cached_property
from typing import Any, Final

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor
from google.protobuf.descriptor_pb2 import DescriptorProto
from google.protobuf.message import DecodeError, EncodeError, Message
from google.protobuf.message_factory import GetMessageClass

from sprawl.records.schemas.avro_binary import AvroInput, write_long
from sprawl.records.schemas.decimal_bytes import read_decimal, show_decimal
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.proto_files import DECIMAL, ProtoFiles, descriptor_in
from sprawl.records.schemas.proto_source import parse_proto
from sprawl.records.schemas.protobuf_size import ProtobufSizes

_FIRST: Final = (0,)
"""The indexes that are written as a single 0, because most schemas have one message."""


class ProtobufCodec:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        """Compiles a Protobuf schema. `references` maps import names to files. Raises `SchemaError`."""
        files = ProtoFiles(text, references)
        self._pool, self._file, self._added = files.pool, files.main, files.added
        self.messages: Final = dict(_places((), self._file.message_types_by_name.values()))
        """By their indexes."""
        self._sizes = ProtobufSizes(list(self.messages.values()))
        self._text = text

    def parse(self, framed: Framed, *, may_be_ambiguous: bool = False) -> Message:
        """Returns the message as an object. Raises `SchemaError`, also if its indexes and data fit two messages."""
        source = AvroInput(framed.data if framed.header is None else framed.header)
        indexes = _read_indexes(source)
        data = source.take(source.left) if framed.header is None else framed.data
        kind = self.messages.get(indexes)
        other = self._counted_by_protoc.get(indexes) if len(indexes) > 1 else None
        if other is not None and other is not kind and (kind is None or _fits(other, data)):
            if kind is None or not _fits(kind, data):
                kind = other
            elif not may_be_ambiguous:
                raise SchemaError(
                    f"it may be a {kind.full_name} or a {other.full_name}, because producers differ in whether its "
                    "message indexes count maps: declare the maps after the nested messages"
                )
        if kind is None:
            raise SchemaError(f"its Protobuf schema has no message at the message indexes {list(indexes)}")
        self._sizes.check(kind, data)
        try:
            return GetMessageClass(kind).FromString(data)
        except DecodeError as problem:
            raise SchemaError(f"it is not a {kind.full_name}: {problem}") from None

    def parser_like(self, first: Framed) -> tuple[Descriptor, Callable[[bytes], Message]] | None:
        """Returns the message that a value's indexes name, and a quicker `parse` for the data of values framed alike.

        Returns None for a nested message, whose indexes may be ambiguous. Raises `SchemaError`. The parser also raises
        `DecodeError`, which includes data with other indexes.
        """
        source = AvroInput(first.data if first.header is None else first.header)
        indexes = _read_indexes(source)
        kind = self.messages.get(indexes)
        if kind is None or len(indexes) > 1:
            return None
        prefix = first.data[: len(first.data) - source.left] if first.header is None else b""
        from_string = GetMessageClass(kind).FromString

        def parse(data: bytes) -> Message:
            if not data.startswith(prefix):
                raise DecodeError("it has other message indexes")
            data = data[len(prefix) :]
            self._sizes.check(kind, data)
            return from_string(data)

        return kind, parse

    @cached_property
    def _counted_by_protoc(self) -> dict[tuple[int, ...], Descriptor]:
        """Returns the messages by the indexes that protoc-generated producers use, which count map entry types."""
        if descriptor_in(self._text) is not None:
            return {}
        file = parse_proto("", self._text, as_protoc=True)
        by_name = {kind.full_name: kind for kind in self.messages.values()}
        return {indexes: by_name[name] for indexes, name in _names((), file.package, file.message_type)}

    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Returns the message and its name. Raises `SchemaError`."""
        message = self.parse(framed)
        kind = message.DESCRIPTOR
        try:
            value = json_format.MessageToDict(
                message,
                preserving_proto_field_name=True,
                always_print_fields_with_no_presence=True,
                descriptor_pool=self._pool,
            )
            for each in self._decimals(kind, value):
                each["value"] = show_decimal(each["scale"], base64.b64decode(each["value"]))
        except (json_format.Error, ValueError, TypeError, RecursionError) as problem:
            raise SchemaError(f"it is not a {kind.full_name}: {problem}") from None
        return value, kind.full_name

    def check(self, framed: Framed) -> str:
        """Validates a message.

        Parsing is not enough, because most bytes of another type would parse as unknown fields.
        """
        message = self.parse(framed, may_be_ambiguous=True)
        name: str = message.DESCRIPTOR.full_name
        if not message.IsInitialized():
            raise SchemaError(f"it is not a {name}: it lacks {', '.join(message.FindInitializationErrors())}")
        if _discard_unknown_fields(message):
            raise SchemaError(f"it is not a {name}: its field numbers or types differ")
        return name

    def record_names(self) -> list[str]:
        return [kind.full_name for kind in self.messages.values()]

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Returns the indexes of the message, and its data. Raises `SchemaError`."""
        indexes, kind = self._named(message)
        made = GetMessageClass(kind)()
        try:
            if DECIMAL in self._added:
                value = deepcopy(value)
            for each in self._decimals(kind, value):
                data = read_decimal(int(each.get("scale", 0)), None, None, each.get("value", 0))
                each["value"] = base64.b64encode(data).decode()
            json_format.ParseDict(value, made, descriptor_pool=self._pool)
            data = made.SerializeToString()
        except (json_format.ParseError, EncodeError, ValueError, TypeError, AttributeError, RecursionError) as problem:
            raise SchemaError(str(problem)) from None
        return _write_indexes(indexes), data

    def _decimals(self, kind: Descriptor, value: Any) -> Iterator[dict[str, Any]]:
        """Yields the JSON of each decimal in a message."""
        if DECIMAL not in self._added or not isinstance(value, dict):
            return
        if kind.full_name == "confluent.type.Decimal":
            yield value
            return
        for field in kind.fields:
            inner, inner_kind = value.get(field.name), field.message_type
            if inner_kind is not None and inner_kind.GetOptions().map_entry:
                inner = list(inner.values()) if isinstance(inner, dict) else inner
                inner_kind = inner_kind.fields_by_name["value"].message_type
            if inner_kind is not None:
                for one in inner if isinstance(inner, list) else [inner]:
                    yield from self._decimals(inner_kind, one)

    def _named(self, name: str) -> tuple[tuple[int, ...], Descriptor]:
        """Returns the named message, or the first one if the name is empty. Raises `SchemaError`."""
        for indexes, kind in self.messages.items():
            if name in ("", kind.name, kind.full_name):
                return indexes, kind
        known = ", ".join(message.full_name for message in self.messages.values())
        raise SchemaError(f"the Protobuf schema has no message {name}; it has {known}")


def _places(around: tuple[int, ...], kinds: Iterable[Descriptor]) -> Iterator[tuple[tuple[int, ...], Descriptor]]:
    for number, kind in enumerate(kinds):
        if not kind.GetOptions().map_entry:
            yield (*around, number), kind
            yield from _places((*around, number), kind.nested_types)


def _names(
    around: tuple[int, ...], scope: str, messages: Iterable[DescriptorProto]
) -> Iterator[tuple[tuple[int, ...], str]]:
    for number, message in enumerate(messages):
        if not message.options.map_entry:
            name = f"{scope}.{message.name}".lstrip(".")
            yield (*around, number), name
            yield from _names((*around, number), name, message.nested_type)


def _fits(kind: Descriptor | None, data: bytes) -> bool:
    try:
        return kind is not None and not _discard_unknown_fields(GetMessageClass(kind).FromString(data))
    except DecodeError:
        return False


def _discard_unknown_fields(message: Message) -> bool:
    """Discards a message's unknown fields, and returns True if it had any."""
    size = message.ByteSize()
    message.DiscardUnknownFields()
    return bool(message.ByteSize() != size)


def _read_indexes(source: AvroInput) -> tuple[int, ...]:
    """Reads the message indexes: their count, then each index, all as zigzag varints."""
    count = source.long()
    if not 0 <= count <= source.left:
        raise SchemaError(f"its Protobuf header has an invalid number of message indexes: {count}")
    return tuple(source.long() for _ in range(count)) or _FIRST


def _write_indexes(indexes: tuple[int, ...]) -> bytes:
    out = bytearray()
    for number in (0,) if indexes == _FIRST else (len(indexes), *indexes):
        write_long(number, out)
    return bytes(out)
