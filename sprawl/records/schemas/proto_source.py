"""Parses the source of a `.proto` file into the descriptor that the library `protobuf` works with.

Registries keep Protobuf schemas as source. Names stay as they are written, because the library resolves them. Services,
extensions and most custom options are skipped: they do not change how a message is read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Final

from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FieldOptions,
    FileDescriptorProto,
)
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from sprawl.records.schemas.errors import SchemaError
from sprawl_protocol.compiler import put_varint

_TOKEN: Final = re.compile(
    r"""\s+ | //[^\n]* | /\*.*?\*/
    | (?P<token> "(?:[^"\\\n]|\\.)*" | '(?:[^'\\\n]|\\.)*'
    | [+-]?\.?\d[\w.]*(?:[eE][+-]\d+)? | \.?[A-Za-z_][\w.]* | . )""",
    re.VERBOSE | re.DOTALL,
)
_LABELS: Final = {
    "optional": FieldDescriptorProto.LABEL_OPTIONAL,
    "required": FieldDescriptorProto.LABEL_REQUIRED,
    "repeated": FieldDescriptorProto.LABEL_REPEATED,
}
_SCALARS: Final = {
    name.removeprefix("TYPE_").lower(): number
    for name, number in FieldDescriptorProto.Type.items()
    if name not in ("TYPE_GROUP", "TYPE_MESSAGE", "TYPE_ENUM")
}
META: Final = """syntax = "proto3"; package confluent;
message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"""
"""Confluent's custom options, by which clients find the fields to encrypt and the rules to check."""
_META_OPTION: Final = re.compile(r"\.?(confluent\.)?(file|message|field|enum)_meta")
_META_NUMBER: Final = 1088
_BRACKETS: Final = {"{": "}", "[": "]", "(": ")", "<": ">"}


def parse_proto(name: str, source: str, *, strict: bool = False, as_protoc: bool = False) -> FileDescriptorProto:
    """Parses `.proto` source into a file descriptor. Raises `SchemaError`.

    `name` is the file's import name. `strict` rejects fields without a label, which proto2 does not allow. `as_protoc`
    places a map's entry type at the position of its field instead of last.
    """
    return _ProtoParser(name, source, strict=strict, as_protoc=as_protoc).file()


@cache
def _meta_class() -> type[Message]:
    pool = DescriptorPool()
    pool.AddSerializedFile(parse_proto("confluent/meta.proto", META).SerializeToString())
    found: type[Message] = GetMessageClass(pool.FindMessageTypeByName("confluent.Meta"))
    return found


