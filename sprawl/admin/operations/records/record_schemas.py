"""Decodes and encodes record keys and values with their schemas, for the commands, the TUI and the HTTP API."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Any, Final

from sprawl.admin.operations.records.record_lines import Content, LineError, RecordLine
from sprawl.base.contract.schemas import SchemaField
from sprawl.base.runtime import Runtime
from sprawl.base.schemas.compiled import CompiledSchemas, Decoded, SchemaEncoder
from sprawl.base.schemas.errors import NotFramed, RegistryError, SchemaError
from sprawl.base.schemas.exact_json import bytes_to_json, exact_number
from sprawl.base.schemas.framing import RecordPart, SchemaName
from sprawl.base.schemas.registry import RegistryAddress, Schema, SchemaRegistry
from sprawl.base.schemas.schema_fields import messages_of
from sprawl.base.schemas.settings import RegistrySettings
from sprawl.base.schemas.topic_subjects import TopicPart
from sprawl.broker.reading.budget import ANY_SIZE
from sprawl.broker.reading.reader import RecordReader
from sprawl_protocol.records import Record

NEWEST: Final = "topic"
"""Stands for the newest schema of the topic's own subject."""


class RecordSchemas:
    """Decodes and encodes records. One for each registry, because it keeps the schemas."""

    def __init__(
        self, registry: RegistrySettings | RegistryAddress, runtime: Runtime, timeout: float, *, named: bool = False
    ) -> None:
        """Creates a registry client with a `timeout` in seconds.

        `named` means that the user specified the registry, and therefore expects schemas.
        """
        self._named = named
        self.compiled = CompiledSchemas(SchemaRegistry(registry, runtime, timeout), runtime)
        self._runtime = runtime
        self._encoder = SchemaEncoder(self.compiled, runtime)

    def reader(self, topic: str) -> RecordReader:
        """Returns the reader of a command, which has no limits."""
        return RecordReader(
            topic, self.compiled, mask=None, quota=None, in_thread=self._runtime.in_thread, largest=ANY_SIZE
        )

    async def newest(self, place: TopicPart) -> tuple[str, Schema, dict[str, str]] | None:
        """Returns the subject, its schema and those that it refers to; None if the registry does not provide them."""
        with suppress(SchemaError):
            subject, schema = await self.compiled.latest(place)
            return subject, schema, await self.compiled.references(schema)
        return None

    async def _resolved(self, name: SchemaName, place: TopicPart) -> SchemaName:
        """Replaces `topic` by the topic's subject. Raises `RegistryError`."""
        return replace(name, schema=(await self.compiled.latest(place))[0]) if name.schema == NEWEST else name

    async def fields(self, topic: str, name: SchemaName | None) -> Sequence[SchemaField]:
        """Returns the fields of a value by the named schema. Without a name, the topic's newest JSON Schema is used.

        Returns none if the schema is unavailable. Encoding by a named schema then fails with the reason.
        """
        place = TopicPart(topic, RecordPart.VALUE)
        wanted = place if name is None or name.schema == NEWEST else name.schema
        with suppress(SchemaError):
            if isinstance(wanted, str | TopicPart):
                _, schema = await self.compiled.latest(wanted)
            else:
                schema, _ = await self.compiled.source(wanted, place)
            if name is None and schema.kind != "JSON":
                return ()
            message = "" if name is None else name.message
            for full_name, fields in messages_of(schema, await self.compiled.references(schema)).items():
                if not message or f".{full_name}".endswith(f".{message}"):
                    return fields
        return ()

    async def contents(self, topic: str, record: Record) -> dict[RecordPart, Content]:
        """Returns the decoded key and value. A part that cannot be decoded is returned unchanged, with the reason.

        If the user has named no registry, parts without a schema are left out, because they need no explanation.
        """
        [parts] = await self.reader(topic).contents([record], dict)
        contents = {}
        for part, decoded in parts.items():
            if isinstance(decoded, Decoded):
                contents[part] = Content(decoded.value, str(decoded.schema))
            elif self._named or not isinstance(decoded, NotFramed):
                plain = bytes_to_json(getattr(record, part))
                # Most keys are text without a schema, which needs no explanation.
                expected = part is RecordPart.KEY and isinstance(decoded, NotFramed) and isinstance(plain, str)
                contents[part] = Content(plain, problem="" if expected else str(decoded))
        return contents

    async def encode(self, topic: str, line: RecordLine, chosen: Mapping[RecordPart, SchemaName]) -> RecordLine:
        """Encodes by the schema that the line names, or else by the chosen one. Raises `SchemaError`."""
        for part in RecordPart:
            content = line.contents.get(part)
            name = SchemaName.parse(content.schema) if content is not None and content.schema else chosen.get(part)
            data = line.key if part is RecordPart.KEY else line.value
            if name is None or (data is None and not (content is not None and content.schema)):
                continue
            if name is chosen.get(part):
                name = await self._resolved(name, TopicPart(topic, part))
            encoded = await self._encode(topic, part, _readings(content, data or b""), name)
            own = {header_name for header_name, _ in encoded.headers}
            headers = (*(header for header in line.headers if header[0] not in own), *encoded.headers)
            line = replace(line, headers=headers, **{str(part): encoded.data})
        return line

    async def _encode(self, topic: str, part: RecordPart, values: Sequence[Any], name: SchemaName) -> Any:
        """Encodes the first value that matches the schema.

        Raises `SchemaError` with the reason of the first that does not.
        """
        problem: SchemaError | None = None
        for value in values:
            try:
                return await self._encoder.encode(topic, part, value, name)
            except RegistryError:
                raise
            except SchemaError as refusal:
                problem = problem or SchemaError(f"the {part} does not match schema {name}: {refusal}")
        assert problem is not None, "there is a value"
        raise problem


