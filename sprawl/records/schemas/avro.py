"""Encodes and decodes records that have an Avro schema.

If the whole schema is `bytes`, Confluent's wire format omits the length that Avro would write first. This codec does
the same, so that a record has the same bytes whichever client wrote it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Any

from sprawl.records.schemas.avro_binary import AvroInput
from sprawl.records.schemas.avro_schema import AvroChecks, AvroNode, AvroParser
from sprawl.records.schemas.avro_text import text_for
from sprawl.records.schemas.avro_types import (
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
from sprawl.records.schemas.connect import has_debezium_types, with_logical_types
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import bytes_to_json
from sprawl.records.schemas.framing import Framed


class AvroCodec:
    def __init__(self, text: str, references: Sequence[str]) -> None:
        """Parses an Avro schema. `references` must be in dependency order. Raises `SchemaError`."""
        self._parser = AvroParser(AvroChecks.DECODABLE)
        self._named: dict[AvroNode, AvroType] = {}
        node, _ = self._parser.parse(text, references)
        try:
            self.type = self._type_of(node)
        except (TypeError, ValueError, RecursionError) as problem:
            raise SchemaError(f"its Avro schema is invalid: {problem!r}") from None
        self._is_bytes = node.kind == "bytes" and "logicalType" not in node.extra
        self._texts = (text, *references)

    @cached_property
    def with_connect_types(self) -> AvroCodec | None:
        """Returns a codec that also converts Debezium's logical types, if the schema has any. Raises `SchemaError`."""
        if not any(map(has_debezium_types, self._texts)):
            return None
        text, *references = map(with_logical_types, self._texts)
        return AvroCodec(text, references)

    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Returns the value, and an empty message name. Raises `SchemaError`."""
        if self._is_bytes:
            return bytes_to_json(framed.data), ""
        source = AvroInput(framed.data)
        try:
            value = self.type.read(source)
        except RecursionError:
            raise SchemaError("it is nested too deeply") from None
        if source.left:
            raise SchemaError(
                f"{source.left:,} bytes are left over after decoding, so the record does not match its schema"
            )
        return value, ""

    def check(self, framed: Framed) -> str:
        return self.decode(framed)[1]

    def record_names(self) -> list[str]:
        return [self.type.name] if isinstance(self.type, AvroRecord | AvroEnum | AvroFixed) else []

    def default_of(self, schema: Any, space: str, default: Any) -> Any:
        """Returns the default of a field of this type as `decode` would. Raises `SchemaError`."""
        kind = self._type_of(self._parser.node(schema, space))
        written = bytearray()
        kind.write(default, written, default=True)
        return kind.read(AvroInput(bytes(written)))

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Returns empty message indexes, and the data. Raises `SchemaError`."""
        if message:
            raise SchemaError(f"an Avro schema has no message {message}: only Protobuf schemas contain messages")
        out = bytearray()
        try:
            self.type.write(value, out)
        except RecursionError:
            raise SchemaError("it is nested too deeply") from None
        if self._is_bytes:
            written = AvroInput(bytes(out))
            return b"", written.take(written.long())
        return b"", bytes(out)

    def _type_of(self, node: AvroNode) -> AvroType:
        if node in self._named:
            return self._named[node]
        match node.kind:
            case "union":
                return AvroUnion([self._type_of(branch) for branch in node.parts])
            case "array":
                return AvroArray(self._type_of(node.parts[0]))
            case "map":
                return AvroMap(self._type_of(node.parts[0]))
            case "fixed":
                return AvroFixed(node.name, node.size, text_for("fixed", {**node.extra, "size": node.size}))
            case "enum":
                return AvroEnum(node.name, node.symbols)
            case "record":
                fields: list[AvroField] = []
                record = self._named[node] = AvroRecord(node.name, fields, node.aliases)  # its fields may contain it
                fields += (
                    AvroField(field.name, self._type_of(field.type), field.default, field.doc or "", field.aliases)
                    for field in node.fields
                )
                return record
        return AvroPrimitive(node.kind, text_for(node.kind, node.extra), node.extra.get("logicalType", ""))
