"""Defines when two keys are the same key, for `topic get`, erasure, `latest()` and tables.

A key that has a schema or is a JSON object is identified by the values of its fields. Its format, its schema version,
the order of its fields, its null fields, the scale of its decimals and the unit of its times do not count. Any other
key is identified by its bytes. `key_format.py` decides which keys have a schema. Compaction always compares bytes.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from sprawl.records.reading.key_format import framed_key
from sprawl.records.reading.key_shapes import (
    ZONED_KIND,
    KeyShape,
    ShapeRules,
    avro_branches,
    avro_shape,
    connect_shape,
    json_shape,
    protobuf_shape,
    short_name,
)
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.avro_binary import AvroInput
from sprawl.records.schemas.avro_text import text_for
from sprawl.records.schemas.avro_types import AvroField, AvroPrimitive, AvroRecord, AvroType
from sprawl.records.schemas.compiled import SchemaCodec
from sprawl.records.schemas.connect import (
    DECIMAL,
    SCHEMALESS,
    VARIABLE_DECIMAL,
    ZONED_TIMESTAMP,
    ConnectType,
    read_envelope,
    with_variable_decimals,
)
from sprawl.records.schemas.decimal_bytes import read_decimal
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, exact_number, read_json, with_sorted_keys, write_json
from sprawl.records.schemas.framing import Framed, SchemaId
from sprawl.records.schemas.json_schema import JsonSchemaCodec

if TYPE_CHECKING:
    from sprawl.records.schemas.protobuf import ProtobufCodec

_GENERIC_NAMES: Final = ("Key", "ConnectDefault")
"""The names that Debezium and Connect give to all keys. Other record names distinguish keys."""
_MAX_JSON_BYTES: Final = 64 * 1024
_MAX_DEPTH: Final = 100
"""Larger and deeper JSON keys are compared as bytes. A fixed depth gives the same result on any call stack."""
_DECIMAL_TEXT: Final = re.compile(r"(-?[0-9]+)(\.[0-9]+)?")
_ZONED_TEXT: Final = re.compile(r"(.*T[0-9:]{8})(?:\.([0-9]+))?(Z|[+-][0-9:]+)")
_FRACTION: Final = re.compile(r"\.[0-9]+")


class JsonKey(NamedTuple):
    value: Any
    """As it was written."""
    kind: ConnectType | None = None
    """The embedded schema of Connect's envelope, which is `SCHEMALESS` if it is null."""

    @property
    def shape(self) -> KeyShape:
        return json_shape(self.value) if self.kind in (None, SCHEMALESS) else connect_shape(self.kind)


class KeyContent(NamedTuple):
    shape: KeyShape
    value: Any
    displayed: Any
    """The value with Connect's dates and times as text."""


def read_json_key(key: bytes) -> JsonKey | None:
    """Returns None unless the key is a JSON object, which may be Connect's envelope."""
    if not key.startswith(b"{") or len(key) > _MAX_JSON_BYTES:
        return None
    try:
        envelope = read_envelope(key)
        parsed = JsonKey(envelope.payload, envelope.type) if envelope else JsonKey(read_json(key.decode()))
    except ValueError, RecursionError:
        return None
    return None if len(key) > 2 * _MAX_DEPTH and is_too_deep(parsed.value) else parsed


def is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(_MAX_DEPTH):
        nested = (item.values() if isinstance(item, dict) else item for item in level if isinstance(item, dict | list))
        if not (level := [inner for items in nested for inner in items]):
            return False
    return True


