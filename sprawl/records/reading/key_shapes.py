"""Describes the fields of one version of a key in the same terms for all formats, so that versions can be compared."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.avro_text import TIME_DIGITS
from sprawl.records.schemas.avro_types import AvroField, AvroPrimitive, AvroRecord, AvroType, AvroUnion
from sprawl.records.schemas.connect import VARIABLE_DECIMAL, ZONED_TIMESTAMP, ConnectType

if TYPE_CHECKING:
    from google.protobuf.descriptor import Descriptor

NUMBER: Final = "number"
ZONED_KIND: Final = ZONED_TIMESTAMP.rpartition(".")[2]
_STRING: Final = "string"
_WIDEST: Final = {"int": NUMBER, "long": NUMBER, "decimal": NUMBER, VARIABLE_DECIMAL: NUMBER, "uuid": _STRING}
"""Types whose values are equal after a lossless widening. Times of any unit are, too."""
_EPOCH_DIGITS: Final = {13: 3, 16: 6}
"""The unit of a timestamp without a schema, by its length, if it lies between the years 2001 and 2286."""
TIME_TEXTS: Final = {3: r"[0-9-]{10}T[0-9:]{8}(?:\.[0-9]{1,3})?Z", 6: r"[0-9-]{10}T[0-9:]{8}\.[0-9]{3}000Z"}
"""The two spellings that a timestamp without a schema has before and after its column got more digits."""
_PROTOBUF_KINDS: Final = {
    **dict.fromkeys((3, 4, 5, 13), NUMBER),
    **dict.fromkeys((17, 18), "sint"),
    9: _STRING,
}
"""By `FieldDescriptor.type`. Their encodings contain the value as text or as a varint."""
_CACHED_TYPES: Final = 64


class KeyEncoding(Enum):
    JSON = auto()
    CONNECT = auto()
    AVRO = auto()
    PROTOBUF = auto()


class KeyField(NamedTuple):
    name: str
    kind: str
    """Equal for types that can be widened to each other. Empty for a JSON null, which fits any type."""
    digits: int = 0
    """The fractional digits of a time. Without a schema, those that a value would have if it were a timestamp."""
    has_default: bool = False
    is_literal: bool = False
    """The key's bytes contain the value as text or as a varint."""
    aliases: tuple[str, ...] = ()
    number: int = 0
    """Identifies a field of Protobuf."""


class KeyShape(NamedTuple):
    encoding: KeyEncoding
    name: str
    """The name of the record type. Only Connect's includes a namespace."""
    fields: tuple[KeyField, ...]
    """A key that is not a record has one field without a name."""
    aliases: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        """Lists the fields for people. Tables store it to recognize the shape. Null fields do not count."""
        return ", ".join(f"{field.name} {self._type_of(field)}".strip() for field in self.fields if field.kind)

    def _type_of(self, field: KeyField) -> str:
        if self.encoding is KeyEncoding.JSON and field.kind == NUMBER and field.digits:
            return f"{field.kind} of {field.digits + 10} digits"
        return f"{field.kind}({field.digits})" if field.digits else field.kind


def short_name(name: str) -> str:
    """Strips the namespace, because Avro matches records by their unqualified names."""
    return name.rpartition(".")[2]


def json_shape(value: Any) -> KeyShape:
    fields = value if isinstance(value, dict) else {"": value}
    return KeyShape(KeyEncoding.JSON, "", tuple(_json_field(name, fields[name]) for name in sorted(fields)))


def _json_field(name: str, value: Any) -> KeyField:
    if type(value) is int:
        return KeyField(name, NUMBER, _EPOCH_DIGITS.get(len(str(value)), 0) if value > 0 else 0)
    if isinstance(value, str):
        units = (digits for digits, text in TIME_TEXTS.items() if re.fullmatch(text, value))
        return KeyField(name, _STRING, next(units, 0))
    kinds = {type(None): "", bool: "boolean", dict: "object", list: "array"}
    return KeyField(name, kinds.get(type(value), "float"), has_default=value is None)


@lru_cache(_CACHED_TYPES)
def connect_shape(kind: ConnectType) -> KeyShape:
    fields = tuple(_connect_field(name, field) for name, field in (kind.fields or {"": kind}).items())
    return KeyShape(KeyEncoding.CONNECT, kind.name if kind.fields else "", fields)


def _connect_field(name: str, kind: ConnectType) -> KeyField:
    if not kind.scalar:
        return KeyField(name, f"{kind.kind}({', '.join(kind.fields)})")
    return KeyField(name, *_scalar_kind(kind.scalar["type"], kind.scalar.get("logicalType", "")))


def _scalar_kind(primitive: str, logical: str) -> tuple[str, int]:
    """Returns the kind of a type, and its fractional digits if it is a time."""
    time, _, unit = logical.rpartition("-")
    if unit in TIME_DIGITS:
        return time.removeprefix("local-"), TIME_DIGITS[unit]
    kind = logical or primitive
    return _WIDEST.get(kind, short_name(kind)), 0


def avro_shape(codec: AvroCodec) -> KeyShape:
    kind = (codec.with_connect_types or codec).type
    if not isinstance(kind, AvroRecord):
        return KeyShape(KeyEncoding.AVRO, "", (_avro_field(AvroField("", kind, ())),))
    fields = tuple(map(_avro_field, kind.fields))
    return KeyShape(KeyEncoding.AVRO, short_name(kind.name), fields, tuple(map(short_name, kind.aliases)))


