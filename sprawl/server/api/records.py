"""Produces and consumes records over HTTP, and lists the cluster's events.

Keys, values and headers are JSON strings if their bytes are UTF-8, else `{"base64": "..."}`, and null if missing.
Consumed records can be produced again unchanged. A value may also be given as `{"json": ...}`, or as JSON text with the
schema that encodes it: `{"schema": "7", "text": "..."}`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated, Final

from msgspec import UNSET, to_builtins

from sprawl.base.contract.deliveries import ChosenLetters, RedriveProgress, ReturnedLetter
from sprawl.base.contract.fields import INT64, Spec, or_none
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.records import (
    MAX_RECORDS,
    JsonBySchema,
    NewContent,
    PlainJson,
    PostedRecord,
    PostedRecords,
    RecordPage,
    RecordPosition,
    ShownHeader,
)
from sprawl.base.runtime.cooperative import InThread, without_thread
from sprawl.base.security.access import Operation, Resource, ResourceType
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.http.declarations import ApiCall, EncodedAnswer, HttpRoutes, LongRunning, PathNumber, route
from sprawl.operations.http.decoded_records import shown_record
from sprawl.operations.http.problems import Problem, problem_of
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.records.dead_letters import Letter, LetterSource
from sprawl.operations.records.record_lines import Content, RecordLine
from sprawl.operations.records.record_reading import refusal_for
from sprawl.operations.records.record_writing import Writer
from sprawl.operations.records.redrives import Redrive
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.reader import RecordReader
from sprawl.records.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.records.schemas.exact_json import COMPACT, bytes_of_json, read_json, write_json
from sprawl.records.schemas.framing import PARTS
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record
from sprawl_protocol.text import check_text

PAGE_BYTES: Final = 1024 * 1024
"""Decompressed bytes of the records in a response; the record that exceeds them begins the next response."""
QUOTA_SECONDS: Final = 1.0
"""Longest wait for the caller's quota, after which a read gets status 429."""
_SHORT_BODY_BYTES: Final = 16 * 1024
_SHORT_RECORDS: Final = 16
"""Limits of a request whose records cost less on the event loop than the switch to a thread."""
_MAX_COUNTED_LETTERS: Final = 5000
"""Limits the work of a count, which the console repeats for each share group."""
_REDRIVE_BYTES: Final = 64 * 1024 * 1024
_ENDS: Final = {"earliest": EARLIEST, "latest": LATEST}

_OFFSET: Final = Spec(pattern="^(earliest|latest|[0-9]{1,19})$")
_ESCAPED_BYTE: Final = re.compile(r"[\udc80-\udcff]")


