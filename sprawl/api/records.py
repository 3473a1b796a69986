"""Produces and consumes records over HTTP, and lists the cluster's events.

Keys, values and headers are JSON strings if their bytes are UTF-8, else `{"base64": "..."}`, and null if missing.
Consumed records can be produced again unchanged. A value may also be given as `{"json": ...}`, or as JSON text with the
schema that encodes it: `{"schema": "7", "text": "..."}`.
"""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from sprawl.api.declarations import ApiCall, EncodedAnswer, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem, problem_of
from sprawl.api.shapes import INT32, INT64, array, boolean, integer, nullable, obj, text
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.dead_letters import LetterSource, plan_redrive, redrive
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.record_lines import Content, RecordLine
from sprawl.operations.record_reading import refusal_for
from sprawl.operations.record_writing import Writer
from sprawl.reading.batches import StoredBatches
from sprawl.reading.budget import size_of
from sprawl.reading.left_out import LeftOut
from sprawl.reading.reader import RecordReader
from sprawl.schemas.errors import RegistryError, SchemaError
from sprawl.schemas.exact_json import COMPACT, bytes_of_json, bytes_to_json, exact_number, write_json
from sprawl.schemas.framing import RecordPart
from sprawl.schemas.topic_subjects import TopicPart
from sprawl.security.access import Operation, topic
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record

MOST_RECORDS: Final = 1000
PAGE_BYTES: Final = 1024 * 1024
"""Decompressed bytes of the records in a response; the record that exceeds them begins the next response."""
QUOTA_SECONDS: Final = 1.0
"""Longest wait for the caller's quota, after which a read gets status 429."""
_REDRIVE_BYTES: Final = 64 * 1024 * 1024
_ENDS: Final = {"earliest": EARLIEST, "latest": LATEST}

_BASE64 = {**obj({"base64": text()}), "title": 'an object {"base64": ...}'}
_JSON = {**obj({"json": {}}), "title": 'an object {"json": ...}'}
_NULL = {"type": "null", "title": "null"}
_TEXT = {"type": "string", "title": "a string"}
BYTES = {"oneOf": [_TEXT, _BASE64, _NULL], "description": "UTF-8 as a string, other bytes in base64."}
_BY_SCHEMA = {
    **obj(
        {"schema": text("Id, GUID or subject; a Protobuf message may follow `#`.", minLength=1), "text": text("JSON.")}
    ),
    "title": 'an object {"schema": ..., "text": ...}',
}
GIVEN = {
    "oneOf": [_TEXT, _BASE64, _JSON, _BY_SCHEMA, _NULL],
    "description": "UTF-8 as a string, bytes in base64, JSON, or JSON as text that a schema of the registry encodes.",
}
HEADER = obj({"name": text(), "value": BYTES})
NEW_RECORD = obj(
    {"value": GIVEN},
    {
        "key": GIVEN,
        "headers": array(HEADER),
        "partition": integer(
            "Default: by the hash of the key, or any partition without a key.", minimum=0, maximum=INT32
        ),
        "timestamp": integer("Milliseconds since the epoch; default: now.", minimum=0, maximum=INT64),
    },
)
PLACED = obj({"partition": integer(), "offset": integer()})
RECORD = obj(
    {
        "offset": integer(),
        "timestamp": integer("Milliseconds since the epoch; -1: none."),
        "key": BYTES,
        "value": BYTES,
        "headers": array(HEADER),
    }
)
READ = obj(
    {
        "records": array(RECORD),
        "next_offset": integer("Offset for the next request."),
        "end_offset": integer("End of the committed records."),
    }
)
_LETTER = obj({"partition": integer(minimum=0, maximum=INT32), "offset": integer(minimum=0, maximum=INT64)})
RETURNED = obj(
    {
        "id": text("The dead letter: TOPIC-PARTITION@OFFSET."),
        "from": text("The original record, likewise."),
        "into": nullable("string", "Topic of the original."),
        "problem": nullable("string", "Reason why it was not sent back; null: it was."),
    }
)
_LIMIT = Parameter("limit", integer(minimum=1, maximum=MOST_RECORDS), "Most records per response.", 100)
_OFFSET = Parameter(
    "offset",
    {"type": "string", "pattern": "^(earliest|latest|[0-9]{1,19})$"},
    "First offset: a number, `earliest` or `latest`.",
    "earliest",
)
_WAIT = Parameter("wait_ms", integer(minimum=0, maximum=30_000), "Longest wait for the first record.", 0)


