"""Defines when two keys are the same key, for `topic get`, erasure, `latest()` and tables.

A key that has a schema or is a JSON object is identified by the values of its fields. Its format, its schema version,
the order of its fields, its null fields and the scale of its decimals do not count. Any other key is identified by its
bytes. Compaction always compares bytes, as in Kafka.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast

from sprawl.base.schemas.avro import AvroCodec
from sprawl.base.schemas.avro_binary import AvroInput
from sprawl.base.schemas.avro_types import AvroField, AvroPrimitive, AvroRecord, AvroType, AvroUnion
from sprawl.base.schemas.compiled import SchemaCodec
from sprawl.base.schemas.connect import DECIMAL, VARIABLE_DECIMAL, ConnectType, read_envelope, with_variable_decimals
from sprawl.base.schemas.decimal_bytes import read_decimal
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.exact_json import COMPACT, exact_number, with_sorted_keys, write_json
from sprawl.base.schemas.framing import Framed, SchemaId
from sprawl.base.schemas.json_schema import JsonSchemaCodec

if TYPE_CHECKING:
    from sprawl.base.schemas.protobuf import ProtobufCodec

_GENERIC_NAMES: Final = ("Key", "ConnectDefault")
"""The names that Debezium and Connect give to all keys. Other record names distinguish keys."""
_MAX_JSON_BYTES: Final = 64 * 1024
"""Larger keys without a registered schema are compared as bytes."""
_CACHED_TYPES: Final = 16
_WORD: Final = re.compile(rb"[A-Za-z0-9]+")
_RESPELLED: Final = re.compile(rb'\\|"bytes"|\.time\.|\.connect\.data\.')
"""Escapes and logical types, with which a key need not contain the text of its values."""
_read_json: Final = json.JSONDecoder(parse_float=exact_number).decode


def identity_of(value: Any, record_name: str = "") -> bytes:
    """Returns the identity of a decoded key. A string equals the same text without a schema."""
    name = "" if _short(record_name) in _GENERIC_NAMES else _short(record_name)
    text = value if isinstance(value, str) else name + write_json(with_sorted_keys(without_nulls(value)), COMPACT)
    return text.encode(errors="surrogatepass")


def schemaless_identity(key: bytes) -> bytes:
    """Returns the identity of a key that has no schema in a registry."""
    with suppress(RecursionError):
        name, values = read_json_key(key)
        if values:
            return identity_of(values[0], name)
    return key


def read_json_key(key: bytes) -> tuple[str, list[Any]]:
    """Returns the record name of a JSON key, and its value as it is compared, written and displayed.

    There are no values unless the key is a JSON object, which may be Connect's envelope.
    """
    if key.startswith(b"{") and len(key) <= _MAX_JSON_BYTES:
        if envelope := read_envelope(key):
            kind, payload = envelope
            return kind.name if kind.fields else "", [_with_decimals(kind, payload), payload, kind.decode(payload)]
        with suppress(ValueError, RecursionError):
            return "", [_read_json(key.decode())]
    return "", []


def _with_decimals(kind: ConnectType, value: Any, *, is_displayed: bool = False) -> Any:
    """Replaces decimals by numbers, because their bytes and their text depend on their scale."""
    if kind.name in (DECIMAL, VARIABLE_DECIMAL):
        return _shortest_decimal(value if is_displayed else kind.decode(value))
    if not isinstance(value, dict):
        return value
    return value | {
        name: _with_decimals(field, value[name], is_displayed=is_displayed)
        for name, field in kind.fields.items()
        if name in value
    }


def _shortest_decimal(value: Any) -> Any:
    """Returns a decimal as a number without trailing zeros, and any other value unchanged."""
    parts = re.fullmatch(r"(-?[0-9]+)(\.[0-9]+)?", str(value))
    return value if parts is None else exact_number(parts[1] + (parts[2] or "").rstrip("0").rstrip("."))


def without_nulls(value: Any) -> Any:
    """Leaves out fields that are null, because an earlier version of the schema may lack them."""
    if not isinstance(value, dict):
        return value
    return {name: without_nulls(inner) for name, inner in value.items() if inner is not None}


class JsonSpellings:
    """Recognizes the JSON keys that have one of several values, and parses only likely candidates."""

    def __init__(self, values: Iterable[Any]) -> None:
        self._values: list[Any] = []
        self._identities: set[bytes] = set()
        for value in values:
            with suppress(RecursionError):  # such a key is compared as bytes
                self._identities.add(identity_of(value))
                self._values.append(value)
        self._identities_as = lru_cache(_CACHED_TYPES)(self._with_displayed_decimals)
        last_words = {b"".join(_WORD.findall(identity)[-1:]) for identity in self._identities}
        self._candidate = re.compile(b"|".join([*sorted(last_words), _RESPELLED.pattern]))

    def has_value(self, value: Any) -> bool:
        with suppress(RecursionError):
            return identity_of(value) in self._identities
        return False

    def has_key(self, key: bytes) -> bool:
        if not key.startswith(b"{") or self._candidate.search(key) is None:
            return False
        if any(map(self.has_value, read_json_key(key)[1])):
            return True
        if b'Decimal"' in key and (envelope := read_envelope(key)):
            with suppress(RecursionError):
                return identity_of(_with_decimals(*envelope)) in self._identities_as(envelope.type)
        return False

    def _with_displayed_decimals(self, kind: ConnectType) -> set[bytes]:
        return {identity_of(_with_decimals(kind, value, is_displayed=True)) for value in self._values}


class KeyIdentities:
    """Identifies the keys that have a schema in a registry."""

    def __init__(self, codecs: Mapping[SchemaId, SchemaCodec]) -> None:
        """Collects the Avro fields and defaults from `codecs`, which cover all keys of a topic."""
        self._codecs = codecs
        self._defaults: dict[str, dict[str, Any]] = {}
        """The newest default of each field of Avro, by the name of the record."""
        self._fields: dict[str, set[frozenset[str]]] = {}
        self._decimals: dict[SchemaId, list[str]] = {}
        """The names of each Avro record's decimal fields."""
        for schema in sorted(codecs, key=lambda schema: schema if isinstance(schema, int) else 0):
            codec = codecs[schema]
            if isinstance(codec, AvroCodec) and isinstance(codec.type, AvroRecord):
                name = _short(codec.type.name)
                self._defaults.setdefault(name, {}).update(
                    (field.name, _default_of(field)) for field in codec.type.fields if field.default
                )
                self._fields.setdefault(name, set()).add(frozenset(field.name for field in codec.type.fields))
                self._decimals[schema] = [field.name for field in codec.type.fields if _is_decimal(field.type)]

    @property
    def has_unmatched_fields(self) -> bool:
        """Returns True if a version lacks a field for which no version has a default."""
        return any(
            len({fields.difference(self._defaults[name]) for fields in versions}) > 1
            for name, versions in self._fields.items()
        )

    @property
    def are_json(self) -> bool:
        return all(isinstance(codec, JsonSchemaCodec) for codec in self._codecs.values())

    def encode_alike(self, framings: int) -> bool:
        """Returns True if equal keys have equal bytes after their schema IDs, of which there are `framings`."""
        encodings = set(map(_avro_encoding, self._codecs.values()))
        return not self.are_json and (framings == 1 or (len(encodings) == 1 and None not in encodings))

    def of(self, key: Framed) -> bytes:
        """Returns equal bytes for equal keys. Raises `SchemaError`."""
        codec = self._codecs[key.schema]
        if not isinstance(codec, AvroCodec | JsonSchemaCodec):  # Protobuf leaves out defaults, and has no names
            message = cast("ProtobufCodec", codec).parse(key)
            encoded: bytes = message.SerializePartialToString(deterministic=True)
            return f"{message.DESCRIPTOR.name} ".encode() + encoded
        value, _ = codec.decode(key)
        name = ""
        if isinstance(codec, AvroCodec) and isinstance(codec.type, AvroRecord):
            name = _short(codec.type.name)
            value = {**self._defaults[name], **value}
            for field in self._decimals[key.schema]:
                value[field] = _shortest_decimal(with_variable_decimals(value[field]))
        return identity_of(value, name)

    def in_version(self, record: AvroRecord, key: Mapping[str, Any]) -> dict[str, Any] | None:
        """Returns the fields with which one of the Avro records encodes a key, or None if it lacks a needed field."""
        defaults = self._defaults[_short(record.name)]
        remaining = {**defaults, **key}
        fields = {}
        for field in record.fields:
            value = remaining.pop(field.name, None)
            fields[field.name] = _variable_decimal(value) if _is_variable_decimal(field.type) else value
        return fields if all(value == defaults.get(name) for name, value in remaining.items()) else None