class KeyIdentities:
    """Identifies a topic's keys. Identities of different instances are not comparable, because a further version of
    the key can add a field to all keys, rename one, or change its unit."""

    def __init__(
        self,
        codecs: Mapping[SchemaId, SchemaCodec],
        json_shapes: Collection[KeyShape] = (),
        *,
        reads_json: bool = True,
    ) -> None:
        """Takes the confirmed schemas of all keys, and the shapes of the keys in JSON."""
        self.codecs: Final = codecs
        self.reads_json: Final = reads_json
        self._json_shapes = sorted(json_shapes, key=lambda shape: (shape.name, shape.fields))
        oldest_first = sorted(codecs, key=lambda schema: (schema, "") if isinstance(schema, int) else (0, str(schema)))
        self._avro = {schema: codec for schema in oldest_first if isinstance(codec := codecs[schema], AvroCodec)}
        self._avro_shapes = {schema: avro_shape(codec) for schema, codec in self._avro.items()}
        self.rules: Final = ShapeRules([*self._avro_shapes.values(), *self._json_shapes])
        self._fields = {schema: self.rules.fields(shape) for schema, shape in self._avro_shapes.items()}
        self._missing_digits = {
            shape: digits
            for shape in (*self._avro_shapes.values(), *self._json_shapes)
            if (digits := self.rules.missing_digits(shape))
        }
        self._defaults: dict[str, dict[str, Any]] = {}
        """The newest default of each field of Avro, by the name of the record."""
        self._decimals: dict[SchemaId, list[str]] = {}
        self._zoned_times = {
            schema: names
            for schema, shape in self._avro_shapes.items()
            if (names := [field.name for field in shape.fields if field.name and field.kind == ZONED_KIND])
        }
        for schema, codec in self._avro.items():
            if isinstance(codec.type, AvroRecord):
                self._decimals[schema] = [field.name for field in codec.type.fields if _is_decimal(field.type)]
                defaults = {field.name: _default_of(field) for field in codec.type.fields if field.default}
                name = self.rules.type_name(self._avro_shapes[schema])
                self._defaults.setdefault(name, {}).update(self._in_newest_terms(schema, defaults))

    @cached_property
    def shapes(self) -> list[KeyShape]:
        """Returns the shapes that keys can have, except those of JSON Schemas, which need not declare any."""
        registered = (shape for schema in self.codecs for shape in self.shapes_of(schema))
        return [*self._json_shapes, *registered]

    def shapes_of(self, schema: SchemaId) -> list[KeyShape]:
        if schema in self._avro_shapes:
            return [self._avro_shapes[schema]]
        codec = self.codecs[schema]
        if isinstance(codec, JsonSchemaCodec):
            return []
        return list(map(protobuf_shape, cast("ProtobufCodec", codec).messages.values()))

    @property
    def are_json(self) -> bool:
        return all(isinstance(codec, JsonSchemaCodec) for codec in self.codecs.values())

    def encode_alike(self, references: int) -> bool:
        """Returns True if equal keys have equal bytes after their schema IDs, of which there are `references`."""
        if self._zoned_times:
            return False
        if references == 1 and not self.are_json:
            return not any(self._decimals.values())
        encodings = {_avro_encoding(codec) if isinstance(codec, AvroCodec) else None for codec in self.codecs.values()}
        return len(encodings) == 1 and None not in encodings and not self._missing_digits

    def is_rescaled(self, shape: KeyShape) -> bool:
        return shape in self._missing_digits

    def of_key(self, key: bytes, header: bytes | None = None) -> bytes:
        """Returns equal bytes for equal keys. `header` names the key's schema, unless a prefix does."""
        if self.codecs:
            with suppress(SchemaError):
                if (framed := framed_key(key, header)).schema in self.codecs:
                    return self.of(framed)
        parsed = read_json_key(key) if self.reads_json else None
        return key if parsed is None else self._of_json(parsed)

    def content_of(self, key: bytes, header: bytes | None = None) -> KeyContent | None:
        """Returns the fields of a key, or None if it is only bytes."""
        with suppress(SchemaError):
            if (framed := framed_key(key, header)).schema in self.codecs:
                return self._content_of(framed)
        parsed = read_json_key(key) if self.reads_json else None
        if parsed is None:
            return None
        kind = parsed.kind or SCHEMALESS
        return KeyContent(parsed.shape, _respelled(kind, parsed.value), kind.decode(parsed.value))

    def _content_of(self, key: Framed) -> KeyContent:
        codec = self.codecs[key.schema]
        value = _decoded(codec, key)
        if isinstance(codec, AvroCodec):
            displayed = with_variable_decimals((codec.with_connect_types or codec).decode(key)[0])
            return KeyContent(self._avro_shapes[key.schema], with_variable_decimals(value), displayed)
        if isinstance(codec, JsonSchemaCodec):
            return KeyContent(json_shape(value), value, value)
        return KeyContent(protobuf_shape(cast("ProtobufCodec", codec).parse(key).DESCRIPTOR), value, value)

    def of(self, key: Framed) -> bytes:
        """Identifies a key that has one of the schemas. Raises `SchemaError`."""
        codec = self.codecs[key.schema]
        if not isinstance(codec, AvroCodec | JsonSchemaCodec):  # Protobuf leaves out defaults, and has no names
            message = cast("ProtobufCodec", codec).parse(key)
            encoded: bytes = message.SerializePartialToString(deterministic=True)
            return f"{protobuf_shape(message.DESCRIPTOR).name} ".encode() + encoded
        value = _decoded(codec, key)
        if key.schema not in self._decimals:  # not an Avro record
            return _identity_of(value)
        for field in self._decimals[key.schema]:
            value[field] = shortest_decimal(with_variable_decimals(value[field]))
        for field in self._zoned_times.get(key.schema, ()):
            value[field] = _with_microseconds(value[field])
        name = self.rules.type_name(self._avro_shapes[key.schema])
        return _identity_of(self._defaults[name] | self._in_newest_terms(key.schema, value), name)

    def _in_newest_terms(self, schema: SchemaId, value: Mapping[str, Any]) -> dict[str, Any]:
        renamed = {name: value[field.name] for name, field in self._fields[schema].items() if field.name in value}
        return self._rescaled(self._avro_shapes[schema], renamed) if self._missing_digits else renamed

    def _rescaled(self, shape: KeyShape, value: dict[str, Any]) -> dict[str, Any]:
        missing = self._missing_digits.get(shape, {})
        return value | {name: _in_finer_unit(value[name], digits) for name, digits in missing.items() if name in value}

    def _of_json(self, key: JsonKey) -> bytes:
        if key.kind is None or key.kind is SCHEMALESS:
            return _identity_of(key.value)
        value = _respelled(key.kind, key.value)
        if self._missing_digits and isinstance(value, dict):
            value = self._rescaled(key.shape, value)
        return _identity_of(value, key.kind.name if key.kind.fields else "")

    def in_connect_type(self, value: Any, kind: ConnectType) -> bytes | None:
        """Identifies a value that a user has entered, as a key of this type. Returns None if it does not fit."""
        if isinstance(value, dict) != bool(kind.fields):
            return None
        if kind.fields and not _without_nulls(value).keys() <= kind.fields.keys():
            return None
        written = _as_written(kind, value)
        for name, field in kind.fields.items():
            is_text = isinstance(written.get(name), str)
            if written.get(name) is not None and field.kind.startswith("int" if is_text else "string"):
                return None
        return self._of_json(JsonKey(written, kind))

    def encodings(self, value: Any, schema: SchemaId) -> Iterator[Framed]:
        """Yields the keys of a schema that a value stands for. It may have the fields of another Avro version."""
        codec = self.codecs[schema]
        codecs = [codec]
        values = [value, _without_nulls(value)]
        if isinstance(codec, AvroCodec):
            codecs += filter(None, [codec.with_connect_types])  # dates as displayed
            if isinstance(codec.type, AvroRecord):
                fields = self._in_version(schema, codec.type, value) if isinstance(value, dict) else None
                values = [] if fields is None else [fields]
        messages = [""] if isinstance(codec, AvroCodec | JsonSchemaCodec) else codec.record_names()
        for encoder in codecs:
            for spelling in values:
                for message in messages:
                    with suppress(SchemaError, UnicodeEncodeError):  # the key is of another type
                        yield Framed(schema, b"".join(encoder.encode(spelling, message)))

    def _in_version(self, schema: SchemaId, record: AvroRecord, key: Mapping[str, Any]) -> dict[str, Any] | None:
        """Returns the fields with which an Avro record encodes a key, or None if it lacks a needed field."""
        defaults = self._defaults[self.rules.type_name(self._avro_shapes[schema])]
        remaining = {name: _without_nulls(value) for name, value in key.items()}
        fields = {}
        for newest, field in zip(self._fields[schema], record.fields, strict=False):
            value = remaining.pop(field.name if field.name in remaining else newest, defaults.get(newest))
            fields[field.name] = _variable_decimal(value) if _is_variable_decimal(field.type) else value
        return fields if all(value == defaults.get(name) for name, value in remaining.items()) else None


