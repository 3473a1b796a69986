"""Protobuf schemas in the registry, and whether messages of one file can be read with another.

Follows "Updating A Message Type" of Protobuf's language guide. The answers, the names of the reasons and the paths are
those of Confluent's registry.
"""

from __future__ import annotations

import base64
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

from sprawl.records.schemas.proto_files import ProtoFiles, all_messages, descriptor_in
from sprawl.records.schemas.proto_source import parse_proto
from sprawl.registry.parsed_schema import ParsedSchema
from sprawl.registry.proto_text import json_name_of, proto_text, with_map_fields

_GROUPS: Final = (
    ("INT32", "INT64", "UINT32", "UINT64", "BOOL", "ENUM"),
    ("SINT32", "SINT64"),
    ("STRING", "BYTES"),
    ("FIXED32", "SFIXED32"),
    ("FIXED64", "SFIXED64"),
    ("FLOAT",),
    ("DOUBLE",),
)
"""Types whose values can be read as each other."""
_GROUP_OF: Final = {getattr(FieldDescriptor, f"TYPE_{name}"): group for group in _GROUPS for name in group}
_ONLY_IN_SOURCE: Final = re.compile(r"\(|\b(default|reserved|extensions|extend|edition)\b")
_TEXTS: Final = ("STRING", "BYTES")
_TOLD: Final = {
    "PACKAGE_CHANGED": "The package at path '{path}' in the %s schema does not match the package in the %s schema",
    "MESSAGE_REMOVED": "The %s schema is missing the message at path '{path}' in the %s schema",
    "REQUIRED_FIELD_ADDED": "The field at path '{path}' is required by the %s schema, but missing in the %s schema",
    "REQUIRED_FIELD_REMOVED": "The %s schema is missing the required field at path '{path}' in the %s schema",
    "ONEOF_FIELD_REMOVED": "The %s schema is missing the field of a oneof at path '{path}' in the %s schema",
    "MULTIPLE_FIELDS_MOVED_TO_ONEOF": "Fields of the oneof at path '{path}' in the %s schema are in no oneof in the "
    "%s schema",
    "FIELD_MOVED_TO_EXISTING_ONEOF": "A field of the oneof at path '{path}' in the %s schema is outside it in the %s "
    "schema",
}
_OTHERWISE: Final = "The type of the field at path '{path}' in the %s schema does not match its type in the %s schema"
Path = tuple[str, ...]
Difference = tuple[str, Path]


def protobuf_incompatibilities(reader: FileDescriptor, writer: FileDescriptor) -> list[str]:
    """Describes why `reader` cannot read the data of `writer`.

    In each message, the first `%s` stands for the reader's schema, and the second for the writer's.
    """
    problems = []
    for kind, path in _ProtobufComparison(reader, writer).differences():
        text = _TOLD.get(kind, _OTHERWISE).format(path="#/" + "/".join(path))
        problems.append(f'{{errorType:"{kind}", description:"{text}"}}')
    return problems


@dataclass(frozen=True, slots=True)
class _MessageField:
    type: FieldDescriptor
    label: int | None
    """None for a field of proto3 without a label."""
    oneof: str
    """Empty for a field outside of one."""


