"""`kafka-console-producer` and `kafka-console-consumer`: produce and consume records as lines of text."""

from __future__ import annotations

import argparse
import asyncio
import re
import struct
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Final

import click

from sprawl.admin.client_settings import BadSettings, read_properties
from sprawl.admin.errors import fail
from sprawl.admin.group_reader import GroupReader
from sprawl.admin.options import settings_in
from sprawl.admin.session import Session, run
from sprawl.admin.shims.flags import parser, settings_file, target_of
from sprawl.admin.standard_input import input_lines
from sprawl.base.config.text_files import EncodingError
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import NOT_FOUND, USAGE, ClusterRefusedError, must_succeed
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_lines import LineError, RecordLine, RecordPerLine, records_in
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.operations.records.record_writing import Writer
from sprawl.records.schemas.framing import Header
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import MetadataRequest, MetadataRequestTopic, MetadataResponse
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

Records = AsyncGenerator[tuple[Partition, Record]]

_FORMATTER: Final = "org.apache.kafka.tools.consumer.DefaultMessageFormatter"
_READ_AS: Final = ("key.deserializer", "value.deserializer")
_READER: Final = "org.apache.kafka.tools.LineMessageReader"
_PACE: Final = (
    "batch-size",
    "max-block-ms",
    "max-memory-bytes",
    "max-partition-memory-bytes",
    "message-send-max-retries",
    "metadata-expiry-ms",
    "request-timeout-ms",
    "retry-backoff-ms",
    "socket-buffer-size",
    "timeout",
)
"""Flags of the Java producer's buffers and retries: they change no record."""
_ACKS: Final = ("-1", "all", "1", "0")
_CONNECTION: Final = ("security.protocol", "sasl.", "ssl.")
"""Prefixes of client settings that concern the connection."""
_CONSUMER: Final = ("group.id", "auto.offset.reset", "isolation.level")
"""Consumer settings that have an effect, given individually or in a file."""
_SHOWN: Final = tuple(f"print.{what}" for what in ("timestamp", "partition", "offset", "headers", "key", "value"))


def produce(words: Sequence[str]) -> None:
    flags = parser("kafka-console-producer", "--producer.config")
    flags.add_argument("--topic", required=True)
    flags.add_argument("--property", "--reader-property", action="append", default=[])
    flags.add_argument("--reader-config", type=Path, help="A file with these properties.")
    flags.add_argument("--line-reader", choices=[_READER], help="Custom classes are not supported.")
    flags.add_argument("--compression-codec", nargs="?", const="gzip", default="none")
    flags.add_argument("--command-property", "--producer-property", action="append", default=[])
    flags.add_argument("--request-required-acks", choices=_ACKS, help="Ignored: always all.")
    flags.add_argument("--sync", action="store_true", help="Ignored: always enabled.")
    for name in _PACE:
        flags.add_argument(f"--{name}", type=int, help="Ignored: lines are sent immediately.")
    given = flags.parse_args(words)
    client = _client_properties(given, "acks", "compression.type")
    if client.get("acks", "all") not in _ACKS:
        fail(f"acks={client['acks']}: must be one of {', '.join(_ACKS)}", USAGE)
    given.compression_codec = client.get("compression.type", given.compression_codec)
    if given.compression_codec.upper() not in Codec.__members__:
        fail(f"--compression-codec {given.compression_codec}: must be none, gzip, snappy, lz4 or zstd", USAGE)

    async def work(session: Session) -> None:
        writer = Writer(session, given.topic, Codec[given.compression_codec.upper()])
        known = False
        async with aclosing(input_lines()) as lines, aclosing(records_in(lines, RecordPerLine(reader.read))) as found:
            async for records in found:
                if not known:
                    await open_topic(session, given.topic)
                    known = True
                await writer.write(records)

    try:
        properties = {
            **({} if given.reader_config is None else read_properties(given.reader_config)),
            **settings_in(given.property),
        }
        _only(properties, *PROPERTIES)
        reader = MessageReader.of(properties)
        run(target_of(given, client), work, once=True)
    except (BadSettings, LineError) as problem:
        fail(str(problem), USAGE)
    except EncodingError as problem:
        fail(f"standard input {problem}", USAGE)


