"""Gets schemas from the registry for a converter, which asks for them by name."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from sprawl.reading.subjects import likeliest_subject, schema_id_of, subject_of
from sprawl.schemas.compiled import CompiledSchemas
from sprawl.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.schemas.framing import RecordPart
from sprawl.tables.conversion import KnownSchema
from sprawl.tables.table_columns import Column, readers_of


class SchemaVersions:
    """Knows the schemas that one converter has, and follows the newest version of each."""

    def __init__(self, schemas: CompiledSchemas, topic: str) -> None:
        self._schemas = schemas
        self._topic = topic
        self._subject = subject_of(topic, RecordPart.VALUE)
        self._sent: dict[str, KnownSchema] = {}
        self.problem = ""
        """Reason why the newest versions are not known; empty if they are."""

    async def news(self, names: Iterable[str] = ()) -> list[KnownSchema]:
        """Returns the messages for these schemas, and for all that have got a newer version. Raises `RegistryError`."""
        schemas = dict(self._sent)
        for name in names:
            if name not in schemas:
                schemas[name] = await known_schema(self._schemas, name, self._subject)
        for name, newest in (await self._newest([name for name, schema in schemas.items() if schema.kind])).items():
            if newest not in schemas:
                schemas[newest] = replace(await known_schema(self._schemas, newest, self._subject), newest=newest)
            schemas[name] = replace(schemas[name], newest=newest)
        changed = [schema for name, schema in schemas.items() if schema != self._sent.get(name)]
        self._sent = schemas
        return changed

    async def of_table(self, columns: Sequence[Column]) -> list[KnownSchema]:
        """Returns the messages for all schemas that the rows of a table need. Raises `RegistryError`."""
        readers = readers_of(columns)
        return await self.news(name.partition("#")[0] for name in (*readers, *readers.values()))

    async def _newest(self, names: Sequence[str]) -> dict[str, str]:
        """Records stay readable by their own schemas while the registry does not tell the newest ones."""
        self.problem = ""
        try:
            if names and (own := await self._newest_of(self._subject)):
                return dict.fromkeys(names, own)
            subjects = {name: await self._other_subject(name) for name in names if name.isdecimal()}
            newest = {subject: await self._newest_of(subject) for subject in set(subjects.values()) if subject}
            return {name: newest[subject] for name, subject in subjects.items() if newest.get(subject)}
        except RegistryError as problem:
            self.problem = str(problem)
            return {}

    async def _newest_of(self, subject: str) -> str:
        """Returns an empty text if there is no such subject."""
        try:
            return str(await self._schemas.newest(subject, at_present=True))
        except UnknownSchema:
            return ""

    async def _other_subject(self, name: str) -> str:
        """Producers may name subjects after the topic and the record's type, or after the type alone."""
        return likeliest_subject(self._topic, await self._schemas.subjects(int(name), self._subject))


async def known_schema(schemas: CompiledSchemas, name: str, subject: str) -> KnownSchema:
    """`name` is one of `TakenRecords.missing`, and `subject` that of the values.

    Raises `RegistryError` unless the registry says that it does not have the schema.
    """
    try:
        schema, references = await schemas.source(schema_id_of(name), subject)
    except RegistryError as problem:
        if isinstance(problem, UnknownSchema):
            return KnownSchema(name, problem=str(problem), is_unknown=True)
        raise
    except SchemaError as problem:
        return KnownSchema(name, problem=str(problem))
    return KnownSchema(name, schema.kind, schema.text, references)
