"""`sprawl-admin topic produce|consume`: records from standard input, and to standard output."""

from __future__ import annotations

import math
import sys
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import click

from sprawl.admin import completion
from sprawl.admin.command_line import bytes_of
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import LOCAL, Bootstrap, OutputOption, Timeout, show_rows, target
from sprawl.admin.output import CONTROL_ESCAPES
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import run
from sprawl.admin.standard_input import input_lines
from sprawl.admin.times import typed_ms
from sprawl.base.config.text_files import EncodingError
from sprawl.base.contract.records import ProducedRange
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.configs import topic_settings
from sprawl.operations.errors import PARTIAL, USAGE, ClusterRefusedError
from sprawl.operations.records.json_records import JsonRecords
from sprawl.operations.records.moved_keys import find_elsewhere, tombstone_for
from sprawl.operations.records.record_lines import (
    Content,
    InputFormat,
    LineError,
    LineFormat,
    RecordLine,
    RecordPerLine,
    RecordSource,
    read_keyed,
    read_value,
    records_in,
    write_line,
)
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.operations.records.record_schemas import RecordSchemas, contents_of_payloads, encoded
from sprawl.operations.records.record_writing import NoPartitionError, Writer, Written
from sprawl.operations.records.table_records import TableRecords
from sprawl.operations.records.topic_registry import schemas_of
from sprawl.records.reading.budget import ANY_SIZE
from sprawl.records.reading.connect_payloads import connect_payloads
from sprawl.records.reading.loaded_codecs import SchemaNeeded
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_fields import FieldsOfRecord
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.framing import Header, RecordPart, SchemaName
from sprawl.records.schemas.record_filter import FilterError, RecordFilter
from sprawl_protocol.compression import Codec
from sprawl_protocol.text import is_unicode

if TYPE_CHECKING:
    from sprawl.admin.session import Session
    from sprawl.base.contract.schemas import SchemaField
    from sprawl.operations.offsets import Partition
    from sprawl.records.schemas.settings import RegistrySettings
    from sprawl_protocol.records import Record

Topic = Annotated[str, Argument(complete=completion.topics)]
Format = Annotated[
    LineFormat,
    Option(
        "--format",
        "-f",
        help="Format of each line: `value` (the value only), `keyed` (key, separator and value) or `json` (an object).",
    ),
]
Separator = Annotated[
    str,
    Option(
        "--separator",
        help=(
            "Separator between key and value with `--format keyed` (default: tab). With `csv`, this option overrides "
            "the detected delimiter."
        ),
    ),
]
_PROBLEMS: Final = 5
"""Maximum number of decoding problems that `topic consume` reports separately. JSON output includes all of them."""
_CHECKED_KEYS: Final = 3
"""A producer with another partitioner disagrees about most keys, so checking a few is enough."""
_RETENTION: Final = ("retention.ms", "cleanup.policy", "message.timestamp.type")
_Condition = Callable[["Record", int, Mapping[RecordPart, Content]], bool]
"""A predicate over a record, its partition and its decoded content."""


