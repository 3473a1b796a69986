"""Searches a topic's records across its partitions, newest first or oldest first.

The HTTP API and the TUI share this search. It proceeds in rounds, each of which reads from the partitions that lag the
others in time. A page ends when it has enough matches, reaches the end of all partitions, or runs out of time.

A match is returned only once no partition can have one that sorts before it. Consecutive searches are therefore in
timestamp order, to the extent that each partition is.

Batches are read whole, because reading part of one costs the same, so each batch is read once in either direction.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from heapq import merge, nsmallest
from math import inf
from operator import itemgetter
from typing import Final

from msgspec import UNSET

from sprawl.base.client.topic_client import LED_ELSEWHERE
from sprawl.base.contract.records import (
    MAX_SEARCHED_PARTITIONS,
    SearchOrder,
    SearchPosition,
)
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, known_offsets
from sprawl.records.reading.batches import BatchPiece, StoredBatches
from sprawl.records.reading.budget import ReadBudget, detached, size_of
from sprawl.records.reading.cursor import TopicCursor
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.quota import QuotaUsedUp
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record

_PAGE_BYTES: Final = 1024 * 1024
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


class UnreadableBatchError(ClusterRefusedError):
    """A fetch response is so damaged that its batches cannot be separated."""


@dataclass(slots=True)
class SearchedPartition:
    """A partition's offsets that have not been searched yet, and its matches so far in search order."""

    partition: int
    low: int
    high: int
    """Offset after the last one."""
    end: int
    reached: int | None = None
    """Timestamp of the last record that the search has looked at; None before the first one."""
    matches: list[Record | LeftOut] = field(default_factory=list)
    stalled: bool = False
    """True if the quota is used up, or the leader had no records ready, as while it loads them from the cloud tier."""
    silent: bool = False
    """True if the leader has stopped responding."""
    span: float = inf
    """Number of offsets that one read can take, by the size of the last batches."""

    bytes: int = 0
    """Size of the matches."""
    is_held_back: bool = False
    """True if further records follow the last stable offset."""

    @property
    def left(self) -> bool:
        return self.low < self.high

    def progress(self, order: SearchOrder) -> float:
        """Returns a number that grows with the time that the search has covered in this partition."""
        if self.reached is None:
            return -inf
        return -self.reached if order is SearchOrder.NEWEST else self.reached

    def position(self, order: SearchOrder, taken: int = 0) -> SearchPosition:
        """Returns the position for the next search if this page has `taken` matches."""
        offset, reached = self._after(order, taken)
        return SearchPosition(self.partition, offset, UNSET if reached is None else reached)

    def add(self, matches: Sequence[Record | LeftOut]) -> None:
        self.matches += matches
        self.bytes += sum(map(size_of, matches))

    def remove_first(self, count: int) -> None:
        self.bytes -= sum(map(size_of, self.matches[:count]))
        del self.matches[:count]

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
        return offset_after(following) if newest else following.offset, following.timestamp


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
                    begin, first = offset_after(oldest), matches[0].timestamp
            last = record.timestamp
            first = last if first is None else first
    except ProtocolError as problem:
        raise UnreadableBatchError(
            f"a record batch after offset {batches.start} cannot be read: {problem}"
        ) from problem
    return RecordSlice(list(matches), scanned, begin, batches.next_offset, first, last)


def offset_after(record: Record | LeftOut) -> int:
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
        return False  # the full scan reports the damage
    return signs.isdisjoint((b"\0", b"\1", b'"')) and RecordPart.KEY.header.encode() not in content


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
    searched: Sequence[SearchedPartition], order: SearchOrder, limit: int, max_bytes: int = _PAGE_BYTES
) -> tuple[list[tuple[int, Record | LeftOut]], bool]:
    """Returns the first matches, and True if the page is full. Stops where a partition may have the next match."""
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


async def searchable_partitions(
    cluster: ClusterQueries, leaders: Mapping[Partition, int], since: int | None = None
) -> list[SearchedPartition]:
    """Returns the committed offsets of each partition whose leader responds, optionally from a time on."""
    starts = await known_offsets(cluster, leaders, EARLIEST)
    written = await known_offsets(cluster, leaders, LATEST)
    ends = await known_offsets(cluster, leaders, LATEST, committed=True)
    first_offsets = starts if since is None else await known_offsets(cluster, leaders, since)

    partitions = []
    for part in leaders:
        if part in starts and part in ends and part in first_offsets:
            end = ends[part]
            low = end if first_offsets[part] < 0 else min(max(starts[part], first_offsets[part]), end)
            partitions.append(SearchedPartition(part[1], low, end, end, is_held_back=written.get(part, 0) > end))
    return partitions


