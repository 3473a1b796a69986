"""Resolves the files of a Protobuf schema with the `protobuf` library.

Registries store a file as source text. Some also return it as producers send it, as a base64-encoded descriptor.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from importlib import import_module
from typing import Final

import google.type  # noqa: F401 - fails without the extra `schemas`, whose files schemas may import
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.proto_source import META, parse_proto

DECIMAL: Final = "confluent/type/decimal.proto"
_GOOGLES: Final = re.compile(r"google/(protobuf|type|rpc)/(\w+)\.proto")
_BASE64: Final = re.compile(r"[A-Za-z0-9+/\s]+={0,2}\s*")
_BUILT_IN: Final = {
    DECIMAL: 'syntax = "proto3"; package confluent.type; '
    "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    "confluent/meta.proto": META,
}
"""Files that registries know without a reference."""
_NAME: Final = "the schema"


class ProtoFiles:
    def __init__(self, text: str, references: Mapping[str, str], *, incomplete: bool = False) -> None:
        """Loads a schema and its imports into a descriptor pool. Raises `SchemaError`.

        `references` maps import names to files. With `incomplete`, undefined types become empty messages.
        """
        self.pool = DescriptorPool()
        self._sources = {**_BUILT_IN, **references}
        self.added: set[str] = set()
        """Names of all files."""
        self.missing: dict[str, str] = {}
        """Undefined types, by the placeholder file that was generated for each."""
        self._types: set[str] | None = set() if incomplete else None
        """Names of all types."""
        try:
            self._add(read_proto(_NAME, text))
            self.main: FileDescriptor = self.pool.FindFileByName(_NAME)
        except (TypeError, ValueError, KeyError, RecursionError) as problem:
            raise SchemaError(f"its Protobuf schema is invalid: {problem}") from None

    def _add(self, file: FileDescriptorProto) -> None:
        """Adds a file after those that it imports. Imports without a source only have options."""
        self.added.add(file.name)
        for name in file.dependency:
            if name not in self.added and (found := self._find(name)) is not None:
                self._add(found)
        public = {file.dependency[number] for number in file.public_dependency}
        known = [name for name in file.dependency if name in self.added]
        del file.dependency[:], file.public_dependency[:]
        file.dependency.extend(known)
        file.public_dependency.extend(number for number, name in enumerate(known) if name in public)
        if self._types is not None:
            file.dependency.extend(self._made_files(file, self._types))
        self.pool.AddSerializedFile(file.SerializeToString())

    def _made_files(self, file: FileDescriptorProto, types: set[str]) -> list[str]:
        """Makes a file for each type that is missing. Returns the names of those that this file needs."""
        scopes = dict(all_messages(file.package, file.message_type))
        types.update(scopes, (f"{scope}.{each.name}" for scope, one in scopes.items() for each in one.enum_type))
        types.update(f"{file.package}.{each.name}".lstrip(".") for each in file.enum_type)
        needed = []
        for scope, message in scopes.items():
            for name in dict.fromkeys(each.type_name for each in message.field if each.type_name):
                if not any(place in types for place in _places(name, scope)):
                    package, _, own = name.lstrip(".").rpartition(".")
                    package = package or file.package
                    full = f"{package}.{own}".lstrip(".")
                    made = FileDescriptorProto(name=f"missing/{full}", package=package, syntax="proto3")
                    made.message_type.add(name=own)
                    self.pool.AddSerializedFile(made.SerializeToString())
                    types.add(full)
                    self.missing[made.name] = full
                needed += [each for each, full in self.missing.items() if full in _places(name, scope)]
        return list(dict.fromkeys(needed))

    def _find(self, name: str) -> FileDescriptorProto | None:
        if name in self._sources:
            return read_proto(name, self._sources[name])
        found = _GOOGLES.fullmatch(name)
        if found is None:
            return None
        try:
            module = import_module(f"google.{found[1]}.{found[2]}_pb2")
        except ImportError:
            return None
        return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)


def all_messages(scope: str, messages: Iterable[DescriptorProto]) -> Iterator[tuple[str, DescriptorProto]]:
    """Yields all messages by their full names."""
    for message in messages:
        name = f"{scope}.{message.name}".lstrip(".")
        yield name, message
        yield from all_messages(name, message.nested_type)


def _places(name: str, scope: str) -> Iterator[str]:
    """Yields full names that a name within a message may stand for, innermost first."""
    while scope and not name.startswith("."):
        yield f"{scope}.{name}"
        scope = scope.rpartition(".")[0]
    yield name.lstrip(".")


def read_proto(name: str, text: str) -> FileDescriptorProto:
    """Returns a file from its source, or from its descriptor in base64. Raises `SchemaError`."""
    file = descriptor_in(text)
    if file is None:
        return parse_proto(name, text)
    file.name = name
    del file.weak_dependency[:]  # its indexes refer to imports that may be omitted
    return file


def descriptor_in(text: str) -> FileDescriptorProto | None:
    """Decodes a base64 descriptor, or returns None if the text is `.proto` source."""
    if not _BASE64.fullmatch(text):
        return None
    try:
        return FileDescriptorProto.FromString(base64.b64decode(text))
    except DecodeError, ValueError:
        return None
