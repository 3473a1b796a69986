"""Codec of an Avro schema: parses the schema, and its references before it.

A schema may be `bytes` and nothing else. Confluent's format then has the bytes without their length, which Avro would
write in front of them. So a copy of such a record has the same bytes, whichever client wrote it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from sprawl.base.schemas.avro_binary import READERS, AvroInput
from sprawl.base.schemas.avro_text import text_for
from sprawl.base.schemas.avro_types import (
    AvroArray,
    AvroEnum,
    AvroField,
    AvroFixed,
    AvroMap,
    AvroPrimitive,
    AvroRecord,
    AvroType,
    AvroUnion,
)
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.exact_json import bytes_to_json
from sprawl.base.schemas.framing import Framed


class AvroCodec:
    def __init__(self, text: str, references: Sequence[str]) -> None:
        """`references` come in the order of their dependencies. Raises `SchemaError`."""
        parser = self._parser = _AvroParser()
        try:
            for each in references:
                parser.type_of(json.loads(each), "")
            self.type = parser.type_of(json.loads(text), "")
            self._is_bytes = self.type == parser.type_of("bytes", "")
        except (KeyError, TypeError, AttributeError, ValueError, RecursionError) as problem:
            raise SchemaError(f"its Avro schema cannot be understood: {problem!r}") from None

    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Returns the value, and no message. Raises `SchemaError`."""
        if self._is_bytes:
            return bytes_to_json(framed.data), ""
        source = AvroInput(framed.data)
        try:
            value = self.type.read(source)
        except RecursionError:
            raise SchemaError("it is nested too deeply") from None
        if source.left:
            raise SchemaError(f"{source.left:,} bytes are left over: it has another schema than it names")
        return value, ""

    def check(self, framed: Framed) -> str:
        return self.decode(framed)[1]

    def record_names(self) -> list[str]:
        return [self.type.name] if isinstance(self.type, AvroRecord | AvroEnum | AvroFixed) else []

    def default_of(self, schema: Any, space: str, default: Any) -> Any:
        """Returns the default of a field of this type as `decode` would. Raises `SchemaError`."""
        kind = self._parser.type_of(schema, space)
        written = bytearray()
        kind.write(default, written, default=True)
        return kind.read(AvroInput(bytes(written)))

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Returns no indexes, and the data. Raises `SchemaError`."""
        if message:
            raise SchemaError(f"an Avro schema has no message {message}: only Protobuf's have several")
        out = bytearray()
        try:
            self.type.write(value, out)
        except RecursionError:
            raise SchemaError("it is nested too deeply") from None
        if self._is_bytes:
            written = AvroInput(bytes(out))
            return b"", written.take(written.long())
        return b"", bytes(out)


class _AvroParser:
    """Turns schemas into types. Knows the named ones from earlier schemas."""

    def __init__(self) -> None:
        self._named: dict[str, AvroType] = {}

    def type_of(self, schema: Any, space: str) -> AvroType:
        """`space` is the namespace around the schema. Raises `SchemaError`, `KeyError`, `TypeError`."""
        if isinstance(schema, str):
            return AvroPrimitive(schema, text_for(schema, {})) if schema in READERS else self._known(schema, space)
        if isinstance(schema, list):
            return AvroUnion([self.type_of(each, space) for each in schema])
        match schema["type"]:
            case "array":
                return AvroArray(self.type_of(schema["items"], space))
            case "map":
                return AvroMap(self.type_of(schema["values"], space))
            case "record" | "error" | "enum" | "fixed" as kind:
                return self._define(kind, schema, space)
            case str(name) if name in READERS:
                return AvroPrimitive(name, text_for(name, schema), schema.get("logicalType", ""))
            case inner:
                return self.type_of(inner, space)

    def _known(self, name: str, space: str) -> AvroType:
        found = self._named.get(full_name(name, space)) or self._named.get(name)
        if found is None:
            raise SchemaError(f"the type {name} is not defined")
        return found

    def _define(self, kind: str, schema: dict[str, Any], space: str) -> AvroType:
        name = full_name(schema["name"], schema.get("namespace", space))
        if kind == "fixed":
            self._named[name] = AvroFixed(name, schema["size"], text_for(kind, schema))
        elif kind == "enum":
            self._named[name] = AvroEnum(name, schema["symbols"])
        else:
            fields: list[AvroField] = []
            self._named[name] = AvroRecord(name, fields)
            inside = name.rpartition(".")[0]
            for each in schema["fields"]:
                default = [each["default"]] if "default" in each else []
                fields.append(AvroField(each["name"], self.type_of(each["type"], inside), default, each.get("doc", "")))
        return self._named[name]


def full_name(name: str, space: str | None) -> str:
    return name if "." in name or not space else f"{space}.{name}"