def _decoded(codec: SchemaCodec, key: Framed) -> Any:
    value, _ = codec.decode(key)
    if len(key.data) > _MAX_DEPTH and is_too_deep(value):
        raise SchemaError("it is nested too deeply")
    return value


def _identity_of(value: Any, record_name: str = "") -> bytes:
    """Returns the identity of a decoded key. A string equals the same text without a schema."""
    name = "" if short_name(record_name) in _GENERIC_NAMES else short_name(record_name)
    text = value if isinstance(value, str) else name + write_json(with_sorted_keys(_without_nulls(value)), COMPACT)
    return text.encode(errors="surrogatepass")


def _without_nulls(value: Any) -> Any:
    """Leaves out fields that are null, because an earlier version of the schema may lack them."""
    if not isinstance(value, dict):
        return value
    return {name: _without_nulls(inner) for name, inner in value.items() if inner is not None}


def _in_finer_unit(time: Any, digits: int) -> Any:
    if isinstance(time, str):
        return _FRACTION.sub(lambda fraction: fraction[0] + "0" * digits, time)
    return time * 10**digits if type(time) is int else time


def _with_microseconds(time: Any) -> Any:
    parts = _ZONED_TEXT.fullmatch(time) if isinstance(time, str) else None
    return time if parts is None else f"{parts[1]}.{(parts[2] or '').rstrip('0').ljust(6, '0')}{parts[3]}"


