"""Writes tables from a topic in memory into a directory."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.http_get import HttpResult
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.conversion import KnownSchema, TableMode
from sprawl.features.tables.converter.converter import Converters
from sprawl.features.tables.iceberg.table_store import TableDirectory, location
from sprawl.features.tables.writer.table_writer import TableWriter, WriterProgress, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.registry import SchemaRegistry
from sprawl.records.schemas.topic_subjects import SchemaRelation
from tests import unguarded
from tools.simulate.tables import SimulatedTopic

_KEY_SUBJECTS = {SchemaRelation.OWN: "orders-key", SchemaRelation.FOREIGN: "parcels-key"}


class ConverterHere:
    """The converter within the test's process."""

    def __init__(self) -> None:
        self._answer = Converters()

    async def ask(self, topic: str, *message: Buffer) -> bytes:
        return self._answer(b"".join([topic.encode(), b"\n", *message]))

    async def forget(self, topic: str) -> None:
        await self.ask(topic)


class RegistryHere:
    """A registry with schemas by id, which all belong to `orders-value` unless their `relation` is to keys."""

    name = "of the test"

    def __init__(self, schemas: Mapping[str, KnownSchema]) -> None:
        self._schemas = schemas

    async def get(self, target: str) -> HttpResult:
        match unquote(urlsplit(target).path).split("/")[1:]:
            case ["schemas", _, name] if name in self._schemas:
                assert "subject=orders-" in target, "the same id may be another schema in another context"
                schema = self._schemas[name]
                references = [
                    {"name": other, "subject": text, "version": 1} for other, text in schema.references.items()
                ]
                return self._found({"schemaType": schema.kind, "schema": schema.text, "references": references})
            case ["schemas", "ids", name, "versions"] if name in self._schemas:
                if subject := _KEY_SUBJECTS.get(self._schemas[name].relation):
                    return self._found([{"subject": subject, "version": 1}])
            case ["subjects", "orders-value", "versions", "latest"] if self._schemas:
                return self._found({"schema": "", "id": max(map(int, self._schemas))})
            case ["subjects", *text, "versions", "1"]:
                return self._found({"schema": "/".join(text)})
        return HttpResult(404, b"")

    def _found(self, answer: Any) -> HttpResult:
        return HttpResult(200, json.dumps(answer).encode())


def schemas_here(schemas: Mapping[str, KnownSchema], runtime: Runtime) -> CompiledSchemas:
    return CompiledSchemas(SchemaRegistry(RegistryHere(schemas), runtime), runtime)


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
    registry = None if schemas is None else schemas_here(schemas, runtime)
    settings = WriterSettings(
        mode, group="tables", columns=columns, drops_invalid=drops_invalid, deletes_lost=deletes_lost
    )
    tables = unguarded.lake(store, location(store.url), runtime)
    writer = TableWriter(reader, tables, ConverterHere(), runtime, settings, registry)
    await writer.run(once=True)
    runtime.close()
    return topic, writer.progress
