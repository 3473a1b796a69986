"""Lists the fields of a schema for forms: those of a record, of an object, or of each Protobuf message."""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.contract.schemas import FieldKind, SchemaField
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.avro_types import AvroEnum, AvroFixed, AvroPrimitive, AvroRecord, AvroType, AvroUnion
from sprawl.records.schemas.errors import SchemaError, needs_extra
from sprawl.records.schemas.json_schema_parts import JsonSchemaPart, parts_of
from sprawl.records.schemas.registry import Schema

if TYPE_CHECKING:
    from google.protobuf.descriptor import Descriptor

_MAXIMUM: Final = 5000
"""Limit on the records and values visited. Mutually recursive types would have millions; the rest becomes JSON."""


_KINDS: Final = {
    **dict.fromkeys(("string", "bytes", str, bytes), FieldKind.TEXT),
    **dict.fromkeys(("int", "long", "float", "double", "integer", "number", int, float), FieldKind.NUMBER),
    **dict.fromkeys(("boolean", bool), FieldKind.BOOLEAN),
}
"""By the names in Avro and JSON Schema, and by the types that Protobuf's values have in Python."""
_EMPTY: Final = {FieldKind.TEXT: '""', FieldKind.NUMBER: "0", FieldKind.BOOLEAN: "false"}


def messages_of(schema: Schema, references: Mapping[str, str]) -> dict[str, tuple[SchemaField, ...]]:
    """Returns the fields of each message of a Protobuf schema by its full name, and of other schemas by an empty name.

    `references`: see `CompiledSchemas.source`. Raises `SchemaError`.
    """
    found = _FieldLister()
    try:
        match schema.kind:
            case "AVRO":
                return {"": tuple(found.of_avro(AvroCodec(schema.text, list(references.values())).type, ()))}
            case "JSON":
                root, others = json.loads(schema.text), {name: json.loads(each) for name, each in references.items()}
                return {"": tuple(found.of_json(list(parts_of(root, root, others)), others, ()))}
            case "PROTOBUF":
                with needs_extra("Protobuf"):
                    from sprawl.records.schemas.protobuf import ProtobufCodec
                messages = ProtobufCodec(schema.text, references).messages.values()
                return {message.full_name: tuple(found.of_protobuf(message, ())) for message in messages}
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as problem:
        raise SchemaError(f"its fields cannot be read: {problem!r}") from None
    return {}


class _FieldLister:
    """Lists fields recursively. `around` has the enclosing records: a recursive record becomes JSON, without fields."""

    def __init__(self) -> None:
        self._left = iter(range(_MAXIMUM))

    def _opens(self, around: tuple[Hashable, ...], *records: Hashable) -> bool:
        return not set(around).intersection(records) and next(self._left, None) is not None

    def of_avro(self, record: AvroType, around: tuple[str, ...]) -> Iterator[SchemaField]:
        if not isinstance(record, AvroRecord) or not self._opens(around, record.name):
            return
        for field in record.fields:
            branches = field.type.branches if isinstance(field.type, AvroUnion) else [field.type]
            others = [branch for branch in branches if branch.name != "null"]
            optional, type_ = len(others) < len(branches), others[0] if len(others) == 1 else field.type
            logical = type_.logical if isinstance(type_, AvroPrimitive) else ""
            name = "string" if logical or isinstance(type_, AvroFixed) else type_.name  # both are text in JSON
            choices = tuple(type_.symbols) if isinstance(type_, AvroEnum) else ()
            fields = tuple(self.of_avro(type_, (*around, record.name)))
            start = "null" if optional else None if field.default else _start(name, choices, fields)
            yield SchemaField(field.name, _kind(name, choices), optional, choices, field.doc or logical, start, fields)

    def of_json(
        self, parts: Sequence[JsonSchemaPart], others: Mapping[str, Any], around: tuple[int, ...]
    ) -> Iterator[SchemaField]:
        if not self._opens(around, *(id(each) for each, _ in parts)):
            return
        required = {name for each, _ in parts for name in each.get("required", ())}
        for part, root in parts:
            for name, schema in part.get("properties", {}).items():
                inner = list(parts_of(schema, root, others))
                about = {key: value for each, _ in reversed(inner) for key, value in each.items()}
                types = about.get("type", "")
                names = {types} if isinstance(types, str) else set(types) - {"null"}
                type_ = names.pop() if len(names) == 1 else ""
                choices = tuple(each for each in about.get("enum", ()) if isinstance(each, str))
                fields = tuple(self.of_json(inner, others, (*around, id(part))))
                start = _start(type_, choices, fields) if name in required else None
                note = str(about.get("description", ""))
                yield SchemaField(name, _kind(type_, choices), name not in required, choices, note, start, fields)

    def of_protobuf(self, message: Descriptor, around: tuple[str, ...]) -> Iterator[SchemaField]:
        if message.file.package == "google.protobuf" or not self._opens(around, message.full_name):
            return  # Google's types have a JSON of their own
        for field in message.fields:
            inner, enum = (
                (None, None) if isinstance(field.default_value, list) else (field.message_type, field.enum_type)
            )
            choices = () if enum is None else tuple(value.name for value in enum.values)
            fields = () if inner is None else tuple(self.of_protobuf(inner, (*around, message.full_name)))
            is_time = inner is not None and inner.full_name == "google.protobuf.Timestamp"
            kind = _kind(str if is_time else type(field.default_value), choices)
            yield SchemaField(field.name, kind, True, choices, fields=fields)


def _kind(type_name: str | type[Any], choices: Sequence[str]) -> FieldKind:
    return FieldKind.CHOICE if choices else _KINDS.get(type_name, FieldKind.JSON)


def _start(type_name: str, choices: Sequence[str], fields: Sequence[SchemaField]) -> str:
    """Returns an empty value for a field that must have one."""
    if choices:
        return json.dumps(choices[0])
    parts = [f"{json.dumps(field.name)}:{field.start}" for field in fields if field.start is not None]
    return _EMPTY.get(_kind(type_name, ())) or ("[]" if type_name == "array" else f"{{{','.join(parts)}}}")