def _avro_field(field: AvroField) -> KeyField:
    branches = [branch for branch in avro_branches(field.type) if branch.name != "null"]
    is_nullable = len(branches) < len(avro_branches(field.type))
    digits = 0
    is_literal = False
    match branches:
        case [AvroPrimitive(name=primitive, logical=logical)]:
            kind, digits = _scalar_kind(primitive, logical)
            is_literal = primitive in ("int", "long", _STRING) and logical in ("", "uuid")
        case [AvroRecord(name=name, fields=inner)] if name != VARIABLE_DECIMAL:
            kind = f"struct({', '.join(part.name for part in inner)})"
        case _:
            kind = " or ".join(_WIDEST.get(branch.name, short_name(branch.name)) for branch in branches)
    return KeyField(field.name, kind, digits, bool(field.default) or is_nullable, is_literal, tuple(field.aliases))


def avro_branches(kind: AvroType) -> Sequence[AvroType]:
    return kind.branches if isinstance(kind, AvroUnion) else [kind]


@lru_cache(_CACHED_TYPES)
def protobuf_shape(message: Descriptor) -> KeyShape:
    fields = tuple(
        KeyField(
            field.name,
            _PROTOBUF_KINDS.get(field.type, f"type {field.type}"),
            has_default=True,
            is_literal=field.type in _PROTOBUF_KINDS,
            number=field.number,
        )
        for field in message.fields
    )
    return KeyShape(KeyEncoding.PROTOBUF, message.full_name.removeprefix(f"{message.file.package}."), fields)


class ShapeRules:
    """The renames, units and defaults that make the versions of a key comparable."""

    def __init__(self, shapes: Sequence[KeyShape]) -> None:
        """Takes all versions of a topic's keys, the oldest first."""
        self._type_names: dict[str, str] = {}
        self._field_names: dict[str, dict[str, str]] = {}
        for shape in shapes:
            _rename(self._type_names, shape.aliases, shape.name)
        for shape in shapes:
            names = self._field_names.setdefault(self.type_name(shape), {})
            for field in shape.fields:
                _rename(names, field.aliases, field.name)
        self._digits: dict[tuple[object, ...], set[int]] = {}
        self._with_defaults: set[tuple[object, ...]] = set()
        for shape in shapes:
            for name, field in self.fields(shape).items():
                self._digits.setdefault(self._unit_of(shape, name, field), set()).add(field.digits)
                if field.has_default:
                    self._with_defaults.add((self._family(shape), name))

    def type_name(self, shape: KeyShape) -> str:
        """Returns the newest name of the record type, without its namespace."""
        if shape.encoding is KeyEncoding.CONNECT:
            return short_name(shape.name)
        return self._type_names.get(shape.name, shape.name)

    def fields(self, shape: KeyShape) -> dict[str, KeyField]:
        """Returns the fields by their newest names, or by their numbers in Protobuf."""
        if shape.encoding is KeyEncoding.PROTOBUF:
            return {str(field.number): field for field in shape.fields}
        renames = self._field_names.get(self.type_name(shape), {}) if shape.encoding is KeyEncoding.AVRO else {}
        own = {field.name for field in shape.fields}
        return {
            field.name if renames.get(field.name, field.name) in own else renames[field.name]: field
            for field in shape.fields
        }

    def missing_digits(self, shape: KeyShape) -> dict[str, int]:
        """Returns the fields whose times have a finer unit in another version, with the difference in digits."""
        if shape.encoding is KeyEncoding.JSON:
            return {}
        return {
            name: finest - field.digits
            for name, field in self.fields(shape).items()
            if (finest := max(self._digits.get(self._unit_of(shape, name, field), {0}))) > field.digits
        }

    def conflict(self, first: KeyShape, second: KeyShape) -> bool:
        """Returns True for two versions of one key type, if the same key can have different identities in them."""
        family = self._family(first)
        if family != self._family(second):
            return False
        ours, theirs = self.fields(first), self.fields(second)
        removed, added = ours.keys() - theirs.keys(), theirs.keys() - ours.keys()
        is_renamed = any(ours[name].kind for name in removed) and any(theirs[name].kind for name in added)
        lacks_default = any((family, name) not in self._with_defaults for name in removed | added)
        return is_renamed or lacks_default or any(self._changed_types(first, ours, theirs))

    def _changed_types(
        self, shape: KeyShape, ours: Mapping[str, KeyField], theirs: Mapping[str, KeyField]
    ) -> Iterator[bool]:
        for name in ours.keys() & theirs.keys():
            field, other = ours[name], theirs[name]
            yield bool(field.kind and other.kind) and field.kind != other.kind
            if shape.encoding is KeyEncoding.JSON and field.kind and other.kind and field.digits != other.digits:
                units = self._digits.get(self._unit_of(shape, name, field), set())
                are_all_times = field.kind != NUMBER or 0 not in units  # otherwise the numbers have any length
                yield bool(field.digits and other.digits) and are_all_times

    def _family(self, shape: KeyShape) -> tuple[KeyEncoding, str]:
        """Returns what the versions of one key type have in common. Connect's namespace names the source table."""
        return shape.encoding, shape.name if shape.encoding is KeyEncoding.CONNECT else self.type_name(shape)

    def _unit_of(self, shape: KeyShape, name: str, field: KeyField) -> tuple[object, ...]:
        return self.type_name(shape), name, field.kind


def _rename(newest: dict[str, str], aliases: Sequence[str], name: str) -> None:
    if aliases:
        newest.update({old: name for old, new in newest.items() if new in aliases} | dict.fromkeys(aliases, name))
        newest.pop(name, None)