def topic_produce(
    topic: Topic,
    value: Annotated[
        str | None,
        Option("--value", "-v", help="Value of a single record. Default: one record per line of standard input."),
    ] = None,
    tombstone: Annotated[
        bool, Option("--tombstone", help="Write a tombstone, so that compaction deletes `--key`.")
    ] = False,
    key: Annotated[str | None, Option("--key", "-k", help="Key for records without one.")] = None,
    headers: Annotated[
        list[str] | None, Option("--header", "-H", help="Set a value; may be repeated.", metavar="NAME=VALUE")
    ] = None,
    partition: Annotated[
        int | None, Option("--partition", help="Partition. Default: chosen by the key.", min=0)
    ] = None,
    any_partition: Annotated[
        bool,
        Option(
            "--any-partition",
            help="Ignore the partitions in the input, for example if the topic has a different partition count.",
        ),
    ] = False,
    shape: Annotated[
        InputFormat,
        Option(
            "--format",
            "-f",
            help="value: each line is a value; keyed: key, separator, value; json: an object on each line, or a list; "
            "csv: a table.",
        ),
    ] = InputFormat.VALUE,
    separator: Separator = "\t",
    compression: Annotated[
        str, Option("--compression", "-z", help="none, gzip, snappy, lz4 or zstd.", metavar="CODEC")
    ] = "none",
    count: Annotated[
        int | None,
        Option("--count", "-c", help="Write at most this many records, and leave the remaining input unread.", min=1),
    ] = None,
    value_schema: Annotated[
        str | None,
        Option(
            "--value-schema",
            "--schema-id",
            help=(
                "Encode JSON values with this schema: an ID, a subject, or `topic` for the latest schema of the "
                "topic's subject."
            ),
            metavar="SCHEMA[#MESSAGE]",
        ),
    ] = None,
    key_schema: Annotated[
        str | None,
        Option("--key-schema", "--schema-key-id", help="The schema for keys.", metavar="SCHEMA[#MESSAGE]"),
    ] = None,
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    output: OutputOption = None,
    timeout: Timeout = 10.0,
) -> None:
    """Produce records, with acks=all. Prints where they went.

    Example: `echo hello | sprawl-admin topic produce orders --key 17 --header source=shell`
    """
    if compression.upper() not in Codec.__members__:
        fail(f"{compression}: the codec must be none, gzip, snappy, lz4 or zstd.", USAGE)
    if tombstone and (key is None or value is not None):
        fail("A tombstone requires --key, and cannot have --value.", USAGE)
    if shape is InputFormat.KEYED and not separator:
        fail("--separator must not be empty.", USAGE)
    if shape is InputFormat.CSV and (len(separator) > 1 or separator in ('"', " ", "\r", "\n")):
        fail(f"--separator {separator!r}: the CSV delimiter must be a single character, such as ';'.", USAGE)
    defaults = _RecordDefaults(
        None if key is None else bytes_of(key), tuple(map(_header, headers or ())), partition, any_partition
    )
    registry_settings = registry_for(registry, bootstrap)
    single = RecordLine(None, None if value is None else bytes_of(value)) if tombstone or value is not None else None
    schema_names = {RecordPart.KEY: key_schema, RecordPart.VALUE: value_schema}
    tally = _ProducedRecords(topic, sys.maxsize if count is None else count)

    async def work(session: Session) -> None:
        chosen = {part: SchemaName.parse(name) for part, name in schema_names.items() if name}
        may_have_schemas = registry_settings is not None or shape in (InputFormat.JSON, InputFormat.CSV) or bool(chosen)
        schemas = await schemas_for(registry_settings, session, timeout) if may_have_schemas else None
        fields: Sequence[SchemaField] = ()
        if schemas is not None and shape is InputFormat.CSV:
            fields = await schemas.fields(topic, chosen.get(RecordPart.VALUE))
        batches = _input(single, _source(shape, separator, fields), defaults, tally)
        if may_have_schemas:
            batches = _with_retention_warning(session, topic, encoded(topic, batches, schemas, chosen))
        readable = await schemas_for(registry_settings, session, timeout) if tombstone else schemas
        batches = _minding_partitions(
            session, reader_of(topic, readable), batches, may_add=tombstone and partition is None
        )
        await _write_all(Writer(session, topic, Codec[compression.upper()]), batches, tally)

    try:
        run(target(bootstrap, timeout), work, once=True)
    except LineError as problem:
        fail(str(problem), USAGE)
    except EncodingError as problem:
        fail(f"standard input {problem}", USAGE)
    show_rows(tally.rows(), output)


@dataclass(frozen=True, slots=True)
class _RecordDefaults:
    """The parts of records that options give."""

    key: bytes | None
    headers: tuple[Header, ...]
    partition: int | None
    any_partition: bool
    """True if the partitions in the input are ignored."""

    def complete(self, line: RecordLine) -> RecordLine:
        contents = line.contents
        if contents and line.key is None:
            contents = {part: content for part, content in contents.items() if part is RecordPart.VALUE}
        return RecordLine(
            self.key if line.key is None else line.key,
            line.value,
            line.headers + self.headers,
            self.partition if line.partition is None or self.any_partition else line.partition,
            line.timestamp,
            contents,
        )


class _ProducedRecords:
    """Counts the written records of each partition, and those that may still follow."""

    def __init__(self, topic: str, maximum: int) -> None:
        self.left = maximum
        self._topic = topic
        self._rows: dict[int, ProducedRange] = {}

    def add(self, written: Written) -> None:
        first = ProducedRange(self._topic, written.partition, written.offset)
        row = self._rows.setdefault(written.partition, first)
        row.last = written.offset + len(written.places) - 1
        row.records += len(written.places)
        self.left -= len(written.places)

    @property
    def count(self) -> int:
        return sum(row.records for row in self._rows.values())

    def rows(self) -> list[ProducedRange]:
        return [self._rows[partition] for partition in sorted(self._rows)]