def has_variable_decimals(codec: SchemaCodec) -> bool:
    """Returns True for an Avro record in which each value has its own scale, so that a key has many encodings."""
    kind = codec.type if isinstance(codec, AvroCodec) else None
    return isinstance(kind, AvroRecord) and any(_is_variable_decimal(field.type) for field in kind.fields)


def _is_decimal(kind: AvroType) -> bool:
    is_fixed_scale = any(isinstance(part, AvroPrimitive) and part.logical == "decimal" for part in _branches(kind))
    return is_fixed_scale or _is_variable_decimal(kind)


def _is_variable_decimal(kind: AvroType) -> bool:
    return any(part.name == VARIABLE_DECIMAL for part in _branches(kind))


def _branches(kind: AvroType) -> Sequence[AvroType]:
    return kind.branches if isinstance(kind, AvroUnion) else [kind]


def _variable_decimal(value: Any) -> Any:
    """Returns Debezium's pair of scale and digits with the lowest scale. A value that is no decimal stays unchanged."""
    try:
        text = str(_shortest_decimal(with_variable_decimals(value)))
        scale = len(text.partition(".")[2])
        return {"scale": scale, "value": {"base64": b64encode(read_decimal(scale, None, None, text)).decode()}}
    except (ValueError, SchemaError):
        return value


def _avro_encoding(codec: SchemaCodec) -> tuple[str, ...] | None:
    """Describes the encoding of a flat Avro record, in which `int` equals `long`. Returns None for other schemas."""
    if not isinstance(codec, AvroCodec) or not isinstance(codec.type, AvroRecord):
        return None
    encoding = [_short(codec.type.name)]
    for field in codec.type.fields:
        if not isinstance(field.type, AvroPrimitive) or field.type.logical == "decimal":
            return None
        encoding += [field.name, "long" if field.type.name == "int" else field.type.name, field.type.logical]
    return tuple(encoding)


def _short(name: str) -> str:
    """Strips the namespace, because Avro matches records by their unqualified names."""
    return name.rpartition(".")[2]


def _default_of(field: AvroField) -> Any:
    """Returns the default as a decoded value has it; None if it does not fit its type."""
    written = bytearray()
    try:
        field.type.write(field.default[0], written, default=True)
        default = field.type.read(AvroInput(bytes(written)))
        return _shortest_decimal(with_variable_decimals(default)) if _is_decimal(field.type) else default
    except SchemaError:
        return None