class _ProtoParser:
    def __init__(self, name: str, source: str, *, strict: bool, as_protoc: bool) -> None:
        self._as_protoc = as_protoc
        self._strict = strict
        self._tokens = [found["token"] for found in _TOKEN.finditer(source) if found["token"]]
        self._at = 0
        self._file = FileDescriptorProto(name=name)

    def file(self) -> FileDescriptorProto:
        while self._at < len(self._tokens):
            match self._next():
                case "syntax":
                    self._expect("=")
                    self._file.syntax = _unquoted(self._next())
                case "edition":
                    self._expect("=")
                    edition = _unquoted(self._next())
                    self._file.syntax = "editions"
                    self._set_option(self._file, ["edition", "=", f"EDITION_{edition}"])
                case "package":
                    self._file.package = self._next()
                case "import":
                    if self._peek() in ("public", "weak", "option"):
                        kind = self._next()
                        if kind == "public":
                            self._file.public_dependency.append(len(self._file.dependency))
                    self._file.dependency.append(_unquoted(self._next()))
                case "option":
                    self._option(self._file.options)
                case "message":
                    self._message(self._file.message_type.add())
                case "enum":
                    self._enum(self._file.enum_type.add())
                case "service" | "extend":
                    self._skip_to("{")
                    self._skip("{")
                case "export" | "local" | ";":
                    pass
                case other:
                    raise SchemaError(f"{self._file.name}: {other!r} is not expected in a .proto file")
        return self._file

    # -- messages and enums -------------------------------------------------------------------------------------------

    def _message(self, message: DescriptorProto) -> None:
        message.name = self._next()
        self._body(message)

    def _body(self, message: DescriptorProto) -> None:
        entries: list[DescriptorProto] = []
        self._expect("{")
        while (word := self._next()) != "}":
            match word:
                case "message" if self._peek(1) == "{":
                    self._message(message.nested_type.add())
                case "enum" if self._peek(1) == "{":
                    self._enum(message.enum_type.add())
                case "extend":
                    self._skip_to("{")
                    self._skip("{")
                case "extensions" | "reserved":
                    self._skip_to(";")
                case "option":
                    self._option(message.options)
                case "oneof":
                    self._oneof(message, entries)
                case "export" | "local" | ";":
                    pass
                case _:
                    self._field(word, message, entries)
                    if self._as_protoc and entries:
                        message.nested_type.append(entries.pop())
        # Java producers index only the messages declared in the source, so map entry types come last.
        message.nested_type.extend(entries)
        for each in message.field:
            if each.proto3_optional:  # gets a synthetic oneof, after the declared ones
                each.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"_{each.name}")

    def _oneof(self, message: DescriptorProto, entries: list[DescriptorProto]) -> None:
        number = len(message.oneof_decl)
        oneof = message.oneof_decl.add(name=self._next())
        self._expect("{")
        while (word := self._next()) != "}":
            if word == "option":
                self._option(oneof.options)
            elif word != ";":
                self._field(word, message, entries, in_oneof=True).oneof_index = number

    def _field(
        self, word: str, message: DescriptorProto, entries: list[DescriptorProto], *, in_oneof: bool = False
    ) -> FieldDescriptorProto:
        each = message.field.add(label=FieldDescriptorProto.LABEL_OPTIONAL)
        if word in _LABELS:
            each.label = _LABELS[word]
            each.proto3_optional = word == "optional" and self._file.syntax == "proto3"
            word = self._next()
        elif self._strict and self._file.syntax in ("", "proto2") and not in_oneof and word != "map":
            told = f"{word} {self._peek()}: proto2 needs optional, required or repeated in front of a field"
            raise SchemaError(f'{told}; or begin with syntax = "proto3";')
        if word == "map" and self._peek() == "<":
            entry = self._map_entry()
            each.label = FieldDescriptorProto.LABEL_REPEATED
            entries.append(entry)
        else:
            entry = None
            _set_type(each, word)
        each.name = self._next()
        if entry is not None:
            entry.name = "".join(part[:1].upper() + part[1:] for part in each.name.split("_")) + "Entry"
            _set_type(each, entry.name)
        self._expect("=")
        each.number = self._number()
        if self._peek() == "[":
            self._field_options(each)
        if word == "group":
            group = message.nested_type.add(name=each.name)
            self._body(group)
            each.type = FieldDescriptorProto.TYPE_GROUP
            each.type_name = group.name
            each.name = group.name.lower()
        else:
            self._expect(";")
        return each

    def _map_entry(self) -> DescriptorProto:
        entry = DescriptorProto()
        entry.options.map_entry = True
        self._expect("<")
        for number, (name, end) in enumerate((("key", ","), ("value", ">")), start=1):
            each = entry.field.add(name=name, number=number, label=FieldDescriptorProto.LABEL_OPTIONAL)
            _set_type(each, self._next())
            self._expect(end)
        return entry

    def _enum(self, enum: EnumDescriptorProto) -> None:
        enum.name = self._next()
        self._expect("{")
        while (word := self._next()) != "}":
            if word == "option":
                self._option(enum.options)
            elif word == "reserved":
                self._skip_to(";")
            elif word != ";":
                self._expect("=")
                enum.value.add(name=word, number=self._number())
                if self._peek() == "[":
                    self._next()
                    self._skip("[")
                self._expect(";")

    # -- options ------------------------------------------------------------------------------------------------------

    def _option(self, options: Message) -> None:
        """Parses an option, such as `packed = true;` or `(custom) = { ... };`."""
        self._set_option(options, list(self._until(";")))

    def _field_options(self, each: FieldDescriptorProto) -> None:
        self._next()
        for option in _split(list(self._until("]"))):
            if option[:2] == ["json_name", "="] and len(option) == 3:
                each.json_name = _unquoted(option[2])
            elif option[:1] != ["default"]:  # a value that is not there is not shown
                options = FieldOptions()
                self._set_option(options, option)
                if options.ByteSize():
                    each.options.MergeFrom(options)

    def _set_option(self, options: Message, tokens: list[str]) -> None:
        """Sets an option. Custom and unknown options can be ignored, because they do not affect the encoding."""
        if len(tokens) > 4 and tokens[0] == "(" and _META_OPTION.fullmatch(tokens[1]):
            self._set_meta(options, tokens[3:])
            return
        if tokens[:1] == ["("] or tokens[1:2] != ["="]:
            return
        *path, name = tokens[0].split(".")
        text = "".join(f"{each} {{ " for each in path) + f"{name}: {' '.join(tokens[2:])}" + " }" * len(path)
        try:
            text_format.Merge(text, options, allow_unknown_field=True)  # `features` has a line for each of its fields
        except text_format.ParseError as problem:
            raise SchemaError(f"{self._file.name}: option {tokens[0]}: {problem}") from None

    def _set_meta(self, options: Message, tokens: list[str]) -> None:
        """Parses a Confluent meta option, such as `= { tags: "PII" }` or `.tags = "PII"`.

        The option is stored in encoded form, and readers decode it with its extension.
        """
        given = tokens[2:-1] if tokens[0] == "=" else [tokens[0].removeprefix("."), ":", *tokens[2:]]
        try:
            data = text_format.Parse(" ".join(given), _meta_class()()).SerializeToString()
        except text_format.ParseError as problem:
            raise SchemaError(f"{self._file.name}: option of confluent/meta.proto: {problem}") from None
        out = bytearray()
        put_varint(out, _META_NUMBER << 3 | 2)
        put_varint(out, len(data))
        options.MergeFromString(bytes(out) + data)

    # -- tokens -------------------------------------------------------------------------------------------------------

    def _peek(self, further: int = 0) -> str:
        at = self._at + further
        return self._tokens[at] if at < len(self._tokens) else ""

    def _next(self) -> str:
        token = self._peek()
        if not token:
            raise SchemaError(f"{self._file.name}: the .proto file ends too early")
        self._at += 1
        return token

    def _expect(self, wanted: str) -> None:
        token = self._next()
        if token != wanted:
            raise SchemaError(f"{self._file.name}: expected {wanted!r} in the .proto file, but found {token!r}")

    def _number(self) -> int:
        sign = self._next() if self._peek() == "-" else ""
        token = self._next()
        try:
            octal = len(token) > 1 and token.isdecimal() and token[0] == "0"
            number = int(sign + token, 8 if octal else 0)
        except ValueError:
            raise SchemaError(f"{self._file.name}: {token!r} is not a number") from None
        if not -(2**31) <= number < 2**31:
            raise SchemaError(f"{self._file.name}: the number {token:.30} has more than 32 bits")
        return number

    def _until(self, end: str) -> Iterator[str]:
        """Yields the tokens before `end`, and consumes `end`. Nested brackets are kept whole."""
        depth = 0
        while (token := self._next()) != end or depth:
            depth += (token in _BRACKETS) - (token in _BRACKETS.values())
            yield token

    def _skip_to(self, mark: str) -> None:
        while self._next() != mark:
            pass

    def _skip(self, opened: str) -> None:
        """Skips the rest of a bracket that was opened."""
        for _ in self._until(_BRACKETS[opened]):
            pass


def _set_type(each: FieldDescriptorProto, name: str) -> None:
    if name in _SCALARS:
        each.type = _SCALARS[name]
    else:
        each.type_name = name


def _split(tokens: list[str]) -> Iterator[list[str]]:
    """Yields the options between commas."""
    option: list[str] = []
    depth = 0
    for token in tokens:
        depth += (token in _BRACKETS) - (token in _BRACKETS.values())
        if token == "," and not depth:  # noqa: S105
            yield option
            option = []
        else:
            option.append(token)
    if option:
        yield option


def _unquoted(token: str) -> str:
    if token[:1] not in ("'", '"'):
        raise SchemaError(f"expected a quoted string in the .proto file, but found {token!r}")
    return token[1:-1]
