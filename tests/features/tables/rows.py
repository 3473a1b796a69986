"""Encodes the records of a table's topic, and reads its rows."""

from __future__ import annotations

import json
from typing import Any

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.iceberg.table_store import TableDirectory, location
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.records.schemas.compiled import compiled
from sprawl.records.schemas.registry import Schema
from tests import unguarded
from tests.features.tables.writing import ConverterHere, schemas_here

UPSERT = WriterSettings(TableMode.UPSERT, 1.0)


def lines(*values: Any) -> list[bytes | None]:
    return [json.dumps(each).encode() for each in values]


def framed(kind: str, text: str, value: Any, number: int = 1) -> bytes:
    indexes, data = compiled(Schema(kind, text, (), None), {}).encode(value, "")  # type: ignore[union-attr]
    return b"\0" + number.to_bytes(4) + indexes + data


async def write(topic, directory, settings=UPSERT, schemas=None):
    runtime = RealRuntime()
    store = TableDirectory(str(directory), runtime)
    lake = unguarded.lake(store, location(store.url), runtime)
    registry = schemas_here(schemas or {}, runtime)
    try:
        writer = TableWriter(TopicReader(topic, "orders"), lake, ConverterHere(), runtime, settings, registry)
        await writer.run(once=True)
        return writer
    finally:
        runtime.close()
