"""Produces and consumes records over HTTP, and lists the cluster's events.

Keys, values and headers are JSON strings if their bytes are UTF-8, else `{"base64": "..."}`, and null if missing.
Consumed records can be produced again unchanged. A value may also be given as `{"json": ...}`, or as JSON text with the
schema that encodes it: `{"schema": "7", "text": "..."}`.
"""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem, problem_of
from sprawl.api.shapes import INT32, INT64, array, boolean, integer, nullable, obj, text
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.dead_letters import letters_at, plan_redrive, redrive
from sprawl.operations.events import read_events
from sprawl.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.operations.record_lines import Content, RecordLine
from sprawl.operations.record_reading import next_offset, visible_records
from sprawl.operations.record_writing import Writer
from sprawl.quorum.image import EVENTS_TOPIC
from sprawl.routing.topic_client import Leader, fetch_of
from sprawl.schemas.errors import RegistryError, SchemaError
from sprawl.schemas.exact_json import COMPACT, bytes_of_json, bytes_to_json, exact_number, write_json
from sprawl.schemas.framing import RecordPart
from sprawl.security.access import Operation, topic
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record

MOST_RECORDS: Final = 1000
PAGE_BYTES: Final = 1024 * 1024
"""Limit of keys and values per response; the record that exceeds it begins the next response."""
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
EVENT = {
    "type": "object",
    "properties": {
        "id": text(),
        "time": integer("Milliseconds since the epoch."),
        "node": integer(),
        "kind": text(),
        "subject": text(),
        "reason": text(),
    },
    "required": ["id", "time", "kind", "subject"],
    "additionalProperties": True,
}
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
            return await self._cluster.decoder.schemas.encode(topic, line, {})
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
            if not await self._cluster.decoder.admits(call.caller, schema, f"{call.path['topic']}-{part}"):
                message = f"{call.caller.principal} may not describe a subject that has schema {schema}"
                raise Problem(403, message, "TOPIC_AUTHORIZATION_FAILED")

    @route(
        "GET",
        "/v1/topics/{topic}/partitions/{partition}/records",
        READ,
        query=(_OFFSET, _LIMIT, _WAIT),
        problems=(404, 416),
    )
    async def consume(self, call: ApiCall) -> dict[str, Any]:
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
        data = await read_partition(self._cluster.of(call.caller), leaders[part], part, offset, call.query["wait_ms"])
        records = await self._cluster.runtime.in_thread(partial(page_of, data, offset, call.query["limit"]))
        shown = await self._cluster.masks.masked(call.caller, topic, records)
        return {
            "records": [record_json(record) for record in shown],
            "next_offset": records[-1].offset + 1 if records else next_offset(data.records, offset),
            "end_offset": data.high_watermark,
        }

    @route(
        "POST",
        "/v1/topics/{topic}/redrive",
        array(RETURNED),
        body=obj({"letters": array(_LETTER, minItems=1, maxItems=MOST_RECORDS)}),
        problems=(404, 413),
    )
    async def redrive_letters(self, call: ApiCall) -> list[dict[str, Any]]:
        """Write dead letters to their original topics again. The letters stay in this topic."""
        cluster = self._cluster.of(call.caller)
        in_thread = self._cluster.runtime.in_thread
        places = list(dict.fromkeys((letter["partition"], letter["offset"]) for letter in call.body["letters"]))
        returns = await plan_redrive(
            cluster, await letters_at(cluster, call.path["topic"], places, in_thread), "", in_thread
        )
        await redrive(cluster, returns, in_thread)
        rows = (planned.row() for planned in returns)
        return [{name: row[name] for name in RETURNED["properties"]} for row in rows]  # reasons may quote masked fields

    @route("GET", "/v1/events", array(EVENT), query=(_LIMIT,))
    async def list_events(self, call: ApiCall) -> list[dict[str, Any]]:
        """Automatic actions of the cluster with their reasons, latest last."""
        if EVENTS_TOPIC not in self._cluster.services.image().topics:
            return []
        events = read_events(self._cluster.of(call.caller), last=call.query["limit"], follow=False, kinds=())
        return [event async for event in events]


async def read_partition(
    cluster: ClusterQueries,
    leader: int,
    part: Partition,
    offset: int,
    wait_ms: int = 0,
    *,
    most_bytes: int = PAGE_BYTES,
) -> PartitionData:
    """Returns whole batches with committed records. The first one may begin before `offset`. Raises `Problem`,
    `ClusterRefusedError`."""
    name = f"{part[0]}-{part[1]}"
    if leader < 0:
        raise problem_of(ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{name} has no leader now"))
    fetched = await fetch_of(
        cluster, {part: Leader(leader)}, {part: offset}, wait_ms=wait_ms, partition_bytes=most_bytes
    )
    data = fetched[part]
    if code := ErrorCode(data.error_code):
        raise problem_of(ApiError(code, f"{name} at offset {offset}: {code.name}"))
    return data


def page_of(data: PartitionData, offset: int, limit: int) -> list[Record]:
    """Returns committed records from `offset` on. Raises `Problem`."""
    page: list[Record] = []
    size = 0
    try:
        for record in visible_records(data, offset):
            size += len(record.key or b"") + len(record.value or b"")
            if page and size > PAGE_BYTES:
                return page
            page.append(record)
            if len(page) == limit:
                return page
    except ProtocolError as problem:
        if not page:
            raise Problem(500, f"record batch at offset {offset} cannot be read: {problem}") from problem
    return page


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
