"""Fetches the schemas that a converter requests from the registry."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple
from uuid import UUID

from sprawl.base.config.validation import SubjectStrategy
from sprawl.features.tables.conversion import KnownSchema
from sprawl.features.tables.table_columns import EMBEDDED, Column, readers_of
from sprawl.records.reading.subjects import schema_id_of
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.records.schemas.framing import RecordPart, SchemaId
from sprawl.records.schemas.topic_subjects import TopicPart, has_context


class _Version(NamedTuple):
    subject: str
    id: int
    guid: str


class SchemaVersions:
    """Tracks the schemas that one converter has, and follows the newest version of each."""

    def __init__(self, schemas: CompiledSchemas, topic: str, strategy: SubjectStrategy) -> None:
        self._schemas = schemas
        self._values = TopicPart(topic, RecordPart.VALUE)
        self._strategy = strategy
        self._sent: dict[str, KnownSchema] = {}
        self._written: set[SchemaId] = set()
        """Schemas that records are known to have."""
        self.problem = ""
        """Reason why the newest versions are not known; empty if they are."""

    async def news(self, names: Collection[str] = (), readers: Iterable[str] = ()) -> list[KnownSchema]:
        """Returns the messages for the records' writer schemas, their reader schemas, and schemas with a newer version.

        Raises `RegistryError`.
        """
        schemas = dict(self._sent)
        self._written.update(map(schema_id_of, names))
        for name in (*names, *readers):
            if name not in schemas:
                schemas[name] = await known_schema(self._schemas, name, self._values)
        for name, newest in (await self._newest([name for name, schema in schemas.items() if schema.kind])).items():
            if newest not in schemas:
                schemas[newest] = replace(await known_schema(self._schemas, newest, self._values), newest=newest)
            schemas[name] = replace(schemas[name], newest=newest)
        changed = [schema for name, schema in schemas.items() if schema != self._sent.get(name)]
        self._sent = schemas
        return changed

    async def of_table(self, columns: Sequence[Column]) -> list[KnownSchema]:
        """Returns the messages for all schemas that the rows of a table need. Raises `RegistryError`."""
        readers = readers_of(columns)
        readers.pop(EMBEDDED, None)
        return await self.news([writer.partition("#")[0] for writer in readers], readers.values())

    async def _newest(self, names: Sequence[str]) -> dict[str, str]:
        """Looks up the latest versions.

        While the registry does not report them, records are read with their own schemas.
        """
        self.problem = ""
        if not names:
            return {}
        schemas = {name: schema_id_of(name) for name in names}
        try:
            subjects = await self._schemas.subjects.of_records(
                self._values, self._strategy, schemas.values(), self._written, self._record_names
            )
            subject_of = {schema: subjects.get(schema, self._values) for schema in schemas.values()}
            latest = {subject: await self._latest(subject) for subject in dict.fromkeys(subject_of.values())}
            versions = {schema: version for schema, subject in subject_of.items() if (version := latest[subject])}
            versions = await self._with_moved_types(versions)
        except RegistryError as problem:
            self.problem = str(problem)
            return {}
        return {name: _name_of(versions[schema], schema) for name, schema in schemas.items() if schema in versions}

    async def _latest(self, subject: TopicPart | str) -> _Version | None:
        try:
            name, schema = await self._schemas.latest(subject, at_present=True)
        except UnknownSchema:
            return None
        return _Version(name, await self._schemas.newest(name), schema.guid)

    async def _with_moved_types(self, versions: dict[SchemaId, _Version]) -> dict[SchemaId, _Version]:
        """Resolves a record type that has moved to another subject to its most recently registered version."""
        if len(set(versions.values())) < 2:
            return versions
        types = {schema: next(iter(await self._record_names(schema)), "") for schema in versions}
        oldest_first = sorted(versions, key=lambda schema: versions[schema].id)
        last = {types[schema]: versions[schema] for schema in oldest_first if types[schema]}
        return {schema: last.get(types[schema], version) for schema, version in versions.items()}

    async def _record_names(self, schema: SchemaId) -> list[str]:
        """Returns a schema's record names, or none if it is unusable, which the converter reports for each record."""
        try:
            return (await self._schemas.codec(schema, self._values)).record_names()
        except RegistryError:
            raise
        except SchemaError:
            return []


def _name_of(version: _Version, beside: SchemaId) -> str:
    """Returns a version's ID or GUID. An ID is valid only in its context, which records with GUIDs do not reveal."""
    return (
        version.guid if version.guid and isinstance(beside, UUID) and has_context(version.subject) else str(version.id)
    )


async def known_schema(schemas: CompiledSchemas, name: str, subject: TopicPart) -> KnownSchema:
    """Fetches a schema that is listed in `TakenRecords.missing`.

    An unknown schema is reported in the result. Any other `RegistryError` is raised.
    """
    try:
        schema, references = await schemas.source(schema_id_of(name), subject)
        relation = await schemas.subjects.relation(schema_id_of(name), subject)
    except RegistryError as problem:
        if isinstance(problem, UnknownSchema):
            return KnownSchema(name, problem=str(problem), is_unknown=True)
        raise
    except SchemaError as problem:
        return KnownSchema(name, problem=str(problem))
    return KnownSchema(name, schema.kind, schema.text, references, relation=relation)
