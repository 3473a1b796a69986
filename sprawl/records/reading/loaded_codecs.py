"""Decodes records with the codecs that are already loaded, so that it can run without I/O in a thread or process.

A missing codec raises `SchemaNeeded`. The caller then loads the codec and retries.
"""

from __future__ import annotations

from typing import Final

from sprawl.records.reading.subjects import schema_topic
from sprawl.records.schemas.compiled import Decoded, SchemaCodec
from sprawl.records.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.records.schemas.framing import RecordPart, SchemaId, SchemaName, unframe
from sprawl.records.schemas.topic_subjects import SchemaRelation, TopicPart
from sprawl_protocol.records import Record

MAX_FAILURES: Final = 100
"""Failed lookups after which no more schemas are requested. Binary data can look like thousands of schema IDs."""


class SchemaNeeded(Exception):
    def __init__(self, schema: SchemaId, subject: TopicPart, *, needs_relation: bool = False) -> None:
        super().__init__(f"the codec of schema {schema} is not loaded")
        self.schema = schema
        self.subject = subject
        self.needs_relation = needs_relation


class LoadedCodecs:
    def __init__(self, topic: str, max_failures: float = MAX_FAILURES) -> None:
        self._topic = topic
        self._max_failures = max_failures
        self._codecs: dict[tuple[TopicPart, SchemaId], SchemaCodec | SchemaError] = {}
        """By topic and part, too, because each context of a registry has its own ids."""
        self._failures: list[SchemaError] = []
        self._relations: dict[tuple[TopicPart, SchemaId], SchemaRelation | SchemaError] = {}

    def add_relation(self, subject: TopicPart, schema: SchemaId, relation: SchemaRelation | SchemaError) -> None:
        self._relations[subject, schema] = relation

    def key_relation(self, schema: SchemaId) -> SchemaRelation:
        """Returns how a schema relates to the topic's keys. Raises `SchemaNeeded`, `SchemaError`."""
        subject = TopicPart(self._topic, RecordPart.KEY)
        relation = self._relations.get((subject, schema))
        if relation is None:
            raise SchemaNeeded(schema, subject, needs_relation=True)
        if isinstance(relation, SchemaError):
            raise type(relation)(str(relation))
        return relation

    def add(self, subject: TopicPart, schema: SchemaId, codec: SchemaCodec | SchemaError) -> None:
        """Takes a codec, or the reason why the schema has none."""
        self._codecs[subject, schema] = codec
        if isinstance(codec, SchemaError):
            self._failures.append(codec)

    def codec(self, part: RecordPart, schema: SchemaId, record: Record | None = None) -> SchemaCodec:
        """Returns a codec that is already loaded. Raises `SchemaNeeded`, `SchemaError`.

        If `record` is a dead letter, the subjects of its original topic apply.
        """
        subject = TopicPart(self._topic if record is None else schema_topic(self._topic, record), part)
        codec = self._codecs.get((subject, schema))
        if codec is None and len(self._failures) >= self._max_failures:
            kind = UnknownSchema if isinstance(self._failures[-1], UnknownSchema) else RegistryError
            raise kind(f"schema {schema} was not looked up, because {self._max_failures} other lookups have failed")
        if codec is None:
            raise SchemaNeeded(schema, subject)
        if isinstance(codec, SchemaError):
            raise type(codec)(str(codec))
        return codec

    def decode(self, record: Record, part: RecordPart) -> Decoded:
        """Decodes a key or value. Raises `SchemaNeeded`, `SchemaError`, or `NotFramed` if it has no schema ID."""
        framed = unframe(part, bytes(getattr(record, part)), record.headers)
        value, message = self.codec(part, framed.schema, record).decode(framed)
        return Decoded(value, SchemaName(framed.schema, message))


def is_undecided(problem: SchemaError) -> bool:
    """Returns True if the registry may have the schema, but the lookup currently fails."""
    return isinstance(problem, RegistryError) and not isinstance(problem, UnknownSchema)