class RecordSearch:
    """A search in one direction. Each page continues where the previous one ended."""

    def __init__(
        self,
        cursor: TopicCursor,
        reader: RecordReader,
        matcher: RecordMatcher,
        partitions: Sequence[SearchedPartition],
        order: SearchOrder,
        *,
        page_size: int,
        max_concurrency: int = MAX_SEARCHED_PARTITIONS,
    ) -> None:
        """Prepares a search.

        `max_concurrency` limits the fetches of a round, each of which holds at least one batch in memory.
        """
        self.partitions: Final = partitions
        self.scanned = 0
        self._cursor = cursor
        self._reader = reader
        self._matcher = matcher
        self._order = order
        self._max_concurrency = max_concurrency
        self._max_matches_per_read = page_size if matcher.takes_all else _ROUND
        self._read_bytes = _ROUND_BYTES // max(len(partitions), 1)
        for searched in partitions:
            searched.span = min(self._max_matches_per_read, max(_ROUND // len(partitions), 20))

    @property
    def remaining(self) -> int:
        """The number of offsets that no page has covered yet."""
        return sum(max(searched.high - searched.low, 0) + len(searched.matches) for searched in self.partitions)

    @property
    def silent_partitions(self) -> list[int]:
        return [searched.partition for searched in self.partitions if searched.silent]

    async def next_page(self, limit: int, seconds: float) -> list[tuple[int, Record | LeftOut]]:
        """Returns the next matches with their partitions. No round starts after `seconds`, so there may be none.

        Raises `ClusterRefusedError`.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        for searched in self.partitions:
            searched.stalled = False

        page, is_full = take(self.partitions, self._order, limit, self._reader.max_bytes(_PAGE_BYTES))
        while not is_full and (lagging := behind(self.partitions, self._order)):
            await self._read_round(lagging)
            page, is_full = take(self.partitions, self._order, limit, self._reader.max_bytes(_PAGE_BYTES))
            if now() > deadline:
                break

        taken = Counter(partition for partition, _ in page)
        for searched in self.partitions:
            searched.remove_first(taken[searched.partition])
        return page

    async def _read_round(self, lagging: Sequence[SearchedPartition]) -> None:
        chosen = nsmallest(self._max_concurrency, lagging, key=lambda searched: searched.progress(self._order))
        room = min(max(self._read_bytes, _MIN_READ), _MAX_READ)
        self.scanned += sum(await asyncio.gather(*(self._read(searched, room) for searched in chosen)))
        self._read_bytes = 2 * room

    async def _read(self, searched: SearchedPartition, room: int) -> int:
        """Reads up to `room` bytes, and returns the number of records."""
        try:
            if self._order is SearchOrder.NEWEST:
                return await self._read_back(searched)
            return await self._read_on(searched, room)
        except QuotaUsedUp:
            searched.stalled = True
        except NoAnswerError:
            searched.silent = True
        except ProtocolError as problem:
            raise UnreadableBatchError(
                f"a batch of partition {searched.partition} cannot be read: {problem}"
            ) from problem
        return 0

    async def _read_on(self, searched: SearchedPartition, room: int) -> int:
        low = searched.low
        data = await self._batches(searched, low, room)
        if data is None:
            return 0
        found = await self._slice(searched, self._reader.batches(data, low, searched.high))
        if searched.low == low:  # otherwise it has forgotten matches meanwhile
            searched.add(found.matches)
            searched.stalled = found.next_offset == low
            searched.low = found.next_offset
            searched.reached = searched.reached if found.last_time is None else found.last_time
            forget_late_matches(self.partitions, self._order)
        return found.scanned

    async def _read_back(self, searched: SearchedPartition) -> int:
        high = searched.high
        while True:
            wanted = max(searched.low, high - max(int(searched.span), 1))
            data = await self._batches(searched, wanted, _MAX_READ)
            if data is None:
                return 0
            following = self._reader.batches(data, wanted).next_offset
            if following == wanted:
                searched.stalled = True
                return 0
            batches = [header for _, header in headers(data.records or b"")]
            begin = min(batches[0].base_offset, wanted)  # the first batch may follow a gap
            if following >= high:
                break
            searched.span = following - wanted  # large records: their newest ones fit into a shorter read
        found = await self._slice(searched, self._reader.batches(data, max(searched.low, begin), high))
        if searched.high == high:  # as in `_read_on`
            searched.add(found.matches[::-1])
            searched.high = found.begin
            searched.reached = searched.reached if found.first_time is None else found.first_time
            room = self._reader.max_bytes(_MAX_READ)
            size = sum(header.size for header in batches if header.base_offset < high)
            read_until = max([high, *(header.next_offset for header in batches if header.base_offset < high)])
            searched.span = min(4 * searched.span, _FITS * room * (read_until - begin) / max(size, 1))
            forget_late_matches(self.partitions, self._order)
        return found.scanned

    async def _batches(self, searched: SearchedPartition, offset: int, room: int) -> PartitionData | None:
        """Fetches batches, or returns None if retention has deleted the offset, or if the partition has no leader.

        `searched` records both.

        Raises `ClusterRefusedError`, `QuotaUsedUp`.
        """
        topic = self._reader.topic
        start, data = await self._cursor.read_partition((topic, searched.partition), offset, partition_bytes=room)
        if start > offset:
            searched.low = min(start, searched.high)
        elif data.error_code in LED_ELSEWHERE or data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            searched.silent = True  # a new leader may have a shorter log, whose end the next search finds
        else:
            must_succeed(f"{topic}-{searched.partition} at offset {offset}", data)
            return data
        return None

    async def _slice(self, searched: SearchedPartition, batches: StoredBatches) -> RecordSlice:
        newest = self._order is SearchOrder.NEWEST
        work = partial(
            slice_of,
            self._reader,
            batches,
            searched.partition,
            self._max_matches_per_read,
            self._matcher,
            newest=newest,
        )
        return await self._reader.run(work, is_short=batches.is_short)