class RecordRoutes(HttpRoutes):
    @route(
        "POST",
        "/v1/topics/{topic}/records",
        array(PLACED),
        body=obj(
            {"records": array(NEW_RECORD, minItems=1, maxItems=MOST_RECORDS)},
            {"validate_only": boolean("Only check the records, append none.")},
        ),
        problems=(404, 413, 422),
    )
    async def produce(self, call: ApiCall) -> list[dict[str, int]]:
        """Append records. Returns once all in-sync replicas have them."""
        name = call.path["topic"]
        leaders = self._cluster.leaders(call.caller, name)
        await self._check_schemas(call)
        records = call.body["records"]
        lines = await self._cluster.runtime.in_thread(
            lambda: [_line(record, f"the body.records[{at}]") for at, record in enumerate(records)]
        )
        for at, line in enumerate(lines):
            if line.contents:
                lines[at] = await self._encoded(name, line, f"the body.records[{at}]")
        if call.body.get("validate_only", False):
            if not self._cluster.authorizer.authorize(call.caller, Operation.WRITE, topic(name), quiet=True):
                message = f"{call.caller.principal} may not write to {name}"
                raise Problem(403, message, "TOPIC_AUTHORIZATION_FAILED")
            return []
        writer = Writer(self._cluster.of(call.caller), name, Codec.NONE, leaders, self._cluster.runtime.in_thread)
        placed = {
            place: {"partition": written.partition, "offset": offset}
            for written in await writer.write(lines)
            for offset, place in enumerate(written.places, written.offset)
        }
        return [placed[at] for at in sorted(placed)]

    async def _encoded(self, topic: str, line: RecordLine, position: str) -> RecordLine:
        """Encodes parts that name a schema. Raises `Problem`."""
        try:
            return await self._cluster.readers.schemas.encode(topic, line, {})
        except RegistryError as problem:
            raise Problem(503, f"{position}: {problem}", Retry_After="1") from None
        except SchemaError as problem:
            raise Problem(422, f"{position}: {problem}") from None

    async def _check_schemas(self, call: ApiCall) -> None:
        """Raises `Problem` if the caller may not see a schema that a record names."""
        parts = ((part, record.get(part)) for record in call.body["records"] for part in RecordPart)
        for part, schema in dict.fromkeys(
            (part, content["schema"]) for part, content in parts if names_schema(content)
        ):
            try:
                is_admitted = await self._cluster.readers.admits(
                    call.caller, schema, TopicPart(call.path["topic"], part)
                )
            except RegistryError as problem:
                raise Problem(503, str(problem), Retry_After="1") from None
            if not is_admitted:
                message = f"{call.caller.principal} may not describe a subject that has schema {schema}"
                raise Problem(403, message, "TOPIC_AUTHORIZATION_FAILED")

    @route(
        "GET",
        "/v1/topics/{topic}/partitions/{partition}/records",
        READ,
        query=(_OFFSET, _LIMIT, _WAIT),
        problems=(404, 413, 416, 429),
    )
    async def consume(self, call: ApiCall) -> EncodedAnswer[Any]:
        """Read records from an offset, without a consumer group."""
        topic, partition = call.path["topic"], call.path["partition"]
        leaders, part, begin = self._cluster.leaders(call.caller, topic), (topic, partition), call.query["offset"]
        if part not in leaders:
            raise Problem(404, f"topic {topic!r} has no partition {partition}", "UNKNOWN_TOPIC_OR_PARTITION")
        if begin in _ENDS:
            offsets = await self._cluster.offsets(call.caller, {part: leaders[part]}, _ENDS[begin])
            if partition not in offsets:
                raise Problem(503, f"{topic}-{partition}: the leader does not answer", Retry_After="1")
            offset = offsets[partition]
        else:
            offset = min(int(begin), INT64)
        readers = self._cluster.readers
        wait_ms = call.query["wait_ms"]
        quota = readers.quota(call.caller, max(QUOTA_SECONDS, wait_ms / 1000))
        reader = readers.of(call.caller, topic, quota)
        data = await read_partition(self._cluster.of(call.caller), reader, partition, leaders[part], offset, wait_ms)
        records, following = await _page(reader, partition, reader.batches(data, offset), call.query["limit"])
        quota.charge_answer(sum(map(size_of, records)))
        ends = {"next_offset": following, "end_offset": data.high_watermark}
        return await self._cluster.runtime.in_thread(
            lambda: EncodedAnswer.of({"records": list(map(record_json, records)), **ends})
        )

    @route(
        "POST",
        "/v1/topics/{topic}/redrive",
        array(RETURNED),
        body=obj({"letters": array(_LETTER, minItems=1, maxItems=MOST_RECORDS)}),
        problems=(404, 413, 429),
    )
    async def redrive_letters(self, call: ApiCall) -> list[dict[str, Any]]:
        """Write dead letters to their original topics again. The letters stay in this topic."""
        cluster = self._cluster.of(call.caller)
        in_thread = self._cluster.runtime.in_thread
        places = list(dict.fromkeys((letter["partition"], letter["offset"]) for letter in call.body["letters"]))
        quota = self._cluster.readers.quota(call.caller, QUOTA_SECONDS)
        source = LetterSource(cluster, partial(RecordReader, quota=quota, in_thread=in_thread), _REDRIVE_BYTES)
        returns = await plan_redrive(source, await source.letters_at(call.path["topic"], places))
        await redrive(cluster, returns, in_thread)
        rows = (planned.row() for planned in returns)
        return [{name: row[name] for name in RETURNED["properties"]} for row in rows]  # reasons may quote masked fields


