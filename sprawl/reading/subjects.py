"""Names the subject that has a record's schema, and the topics that a dead letter was copied from.

A record names its schema by an id or a GUID (`sprawl/schemas/framing.py`), under each strategy. Decoding needs a
subject only because each context of a registry has its own ids.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from uuid import UUID

from sprawl.config.validation import SubjectStrategy
from sprawl.schemas.framing import SchemaId
from sprawl_protocol.records import Record

ORIGIN_HEADERS: Final = frozenset(
    {"__dlq.errors.topic", "__connect.errors.topic", "__streams.errors.topic", "kafka_dlt-original-topic"}
)
"""Headers that name the topic from which a record was copied."""


def subject_of(topic: str, part: str, strategy: SubjectStrategy = SubjectStrategy.TOPIC, record_name: str = "") -> str:
    match strategy:
        case SubjectStrategy.TOPIC:
            return f"{topic}-{part}"
        case SubjectStrategy.RECORD:
            return record_name
        case SubjectStrategy.TOPIC_RECORD:
            return f"{topic}-{record_name}"


def likeliest_subject(topic: str, subjects: Iterable[str]) -> str:
    """Chooses among the subjects of one schema: those that are named after the topic come first. Empty: none."""
    return min(subjects, key=lambda subject: (not subject.startswith(f"{topic}-"), subject), default="")


def origins_of(record: Record) -> list[str]:
    """Returns the topics that the record was copied from, oldest first. A letter that has failed again may name
    several."""
    return [bytes(value or b"").decode(errors="replace") for name, value in record.headers if name in ORIGIN_HEADERS]


def schema_topic(topic: str, record: Record) -> str:
    """Returns the topic whose subjects have the record's schemas. A copy names them as the original does."""
    return next(iter(origins_of(record)), topic) if record.headers else topic


def schema_id_of(name: str) -> SchemaId:
    """Reads the text of an id or a GUID."""
    return int(name) if name.isdecimal() else UUID(name)