class RecordRoutes(HttpRoutes):
    @route("POST", "/v1/topics/{topic}/records", problems=(404, 413, 422))
    async def produce(self, call: ApiCall, topic: str, body: PostedRecords) -> list[RecordPosition]:
        """Append records. Returns once all in-sync replicas have them."""
        leaders = self._cluster.leaders(call.caller, topic)
        await self._check_schemas(call, topic, body.records)
        is_short = int(call.headers.get("content-length", _SHORT_BODY_BYTES)) < _SHORT_BODY_BYTES
        is_short = is_short and "transfer-encoding" not in call.headers and len(body.records) <= _SHORT_RECORDS
        in_thread: InThread = without_thread if is_short else self._cluster.runtime.in_thread
        lines = await in_thread(
            lambda: [_line(record, f"the body.records[{at}]") for at, record in enumerate(body.records)]
        )
        if any(line.contents for line in lines):
            lines = await self._encoded(topic, lines)
        if body.validate_only:
            resource = Resource(ResourceType.TOPIC, topic)
            if not self._cluster.authorizer.authorize(call.caller, Operation.WRITE, resource, quiet=True):
                message = f"{call.caller.principal} is not authorized to write to {topic}"
                raise Problem(403, message, "TOPIC_AUTHORIZATION_FAILED")
            return []
        writer = Writer(self._cluster.of(call.caller), topic, Codec.NONE, leaders, in_thread)
        placed = {
            place: RecordPosition(written.partition, offset)
            for written in await writer.write(lines)
            for offset, place in enumerate(written.places, written.offset)
        }
        return [placed[at] for at in sorted(placed)]

    async def _encoded(self, topic: str, lines: Sequence[RecordLine]) -> list[RecordLine]:
        """Encodes parts that name a schema. Raises `Problem`."""
        done: list[RecordLine] = []
        try:
            await self._cluster.readers.schemas.encode_into(done, topic, lines, {})
        except SchemaError as problem:
            position = f"the body.records[{len(done)}]"
            if isinstance(problem, RegistryError) and not isinstance(problem, UnknownSchema):
                raise Problem(503, f"{position}: {problem}", Retry_After="1") from None
            raise Problem(422, f"{position}: {problem}") from None
        return done

    async def _check_schemas(self, call: ApiCall, topic: str, records: Sequence[PostedRecord]) -> None:
        """Checks that the caller may see every schema that the records refer to. Raises `Problem`."""
        parts = (part for record in records for part in zip(PARTS, (record.key, record.value), strict=True))
        named = ((part, content.schema) for part, content in parts if isinstance(content, JsonBySchema))
        for part, schema in dict.fromkeys(named):
            try:
                is_admitted = await self._cluster.readers.admits(call.caller, schema, TopicPart(topic, part))
            except RegistryError as problem:
                raise Problem(503, str(problem), Retry_After="1") from None
            if not is_admitted:
                message = f"{call.caller.principal} is not authorized to describe any subject with schema {schema}"
                raise Problem(403, message, "TOPIC_AUTHORIZATION_FAILED")

    @route(
        "GET",
        "/v1/topics/{topic}/partitions/{partition}/records",
        problems=(404, 413, 416, 429),
        long=LongRunning(WorkKind.CONSUME),
    )
    async def consume(
        self,
        call: ApiCall,
        topic: str,
        partition: PathNumber,
        offset: Annotated[str, "First offset: a number, `earliest` or `latest`.", _OFFSET] = "earliest",
        limit: Annotated[int, "Maximum number of records per response.", Spec(1, MAX_RECORDS)] = 100,
        wait_ms: Annotated[int, "Maximum time to wait for the first record.", Spec(0, 30_000)] = 0,
    ) -> EncodedAnswer[RecordPage]:
        """Read records from an offset, without a consumer group."""
        leaders = self._cluster.leaders(call.caller, topic)
        part = topic, partition
        if part not in leaders:
            raise Problem(404, f"topic {topic!r} has no partition {partition}", "UNKNOWN_TOPIC_OR_PARTITION")
        if offset in _ENDS:
            offsets = await self._cluster.offsets(call.caller, {part: leaders[part]}, _ENDS[offset])
            if partition not in offsets:
                raise Problem(503, f"{topic}-{partition}: the leader does not respond", Retry_After="1")
            first = offsets[partition]
        else:
            first = min(int(offset), INT64)
        readers = self._cluster.readers
        quota = readers.quota(call.caller, max(QUOTA_SECONDS, wait_ms / 1000))
        reader = readers.of(call.caller, topic, quota)
        data = await read_partition(self._cluster.of(call.caller), reader, partition, leaders[part], first, wait_ms)
        records, following = await _page(reader, partition, reader.batches(data, first), limit)
        quota.charge_answer(sum(map(size_of, records)))
        return await reader.run(
            lambda: EncodedAnswer.of(RecordPage(list(map(shown_record, records)), following, data.high_watermark))
        )

    @route("POST", "/v1/topics/{topic}/redrive", problems=(404, 409, 413, 429), long=LongRunning(WorkKind.SEARCH))
    async def redrive_letters(self, call: ApiCall, topic: str, body: ChosenLetters) -> list[ReturnedLetter]:
        """Write dead letters to their original topics, unless they were already redriven. The letters stay."""
        _, rows = await self._redrive(call, topic, body, execute=True)
        return rows

    @route("POST", "/v1/topics/{topic}/redrive-plan", problems=(404, 409, 413, 429), long=LongRunning(WorkKind.SEARCH))
    async def plan_letters(self, call: ApiCall, topic: str, body: ChosenLetters) -> ActionPlan:
        """What redriving these dead letters would do. Changes nothing."""
        redrive, rows = await self._redrive(call, topic, body, execute=False)
        return await redrive.plan(rows, is_complete=body.letters is not UNSET or len(rows) < MAX_RECORDS)

    @route("GET", "/v1/topics/{topic}/redrive", problems=(404, 409, 413, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_redrive_progress(
        self, call: ApiCall, topic: str, group: Annotated[str, "Counts the dead letters of this group."] = ""
    ) -> RedriveProgress:
        """Which dead letters were redriven, and how many of a group were not."""
        redrive, new_source = self._new_redrive(call, topic, again=False)
        await redrive.begin(execute=False)
        progress = RedriveProgress(redrive.redriven())
        if group:
            progress.pending = read = 0
            async for page in redrive.pending(new_source):
                if read >= _MAX_COUNTED_LETTERS:
                    progress.has_more = True
                    break
                read += len(page)
                progress.pending += sum(letter.who == group for letter in page)
        return progress

    def _new_redrive(self, call: ApiCall, topic: str, *, again: bool) -> tuple[Redrive, Callable[[], LetterSource]]:
        cluster = self._cluster.of(call.caller)
        in_thread = partial(self._cluster.budget.in_thread, call.caller)
        quota = self._cluster.readers.quota(call.caller, QUOTA_SECONDS)
        reader_of = partial(RecordReader, mask=None, quota=quota, in_thread=in_thread)
        new_source = partial(LetterSource, cluster, reader_of, _REDRIVE_BYTES)
        return Redrive(cluster, topic, again=again, in_thread=in_thread), new_source

    async def _redrive(
        self, call: ApiCall, topic: str, body: ChosenLetters, *, execute: bool
    ) -> tuple[Redrive, list[ReturnedLetter]]:
        """Returns rows without the letters' reasons, which may quote masked fields."""
        if body.again if body.letters is UNSET else body.group:
            raise Problem(400, "`again` requires `letters`, and `group` cannot be combined with `letters`")
        redrive, new_source = self._new_redrive(call, topic, again=body.again)

        async def handle(source: LetterSource, letters: Sequence[Letter]) -> list[ReturnedLetter]:
            returns = await redrive.returns(source, letters)
            if execute:
                await redrive.send(returns)
            return [planned.row(with_reason=False) for planned in returns]

        if body.letters is not UNSET:
            source = new_source()
            places = dict.fromkeys((letter.partition, letter.offset) for letter in body.letters)
            letters = await source.letters_at(topic, list(places))
            await redrive.begin(execute=execute)
            return redrive, await handle(source, letters)

        await redrive.begin(execute=execute)
        rows: list[ReturnedLetter] = []
        async for page in redrive.pending(new_source, group=body.group):
            is_full = len(rows) >= MAX_RECORDS
            rows += [row for row in await handle(new_source(), page) if not (is_full and row.problem)]
            if len(rows) >= MAX_RECORDS and not all(row.problem for row in rows):
                break
        return redrive, rows


async def read_partition(
    cluster: ClusterQueries,
    reader: RecordReader,
    partition: int,
    leader: int,
    offset: int,
    wait_ms: int = 0,
    *,
    max_bytes: int = PAGE_BYTES,
) -> PartitionData:
    """Returns whole batches with committed records. The first one may begin before `offset`. Raises `Problem`,
    `ClusterRefusedError`, `QuotaUsedUp`."""
    name = f"{reader.topic}-{partition}"
    if leader < 0:
        raise problem_of(ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{name} currently has no leader"))
    data = await reader.fetch(cluster, partition, leader, offset, wait_ms=wait_ms, max_bytes=max_bytes)
    if code := ErrorCode(data.error_code):
        raise problem_of(ApiError(code, f"{name} at offset {offset}: {code.name}"))
    return data


async def _page(reader: RecordReader, partition: int, batches: StoredBatches, limit: int) -> tuple[list[Record], int]:
    """Returns the records before the first one that cannot be read, and the next offset. That record is an error,
    because a loop over `next_offset` would not notice a gap. Raises `Problem`, `ClusterRefusedError`."""
    try:
        page = await reader.page(batches, PAGE_BYTES, limit)
    except ProtocolError as problem:
        raise Problem(500, f"record batch at offset {batches.start} cannot be read: {problem}") from problem
    records: list[Record] = []
    for record in page:
        if isinstance(record, LeftOut):
            if not records:
                raise refusal_for(f"{reader.topic}-{partition}@{record.offset}", record)
            break
        records.append(record)
    return records, records[-1].offset + 1 if records else batches.next_offset


def _line(record: PostedRecord, position: str) -> RecordLine:
    """Converts a record to bytes, except for the parts that name a schema. Raises `Problem`."""
    parts = zip(PARTS, (record.key, record.value), strict=True)
    contents = {part: _content(new, f"{position}.{part}") for part, new in parts if isinstance(new, JsonBySchema)}
    key = _bytes(record.key, f"{position}.key")
    value = _bytes(record.value, f"{position}.value")
    headers = tuple(_header(header, f"{position}.headers[{at}]") for at, header in enumerate(record.headers))
    return RecordLine(key, value, headers, or_none(record.partition), or_none(record.timestamp), contents)


def _header(header: ShownHeader, position: str) -> tuple[str, bytes | None]:
    """In a name, U+DC80 to U+DCFF stand for bytes that are not UTF-8, as they do in responses."""
    check_text(_ESCAPED_BYTE.sub("?", header.name), f"{position}.name", max_bytes=None)
    return header.name, _bytes(header.value, f"{position}.value")


def _content(content: JsonBySchema, position: str) -> Content:
    try:
        return Content(read_json(content.text), content.schema)
    except (ValueError, RecursionError) as problem:
        raise Problem(422, f"{position} is invalid JSON: {problem}") from None


def _bytes(content: NewContent, position: str) -> bytes | None:
    if content is None or isinstance(content, JsonBySchema):
        return None
    try:
        if isinstance(content, PlainJson):
            plain = write_json(content.json, COMPACT, allow_nan=False)
            return plain.encode(errors="backslashreplace")  # half a surrogate pair can only be written as an escape
        return bytes_of_json(to_builtins(content))
    except UnicodeEncodeError:
        reason = "contains an unpaired surrogate, which is not valid Unicode"
    except RecursionError:
        reason = "is nested too deeply"
    except ValueError as problem:
        is_json = isinstance(content, PlainJson)
        reason = "contains NaN or infinity, which JSON does not support" if is_json else f"is {problem}"
    raise Problem(400, f"{position} {reason}")
