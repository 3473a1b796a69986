"""Searches a topic's records across its partitions, newest first or oldest first.

A search proceeds in rounds, each of which reads from the partitions that lag the others in time. It stops when it has
enough matches, reaches the end of all partitions, or runs out of time, and returns the positions from which to
continue.

A match is returned only once no partition can have one that sorts before it. Consecutive searches are therefore in
timestamp order, to the extent that each partition is.

Batches are read whole, because reading part of one costs the same, so each batch is read once in either direction.

`unavailable` lists partitions whose leader does not respond. Their positions are kept, so that later searches resume
there.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from math import inf
from operator import itemgetter
from typing import Final, TypeVar

from msgspec import UNSET

from sprawl.admin.http.declarations import ApiCall, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.admin.http.decoded_records import DecodedTexts, found_record, left_out_record
from sprawl.admin.http.problems import Problem
from sprawl.admin.operations.errors import NoAnswerError, must_succeed
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.admin.operations.records.record_reading import search_cursor
from sprawl.base.client.topic_client import LED_ELSEWHERE
from sprawl.base.contract.fields import or_none
from sprawl.base.contract.records import (
    MAX_SEARCHED_PARTITIONS,
    FoundRecords,
    SearchOrder,
    SearchPosition,
    SearchRequest,
    SearchResult,
)
from sprawl.base.schemas.framing import RecordPart
from sprawl.base.schemas.record_filter import FilterError, RecordFilter
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.broker.reading.batches import BatchPiece, StoredBatches
from sprawl.broker.reading.budget import ReadBudget, detached, size_of
from sprawl.broker.reading.cursor import TopicCursor
from sprawl.broker.reading.left_out import LeftOut
from sprawl.broker.reading.quota import QuotaUsedUp
from sprawl.broker.reading.reader import RecordReader
from sprawl.broker.reading.record_matching import RecordMatcher
from sprawl.server.api.records import PAGE_BYTES, QUOTA_SECONDS
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record

F = TypeVar("F", bound=FoundRecords)
_SECONDS: Final = 0.12
"""No round begins after this time. Callers see the progress, and can continue."""
_ROUND: Final = 2000
"""Records of all partitions that the first round takes."""
_ROUND_BYTES: Final = 4 * 1024 * 1024
"""Bytes of all partitions that the first round takes, if it reads onwards."""
_MIN_READ: Final = 64 * 1024
_MAX_READ: Final = 1024 * 1024
"""Bytes of one partition that a round takes. It takes one batch at least."""
_SLICE_BYTES: Final = 4 * 1024 * 1024
"""Decompressed bytes of the matches that a search keeps."""
_FITS: Final = 0.8
"""Part of `_MAX_READ` that the estimate of the next batches may fill."""
_TO_END: Final = 2**53 - 1
"""Offset that stands for the end of a partition. Programs in JavaScript know no larger whole number."""


@dataclass(slots=True)
class SearchedPartition:
    """The offsets of a partition that a search has not looked at, and the matches so far in the order of the search."""

    partition: int
    low: int
    high: int
    """Offset after the last one."""
    end: int
    reached: int | None = None
    """Timestamp of the last record that the search has looked at; None before the first one."""
    matches: list[Record | LeftOut] = field(default_factory=list)
    stalled: bool = False
    """The leader had no records ready: they may be on their way from the cloud tier. Or the quota is used up."""
    silent: bool = False
    """The leader does not answer any more."""
    span: float = inf
    """Number of offsets that one read can take, by the size of the last batches."""

    bytes: int = 0
    """Size of the matches."""
    is_held_back: bool = False
    """Records behind the start of an open transaction follow the end."""

    @property
    def left(self) -> bool:
        return self.low < self.high

    def progress(self, order: SearchOrder) -> float:
        """Returns a number that grows with the time that the search has covered in this partition."""
        if self.reached is None:
            return -inf
        return -self.reached if order is SearchOrder.NEWEST else self.reached

    def position(self, order: SearchOrder, taken: int) -> SearchPosition:
        """Returns the position for the next search if this answer has `taken` matches."""
        offset, reached = self._after(order, taken)
        return SearchPosition(self.partition, offset, UNSET if reached is None else reached)

    def add(self, matches: Sequence[Record | LeftOut]) -> None:
        self.matches += matches
        self.bytes += sum(map(size_of, matches))

    def keep(self, order: SearchOrder, count: int) -> None:
        """Goes back to the end of the first `count` matches, and forgets the others."""
        offset, self.reached = self._after(order, count)
        del self.matches[count:]
        self.bytes = sum(map(size_of, self.matches))
        if order is SearchOrder.NEWEST:
            self.high = offset
        else:
            self.low = offset

    def _after(self, order: SearchOrder, count: int) -> tuple[int, int | None]:
        newest = order is SearchOrder.NEWEST
        if count >= len(self.matches):
            return self.high if newest else self.low, self.reached
        following = self.matches[count]
        return _behind(following) if newest else following.offset, following.timestamp


@dataclass(frozen=True, slots=True)
class RecordSlice:
    matches: list[Record | LeftOut]
    scanned: int
    begin: int
    next_offset: int
    """All records from `begin` up to this offset were read."""
    first_time: int | None = None
    last_time: int | None = None
    """Timestamps of the first and the last record that were read."""


def slice_of(
    reader: RecordReader,
    batches: StoredBatches,
    partition: int,
    maximum: int,
    matcher: RecordMatcher,
    *,
    newest: bool = False,
) -> RecordSlice:
    """Returns the first `maximum` matches, or the last ones. The search knows only what the caller may see.

    Runs in `RecordReader.run`."""
    matches: deque[Record | LeftOut] = deque()
    scanned = size = 0
    first = last = None
    begin = batches.start
    try:
        sees_keys = reader.mask is None or not reader.mask.hides_own_fields
        if matcher.key and sees_keys and (skipped := _without_key(batches, matcher.key)):
            return skipped
        for record in reader.visible(batches.records()):
            scanned += 1
            match = record if isinstance(record, LeftOut) else matcher.match(record, partition)
            if match is not None:
                size += size_of(match)
                if matches and not newest and (len(matches) == maximum or size > _SLICE_BYTES):
                    return RecordSlice(list(matches), scanned, begin, record.offset, first, last)
                matches.append(detached(match))
                while newest and (len(matches) > maximum or (size > _SLICE_BYTES and len(matches) > 1)):
                    oldest = matches.popleft()
                    size -= size_of(oldest)
                    begin, first = _behind(oldest), matches[0].timestamp
            last = record.timestamp
            first = last if first is None else first
    except ProtocolError as problem:
        raise Problem(500, f"a record batch after offset {batches.start} cannot be read: {problem}") from problem
    return RecordSlice(list(matches), scanned, begin, batches.next_offset, first, last)


def _behind(record: Record | LeftOut) -> int:
    return record.next_offset if isinstance(record, LeftOut) else record.offset + 1


def _without_key(batches: StoredBatches, key: bytes) -> RecordSlice | None:
    """Returns an empty slice if the bytes of the batches show that they lack the key. Raises `ProtocolError`."""
    scanned = 0
    first = last = None
    for piece in batches.pieces():
        if isinstance(piece, LeftOut) or piece.may_have([key]) or not _has_plain_keys(piece):
            return None
        scanned += piece.count
        first = piece.header.base_timestamp if first is None else first
        last = piece.header.max_timestamp
    following = batches.next_offset
    return RecordSlice([], min(scanned, following - batches.start), batches.start, following, first, last)


def _has_plain_keys(piece: BatchPiece) -> bool:
    """Returns False if a filter decodes a key: by a schema, or as JSON."""
    content = bytes(piece.content)
    try:
        signs = {key.lstrip()[:1] for some in keyed_records(content, piece.count) for key in some.keys if key}
    except ProtocolError:
        return False  # the walk names the damage
    return signs.isdisjoint((b"\0", b"\1", b'"')) and RecordPart.KEY.header.encode() not in content


async def answer_with(
    reader: RecordReader, matches: Sequence[tuple[int, Record | LeftOut]], answer: F
) -> EncodedAnswer[F]:
    """Adds the `matches`, which come with their partitions, to an answer, and encodes it."""
    records = [(partition, record) for partition, record in matches if isinstance(record, Record)]
    answer.left_out = [
        left_out_record(partition, record) for partition, record in matches if isinstance(record, LeftOut)
    ]
    decoded = await DecodedTexts().of(reader, [record for _, record in records])
    if reader.quota is not None:
        reader.quota.charge_answer(sum(size_of(record) for _, record in records))

    def encode() -> EncodedAnswer[F]:
        answer.records = [found_record(*match, parts) for match, parts in zip(records, decoded, strict=True)]
        return EncodedAnswer.of(answer)

    return await reader.run(encode, is_short=not records)


def _in_order(
    searched: Sequence[SearchedPartition], order: SearchOrder
) -> Iterator[tuple[int, Record | LeftOut | None]]:
    """Yields the matches by time, with their partitions, and keeps the order of each partition. None marks the place of
    a partition that is not searched to its end."""
    sign = -1 if order is SearchOrder.NEWEST else 1

    def of(each: SearchedPartition) -> Iterator[tuple[float, bool, int, Record | LeftOut | None]]:
        for record in each.matches:
            yield sign * record.timestamp, False, each.partition, record
        if each.left and not each.silent:
            yield each.progress(order), True, each.partition, None

    return map(itemgetter(2, 3), merge(*map(of, searched), key=itemgetter(0, 1)))


def take(
    searched: Sequence[SearchedPartition], order: SearchOrder, limit: int, max_bytes: int = PAGE_BYTES
) -> tuple[list[tuple[int, Record | LeftOut]], bool]:
    """Returns the first matches, and True if the answer is full. Stops where a partition may have the next match."""
    taken: list[tuple[int, Record | LeftOut]] = []
    budget = ReadBudget(max_bytes, limit)
    for partition, record in _in_order(searched, order):
        if record is None:
            return taken, False
        if not budget.take(size_of(record)):
            return taken, True
        taken.append((partition, record))
        if budget.is_used_up:
            return taken, True
    return taken, False


def forget_late_matches(searched: Sequence[SearchedPartition], order: SearchOrder) -> None:
    """Keeps only the first matches if all partitions together have too many bytes. A later search finds the others."""
    if sum(each.bytes for each in searched) <= 2 * _SLICE_BYTES:
        return
    kept: Counter[int] = Counter()
    size = 0
    for partition, record in _in_order(searched, order):
        if record is not None and size <= _SLICE_BYTES:
            kept[partition] += 1
            size += size_of(record)
    for each in searched:
        each.keep(order, kept[each.partition])


def behind(searched: Sequence[SearchedPartition], order: SearchOrder) -> list[SearchedPartition]:
    """Returns the half of the partitions that has covered the least time, because it holds back matches of the rest."""
    left = [each for each in searched if each.left and not each.stalled and not each.silent]
    middle = sorted(each.progress(order) for each in left)[(len(left) - 1) // 2] if left else 0
    return [each for each in left if each.progress(order) <= middle]


@dataclass(frozen=True, slots=True)
class _Search:
    """One request."""

    cursor: TopicCursor
    reader: RecordReader
    matcher: RecordMatcher
    partitions: Sequence[SearchedPartition]
    order: SearchOrder
    maximum: int
    """Matches that one read keeps."""


class SearchRoutes(HttpRoutes):
    @route("POST", "/v1/topics/{topic}/search", problems=(404, 429), long=LongRunning(WorkKind.SEARCH))
    async def search_records(self, call: ApiCall, topic: str, body: SearchRequest) -> EncodedAnswer[SearchResult]:
        """Search the records of some partitions (default: the first ones). Changes nothing."""
        order, limit = body.order, body.limit
        quota = self._cluster.readers.quota(call.caller, QUOTA_SECONDS)
        reader = self._cluster.readers.of(call.caller, topic, quota)
        matcher = self._matcher(body, reader)
        positions = {position.partition: position for position in body.positions}
        wanted = self._partitions(call, topic, set(positions or body.partitions))
        await quota.admit()
        searched = await self._begin(call, wanted, body, positions)
        scanned = 0
        deadline = self._cluster.runtime.clock.monotonic() + _SECONDS
        maximum = limit if matcher.takes_all else _ROUND
        for each in searched:
            each.span = min(maximum, max(_ROUND // len(searched), 20))
        room = _ROUND_BYTES // max(len(searched), 1)
        search = _Search(
            search_cursor(self._cluster.of(call.caller), wanted, quota), reader, matcher, searched, order, maximum
        )
        records: list[tuple[int, Record | LeftOut]] = []
        while slow := behind(searched, order):
            room = min(max(room, _MIN_READ), _MAX_READ)
            scanned += sum(await asyncio.gather(*(self._read(search, each, room) for each in slow)))
            records, full = take(searched, order, limit, reader.max_bytes(PAGE_BYTES))
            if full or self._cluster.runtime.clock.monotonic() > deadline:
                break
            room *= 2
        taken = dict.fromkeys((partition for _, partition in wanted), 0)
        for partition, _ in records:
            taken[partition] += 1
        absent = sorted(set(taken) - {each.partition for each in searched})
        unavailable = sorted([*absent, *(each.partition for each in searched if each.silent)])
        start = _TO_END if order is SearchOrder.NEWEST else 0
        facts = SearchResult(
            positions=[
                *(each.position(order, taken[each.partition]) for each in searched),
                *(positions.get(each, SearchPosition(each, start)) for each in absent),
            ],
            ends=[SearchPosition(each.partition, each.end) for each in searched],
            scanned=len(records) if matcher.takes_all else scanned,
            left=sum(max(each.high - each.low, 0) + len(each.matches) - taken[each.partition] for each in searched),
            finished=not unavailable
            and not any(each.left or taken[each.partition] < len(each.matches) for each in searched),
            unavailable=unavailable,
            held_back=[each.partition for each in searched if each.is_held_back],
        )
        return await answer_with(reader, records, facts)

    def _matcher(self, request: SearchRequest, reader: RecordReader) -> RecordMatcher:
        try:
            wanted = RecordFilter.parse(request.filter) if request.filter else None
        except FilterError as problem:
            raise Problem(400, f"filter: {problem}") from None
        return RecordMatcher(reader.codecs, request.contains, wanted)

    def _partitions(self, call: ApiCall, name: str, named: set[int]) -> dict[Partition, int]:
        """Returns the partitions to search with their leaders. Raises `Problem`."""
        leaders = self._cluster.leaders(call.caller, name)
        wanted = sorted(named or range(min(len(leaders), MAX_SEARCHED_PARTITIONS)))
        for each in wanted:
            if (name, each) not in leaders:
                raise Problem(404, f"topic {name!r} has no partition {each}", "UNKNOWN_TOPIC_OR_PARTITION")
        return {(name, each): leaders[name, each] for each in wanted}

    async def _begin(
        self, call: ApiCall, wanted: dict[Partition, int], request: SearchRequest, positions: dict[int, SearchPosition]
    ) -> list[SearchedPartition]:
        """Returns the partitions whose leaders answer."""
        since = or_none(request.since)
        silent = await self._cluster.silent()
        wanted = {part: leader for part, leader in wanted.items() if leader not in silent}
        starts = await self._cluster.offsets(call.caller, wanted, EARLIEST)
        written = await self._cluster.offsets(call.caller, wanted, LATEST)
        ends = await self._cluster.offsets(call.caller, wanted, LATEST, committed=True)
        times = {} if since is None else await self._cluster.offsets(call.caller, wanted, since)
        searched = []
        for _, each in wanted:
            if each in starts and each in ends:
                end = ends[each]
                low, high = starts[each], end
                if since is not None:
                    later = times.get(each, -1)
                    low = max(low, later if later >= 0 else end)
                position = positions.get(each)
                at, reached = (position.offset, or_none(position.time)) if position else (None, None)
                if request.order is SearchOrder.NEWEST:
                    high = high if at is None else min(high, at)
                else:
                    low = low if at is None else max(low, at)
                end = max(end, at or 0)
                searched.append(SearchedPartition(each, min(low, high), high, end, reached))
                searched[-1].is_held_back = written.get(each, 0) > ends[each]
        return searched

    async def _read(self, search: _Search, searched: SearchedPartition, room: int) -> int:
        """Reads up to `room` bytes, and returns the number of records."""
        try:
            if search.order is SearchOrder.NEWEST:
                return await self._read_back(search, searched)
            return await self._read_on(search, searched, room)
        except QuotaUsedUp:
            searched.stalled = True
        except NoAnswerError:
            searched.silent = True
        return 0

    async def _read_on(self, search: _Search, searched: SearchedPartition, room: int) -> int:
        low = searched.low
        data = await self._batches(search, searched, low, room)
        if data is None:
            return 0
        found = await self._slice(search, searched, search.reader.batches(data, low, searched.high))
        if searched.low == low:  # otherwise it has forgotten matches meanwhile
            searched.add(found.matches)
            searched.stalled = found.next_offset == low
            searched.low = found.next_offset
            searched.reached = searched.reached if found.last_time is None else found.last_time
            forget_late_matches(search.partitions, search.order)
        return found.scanned

    async def _read_back(self, search: _Search, searched: SearchedPartition) -> int:
        high = searched.high
        while True:
            wanted = max(searched.low, high - max(int(searched.span), 1))
            data = await self._batches(search, searched, wanted, _MAX_READ)
            if data is None:
                return 0
            following = search.reader.batches(data, wanted).next_offset
            if following == wanted:
                searched.stalled = True
                return 0
            size, begin = len(data.records or b""), headers(data.records or b"")[0][1].base_offset
            if following >= high:
                break
            searched.span = following - wanted  # large records: their newest ones fit into a shorter read
        found = await self._slice(search, searched, search.reader.batches(data, max(searched.low, begin), high))
        if searched.high == high:  # as in `_read_on`
            searched.add(found.matches[::-1])
            searched.high = found.begin
            searched.reached = searched.reached if found.first_time is None else found.first_time
            room = search.reader.max_bytes(_MAX_READ)
            searched.span = min(4 * searched.span, _FITS * room * (following - begin) / size)
            forget_late_matches(search.partitions, search.order)
        return found.scanned

    async def _batches(
        self, search: _Search, searched: SearchedPartition, offset: int, room: int
    ) -> PartitionData | None:
        """Returns None if retention has deleted the offset, or if the partition has no leader. `searched` notes both.

        Raises `ClusterRefusedError`, `QuotaUsedUp`."""
        topic = search.reader.topic
        start, data = await search.cursor.read_partition((topic, searched.partition), offset, partition_bytes=room)
        if start > offset:
            searched.low = min(start, searched.high)
        elif data.error_code in LED_ELSEWHERE or data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            searched.silent = True  # a new leader may have a shorter log, whose end the next search finds
        else:
            must_succeed(f"{topic}-{searched.partition} at offset {offset}", data)
            return data
        return None

    async def _slice(self, search: _Search, searched: SearchedPartition, batches: StoredBatches) -> RecordSlice:
        newest = search.order is SearchOrder.NEWEST
        work = partial(
            slice_of, search.reader, batches, searched.partition, search.maximum, search.matcher, newest=newest
        )
        return await search.reader.run(work, is_short=batches.is_short)