def consume(words: Sequence[str]) -> None:
    flags = parser("kafka-console-consumer", "--consumer.config")
    flags.add_argument("--topic", required=True)
    flags.add_argument("--from-beginning", action="store_true")
    flags.add_argument("--partition", type=int)
    flags.add_argument("--offset", default="latest")
    flags.add_argument("--max-messages", type=int)
    flags.add_argument("--timeout-ms", type=int)
    flags.add_argument("--isolation-level", choices=["read_uncommitted", "read_committed"])
    flags.add_argument("--property", "--formatter-property", action="append", default=[])
    flags.add_argument("--command-property", "--consumer-property", action="append", default=[])
    flags.add_argument("--group")
    flags.add_argument("--formatter", choices=[_FORMATTER, f"kafka.tools.{_FORMATTER.rpartition('.')[2]}"])
    for name in _READ_AS:
        flags.add_argument(f"--{name.replace('.', '-')}")
    given = flags.parse_args(words)
    read_as = {name: value for name in _READ_AS if (value := getattr(given, name.replace(".", "_")))}
    properties = {**settings_in(given.property), **read_as}
    _only(properties, *_SHOWN, *_READ_AS, "key.separator", "headers.separator", "line.separator", "null.literal")
    for name in _READ_AS:
        kind_of(properties.get(name, "String"))
    client = {name: value for name, value in settings_file(given).items() if name in _CONSUMER}
    client |= _client_properties(given, *_CONSUMER)
    given.group = given.group or client.get("group.id") or None
    given.from_beginning |= client.get("auto.offset.reset") == "earliest"
    if given.group is not None and (given.partition is not None or given.offset != "latest"):
        fail("--group resumes from committed offsets, and cannot be combined with --partition or --offset", USAGE)
    place = _begin(given)
    committed = (given.isolation_level or client.get("isolation.level")) == "read_committed"

    shown = 0

    async def work(session: Session) -> None:
        nonlocal shown
        await open_topic(session, given.topic)
        if given.group is not None:
            found = GroupReader(session, given.group, given.topic, place, committed=committed).records()
        else:
            begin = await begins(session, given.topic, given.partition, place)
            found = Reader(session, begin, committed=committed).records(follow=True)
        async with aclosing(_until_quiet(found, given.timeout_ms)) as records:
            async for (_, partition), record in records:
                click.echo(line_of(partition, record, properties).encode("utf-8", "surrogateescape"), nl=False)
                shown += 1
                if shown == given.max_messages:
                    break

    with suppress(KeyboardInterrupt):
        run(target_of(given, client), work, once=True)
    click.echo(f"Processed a total of {shown} messages", err=True)


async def _until_quiet(records: Records, milliseconds: int | None) -> Records:
    """Yields records until none arrives within the timeout."""
    async with aclosing(records):
        while True:
            try:
                yield await asyncio.wait_for(anext(records), milliseconds and milliseconds / 1000)
            except TimeoutError, StopAsyncIteration:
                return


def line_of(partition: int, record: Record, properties: dict[str, str]) -> str:
    """The fields that were asked for, in Kafka's order: time, partition, offset, headers, key, value.

    Bytes that are not UTF-8 are lone surrogates.
    """
    null = properties.get("null.literal", "null")

    def told(data: Buffer | None, what: str = "") -> str:
        return null if data is None else text_of(data, kind_of(properties.get(f"{what}.deserializer", "String")))

    headers = properties.get("headers.separator", ",").join(f"{name}:{told(value)}" for name, value in record.headers)
    fields = {
        "print.timestamp": f"CreateTime:{record.timestamp}",
        "print.partition": f"Partition:{partition}",
        "print.offset": f"Offset:{record.offset}",
        "print.headers": headers or "NO_HEADERS",
        "print.key": told(record.key, "key"),
        "print.value": told(record.value, "value"),
    }
    wanted = {"print.value": "true", **properties}
    shown = [text for name, text in fields.items() if wanted.get(name, "").strip().lower() == "true"]
    return properties.get("key.separator", "\t").join(shown) + properties.get("line.separator", "\n")