async def _input(
    single: RecordLine | None, source: RecordSource, defaults: _RecordDefaults, tally: _ProducedRecords
) -> AsyncGenerator[list[RecordLine]]:
    """Yields the record that the options give, or else those of standard input."""
    if single is not None:
        yield [defaults.complete(single)]
        return
    async with aclosing(input_lines(lambda: tally.left)) as lines:
        async for records in records_in(lines, source):
            yield list(map(defaults.complete, records))


async def _with_retention_warning(
    session: Session, topic: str, batches: AsyncGenerator[list[RecordLine]]
) -> AsyncGenerator[list[RecordLine]]:
    """Warns once if the input has times that are older than the topic's retention."""
    settings: Mapping[str, str] | None = None
    has_warned = False
    async with aclosing(batches):
        async for batch in batches:
            times = [line.timestamp for line in batch if line.timestamp is not None and line.timestamp >= 0]
            if times and not has_warned:
                if settings is None:
                    settings = (await topic_settings(session, [topic], _RETENTION)).get(topic, {})
                if _is_expired(session.now_ms() - min(times), settings):
                    has_warned = True
                    _warn(
                        f"records are older than retention.ms of {topic}, so the broker may delete them within "
                        f"minutes. To keep them: sprawl-admin config alter topic {topic} --set retention.ms=-1"
                    )
            yield batch


def reader_of(topic: str, schemas: RecordSchemas | None) -> RecordReader:
    return RecordReader(topic, mask=None, quota=None, largest=ANY_SIZE) if schemas is None else schemas.reader(topic)


async def _minding_partitions(
    session: Session, reader: RecordReader, batches: AsyncGenerator[list[RecordLine]], *, may_add: bool
) -> AsyncGenerator[list[RecordLine]]:
    """Warns if one of the first keys exists in other partitions. With `may_add`, a single tombstone also goes there."""
    checks_left = _CHECKED_KEYS
    async with aclosing(batches):
        async for batch in batches:
            for line in [line for line in batch if line.key is not None][:checks_left]:
                checks_left -= 1
                elsewhere = await find_elsewhere(session, reader, line, is_thorough=may_add)
                if may_add:
                    others = [tombstone_for(form, line.headers) for form in elsewhere.forms]
                    batch[:] = others if elsewhere.is_only_there else [line, *others]
                if warning := elsewhere.warning(has_tombstones=may_add):
                    _warn(warning)
                    checks_left = 0
                    break
            yield batch


def _is_expired(age_ms: int, settings: Mapping[str, str]) -> bool:
    keeps_times = settings.get("message.timestamp.type") == "CreateTime"
    deletes = "delete" in settings.get("cleanup.policy", "")
    return keeps_times and deletes and 0 <= int(settings.get("retention.ms") or -1) < age_ms


async def _write_all(writer: Writer, batches: AsyncGenerator[list[RecordLine]], tally: _ProducedRecords) -> None:
    async with aclosing(batches):
        async for batch in batches:
            for written in await _written(writer, batch[: tally.left], tally.count):
                tally.add(written)
            if not tally.left:
                return


