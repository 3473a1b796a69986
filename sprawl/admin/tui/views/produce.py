"""The form that produces a record."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.record_text import Shape, line_of
from sprawl.admin.tui.view import ClusterAccess, Form, FormEntry, Plan
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.errors import DENIED, NOT_FOUND, ClusterRefusedError
from sprawl.operations.layout import layout
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.operations.records.record_writing import Writer
from sprawl.records.schemas.framing import RecordPart, SchemaName
from sprawl_protocol.compression import Codec

_SCHEMA_SAMPLE: Final = 20
"""Number of records that are searched for a schema."""


def new_record(topic: str | None = None, partition: int | None = None) -> Form:
    """Returns the form that produces a record. Without a topic, it uses the selected row's."""

    def topic_of(row: Row) -> str:
        return row.key if topic is None else topic

    async def entries(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
        lines = [
            FormEntry("key", "none"),
            FormEntry("value", "empty: a tombstone"),
            FormEntry("headers", "such as source=shell 'note=with spaces'"),
            FormEntry("partition", "chosen by the key", "" if partition is None else str(partition)),
        ]
        if access.schemas is None:
            return lines
        schema_ids = await _newest_schemas(access, topic_of(row))
        hint = "none, an ID, a subject, or `topic` for the latest"
        return [*lines, *(FormEntry(f"{part} schema", hint, schema_ids.get(part, "")) for part in RecordPart)]

    async def plan(access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
        return await _plan(access, topic_of(row), answers)

    title = f"New record in {'{name}' if topic is None else topic}"
    return Form("P", "produce", title, entries, plan, anywhere=topic is not None)


async def _newest_schemas(access: ClusterAccess, topic: str) -> dict[RecordPart, str]:
    """Returns the schemas of the topic's last records."""
    assert access.schemas is not None
    schema_ids: dict[RecordPart, str] = {}
    reader = Reader(access.session, await begins(access.session, topic, None, StartPosition(tail=1)), committed=True)
    for _, record in await reader.take(_SCHEMA_SAMPLE):
        contents = await access.schemas.contents(topic, record)
        schema_ids |= {part: content.schema for part, content in contents.items() if content.schema}
    return schema_ids


async def _plan(access: ClusterAccess, topic: str, answers: Mapping[str, str]) -> Plan:
    """Plans to produce the form's record.

    Raises `ValueError`, `ClusterRefusedError` if the record cannot be produced.
    """
    key, value, partition = answers["key"], answers["value"], answers["partition"]
    if not key and not value:
        raise ValueError("Enter a key or a value.")
    if partition and not partition.isdecimal():
        raise ValueError(f"The partition must be a number, not {partition}.")
    there = await writable_partitions(access, topic)
    if partition and int(partition) not in there:
        raise ClusterRefusedError(f"{topic} has no partition {partition}. The highest is {max(there)}.", NOT_FOUND)
    headers = list(assignments(answers["headers"], "expected NAME=VALUE, such as source=shell"))
    line = RecordLine(
        key.encode() if key else None,
        value.encode() if value else None,
        tuple((name, text.encode()) for name, text in headers),
        int(partition) if partition else None,
    )
    words = ["topic", "produce", topic]
    if key:
        words += ["--key", key]
    words += ["--value", value] if value else ["--tombstone"]
    words += [word for name, text in headers for word in ("--header", f"{name}={text}")]
    words += ["--partition", partition] if partition else []
    if access.schemas is not None:
        named = {part: answers[f"{part} schema"] for part in RecordPart if answers[f"{part} schema"]}
        words += [word for part, text in named.items() for word in (f"--{part}-schema", text)]
        line = await access.schemas.encode(topic, line, {part: SchemaName.parse(text) for part, text in named.items()})
    return Plan(
        f"Produce this record to {topic}?",
        ActionPlan(
            [
                f"Key: {key or 'none'}",
                f"Value: {line_of(value.encode(), Shape.TEXT) if value else 'none (a tombstone)'}",
                f"Headers: {len(line.headers)}, value size: {len(line.value or b''):,} bytes",
                f"Partition: {partition or ('chosen by the key' if key else 'any')}",
            ]
        ),
        shlex.join(words),
        lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
        f"Produced the record to {topic}.",
    )


async def writable_partitions(access: ClusterAccess, topic: str) -> list[int]:
    """Returns a topic's partitions.

    Raises `ClusterRefusedError` if there is no such topic, or if only the cluster writes to it.
    """
    placed = await layout(access.session, topic)
    if placed[0].internal:
        raise ClusterRefusedError(f"{topic} is an internal topic, which only brokers may write to.", DENIED)
    return [partition.partition for partition in placed]


def assignments(answer: str, wrong: str) -> Iterator[tuple[str, str]]:
    """Splits `a=1 'b=with blanks'`. Raises `ValueError` with the text `wrong`."""
    for word in shlex.split(answer):
        name, separator, value = word.partition("=")
        if not separator or not name:
            raise ValueError(f"{word}: {wrong}")
        yield name, value
