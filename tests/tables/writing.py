"""Writes tables from a topic in memory into a directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, cast

from sprawl.runtime import Buffer
from sprawl.runtime.real import RealRuntime
from sprawl.schemas.compiled import CompiledSchemas
from sprawl.schemas.errors import UnknownSchema
from sprawl.schemas.registry import Schema
from sprawl.tables.conversion import KnownSchema, TableMode
from sprawl.tables.converter import Converters
from sprawl.tables.table_store import TableDirectory, location
from sprawl.tables.table_writer import TableWriter, WriterProgress, WriterSettings
from sprawl.tables.topic_reader import TopicReader
from sprawl.tables.topic_table import Lake
from tools.simulate.tables import SimulatedTopic


class ConverterHere:
    """The converter within the test's process."""

    def __init__(self) -> None:
        self._answer = Converters()

    async def ask(self, topic: str, *message: Buffer) -> bytes:
        return self._answer(b"".join([topic.encode(), b"\n", *message]))

    async def forget(self, topic: str) -> None:
        await self.ask(topic)


class SchemasHere:
    """Schemas by id, without a registry."""

    def __init__(self, schemas: Mapping[str, KnownSchema]) -> None:
        self._schemas = schemas

    async def source(self, schema: Any, subject: str) -> tuple[Schema, dict[str, str]]:
        assert subject == "orders-value", "the same id may be another schema in another context"
        found = self._schemas.get(str(schema))
        if found is None:
            raise UnknownSchema(f"schema {schema}: the registry does not have it")
        return Schema(found.kind, found.text, (), None), found.references

    async def subjects(self, schema: int, subject: str) -> list[str]:
        return []

    async def newest(self, subject: str, *, at_present: bool) -> int:
        if subject == "orders-key":
            raise UnknownSchema(f"subject {subject}: the registry does not have it")
        assert (subject, at_present) == ("orders-value", True), "records may be newer than a schema of some seconds ago"
        if not self._schemas:
            raise UnknownSchema(f"subject {subject}: the registry does not have it")
        return max(map(int, self._schemas))


async def written(
    values: Sequence[bytes | None],
    lake: Path,
    mode: TableMode = TableMode.AUTO,
    topic: SimulatedTopic | None = None,
    schemas: Mapping[str, KnownSchema] | None = None,
    columns: str = "",
    *,
    drops_invalid: bool = False,
    deletes_lost: bool = False,
) -> tuple[SimulatedTopic, WriterProgress]:
    """Appends values to partition 0 of the topic, and brings the table in `lake/topics/orders` up to date."""
    runtime = RealRuntime()
    topic = topic or SimulatedTopic(1, runtime)
    topic.healthy = True
    topic.partitions[0].append(values)
    store = TableDirectory(str(lake), runtime)
    reader = TopicReader(topic, "orders")
    registry = None if schemas is None else cast(CompiledSchemas, SchemasHere(schemas))
    settings = WriterSettings(
        mode, group="tables", columns=columns, drops_invalid=drops_invalid, deletes_lost=deletes_lost
    )
    tables = Lake(store, location(store.url), runtime)
    writer = TableWriter(reader, tables, ConverterHere(), runtime, settings, registry)
    await writer.run(once=True)
    runtime.close()
    return topic, writer.progress