def _client_properties(given: argparse.Namespace, *known: str) -> dict[str, str]:
    """Returns the known properties and those of the connection."""
    properties = settings_in(given.command_property)
    _only({name: value for name, value in properties.items() if not name.startswith(_CONNECTION)}, *known)
    return properties


def _begin(given: argparse.Namespace) -> StartPosition:
    if given.from_beginning or given.offset == "earliest":
        return StartPosition()
    if given.offset == "latest":
        return StartPosition(latest=True)
    if not given.offset.isdecimal() or given.partition is None:
        fail("--offset must be earliest, latest or a number, and a number requires --partition", USAGE)
    return StartPosition(offset=int(given.offset))


def _only(properties: dict[str, str], *known: str) -> None:
    strange = sorted(set(properties) - set(known))
    if strange:
        fail(f"--property {strange[0]} is unknown; available: {', '.join(known)}", USAGE)


_SEPARATORS: Final = {
    "key.separator": "\t",
    "headers.delimiter": "\t",
    "headers.separator": ",",
    "headers.key.separator": ":",
}
PROPERTIES: Final = ("parse.key", "parse.headers", "ignore.error", "null.marker", *_SEPARATORS)
_NUMBERS: Final = {"Long": ">q", "Integer": ">i", "Short": ">h", "Double": ">d", "Float": ">f"}
_TEXTS: Final = ("String", "ByteArray", "Bytes", "ByteBuffer", "UUID")


@dataclass(frozen=True, slots=True)
class MessageReader:
    """Reads a line as Kafka's `LineMessageReader` does: headers, key and value, by the same properties.

        h1:v1,h2:v2<tab>key<tab>value

    Headers and key are there if `parse.headers` and `parse.key` announce them. Bytes that are not UTF-8 stay as they
    are.
    """

    parse_key: bool
    parse_headers: bool
    ignore_error: bool
    null_marker: str | None
    key_separator: str
    headers_delimiter: str
    headers_separator: re.Pattern[str]
    headers_key_separator: str

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> MessageReader:
        """Builds a reader from the console producer's properties. Raises `LineError` if they conflict."""
        marks = {**_SEPARATORS, **{name: properties[name] for name in _SEPARATORS if name in properties}}
        null = properties.get("null.marker")
        for one, other in combinations([name for name in marks if name.startswith("headers.")], 2):
            if marks[one] == marks[other]:
                raise LineError(f"{one} and {other} may not be equal")
        for name, mark in marks.items():
            if mark in ("", null):
                raise LineError(f"{name} may not be {'empty' if not mark else 'equal to null.marker'}")
        try:
            pattern = re.compile(marks["headers.separator"])
        except re.error as problem:
            told = f"headers.separator={marks['headers.separator']} is not a valid regular expression: {problem}"
            raise LineError(told) from None

        def is_true(name: str) -> bool:
            return properties.get(name, "").strip().lower() == "true"

        return cls(
            is_true("parse.key"),
            is_true("parse.headers"),
            is_true("ignore.error"),
            null,
            marks["key.separator"],
            marks["headers.delimiter"],
            pattern,
            marks["headers.key.separator"],
        )

    def read(self, line: bytes) -> RecordLine:
        """Splits a line into headers, key and value. Raises `LineError`."""
        rest = line.decode("utf-8", "surrogateescape")
        headers = key = None
        if self.parse_headers:
            headers, rest = self._split(rest, self.headers_delimiter, "headers delimiter")
        if self.parse_key:
            key, rest = self._split(rest, self.key_separator, "key separator")
        told = () if headers in (None, self.null_marker) else tuple(map(self._header, self._pairs(headers or "")))
        return RecordLine(self._bytes(key), self._bytes(rest), told)

    def _split(self, text: str, mark: str, what: str) -> tuple[str | None, str]:
        first, found, rest = text.partition(mark)
        if found:
            return first, rest
        if self.ignore_error:
            return None, text
        raise LineError(f"no {what} found")

    def _pairs(self, headers: str) -> list[str]:
        """Splits like Java: drops empty items at the end, unless there is nothing else."""
        if not self.headers_separator.search(headers):
            return [headers]
        pairs = self.headers_separator.split(headers)
        while pairs and not pairs[-1]:
            pairs.pop()
        return pairs

    def _header(self, pair: str) -> Header:
        name, found, value = pair.partition(self.headers_key_separator)
        if not found and not self.ignore_error:
            raise LineError(f"no header key separator found in {pair!r}")
        if found and name == self.null_marker:
            raise LineError(f"a header's key is the null marker {name!r}, but header keys cannot be null")
        return name, self._bytes(value) if found else None

    def _bytes(self, text: str | None) -> bytes | None:
        return None if text is None or text == self.null_marker else text.encode("utf-8", "surrogateescape")