class _ProtobufComparison:
    def __init__(self, new: FileDescriptor, old: FileDescriptor) -> None:
        self._new = new
        self._old = old
        self._compared: set[tuple[Descriptor, Descriptor]] = set()

    def differences(self) -> Iterator[Difference]:
        new, old = self._new, self._old
        if new.package != old.package:
            yield "PACKAGE_CHANGED", ()
        yield from self._messages(new.message_types_by_name, old.message_types_by_name, ())

    def _messages(
        self, new: Mapping[str, Descriptor], old: Mapping[str, Descriptor], path: Path
    ) -> Iterator[Difference]:
        for name, message in old.items():
            if name in new:
                yield from self._message(new[name], message, (*path, name))
            elif not message.GetOptions().map_entry:
                yield "MESSAGE_REMOVED", (*path, name)

    def _message(self, new: Descriptor, old: Descriptor, path: Path) -> Iterator[Difference]:
        if (new, old) in self._compared:
            return
        self._compared.add((new, old))
        fields, former = _fields(new), _fields(old)
        yield from _joined(fields, former, path)
        for number in sorted({**fields, **former}):
            field, before = fields.get(number), former.get(number)
            if field is not None and before is not None:
                place = (*path, field.oneof, str(number)) if field.oneof else (*path, str(number))
                yield from self._field(field, before, place)
            elif field is None and before is not None and before.oneof:
                members = [number for number, former_field in former.items() if former_field.oneof == before.oneof]
                left = any(field.oneof == before.oneof for field in fields.values())
                if left or any(member in fields for member in members):
                    yield "ONEOF_FIELD_REMOVED", (*path, before.oneof, str(number))
            elif (field or before).label == FieldDescriptorProto.LABEL_REQUIRED:  # type: ignore[union-attr]
                yield f"REQUIRED_FIELD_{'ADDED' if before is None else 'REMOVED'}", (*path, str(number))
        yield from self._messages(new.nested_types_by_name, old.nested_types_by_name, path)

    def _field(self, new: _MessageField, old: _MessageField, path: Path) -> Iterator[Difference]:
        kind = _kind(new.type)
        if kind != _kind(old.type):
            yield "FIELD_KIND_CHANGED", path
        elif kind == "message":
            yield from self._named(new.type.message_type, old.type.message_type, path)
        elif kind == "map":
            for name in ("key", "value"):
                part, former = (version.type.message_type.fields_by_name[name] for version in (new, old))
                yield from self._field(_MessageField(part, None, ""), _MessageField(former, None, ""), path)
        elif _GROUP_OF[new.type.type] != _GROUP_OF[old.type.type]:
            yield "FIELD_SCALAR_KIND_CHANGED", path
        elif None not in (new.label, old.label) and new.label != old.label and _GROUP_OF[new.type.type] != _TEXTS:
            yield "FIELD_NUMERIC_LABEL_CHANGED", path

    def _named(self, new: Descriptor, old: Descriptor, path: Path) -> Iterator[Difference]:
        """Compares types of other files here. Those of the two files are compared anyway."""
        name = _local_name(new)
        if name != _local_name(old):
            yield "FIELD_NAMED_TYPE_CHANGED", path
        elif new.file is not self._new or old.file is not self._old:
            problems = list(self._message(new, old, tuple(name.split("."))))
            yield from problems
            if problems:
                yield "FIELD_NAMED_TYPE_CHANGED", path


def _joined(new: Mapping[int, _MessageField], old: Mapping[int, _MessageField], path: Path) -> Iterator[Difference]:
    """Finds fields that exclude each other now, but did not before."""
    members: defaultdict[str, list[int]] = defaultdict(list)
    for number, field in new.items():
        if field.oneof and number in old:
            members[field.oneof].append(number)
    for name, numbers in members.items():
        alone = [number for number in numbers if not old[number].oneof]
        if len(alone) + len({old[number].oneof for number in numbers} - {""}) > 1:
            yield (
                ("MULTIPLE_FIELDS_MOVED_TO_ONEOF" if len(alone) > 1 else "FIELD_MOVED_TO_EXISTING_ONEOF"),
                (*path, name),
            )


def _fields(message: Descriptor) -> dict[int, _MessageField]:
    written = DescriptorProto()
    message.CopyToProto(written)
    types: Mapping[int, FieldDescriptor] = message.fields_by_number
    fields = {}
    for declared in written.field:
        bare = declared.label == declared.LABEL_OPTIONAL and not types[declared.number].has_presence
        in_oneof = declared.HasField("oneof_index") and not declared.proto3_optional
        oneof = written.oneof_decl[declared.oneof_index].name if in_oneof else ""
        fields[declared.number] = _MessageField(types[declared.number], None if bare else declared.label, oneof)
    return fields


def _kind(field: FieldDescriptor) -> str:
    message = field.message_type
    if message is None:
        return "scalar"
    return "map" if message.GetOptions().map_entry else "message"


def _local_name(message: Descriptor) -> str:
    return str(message.full_name).removeprefix(f"{message.file.package}.")


