"""Searches the records of a topic across its partitions, from the newest back or from the oldest on.

A search goes in rounds: each takes some records of the partitions that are behind the others in time. It ends with
enough matches, at the end of all partitions, or after a short time. Its answer has the positions for the next search.

A match is returned once no partition can have an earlier one in the order of the search. So the answers of consecutive
searches are in order of time, as far as each partition is.

Batches are read whole, because a part of one costs as much. So each is read once, in both directions.

`unavailable` names partitions whose leader does not answer. Their positions stay, so that later searches go on there.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from heapq import merge
from math import inf
from operator import itemgetter
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.problems import Problem
from sprawl.api.records import PAGE_BYTES, RECORD, read_partition, record_json
from sprawl.api.shapes import INT64, array, boolean, integer, obj, text
from sprawl.operations.dead_letters import schema_topic
from sprawl.operations.errors import NoAnswerError
from sprawl.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.operations.record_reading import next_offset, visible_records
from sprawl.operations.topic_mask import TopicMask
from sprawl.runtime.turns import rest
from sprawl.schemas.field_mask import MaskedRecord
from sprawl.schemas.framing import RecordPart
from sprawl.schemas.record_filter import FilterError, RecordFilter
from sprawl.schemas.record_matching import LoadedCodecs, RecordMatcher
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.key_scan import may_have_key
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, records_of

MOST_PARTITIONS: Final = 100
MOST_RECORDS: Final = 500
_SECONDS: Final = 0.12
"""No round begins after this time. Callers see the progress, and can continue."""
_ROUND: Final = 2000
"""Records of all partitions that the first round takes."""
_ROUND_BYTES: Final = 4 * 1024 * 1024
"""Bytes of all partitions that the first round takes, if it reads onwards."""
_READ_LEAST: Final = 64 * 1024
_READ_MOST: Final = 1024 * 1024
"""Bytes of one partition that a round takes. It takes one batch at least."""
_SLICE_BYTES: Final = 4 * 1024 * 1024
"""Keys and values of the matches that a round keeps."""
_FITS: Final = 0.8
"""Part of `_READ_MOST` that the estimate of the next batches may fill."""
_MOVED: Final = (ErrorCode.LEADER_NOT_AVAILABLE.name, ErrorCode.NOT_LEADER_OR_FOLLOWER.name)
_TO_END: Final = 2**53 - 1
"""Offset that stands for the end of a partition. Programs in JavaScript know no larger whole number."""
_REST_RECORDS: Final = 50
_REST_BYTES: Final = 64 * 1024
"""Records and bytes between two rests."""
_INLINE_BYTES: Final = 16 * 1024
"""A thread parses larger answers, and compressed ones: they may hold thousands of records."""


class SearchOrder(StrEnum):
    NEWEST = "newest"
    OLDEST = "oldest"


POSITION = obj(
    {"partition": integer(minimum=0), "offset": integer(minimum=0)},
    {"time": integer("Timestamp of the last record before this position. Keeps searches in order of time.")},
)
_PART: Final = obj(
    {},
    {
        "json": text("The content as JSON text, so that long numbers keep all digits."),
        "schema": text("Id of the schema, and the name of the message behind `#`."),
        "problem": text("Reason why the content could not be decoded."),
    },
)
DECODED: Final = {
    **obj({}, {"key": _PART, "value": _PART}),
    "description": "Key and value that name a schema, if the node knows the registry (`sprawl.schema.registry.url`).",
}
_MASKED: Final = boolean("True: fields are hidden, so do not produce the record again.")
FOUND = obj({"partition": integer(), **RECORD["properties"]}, {"decoded": DECODED, "masked": _MASKED})
WANTED = obj(
    {},
    {
        "order": text("`newest`: from the end back. `oldest`: onwards.", enum=[str(each) for each in SearchOrder]),
        "partitions": array(integer(minimum=0), minItems=1, maxItems=MOST_PARTITIONS),
        "positions": array(
            POSITION,
            "Goes on from here: `newest` before these offsets, `oldest` at them.",
            minItems=1,
            maxItems=MOST_PARTITIONS,
        ),
        "since": integer(
            "Leaves out older records, by timestamp in milliseconds since 1970.", minimum=0, maximum=INT64
        ),
        "contains": text(
            "Text in the key, the value or a header. Case and JSON escapes do not matter.", maxLength=1000
        ),
        "filter": text('Conditions for fields, such as `value.customer == "ada" && value.total > 100`.'),
        "limit": integer("Number of records. Default: 50.", minimum=1, maximum=MOST_RECORDS),
    },
)
RESULT = obj(
    {
        "records": array(FOUND),
        "positions": array(POSITION, "`positions` of the next search in the same order."),
        "ends": array(POSITION, "`positions` of a search that follows new records (`oldest`)."),
        "scanned": integer("Number of records that were searched."),
        "left": integer("Number of offsets that are left to search, without those of unavailable partitions."),
        "finished": boolean("True if no records are left in this order, and no partition is unavailable."),
        "unavailable": array(
            integer(),
            "Partitions whose leader does not answer now. A search with these `positions` tries again.",
        ),
    }
)


@dataclass(slots=True)
class SearchedPartition:
    """The offsets of a partition that a search has not looked at, and the matches so far in the order of the search."""

    partition: int
    low: int
    high: int
    """Offset after the last one."""
    end: int
    leader: int = -1
    reached: int | None = None
    """Timestamp of the last record that the search has looked at; None before the first one."""
    matches: list[Record] = field(default_factory=list)
    stalled: bool = False
    """The leader had no records ready: they may be on their way from the cloud tier."""
    silent: bool = False
    """The leader does not answer any more."""
    span: float = inf
    """Number of offsets that one read can take, by the size of the last batches."""

    @property
    def left(self) -> bool:
        return self.low < self.high

    def progress(self, order: SearchOrder) -> float:
        """Returns a number that grows with the time that the search has covered in this partition."""
        if self.reached is None:
            return -inf
        return -self.reached if order is SearchOrder.NEWEST else self.reached

    def position(self, order: SearchOrder, taken: int) -> dict[str, int]:
        """Returns the position for the next search if this answer has `taken` matches."""
        newest = order is SearchOrder.NEWEST
        offset, reached = self.high if newest else self.low, self.reached
        if taken < len(self.matches):
            following = self.matches[taken]
            offset, reached = following.offset + newest, following.timestamp
        return {"partition": self.partition, "offset": offset, **({} if reached is None else {"time": reached})}


@dataclass(frozen=True, slots=True)
class RecordSlice:
    matches: list[Record]
    scanned: int
    begin: int
    next_offset: int
    """All records from `begin` up to this offset were read."""
    first_time: int | None = None
    last_time: int | None = None
    """Timestamps of the first and the last record that were read."""


def slice_of(
    data: PartitionData,
    low: int,
    high: int,
    most: int,
    matcher: RecordMatcher,
    mask: TopicMask | None = None,
    *,
    newest: bool = False,
) -> RecordSlice:
    """Returns the first `most` matches at the offsets from `low` up to `high`, or the last ones. With a `mask`, the
    search knows only what the caller may see.

    Lets the event loop go on every millisecond or so, because it usually runs in a thread. Raises `SchemaNeeded`."""
    matches: deque[Record] = deque()
    scanned = size = seen_bytes = rested = 0
    first = last = None
    begin = low
    try:
        if (
            matcher.key
            and (mask is None or not mask.hides_own_fields)
            and (skipped := _without_key(data, low, high, matcher.key))
        ):
            return skipped
        for record in visible_records(data, low):
            if record.offset >= high:
                return RecordSlice(list(matches), scanned, begin, high, first, last)
            scanned += 1
            seen_bytes += _size(record)
            if scanned % _REST_RECORDS == 0 or seen_bytes > rested + _REST_BYTES:
                rested = seen_bytes
                rest()
            seen = record if mask is None else mask.masked(record, matcher.codecs)
            if matcher.matches(seen, data.partition_index):
                size += _size(seen)
                if matches and not newest and (len(matches) == most or size > _SLICE_BYTES):
                    return RecordSlice(list(matches), scanned, begin, record.offset, first, last)
                matches.append(seen)
                while newest and (len(matches) > most or (size > _SLICE_BYTES and len(matches) > 1)):
                    left_out = matches.popleft()
                    size -= _size(left_out)
                    begin, first = left_out.offset + 1, matches[0].timestamp
            last = record.timestamp
            first = last if first is None else first
    except ProtocolError as problem:
        raise Problem(500, f"a record batch behind offset {low} cannot be read: {problem}") from problem
    return RecordSlice(list(matches), scanned, begin, min(next_offset(data.records, low), high), first, last)


def _without_key(data: PartitionData, low: int, high: int, key: bytes) -> RecordSlice | None:
    """Returns an empty slice if the bytes of the batches show that they lack the key. Raises `ProtocolError`."""
    batches = data.records or b""
    wanted = [(at, header) for at, header in headers(batches) if header.base_offset < high and header.next_offset > low]
    if not wanted or any(may_have_key(batches, at, header, (key,)) for at, header in wanted):
        return None
    full = [(at, header) for at, header in wanted if header.record_count and not header.is_control]
    if not all(_has_plain_key(next(records_of(batches, at))) for at, _ in (*full[:1], *full[-1:])):
        return None
    scanned = sum(header.record_count for _, header in full)
    following = min(wanted[-1][1].next_offset, high)
    return RecordSlice(
        [], min(scanned, following - low), low, following, wanted[0][1].base_timestamp, wanted[-1][1].max_timestamp
    )


def _has_plain_key(record: Record) -> bool:
    """Returns False for a key that a filter decodes: by a schema, or as JSON."""
    has_schema = any(name == RecordPart.KEY.header for name, _ in record.headers)
    return not has_schema and bytes(record.key or b"").lstrip()[:1] not in (b"\0", b"\1", b'"')


def found_json(partition: int, record: Record, decoded: dict[str, Any]) -> dict[str, Any]:
    """Returns a record as `FOUND` describes it."""
    return {
        "partition": partition,
        **record_json(record),
        **({"decoded": decoded} if decoded else {}),
        **({"masked": True} if isinstance(record, MaskedRecord) else {}),
    }


def _size(record: Record) -> int:
    return len(record.key or b"") + len(record.value or b"")


def is_short(batches: Buffer) -> bool:
    """Returns True if the event loop may go through the records itself."""
    return len(batches) <= _INLINE_BYTES and not any(each.codec_number for _, each in headers(batches))


def take(
    searched: Sequence[SearchedPartition], order: SearchOrder, limit: int
) -> tuple[list[tuple[int, Record]], bool]:
    """Returns the first matches by time, with their partitions, and True if the answer is full.

    Keeps the order of each partition. Stops where a partition that is not searched to its end may have the next match.
    """
    sign = -1 if order is SearchOrder.NEWEST else 1

    def of(each: SearchedPartition) -> Iterator[tuple[float, bool, int, Record | None]]:
        for record in each.matches:
            yield sign * record.timestamp, False, each.partition, record
        if each.left and not each.silent:
            yield each.progress(order), True, each.partition, None

    taken: list[tuple[int, Record]] = []
    size = 0
    for _, _, partition, record in merge(*map(of, searched), key=itemgetter(0, 1)):
        if record is None:
            return taken, False
        size += _size(record)
        if taken and size > PAGE_BYTES:
            return taken, True
        taken.append((partition, record))
        if len(taken) == limit:
            return taken, True
    return taken, False


def behind(searched: Sequence[SearchedPartition], order: SearchOrder) -> list[SearchedPartition]:
    """Returns the half of the partitions that has covered the least time, because it holds back matches of the rest."""
    left = [each for each in searched if each.left and not each.stalled and not each.silent]
    middle = sorted(each.progress(order) for each in left)[(len(left) - 1) // 2] if left else 0
    return [each for each in left if each.progress(order) <= middle]


class SearchRoutes(HttpRoutes):
    @route("POST", "/v1/topics/{topic}/search", RESULT, body=WANTED, problems=(404,))
    async def search_records(self, call: ApiCall) -> dict[str, Any]:
        """Search the records of some partitions (default: the first ones). Changes nothing."""
        body = call.body
        order = SearchOrder(body.get("order", SearchOrder.NEWEST))
        limit = body.get("limit", 50)
        matcher = self._matcher(call)
        positions = {each["partition"]: each for each in body.get("positions", ())}
        wanted = self._partitions(call, positions)
        searched = await self._begin(call, wanted, order, positions)
        scanned = 0
        deadline = self._cluster.runtime.clock.monotonic() + _SECONDS
        most = limit if matcher.takes_all else _ROUND
        for each in searched:
            each.span = min(most, max(_ROUND // len(searched), 20))
        room = _ROUND_BYTES // max(len(searched), 1)
        records: list[tuple[int, Record]] = []
        while slow := behind(searched, order):
            room = min(max(room, _READ_LEAST), _READ_MOST)
            scanned += sum(await asyncio.gather(*(self._read(call, each, order, most, room, matcher) for each in slow)))
            records, full = take(searched, order, limit)
            if full or self._cluster.runtime.clock.monotonic() > deadline:
                break
            room *= 2
        taken = dict.fromkeys((partition for _, partition in wanted), 0)
        for partition, _ in records:
            taken[partition] += 1
        absent = sorted(set(taken) - {each.partition for each in searched})
        unavailable = sorted([*absent, *(each.partition for each in searched if each.silent)])
        start = _TO_END if order is SearchOrder.NEWEST else 0
        decoded = await self._cluster.decoder.decode(call.path["topic"], [record for _, record in records])
        return {
            "records": [
                found_json(partition, record, parts)
                for (partition, record), parts in zip(records, decoded, strict=True)
            ],
            "positions": [
                *(each.position(order, taken[each.partition]) for each in searched),
                *(positions.get(each, {"partition": each, "offset": start}) for each in absent),
            ],
            "ends": [{"partition": each.partition, "offset": each.end} for each in searched],
            "scanned": len(records) if matcher.takes_all else scanned,
            "left": sum(max(each.high - each.low, 0) + len(each.matches) - taken[each.partition] for each in searched),
            "finished": not unavailable
            and not any(each.left or taken[each.partition] < len(each.matches) for each in searched),
            "unavailable": unavailable,
        }

    def _matcher(self, call: ApiCall) -> RecordMatcher:
        try:
            wanted = RecordFilter.parse(call.body["filter"]) if call.body.get("filter") else None
        except FilterError as problem:
            raise Problem(400, f"filter: {problem}") from None
        codecs = LoadedCodecs(partial(schema_topic, call.path["topic"]))
        return RecordMatcher(codecs, call.body.get("contains", ""), wanted)

    def _partitions(self, call: ApiCall, positions: dict[int, dict[str, int]]) -> dict[Partition, int]:
        """Returns the partitions to search with their leaders. Raises `Problem`."""
        name = call.path["topic"]
        leaders = self._cluster.leaders(call.caller, name)
        wanted = sorted(positions or set(call.body.get("partitions", range(min(len(leaders), MOST_PARTITIONS)))))
        for each in wanted:
            if (name, each) not in leaders:
                raise Problem(404, f"topic {name!r} has no partition {each}", "UNKNOWN_TOPIC_OR_PARTITION")
        return {(name, each): leaders[name, each] for each in wanted}

    async def _begin(
        self, call: ApiCall, wanted: dict[Partition, int], order: SearchOrder, positions: dict[int, dict[str, int]]
    ) -> list[SearchedPartition]:
        """Returns the partitions whose leaders answer."""
        since = call.body.get("since")
        silent = await self._cluster.silent()
        wanted = {part: leader for part, leader in wanted.items() if leader not in silent}
        starts = await self._cluster.offsets(call.caller, wanted, EARLIEST)
        ends = await self._cluster.offsets(call.caller, wanted, LATEST, committed=True)
        times = {} if since is None else await self._cluster.offsets(call.caller, wanted, since)
        searched = []
        for (_, each), leader in wanted.items():
            if each in starts and each in ends:
                end = ends[each]
                low, high = starts[each], end
                if since is not None:
                    later = times.get(each, -1)
                    low = max(low, later if later >= 0 else end)
                position = positions.get(each, {})
                at = position.get("offset")
                if order is SearchOrder.NEWEST:
                    high = high if at is None else min(high, at)
                else:
                    low = low if at is None else max(low, at)
                reached, end = position.get("time"), max(end, at or 0)
                searched.append(SearchedPartition(each, min(low, high), high, end, leader, reached))
        return searched

    async def _read(
        self,
        call: ApiCall,
        searched: SearchedPartition,
        order: SearchOrder,
        most: int,
        room: int,
        matcher: RecordMatcher,
    ) -> int:
        """Reads up to `room` bytes, and returns the number of records. Keeps up to `most` matches."""
        try:
            if order is SearchOrder.NEWEST:
                return await self._read_back(call, searched, most, matcher)
            return await self._read_on(call, searched, most, room, matcher)
        except NoAnswerError:
            searched.silent = True
        except Problem as problem:
            if problem.error == ErrorCode.OFFSET_OUT_OF_RANGE.name:  # retention has deleted records meanwhile
                part = call.path["topic"], searched.partition
                starts = await self._cluster.offsets(call.caller, {part: searched.leader}, EARLIEST)
                searched.low = min(max(starts.get(searched.partition, 0), searched.low + 1), searched.high)
            elif problem.error in _MOVED:
                searched.silent = True
            else:
                raise
        return 0

    async def _read_on(
        self, call: ApiCall, searched: SearchedPartition, most: int, room: int, matcher: RecordMatcher
    ) -> int:
        data = await self._batches(call, searched, searched.low, room)
        found = await self._slice(call, data, searched.low, searched.high, most, matcher)
        searched.matches += found.matches
        searched.stalled = found.next_offset == searched.low
        searched.low = found.next_offset
        searched.reached = searched.reached if found.last_time is None else found.last_time
        return found.scanned

    async def _read_back(self, call: ApiCall, searched: SearchedPartition, most: int, matcher: RecordMatcher) -> int:
        while True:
            wanted = max(searched.low, searched.high - max(int(searched.span), 1))
            data = await self._batches(call, searched, wanted, _READ_MOST)
            following = next_offset(data.records, wanted)
            if following == wanted:
                searched.stalled = True
                return 0
            size, begin = len(data.records or b""), headers(data.records or b"")[0][1].base_offset
            if following >= searched.high:
                break
            searched.span = following - wanted  # large records: their newest ones fit into a shorter read
        low = max(searched.low, begin)
        found = await self._slice(call, data, low, searched.high, most, matcher, newest=True)
        searched.matches += reversed(found.matches)
        searched.high = found.begin
        searched.reached = searched.reached if found.first_time is None else found.first_time
        searched.span = min(4 * searched.span, _FITS * _READ_MOST * (following - begin) / size)
        return found.scanned

    async def _batches(self, call: ApiCall, searched: SearchedPartition, offset: int, room: int) -> PartitionData:
        """Raises `Problem`, `ClusterRefusedError`."""
        part = call.path["topic"], searched.partition
        return await read_partition(self._cluster.of(call.caller), searched.leader, part, offset, most_bytes=room)

    async def _slice(
        self,
        call: ApiCall,
        data: PartitionData,
        low: int,
        high: int,
        most: int,
        matcher: RecordMatcher,
        *,
        newest: bool = False,
    ) -> RecordSlice:
        masks = self._cluster.masks
        mask = masks.of(call.caller, call.path["topic"])
        work = partial(slice_of, data, low, high, most, matcher, mask, newest=newest)
        return await masks.repeated(matcher.codecs, work, short=is_short(data.records or b""))