def kind_of(java_class: str) -> str:
    """Returns the kind of a deserializer, or exits if it is unknown."""
    kind = java_class.rpartition(".")[2].removesuffix("Deserializer")
    if kind not in (*_NUMBERS, *_TEXTS):
        fail(f"{java_class} is not supported; deserializers exist for {', '.join((*_TEXTS, *_NUMBERS))}", USAGE)
    return kind


def text_of(data: Buffer, kind: str) -> str:
    """Bytes that are not UTF-8 become lone surrogates, so that they can be printed as they are. Raises
    `ClusterRefusedError`."""
    if kind not in _NUMBERS:
        return bytes(data).decode(errors="surrogateescape")
    due = struct.calcsize(_NUMBERS[kind])
    if len(data) != due:
        raise ClusterRefusedError(
            f"{len(data)} bytes are not a valid {kind}, which needs {due}: check the deserializer", USAGE
        )
    return str(struct.unpack(_NUMBERS[kind], data)[0])


_ENABLED: Final = "auto.create.topics.enable"


async def open_topic(session: Session, name: str) -> None:
    """Asks for a topic as Kafka's clients do: a broker with `auto.create.topics.enable` creates it if there is none.
    Returns once the topic exists. Raises `ClusterRefusedError`.
    """
    may_come = False

    async def ask() -> None:
        nonlocal may_come
        request = MetadataRequest(topics=[MetadataRequestTopic(name=name)], allow_auto_topic_creation=True)
        (topic,) = (await session.ask(request, MetadataResponse)).topics
        if topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            must_succeed(name, topic)
            return
        may_come = may_come or await _creates_topics(session)
        if not may_come:
            told = (
                f"topic {name} does not exist, and the broker does not create it automatically ({_ENABLED}): create "
                "it with kafka-topics --create"
            )
            raise ClusterRefusedError(told, NOT_FOUND)
        raise ClusterRefusedError(
            f"automatic creation of topic {name} was requested, but the topic does not exist yet",
            NOT_FOUND,
            retriable=True,
        )

    await session.with_retries(ask)


async def _creates_topics(session: Session) -> bool:
    """Returns True if the broker auto-creates topics, or does not report it. The command then waits for the topic."""
    broker = next(iter(await session.brokers()), -1)
    try:
        return await setting_of(session, "broker", broker, _ENABLED) in (None, "true")
    except ClusterRefusedError:
        return True