async def read_partition(
    cluster: ClusterQueries,
    reader: RecordReader,
    partition: int,
    leader: int,
    offset: int,
    wait_ms: int = 0,
    *,
    most_bytes: int = PAGE_BYTES,
) -> PartitionData:
    """Returns whole batches with committed records. The first one may begin before `offset`. Raises `Problem`,
    `ClusterRefusedError`, `QuotaUsedUp`."""
    name = f"{reader.topic}-{partition}"
    if leader < 0:
        raise problem_of(ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{name} has no leader now"))
    data = await reader.fetch(cluster, partition, leader, offset, wait_ms=wait_ms, most_bytes=most_bytes)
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


def _line(record: dict[str, Any], position: str) -> RecordLine:
    """Parts that name a schema are still to be encoded. Raises `Problem`."""
    contents = {
        part: _content(record[part], f"{position}.{part}") for part in RecordPart if names_schema(record.get(part))
    }
    key, value = (None if part in contents else _bytes(record.get(part), f"{position}.{part}") for part in RecordPart)
    headers = tuple(
        (header["name"], _bytes(header["value"], f"{position}.headers")) for header in record.get("headers", ())
    )
    return RecordLine(key, value, headers, record.get("partition"), record.get("timestamp"), contents)


def names_schema(given: Any) -> bool:
    return isinstance(given, dict) and "schema" in given


def _content(fields: dict[str, str], position: str) -> Content:
    try:
        return Content(json.loads(fields["text"], parse_float=exact_number), fields["schema"])
    except (ValueError, RecursionError) as problem:
        raise Problem(422, f"{position} is invalid JSON: {problem}") from None


def record_json(record: Record) -> dict[str, Any]:
    return {
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": bytes_to_json(record.key),
        "value": bytes_to_json(record.value),
        "headers": [{"name": name, "value": bytes_to_json(value)} for name, value in record.headers],
    }


def _bytes(value: Any, position: str) -> bytes | None:
    if value is None:
        return None
    try:
        if isinstance(value, dict) and "json" in value:
            plain = write_json(value["json"], COMPACT, allow_nan=False)
            return plain.encode(errors="backslashreplace")  # half a surrogate pair can only be written as an escape
        return bytes_of_json(value)
    except UnicodeEncodeError:
        reason = "contains half a surrogate pair, which is invalid text"
    except RecursionError:
        reason = "is nested too deeply"
    except ValueError as problem:
        reason = "contains a number that JSON does not have: NaN or infinity" if "json" in value else f"is {problem}"
    raise Problem(400, f"{position} {reason}")
