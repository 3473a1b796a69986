"""Finds the topics that a dead letter was copied from, because its schemas are registered under their subjects."""

from __future__ import annotations

from typing import Final
from uuid import UUID

from sprawl.records.schemas.framing import SchemaId
from sprawl_protocol.records import Record

ORIGIN_HEADERS: Final = frozenset(
    {"__dlq.errors.topic", "__connect.errors.topic", "__streams.errors.topic", "kafka_dlt-original-topic"}
)
"""Headers that name the topic from which a record was copied."""


def origins_of(record: Record) -> list[str]:
    """Returns the topics that the record was copied from, oldest first. A letter that has failed again may name
    several."""
    return [bytes(value or b"").decode(errors="replace") for name, value in record.headers if name in ORIGIN_HEADERS]


def schema_topic(topic: str, record: Record) -> str:
    """Returns the topic whose subjects have the record's schemas. A copy names them as the original does."""
    for name, _ in record.headers:
        if name in ORIGIN_HEADERS:
            return origins_of(record)[0]
    return topic


def schema_id_of(name: str) -> SchemaId:
    """Reads the text of an id or a GUID."""
    return int(name) if name.isdecimal() else UUID(name)
