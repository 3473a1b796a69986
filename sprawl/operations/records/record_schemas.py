"""Decodes and encodes record keys and values with their schemas, for the commands, the TUI and the HTTP API."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from itertools import takewhile
from typing import Any, Final

from sprawl.base.contract.schemas import SchemaField
from sprawl.base.runtime import Runtime
from sprawl.operations.records.record_lines import Content, LineError, RecordLine
from sprawl.records.reading.budget import ANY_SIZE
from sprawl.records.reading.connect_payloads import RecordPayloads
from sprawl.records.reading.loaded_codecs import MAX_FAILURES
from sprawl.records.reading.reader import RecordContents, RecordReader, resting
from sprawl.records.schemas.compiled import CompiledSchemas, Decoded, Encoded
from sprawl.records.schemas.errors import NotFramed, SchemaError
from sprawl.records.schemas.exact_json import bytes_to_json, read_json
from sprawl.records.schemas.framing import PARTS, RecordPart, SchemaName, may_have_schema
from sprawl.records.schemas.registry import RegistryAddress, Schema, SchemaRegistry
from sprawl.records.schemas.schema_fields import messages_of
from sprawl.records.schemas.settings import RegistrySettings
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.records import Record

NEWEST: Final = "topic"
"""Stands for the newest schema of the topic's own subject."""
_LINES_PER_STEP: Final = 250
"""Lines that are encoded in one call of a thread, so that a large request does not keep the thread from producers."""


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

    def reader(self, topic: str, max_failures: float = MAX_FAILURES) -> RecordReader:
        """Returns the reader of a command, which has no quota and no size limit."""
        return RecordReader(
            topic,
            self.compiled,
            mask=None,
            quota=None,
            in_thread=self._runtime.in_thread,
            largest=ANY_SIZE,
            max_failures=max_failures,
        )

    async def newest(self, place: TopicPart) -> tuple[str, Schema, dict[str, str]] | None:
        """Returns the subject, its schema and those that it refers to; None if the registry does not provide them."""
        with suppress(SchemaError):
            subject, schema = await self.compiled.latest(place)
            return subject, schema, await self.compiled.references(schema)
        return None

    async def _resolved(self, name: SchemaName, place: TopicPart) -> SchemaName:
        """Replaces `topic` by the topic's subject. Raises `RegistryError`."""
        return SchemaName((await self.compiled.latest(place))[0], name.message) if name.schema == NEWEST else name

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
        return self._shown(record, parts)

    def contents_in(self, reader: RecordReader, record: Record) -> dict[RecordPart, Content]:
        """Like `contents`, for work in `reader.run`."""
        return self._shown(record, reader.contents_of(record)) if self._named or may_have_schema(record) else {}

    def _shown(self, record: Record, parts: RecordContents) -> dict[RecordPart, Content]:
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
        done: list[RecordLine] = []
        await self.encode_into(done, topic, [line], chosen)
        return done[0]

    async def encode_into(
        self, done: list[RecordLine], topic: str, lines: Sequence[RecordLine], chosen: Mapping[RecordPart, SchemaName]
    ) -> None:
        """Like `encode` for many lines, with one lookup per schema.

        `done` must be empty. After a `SchemaError`, it has the lines before the one that failed.
        """
        if not chosen and not any(map(_names_schema, lines)):
            done += lines
            return
        encoders: _Encoders = {}

        def encode_next() -> None:
            for line in resting(lines[len(done) : len(done) + _LINES_PER_STEP]):
                done.append(_encoded_line(line, chosen, encoders))

        while len(done) < len(lines):
            try:
                await self._runtime.in_thread(encode_next)
            except _EncoderNeeded as needed:
                part, text = needed.args
                place = TopicPart(topic, part)
                name = SchemaName.parse(text) if text else await self._resolved(chosen[part], place)
                encoders[part, text] = name, await self.compiled.encoder(place, name)


