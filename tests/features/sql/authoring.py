"""Writes records and schemas to an in-memory topic, and queries it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.sql.conversation import Conversation
from sprawl.features.sql.query_process import QueryProcess
from sprawl.features.sql.service import run_query
from sprawl.features.sql.topic_reading import QuerySources
from sprawl.features.sql.topic_report import QueriedTopic
from sprawl.features.tables.conversion import KnownSchema
from sprawl.features.tables.iceberg.table_store import TableDirectory, location
from sprawl.features.tables.iceberg.topic_table import TopicTable
from tests import unguarded
from tests.features.sql.topics import TimedTopic
from tests.features.tables.rows import framed
from tests.features.tables.writing import schemas_here, written

LATEST = "SELECT n FROM latest(orders) ORDER BY n"


def send(topic, key, number, partition=0, timestamp=1000):
    topic.partitions[partition].append(
        [None if number is None else b'{"n": %d}' % number], key=key, timestamp=timestamp
    )


def avro(*fields: dict[str, Any], name: str = "Order") -> str:
    return json.dumps({"type": "record", "name": name, "fields": fields})


def amount(kind: Any, **more: Any) -> str:
    return avro({"name": "amount", "type": kind, **more})


async def evolved(kind: str, lake: Path, *versions: tuple[str, list[Any]]) -> tuple[TimedTopic, dict[str, KnownSchema]]:
    """Registers each version, and writes its values into the topic and the table."""
    topic = TimedTopic([])
    schemas = {}
    for number, (text, values) in enumerate(versions, 1):
        schemas[str(number)] = KnownSchema(str(number), kind, text)
        await written([framed(kind, text, value, number) for value in values], lake, topic=topic, schemas=schemas)
    return topic, schemas


class WorkerHere:
    def __init__(self) -> None:
        self._answer = QueryProcess()

    async def ask(self, *message: Buffer) -> bytes:
        return self._answer(b"".join(message))

    def check(self) -> None: ...
    async def stop(self) -> None: ...


class Author:
    """A caller who may alter some topics, and so sees their masked fields."""

    def __init__(self, masks: Sequence[str] = (), alters: Sequence[str] = (), **settings: str) -> None:
        self._masks = masks
        self._alters = alters
        self._settings = {
            "sprawl.table.mode": "auto",
            **{name.replace("_", "."): text for name, text in settings.items()},
        }

    def find(self, name: str) -> str | None:
        return name

    def names(self) -> Sequence[str]:
        return ["orders"]

    def similar(self, name: str) -> str:
        return ""

    def settings(self, topic: str) -> TopicConfig:
        return TopicConfig.accepted(self._settings, BrokerConfig.of({}))

    def masks(self) -> Sequence[str]:
        return self._masks

    def may_alter(self, topic: str) -> bool:
        return topic in self._alters


async def answer(
    query: str,
    topic: TimedTopic,
    author: Author,
    lake: Path,
    schemas: dict[str, KnownSchema] | None = None,
    records: int | None = None,
    file_bytes: int = 1 << 28,
) -> tuple[list[list[Any]], QueriedTopic]:
    runtime = RealRuntime()

    async def table(name: str) -> TopicTable:
        store = TableDirectory(str(lake), runtime)
        return await unguarded.lake(store, location(store.url), runtime).open(name, UUID(int=7))

    registry = schemas_here(schemas or {}, runtime)
    tables = cast(Any, SimpleNamespace(table=table))
    sources = QuerySources(
        cast(Any, topic), runtime.clock, registry, tables, records, file_bytes, runtime.clock.monotonic()
    )
    try:
        rows, [report, *_] = await run_query(query, sources, Conversation(WorkerHere(), 1 << 30), author, 1000)
    finally:
        runtime.close()
    return json.loads(bytes(rows.rows)), report