def _respelled(kind: ConnectType, value: Any) -> Any:
    """Gives decimals and zoned timestamps one spelling, because theirs depends on the column's precision."""
    if kind.name == ZONED_TIMESTAMP:
        return _with_microseconds(value)
    if kind.name in (DECIMAL, VARIABLE_DECIMAL):
        return shortest_decimal(kind.decode(value))
    if not isinstance(value, dict):
        return value
    return value | {name: _respelled(field, value[name]) for name, field in kind.fields.items() if name in value}


def _as_written(kind: ConnectType, value: Any) -> Any:
    """Reverts the way in which Connect's types are displayed. Other values stay as they are."""
    if kind.name in (DECIMAL, VARIABLE_DECIMAL):
        return shortest_decimal(value)
    if isinstance(value, dict) and kind.fields:
        return value | {name: _as_written(field, value[name]) for name, field in kind.fields.items() if name in value}
    with suppress(ValueError):
        if kind.kind == "bytes" and isinstance(value, dict):
            return b64encode(text_for("bytes", {}).read(value)).decode()
        if kind.is_converted and kind.kind != "bytes" and kind.scalar and isinstance(value, str):
            return text_for(kind.scalar["type"], kind.scalar).read(value)
    return value


def shortest_decimal(value: Any) -> Any:
    """Returns a decimal as a number without trailing zeros, and any other value unchanged."""
    parts = _DECIMAL_TEXT.fullmatch(str(value))
    return value if parts is None else exact_number(parts[1] + (parts[2] or "").rstrip("0").rstrip("."))


def _is_decimal(kind: AvroType) -> bool:
    is_fixed_scale = any(isinstance(part, AvroPrimitive) and part.logical == "decimal" for part in avro_branches(kind))
    return is_fixed_scale or _is_variable_decimal(kind)


def _is_variable_decimal(kind: AvroType) -> bool:
    return any(part.name == VARIABLE_DECIMAL for part in avro_branches(kind))


def _variable_decimal(value: Any) -> Any:
    """Returns Debezium's pair of scale and digits with the lowest scale. A value that is no decimal stays unchanged."""
    try:
        text = str(shortest_decimal(with_variable_decimals(value)))
        scale = len(text.partition(".")[2])
        return {"scale": scale, "value": {"base64": b64encode(read_decimal(scale, None, None, text)).decode()}}
    except ValueError, SchemaError:
        return value


def _avro_encoding(codec: AvroCodec) -> tuple[str, ...] | None:
    """Describes the encoding of a flat Avro type, in which `int` equals `long`. Returns None for other schemas."""
    is_record = isinstance(codec.type, AvroRecord)
    encoding = [short_name(codec.type.name) if is_record else ""]
    for field in codec.type.fields if isinstance(codec.type, AvroRecord) else [AvroField("", codec.type, ())]:
        encoding.append(field.name)
        for kind in avro_branches(field.type):
            if not isinstance(kind, AvroPrimitive) or kind.logical == "decimal":
                return None
            encoding += ["long" if kind.name == "int" else kind.name, kind.logical]
    return tuple(encoding)


def _default_of(field: AvroField) -> Any:
    """Returns the default as a decoded value has it; None if it does not fit its type."""
    written = bytearray()
    try:
        field.type.write(field.default[0], written, default=True)
        default = field.type.read(AvroInput(bytes(written)))
        return shortest_decimal(with_variable_decimals(default)) if _is_decimal(field.type) else default
    except SchemaError:
        return None