_Encoders = dict[tuple[RecordPart, str], tuple[SchemaName, Callable[[Any], Encoded]]]
"""By the part, and by the schema as a line names it. An empty name stands for the chosen schema."""


class _EncoderNeeded(Exception):
    """Its arguments are the missing key of `_Encoders`."""


def _encoded_line(line: RecordLine, chosen: Mapping[RecordPart, SchemaName], encoders: _Encoders) -> RecordLine:
    """Raises `SchemaError`, `_EncoderNeeded`."""
    parts = [line.key, line.value]
    headers = line.headers
    for index, part in enumerate(PARTS):
        content = line.contents.get(part)
        named = "" if content is None else content.schema
        if not named and (parts[index] is None or part not in chosen):
            continue
        if (part, named) not in encoders:
            raise _EncoderNeeded(part, named)
        result = _first_match(part, _readings(content, parts[index] or b""), *encoders[part, named])
        parts[index] = result.data
        if result.headers:
            replaced = dict(result.headers)
            headers = (*(header for header in headers if header[0] not in replaced), *result.headers)
    return RecordLine(parts[0], parts[1], headers, line.partition, line.timestamp, line.contents)


def _first_match(
    part: RecordPart, values: Sequence[Any], name: SchemaName, encode: Callable[[Any], Encoded]
) -> Encoded:
    """Encodes the first value that matches the schema, or raises `SchemaError` with the reason of the first value."""
    problem: SchemaError | None = None
    for value in values:
        try:
            return encode(value)
        except SchemaError as mismatch:
            problem = problem or SchemaError(f"the {part} does not match schema {name}: {mismatch}")
    assert problem is not None, "there is a value"
    raise problem


async def payload_contents(schemas: RecordSchemas | None, topic: str, record: Record) -> dict[RecordPart, Content]:
    """Returns the parts that have Kafka Connect's format, for display only: they cannot be encoded again."""
    reader = RecordReader(topic, mask=None, quota=None) if schemas is None else schemas.reader(topic)
    [contents] = await reader.payloads([record], contents_of_payloads)
    return contents


def contents_of_payloads(payloads: RecordPayloads) -> dict[RecordPart, Content]:
    return {part: Content(payload, "connect") for part, payload in payloads.items()}


async def encoded(
    topic: str,
    lines: AsyncGenerator[list[RecordLine]],
    schemas: RecordSchemas | None,
    chosen: Mapping[RecordPart, SchemaName],
) -> AsyncGenerator[list[RecordLine]]:
    """Encodes the lines that have a schema. Those before a mismatch are yielded before `LineError` is raised."""
    count = 0
    async with aclosing(lines) as batches:
        async for batch in batches:
            done: list[RecordLine] = []
            try:
                if schemas is not None:
                    await schemas.encode_into(done, topic, batch, chosen)
                else:
                    done += takewhile(lambda line: not chosen and not _names_schema(line), batch)
                    if len(done) < len(batch):
                        raise SchemaError("the cluster has no schemas: specify a registry with --schema-registry URL")
            except SchemaError as problem:
                count += len(done)
                if done:
                    yield done
                written = "; the records before it were written" if count else ""
                raise LineError(f"record {count + 1}: {problem}{written}") from None
            count += len(done)
            yield done


def _names_schema(line: RecordLine) -> bool:
    return any(content.schema for content in line.contents.values())


def _readings(content: Content | None, data: bytes) -> list[Any]:
    """Returns the values that a key or value may stand for, the likeliest first.

    Text may be JSON: a row of a table is, and so is a plain JSON record in a line of `topic consume`.
    """
    if content is not None and (content.schema or not isinstance(content.json, str)):
        return [content.json]
    text = data.decode(errors="replace")
    try:
        parsed = read_json(text)
    except ValueError, RecursionError:
        return [text]
    return [parsed, text] if content is None or isinstance(parsed, (dict, list)) else [text, parsed]
