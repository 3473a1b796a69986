"""Identifies keys that are equal although their bytes differ, because they use different versions of a schema."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

from sprawl.base.schemas.avro import AvroCodec
from sprawl.base.schemas.avro_binary import AvroInput
from sprawl.base.schemas.avro_types import AvroField, AvroRecord
from sprawl.base.schemas.compiled import SchemaCodec
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.exact_json import COMPACT, with_sorted_keys, write_json
from sprawl.base.schemas.framing import Framed, SchemaId
from sprawl.base.schemas.json_schema import JsonSchemaCodec
from sprawl.broker.reading.wanted_key import without_nulls

if TYPE_CHECKING:
    from sprawl.base.schemas.protobuf import ProtobufCodec


class KeyIdentities:
    def __init__(self, codecs: Mapping[SchemaId, SchemaCodec]) -> None:
        """Collects the Avro fields and defaults from `codecs`, which cover all keys of a topic."""
        self._codecs = codecs
        self._defaults: dict[str, dict[str, Any]] = {}
        """The newest default of each field of Avro, by the name of the record."""
        self._fields: dict[str, set[frozenset[str]]] = {}
        for schema in sorted(codecs, key=lambda schema: schema if isinstance(schema, int) else 0):
            codec = codecs[schema]
            if isinstance(codec, AvroCodec) and isinstance(codec.type, AvroRecord):
                name = _short(codec.type.name)
                self._defaults.setdefault(name, {}).update(
                    (field.name, _default_of(field)) for field in codec.type.fields if field.default
                )
                self._fields.setdefault(name, set()).add(frozenset(field.name for field in codec.type.fields))

    @property
    def has_unmatched_fields(self) -> bool:
        """Returns True if a version lacks a field for which no version has a default."""
        return any(
            len({fields.difference(self._defaults[name]) for fields in versions}) > 1
            for name, versions in self._fields.items()
        )

    def of(self, key: Framed) -> bytes:
        """Returns equal bytes for equal keys. A text equals the same text without a schema. Raises `SchemaError`."""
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
        text = value if isinstance(value, str) else name + write_json(with_sorted_keys(without_nulls(value)), COMPACT)
        return text.encode(errors="surrogatepass")


def _short(name: str) -> str:
    """Strips the namespace, because Avro matches records by their unqualified names."""
    return name.rpartition(".")[2]


def _default_of(field: AvroField) -> Any:
    """Returns the default as a decoded value has it; None if it does not fit its type."""
    written = bytearray()
    try:
        field.type.write(field.default[0], written, default=True)
        return field.type.read(AvroInput(bytes(written)))
    except SchemaError:
        return None
