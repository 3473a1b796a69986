"""Writes a Protobuf descriptor as the source of a `.proto` file.

Python's producers register descriptors, but most consumers read source.

Records name a nested message by its position, and producers with a descriptor count the hidden entry types of maps. In
source, these types have no position. So an entry type that precedes a nested message is written out, as Java does.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    ServiceDescriptorProto,
)
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

_LABELS: Final = {
    FieldDescriptorProto.LABEL_REPEATED: "repeated ",
    FieldDescriptorProto.LABEL_REQUIRED: "required ",
}
_LAST_FIELD: Final = 536_870_911
_LAST_ENUM: Final = 2**31 - 1
_ENTRY_TYPE: Final = re.compile(
    r"\bmessage\s+(\w+)\s*\{\s*option\s+map_entry\s*=\s*true\s*;\s*(?:optional\s+)?([\w.]+)\s+key\s*=\s*1\s*;"
    r"\s*(?:optional\s+)?([\w.]+)\s+value\s*=\s*2\s*;\s*\}"
)
_ENTRY_FIELD: Final = re.compile(r"\brepeated\s+(?:[\w.]*\.)?(\w+Entry)(?=\s)")
Lines = Iterator[str]


def proto_text(file: FileDescriptorProto) -> str | None:
    """Returns None for what this module cannot write: extensions, groups, editions and custom options."""
    if file.extension or file.syntax == "editions" or _has_unknown(file) or not _is_writable(file.message_type):
        return None
    proto2 = file.syntax != "proto3"
    lines = [f'syntax = "{file.syntax or "proto2"}";']
    lines += [f"package {file.package};"] if file.package else []
    imports = dict.fromkeys(file.public_dependency, "public ") | dict.fromkeys(file.weak_dependency, "weak ")
    for at, name in enumerate(file.dependency):
        lines += ([""] if at == 0 else []) + [f'import {imports.get(at, "")}"{name}";']
    options = [f"option {option};" for option in _options(file.options)]
    lines += ["", *options] if options else []
    for message in file.message_type:
        lines += ["", *_block(f"message {message.name}", _message_body(message, proto2=proto2))]
    for enum in file.enum_type:
        lines += ["", *_block(f"enum {enum.name}", _enum_body(enum))]
    for service in file.service:
        lines += ["", *_block(f"service {service.name}", _methods(service))]
    return "\n".join(lines) + "\n"


def with_map_fields(text: str) -> str:
    """Returns source that has `map<...>` in place of entry types that are written out after their fields."""
    fields: dict[str, list[re.Match[str]]] = {}
    edits = []
    for match in sorted((*_ENTRY_FIELD.finditer(text), *_ENTRY_TYPE.finditer(text)), key=re.Match.start):
        if match.re is _ENTRY_FIELD:
            fields.setdefault(match[1], []).append(match)
        elif fields.get(match[1]):
            edits += [(fields[match[1]].pop().span(), f"map<{match[2]}, {match[3]}>"), (match.span(), "")]
    pieces = []
    position = 0
    for (start, end), replacement in sorted(edits):
        pieces += [text[position:start], replacement]
        position = end
    return "".join(pieces) + text[position:]


def _is_writable(messages: Sequence[DescriptorProto]) -> bool:
    return not any(
        message.extension
        or any(field.type == field.TYPE_GROUP for field in message.field)
        or not _is_writable(message.nested_type)
        for message in messages
    )


def _has_unknown(message: Message) -> bool:
    """Returns True if the library does not know a part, such as a custom option."""
    if len(UnknownFieldSet(message)):
        return True
    parts = (value for _, value in message.ListFields())
    values = (value for part in parts for value in (part if isinstance(part, Sequence) else [part]))
    return any(isinstance(value, Message) and _has_unknown(value) for value in values)


def _options(options: Message) -> list[str]:
    """Formats options as sorted lines, such as `java_package = "com.example"`."""
    text = text_format.MessageToString(options, as_one_line=False, print_unknown_fields=False)
    return sorted(" = ".join(line.split(": ", 1)) for line in text.splitlines())


def _block(head: str, body: Lines) -> Lines:
    yield f"{head} {{"
    yield from (f"  {line}" if line else "" for line in body)
    yield "}"


def _message_body(message: DescriptorProto, *, proto2: bool) -> Lines:
    yield from (f"option {option};" for option in _options(message.options))
    yield from _reserved(message.reserved_range, message.reserved_name, 1, _LAST_FIELD)
    for span in message.extension_range:
        yield f"extensions {_span(span.start, span.end - 1, _LAST_FIELD)};"
    last_entries = takewhile(lambda nested: nested.options.map_entry, reversed(message.nested_type))
    maps = {nested.name: nested for nested in last_entries}
    for at, field in enumerate(message.field):
        if not field.HasField("oneof_index") or field.proto3_optional:
            yield _field(field, maps, proto2=proto2)
        elif all(
            earlier.oneof_index != field.oneof_index
            for earlier in message.field[:at]
            if earlier.HasField("oneof_index")
        ):
            members = [member for member in message.field if member.HasField("oneof_index")]
            body = (
                _field(member, maps, in_oneof=True) for member in members if member.oneof_index == field.oneof_index
            )
            yield from _block(f"oneof {message.oneof_decl[field.oneof_index].name}", body)
    for nested in message.nested_type:
        if nested.name not in maps:
            yield ""
            yield from _block(f"message {nested.name}", _message_body(nested, proto2=proto2))
    for enum in message.enum_type:
        yield ""
        yield from _block(f"enum {enum.name}", _enum_body(enum))


def _field(
    field: FieldDescriptorProto, maps: dict[str, DescriptorProto], *, proto2: bool = False, in_oneof: bool = False
) -> str:
    entry = maps.get(field.type_name.rpartition(".")[2]) if field.label == field.LABEL_REPEATED else None
    if entry is not None:
        label, kind = "", f"map<{_type(entry.field[0])}, {_type(entry.field[1])}>"
    else:
        optional = field.proto3_optional or (proto2 and not in_oneof)
        label, kind = _LABELS.get(field.label, "optional " if optional else ""), _type(field)
    options = _options(field.options)
    if field.HasField("default_value"):
        quoted = field.type in (field.TYPE_STRING, field.TYPE_BYTES)
        default = json.dumps(field.default_value, ensure_ascii=False) if quoted else field.default_value
        options.append(f"default = {default}")
    if field.HasField("json_name") and field.json_name != json_name_of(field.name):
        options.append(f'json_name = "{field.json_name}"')
    return f"{label}{kind} {field.name} = {field.number}{_bracketed(options)};"


def _bracketed(options: Sequence[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _type(field: FieldDescriptorProto) -> str:
    return field.type_name or str(FieldDescriptorProto.Type.Name(field.type)).removeprefix("TYPE_").lower()


def json_name_of(name: str) -> str:
    """Returns the name that a field has in JSON unless its source gives it another one."""
    first, *others = name.split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)


def _enum_body(enum: EnumDescriptorProto) -> Lines:
    yield from (f"option {option};" for option in _options(enum.options))
    yield from _reserved(enum.reserved_range, enum.reserved_name, 0, _LAST_ENUM)
    for value in enum.value:
        yield f"{value.name} = {value.number}{_bracketed(_options(value.options))};"


def _reserved(
    spans: Sequence[DescriptorProto.ReservedRange | EnumDescriptorProto.EnumReservedRange],
    names: Sequence[str],
    beyond: int,
    last: int,
) -> Lines:
    """Yields `reserved` statements. `beyond` is 1 if a span's `end` is exclusive, and 0 if it is inclusive."""
    if spans:
        yield f"reserved {', '.join(_span(span.start, span.end - beyond, last) for span in spans)};"
    if names:
        quoted = ", ".join(f'"{name}"' for name in names)
        yield f"reserved {quoted};"


def _span(start: int, end: int, last: int) -> str:
    return str(start) if start == end else f"{start} to {'max' if end >= last else end}"


def _methods(service: ServiceDescriptorProto) -> Lines:
    for method in service.method:
        argument = f"{'stream ' if method.client_streaming else ''}{method.input_type}"
        answer = f"{'stream ' if method.server_streaming else ''}{method.output_type}"
        yield f"rpc {method.name} ({argument}) returns ({answer});"