class ParsedProtobuf(ParsedSchema):
    def __init__(self, text: str, references: Mapping[str, str], *, new: bool) -> None:
        """Parses a Protobuf schema from source text or a serialized descriptor. Raises `SchemaError`."""
        descriptor = descriptor_in(text)
        if new and descriptor is None:
            parse_proto("", text, strict=True)
        files = ProtoFiles(text, references, incomplete=True)
        self._file = files.main
        self._is_source = descriptor is None
        self._missing = sorted(files.missing.values())
        self._descriptor = FileDescriptorProto()
        self._file.CopyToProto(self._descriptor)
        imports = [dependency for dependency in self._descriptor.dependency if dependency not in files.missing]
        self._descriptor.dependency[:] = imports  # generated files come last, so other indexes are stable
        self.text = f"{text.strip()}\n" if descriptor is None else proto_text(descriptor) or text

    def normalized(self) -> str:
        """Sorts imports and fields.

        Source with custom options, default values or other details that only the source has is left unchanged.

        Java's producers send source, and do not count the entry types of maps if they normalize. Others still do.
        """
        text = with_map_fields(self.text) if self._is_source else self.text
        if _ONLY_IN_SOURCE.search(text):
            return text
        descriptor = _sorted(self._descriptor)
        return proto_text(_with_entries_last(descriptor) if self._is_source else descriptor) or text

    def fields(self) -> Iterable[str]:
        return (
            [declared.name for declared in self._descriptor.message_type[0].field]
            if self._descriptor.message_type
            else ()
        )

    def missing_types(self) -> Sequence[str]:
        return self._missing

    def problems_reading(self, writer: ParsedSchema, *, lenient: bool = False) -> list[str]:
        assert isinstance(writer, ParsedProtobuf), "only schemas of one format are compared"
        return protobuf_incompatibilities(self._file, writer._file)

    def equals(self, other: ParsedSchema) -> bool:
        """Compares two schemas, ignoring whitespace, comments and the qualification of names."""
        return isinstance(other, ParsedProtobuf) and _meaning(self._descriptor) == _meaning(other._descriptor)

    def resembles(self, other: ParsedSchema) -> bool:
        """A descriptor resembles the source that it was compiled from, although maps shift its nested messages."""
        return isinstance(other, ParsedProtobuf) and self._loose_meaning() == other._loose_meaning()

    def _loose_meaning(self) -> FileDescriptorProto:
        return _with_entries_last(_meaning(self._descriptor))

    def formatted(self, style: str) -> str:
        """Returns the schema text, or a base64 descriptor for the style `serialized`."""
        if style != "serialized":
            return self.text
        return base64.b64encode(self._descriptor.SerializeToString()).decode()


def _sorted(file: FileDescriptorProto) -> FileDescriptorProto:
    ordered = FileDescriptorProto()
    ordered.CopyFrom(file)
    public = {file.dependency[number] for number in file.public_dependency}
    ordered.dependency.sort()
    ordered.public_dependency[:] = [number for number, name in enumerate(ordered.dependency) if name in public]
    for _, message in all_messages("", ordered.message_type):
        message.field.sort(key=lambda declared: declared.number)
    return ordered


def _with_entries_last(file: FileDescriptorProto) -> FileDescriptorProto:
    """Moves the entry types of maps after the other nested messages, in place."""
    for _, message in all_messages("", file.message_type):
        message.nested_type.sort(key=lambda nested: nested.name if nested.options.map_entry else "")
    return file


def _meaning(file: FileDescriptorProto) -> FileDescriptorProto:
    """Returns a copy without default JSON names and other details that do not affect messages."""
    meaning = FileDescriptorProto()
    meaning.CopyFrom(file)
    del meaning.service[:]
    for _, message in all_messages("", meaning.message_type):
        del message.reserved_range[:], message.reserved_name[:], message.extension_range[:]
        for declared in message.field:
            if declared.json_name == json_name_of(declared.name):
                declared.ClearField("json_name")
        for enum in message.enum_type:
            del enum.reserved_range[:], enum.reserved_name[:]
    for enum in meaning.enum_type:
        del enum.reserved_range[:], enum.reserved_name[:]
    return meaning
