"""Makes codecs from the schemas of a registry, and encodes keys and values. `sprawl/records/reading` decodes records.

The codec of a schema is made once, with the schemas that it refers to.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol
from uuid import UUID

from msgspec import Struct

from sprawl.base.runtime import Runtime
from sprawl.records.schemas.errors import ExtraInstalling, RegistryError, SchemaError, UnknownSchema, needs_extra
from sprawl.records.schemas.framing import Framed, Header, RecordPart, SchemaId, SchemaName, frame
from sprawl.records.schemas.registry import Schema, SchemaRegistry
from sprawl.records.schemas.topic_subjects import TopicPart, TopicSubjects

_KEPT: Final = 1000
_MAX_REFERENCES: Final = 1000
_DEEPEST: Final = 100
"""Longest chain of schemas, each of which refers to the next."""


class SchemaCodec(Protocol):
    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Returns the value as JSON data, and the Protobuf message name, if any. Raises `SchemaError`."""

    def check(self, framed: Framed) -> str:
        """Validates the data, and returns the Protobuf message name, if any.

        Raises `SchemaError`, which never contains values of the record.
        """

    def record_names(self) -> list[str]:
        """Returns the record names from which serializers may derive the schema's subject."""

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Returns the indexes of a Protobuf message, and the data. An empty `message` is the first one of the schema.
        Raises `SchemaError`."""


class CompiledSchemas:
    def __init__(self, registry: SchemaRegistry, runtime: Runtime) -> None:
        self._registry = registry
        self._runtime = runtime
        self.subjects: Final = TopicSubjects(registry.find)
        self._codecs: dict[tuple[SchemaId, TopicPart | str], SchemaCodec | SchemaError] = {}

    async def codec(self, schema: SchemaId, subject: TopicPart | str) -> SchemaCodec:
        """Returns a schema's codec, and caches it.

        `subject` selects the registry context of the ID. Raises `SchemaError`, `RegistryError`.
        """
        named = schema, subject
        if named not in self._codecs:
            found, references = await self.source(schema, subject)
            if len(self._codecs) >= _KEPT:
                del self._codecs[next(iter(self._codecs))]
            self._codecs[named] = await self._runtime.in_thread(partial(compiled, found, references))
        codec = self._codecs[named]
        if isinstance(codec, ExtraInstalling):
            del self._codecs[named]
        if isinstance(codec, SchemaError):
            raise SchemaError(str(codec))
        return codec

    async def encoder(self, place: TopicPart, name: SchemaName) -> Callable[[Any], Encoded]:
        """Returns a function that serializes a value, and frames it with its schema ID.

        Raises `RegistryError` if the schema is unavailable. The function raises `SchemaError` for a mismatch.
        """
        subject = name.schema if isinstance(name.schema, str) else place
        schema = await self.newest(subject) if isinstance(name.schema, str) else name.schema
        return partial(_encode, await self.codec(schema, subject), RecordPart(place.part), schema, name.message)

    async def source(self, schema: SchemaId, subject: TopicPart | str) -> tuple[Schema, dict[str, str]]:
        """Returns a schema, and those that it refers to, by name. Raises `SchemaError`, `RegistryError`."""
        scope = subject if isinstance(subject, str) else await self.scope(schema, subject)
        found = await self._registry.by_id(schema, scope)
        return found, await self.references(found)

    async def scope(self, schema: SchemaId, place: TopicPart) -> str:
        """Returns the topic's subject whose context resolves a schema ID. Raises `RegistryError`."""
        *first, last = [place.subject()] if isinstance(schema, UUID) else await self.subjects.own(place)
        for subject in first:
            with suppress(UnknownSchema):
                await self._registry.by_id(schema, subject)
                return subject
        return last

    async def latest(self, subject: TopicPart | str, *, at_present: bool = False) -> tuple[str, Schema]:
        """Returns the name of a subject and its newest schema, which may be a few seconds stale.

        Raises `RegistryError`.
        """
        *first, last = (
            [subject] if isinstance(subject, str) else await self.subjects.own(subject, at_present=at_present)
        )
        for name in first:
            with suppress(UnknownSchema):
                return name, await self._registry.by_subject(name, at_present=at_present)
        return last, await self._registry.by_subject(last, at_present=at_present)

    async def newest(self, subject: TopicPart | str, *, at_present: bool = False) -> int:
        """Returns the id of the `latest` schema. Raises `RegistryError`."""
        name, found = await self.latest(subject, at_present=at_present)
        if found.id is None:
            raise RegistryError(
                f"subject {name}: the registry did not return the ID of its latest schema; specify the ID"
            )
        return found.id

    async def references(self, schema: Schema) -> dict[str, str]:
        """Returns referenced schemas by reference name, in dependency order. Raises `SchemaError`, `RegistryError`."""
        found: dict[str, str] = {}
        begun: set[str] = set()

        async def add(of: Schema, depth: int) -> None:
            for reference in of.references:
                if reference.name in begun:
                    continue
                if len(begun) >= _MAX_REFERENCES or depth >= _DEEPEST:
                    raise SchemaError(
                        f"its schema has too many references: {len(begun):,} schemas, nested {depth} levels deep"
                    )
                begun.add(reference.name)
                further = await self._registry.by_subject(reference.subject, reference.version)
                await add(further, depth + 1)
                found[reference.name] = further.text

        await add(schema, 0)
        return found


def compiled(schema: Schema, references: Mapping[str, str]) -> SchemaCodec | SchemaError:
    """Returns a schema's codec, or the error if it cannot be compiled, so that failures can be cached too."""
    try:
        match schema.kind:
            case "AVRO":
                from sprawl.records.schemas.avro import AvroCodec

                return AvroCodec(schema.text, list(references.values()))
            case "JSON":
                from sprawl.records.schemas.json_schema import JsonSchemaCodec

                return JsonSchemaCodec(schema.text, references)
            case "PROTOBUF":
                with needs_extra("Protobuf"):
                    from sprawl.records.schemas.protobuf import ProtobufCodec
                return ProtobufCodec(schema.text, references)
        return SchemaError(f"schemas of type {schema.kind} are not supported: use AVRO, PROTOBUF or JSON")
    except SchemaError as problem:
        return problem


class Encoded(Struct, frozen=True):
    data: bytes
    headers: tuple[Header, ...]
    """Headers that name the schema. They replace those of the same name."""


def _encode(codec: SchemaCodec, part: RecordPart, schema: SchemaId, message: str, value: Any) -> Encoded:
    try:
        indexes, data = codec.encode(value, message)
    except UnicodeEncodeError:
        raise SchemaError("it contains an unpaired surrogate, which is not valid Unicode") from None
    return Encoded(*frame(part, schema, indexes, data))


class Decoded(Struct, frozen=True):
    value: Any
    """The value as JSON data: dates, decimals and UUIDs are text."""
    schema: SchemaName
    """The schema with which the value can be encoded again."""