async def payload_contents(schemas: RecordSchemas | None, topic: str, record: Record) -> dict[RecordPart, Content]:
    """Returns the parts that have Kafka Connect's format, for display only: they cannot be encoded again."""
    reader = RecordReader(topic, mask=None, quota=None) if schemas is None else schemas.reader(topic)
    [payloads] = await reader.payloads([record], dict)
    return {part: Content(payload, "connect") for part, payload in payloads.items()}


async def encoded(
    topic: str,
    lines: AsyncGenerator[list[RecordLine], None],
    schemas: RecordSchemas | None,
    chosen: Mapping[RecordPart, SchemaName],
) -> AsyncGenerator[list[RecordLine], None]:
    """Encodes the lines that have a schema. Those before a mismatch are yielded before `LineError` is raised."""
    number = 0
    async with aclosing(lines) as batches:
        async for batch in batches:
            done: list[RecordLine] = []
            for line in batch:
                number += 1
                try:
                    if schemas is not None:
                        line = await schemas.encode(topic, line, chosen)
                    elif chosen or any(content.schema for content in line.contents.values()):
                        raise SchemaError("the cluster has no schemas: specify a registry with --schema-registry URL")
                except SchemaError as problem:
                    if done:
                        yield done
                    written = "; the records before it were written" if number > 1 else ""
                    raise LineError(f"record {number}: {problem}{written}") from None
                done.append(line)
            yield done


def _readings(content: Content | None, data: bytes) -> list[Any]:
    """Returns the values that a key or value may stand for, the likeliest first.

    Text may be JSON: a row of a table is, and so is a plain JSON record in a line of `topic consume`.
    """
    if content is not None and (content.schema or not isinstance(content.json, str)):
        return [content.json]
    text = data.decode(errors="replace")
    try:
        parsed = json.loads(text, parse_float=exact_number)
    except (ValueError, RecursionError):
        return [text]
    return [parsed, text] if content is None or isinstance(parsed, (dict, list)) else [text, parsed]