def topic_consume(
    topic: Topic,
    partition: Annotated[int | None, Option("--partition", help="Only this partition. Default: all.", min=0)] = None,
    begin: Annotated[
        str,
        Option("--from", help="earliest, latest, an offset, or a time (local, or UTC with a Z).", metavar="POSITION"),
    ] = "earliest",
    tail: Annotated[int | None, Option("--tail", help="Number of latest records per partition.", min=0)] = None,
    count: Annotated[int | None, Option("--count", "-c", help="Maximum number of events to print.", min=1)] = None,
    follow: Annotated[
        bool, Option("--follow", "-F", help="Keep running and wait for new records. Implied by `--from latest`.")
    ] = False,
    uncommitted: Annotated[
        bool, Option("--uncommitted", help="Include records of open and aborted transactions.")
    ] = False,
    shape: Format = LineFormat.VALUE,
    separator: Separator = "\t",
    condition: Annotated[
        str | None,
        Option(
            "--filter",
            help="Only records that match this expression, such as 'value.customer == \"ada\"'.",
            metavar="CONDITION",
        ),
    ] = None,
    words: Annotated[
        list[str] | None,
        Option(
            "--contains",
            help="Only records with this text in the key, value or headers; `!TEXT` excludes. May be repeated.",
            metavar="TEXT",
        ),
    ] = None,
    registry: RegistryOption = None,
    raw: Annotated[bool, Option("--raw", help="Show records without decoding them by schema.")] = False,
    bootstrap: Bootstrap = LOCAL,
    timeout: Timeout = 10.0,
) -> None:
    """Print records in time order, up to the current end of the log. No group is involved; nothing is committed.

    Example: `sprawl-admin topic consume orders --from 2026-01-31T12:00:00 --format json --count 10`
    """
    if tail is not None and begin != "earliest":
        fail("--from and --tail cannot be combined.", USAGE)
    place = _begin(begin, tail)
    follow = follow or place.latest
    fits = None if condition is None else _fitting(condition)
    settings = None if raw else registry_for(registry, bootstrap)

    async def work(session: Session) -> None:
        reader = Reader(session, await begins(session, topic, partition, place), committed=not uncommitted)
        schemas = None if raw else await schemas_for(settings, session, timeout)
        printer = _RecordPrinter(topic, schemas, words or (), fits, shape, separator, raw=raw, count=count)
        async with aclosing(reader.runs_by_time(follow=follow)) as runs:
            async for records in runs:
                await printer.print_all(records)
                if not printer.left:
                    return
        for (name, number), offsets in sorted(reader.held_back.items()):
            _warn(f"{name}-{number}: {offsets:,} offsets after an open transaction are not shown; use --uncommitted")

    try:
        run(target(bootstrap, timeout), work, once=True)
    except KeyboardInterrupt:
        raise CommandExit(0 if follow else 1) from None


class _RecordPrinter:
    """Searches, decodes, filters and prints the records of `topic consume`."""

    def __init__(
        self,
        topic: str,
        schemas: RecordSchemas | None,
        words: Sequence[str],
        fits: _Condition | None,
        shape: LineFormat,
        separator: str,
        *,
        raw: bool,
        count: int | None,
    ) -> None:
        self.left = sys.maxsize if count is None else count
        self._topic = topic
        self._schemas = schemas
        self._words = words
        self._fits = fits
        self._shape = shape
        self._separator = separator
        self._escapes = _terminal_escapes(shape) if sys.stdout.isatty() else None
        self._shows_payloads = sys.stdout.isatty() and not raw and shape is not LineFormat.JSON
        self._reported: set[str] = set()

    async def print_all(self, records: Iterable[tuple[Partition, Record]]) -> None:
        """Prints up to `left` records, and flushes them before any wait. Each call retries failed schema lookups."""
        schemas = self._schemas
        reader = reader_of(self._topic, None) if schemas is None else schemas.reader(self._topic, math.inf)
        matcher = RecordMatcher(reader.codecs, words=self._words) if self._words else None
        try:
            for (_, partition), record in records:
                try:
                    self._print(reader, matcher, partition, record)
                except SchemaNeeded:
                    sys.stdout.flush()
                    await reader.run(partial(self._print, reader, matcher, partition, record), is_short=True)
                if not self.left:
                    return
        finally:
            sys.stdout.flush()

    def _print(self, reader: RecordReader, matcher: RecordMatcher | None, partition: int, record: Record) -> None:
        """Raises `SchemaNeeded` before it prints the record."""
        if matcher is not None and matcher.match(record) is None:
            return
        decoded = {} if self._schemas is None else self._schemas.contents_in(reader, record)
        if self._fits is not None and not self._fits(record, partition, decoded):
            return
        if self._shows_payloads:
            decoded |= contents_of_payloads(connect_payloads(record, reader.codecs))
        line = write_line(self._topic, partition, record, self._shape, self._separator, decoded)
        sys.stdout.write(f"{line if self._escapes is None else line.translate(self._escapes)}\n")
        self.left -= 1
        for part, content in decoded.items():
            if content.problem:
                _tell(self._reported, f"{self._topic}-{partition}@{record.offset}", part, content.problem)


def _terminal_escapes(shape: LineFormat) -> Mapping[int, str]:
    """Returns escapes for the control characters that a terminal would execute. Pipes get records unchanged."""
    if shape is LineFormat.JSON:
        return {code: f"\\u{code:04x}" for code in CONTROL_ESCAPES}
    return {code: escape for code, escape in CONTROL_ESCAPES.items() if chr(code) not in "\t\n"}


async def _written(writer: Writer, lines: list[RecordLine], written_before: int) -> list[Written]:
    """Adds to an error which part of the input was already written, and must not be sent again."""
    try:
        return await writer.write(lines)
    except ClusterRefusedError as problem:
        message = str(problem)
        if isinstance(problem, NoPartitionError):
            message += ". Use --any-partition to ignore the partitions in the input"
        if written_before:
            message += f". The input was written up to record {written_before}"
        exit_code = PARTIAL if written_before else problem.exit_code
        raise ClusterRefusedError(message, exit_code, code=problem.code, reason=problem.reason) from None


def _warn(text: str) -> None:
    sys.stdout.flush()  # both streams may go to one file
    click.echo(f"warning: {text}", err=True)


def _source(shape: InputFormat, separator: str, fields: Sequence[SchemaField]) -> RecordSource:
    if shape is InputFormat.JSON:
        return JsonRecords(_warn)
    if shape is InputFormat.CSV:
        return TableRecords(_warn, fields, "" if separator == "\t" else separator)  # detection prefers a tab if it fits
    return RecordPerLine(
        read_value if shape is InputFormat.VALUE else lambda line: read_keyed(line, bytes_of(separator))
    )


def _fitting(condition: str) -> _Condition:
    try:
        wanted = RecordFilter.parse(condition)
    except FilterError as problem:
        fail(f"--filter: {problem}.", USAGE)

    reported: set[str] = set()

    def fits(record: Record, partition: int, contents: Mapping[RecordPart, Content]) -> bool:
        decoded = {str(part): content.json for part, content in contents.items() if content.schema}
        fields = FieldsOfRecord(record, partition, decoded)
        is_wanted = wanted.matches(fields)
        if not is_wanted:
            problems = {**fields.problems, **{part: content.problem for part, content in contents.items()}}
            for part, problem in problems.items():
                if problem and problem not in reported and len(reported) < _PROBLEMS:
                    reported.add(problem)
                    _warn(f"--filter cannot decode the {part} at {partition}@{record.offset}: {problem}")
        return is_wanted

    return fits


async def schemas_for(settings: RegistrySettings | None, session: Session, timeout: float) -> RecordSchemas | None:
    """Uses the cluster's own schemas if no registry is named. Returns None if there are none."""
    if settings is None:
        return await schemas_of(session, RealRuntime(), timeout)

    return RecordSchemas(settings, RealRuntime(), timeout, named=True)


def _tell(reported: set[str], record: str, part: RecordPart, problem: str) -> None:
    """Reports each reason for not decoding records once."""
    if problem in reported or len(reported) > _PROBLEMS:
        return
    reported.add(problem)
    more = "; further reasons are not listed" if len(reported) > _PROBLEMS else ""
    sys.stdout.flush()
    click.echo(f"{record}: the {part} is shown undecoded: {problem}{more}", err=True)


def _begin(text: str, tail: int | None) -> StartPosition:
    if tail is not None:
        return StartPosition(tail=tail)
    if text in ("earliest", "beginning", "start", "latest", "end"):  # also the words of kcat and rpk
        return StartPosition(latest=text in ("latest", "end"))
    if text.startswith("-") and text[1:].isdecimal():
        return StartPosition(tail=int(text[1:]))
    if text.isdecimal():
        return StartPosition(offset=int(text))
    try:
        return StartPosition(timestamp=typed_ms(text))
    except ValueError:
        fail(f"--from {text}: use earliest, latest, an offset, or a time such as 2026-01-31T12:00:00.", USAGE)


def _header(text: str) -> Header:
    name, has_value, value = text.partition("=")
    if not has_value or not name:
        fail(f"{text}: expected a header as NAME=VALUE, such as source=shell.", USAGE)
    if not is_unicode(name):
        fail(f"{bytes_of(name)!r}: a header's name is not UTF-8.", USAGE)
    return name, bytes_of(value)


app: Final = CommandSet()
app.command("produce")(topic_produce)
app.command("consume")(topic_consume)
