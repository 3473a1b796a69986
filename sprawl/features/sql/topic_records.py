"""Reads a topic's newest records from all its leaders, moving backward in time.

Each step goes back to the same timestamp in all partitions, so the records since that timestamp are complete, however
they are distributed. Partitions whose leader does not respond are skipped and reported.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import nullcontext
from functools import partial
from math import ceil
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import Leader
from sprawl.base.wire.client import ClientError
from sprawl.features.tables.iceberg.table_metadata import Position, Positions
from sprawl.features.tables.writer.topic_reader import Fetched, FindInFile, GroupRequests, LostRecords, TopicReader
from sprawl.records.reading.gaps import is_gap, skip_gap_before
from sprawl.records.reading.quota import ReadQuota
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.primitives import Buffer

TakeBatches = Callable[[Fetched, int], Awaitable[int]]
"""Takes the records before an offset. Returns the next offset."""

_PARTITION_FETCH_BYTES: Final = 256 * 1024
"""Bytes per partition and fetch. The read delays the leader's producers."""
_LEADER_TIMEOUT_SECONDS: Final = 5.0
"""Time without a record after which a leader counts as unresponsive."""
_BACKOFF_SECONDS: Final = 0.05
_SPAN_GROWTH_FACTOR: Final = 4
_MAX_SEARCH_STEPS: Final = 40
"""Maximum steps of the binary search for a timestamp."""


class TopicRecords:
    def __init__(
        self,
        cluster: GroupRequests,
        topic: str,
        now_ms: int,
        find_in_file: FindInFile | None = None,
        quota: ReadQuota | None = None,
    ) -> None:
        self._quota = quota
        self._cluster = cluster
        self._topic = topic
        self._now_ms = now_ms
        self._find_in_file = find_in_file
        self._groups: list[_Group] = []
        """Partitions by their leader."""
        self._starts: dict[int, int] = {}
        self._read_from: dict[int, int] = {}
        """Offsets from which on the records were read, or are being read."""
        self._since_ms = now_ms
        self._is_aligned = True
        """All partitions were read back to the same time."""
        self.missing: set[int] = set()
        """Partitions whose leader did not respond."""
        self.partitions = 0
        self.held_back = 0
        """Number of offsets past the last stable offset, which no query reads."""
        self.has_deleted_records = False
        """Some partition no longer starts at offset 0, and the query's period begins before its first record."""
        self.missed_offsets = 0
        """Number of offsets between the end of the table and the start of the log."""
        self.skipped_offsets = 0
        """Number of offsets before the start of the log, in the partitions that the table has not begun."""
        self._covered: dict[int, range] = {}
        """The offsets that were skipped, because the table has reached them."""

    async def open(self, known: Mapping[int, int], since_ms: int | None = None) -> None:
        """Finds the partitions and their ends. Records before the offsets in `known`, or before a time, are not needed.

        Raises `ApiError` if there is no such topic.
        """
        await self._find_leaders()
        await asyncio.gather(*(self._open(group, known, since_ms) for group in self._groups))

    async def diverged_partitions(self, positions: Positions) -> list[int]:
        """Returns the partitions whose logs no longer have the records before a table's `positions`.

        Raises `ApiError` if there is no such topic.
        """

        async def check(group: _Group) -> list[int]:
            await group.reader.open()
            own = {partition: positions[partition] for partition in group.partitions & positions.keys()}
            try:
                await group.reader.check(own)
            except LostRecords as lost:
                return [lost.split.partition]
            ends = await group.reader.high_watermarks()
            return [partition for partition, position in own.items() if position.offset > ends[partition]]

        await self._find_leaders()
        results = await asyncio.gather(
            *(self._request_or_mark_missing(group, partial(check, group)) for group in self._groups)
        )
        gone = (partition for partition in positions if partition >= self.partitions)
        return sorted({*gone, *(partition for result in results for partition in result or ())})

    async def _find_leaders(self) -> None:
        if self.partitions:
            return
        _, leaders = await self._cluster.leaders(self._topic)
        self.partitions = len(leaders)
        by_node: defaultdict[int, set[int]] = defaultdict(set)
        for partition, leader in leaders.items():
            by_node[leader.node].add(partition)
        self.missing = by_node.pop(-1, set())
        self._groups = [_Group(self._reader(some), some) for some in by_node.values()]

    def _reader(self, partitions: Iterable[int]) -> TopicReader:
        room = _PARTITION_FETCH_BYTES if self._quota is None else self._quota.max_bytes(_PARTITION_FETCH_BYTES)
        return TopicReader(_SomePartitions(self._cluster, partitions), self._topic, room, self._find_in_file)

    async def _open(self, group: _Group, known: Mapping[int, int], since_ms: int | None) -> None:
        async def find() -> tuple[dict[int, Position], dict[int, int], dict[int, int], dict[int, int]]:
            await group.reader.open()
            times = {} if since_ms is None else await group.reader.since(since_ms)
            written = await group.reader.high_watermarks()
            return await group.reader.starts({}), await group.reader.ends(), times, written

        offsets = await self._request_or_mark_missing(group, find)
        if offsets is not None:
            starts, ends, times, written = offsets
            for partition, end in ends.items():
                later = end if times.get(partition, 0) < 0 else times.get(partition, 0)
                self._starts[partition] = min(max(starts[partition].offset, known.get(partition, 0), later), end)
                self._read_from[partition] = end
                self._covered[partition] = range(max(starts[partition].offset, later), self._starts[partition])
                self.missed_offsets += max(starts[partition].offset - known.get(partition, end), 0)
                self.skipped_offsets += 0 if partition in known else starts[partition].offset
                self.has_deleted_records |= starts[partition].offset >= max(later, 1)
                self.held_back += max(written[partition] - end, 0)

    def continue_before(self, ends: Mapping[int, int]) -> None:
        """Abandons the unread records, and continues with the skipped ones before `ends`."""
        self._since_ms = self._now_ms
        for partition in self._read_from:
            covered = self._covered[partition]
            self._read_from[partition] = min(ends.get(partition, 0), covered.stop)
            self._starts[partition] = min(covered.start, self._read_from[partition])

    @property
    def left(self) -> int:
        """Returns the number of older records. Offsets without a record count, too."""
        return sum(begin - self._starts[partition] for partition, begin in self._read_from.items())

    @property
    def since_ms(self) -> int | None:
        """Returns the time since which all records were read; None if it is not known."""
        return self._since_ms if self._is_aligned else None

    async def sample(self, count: int, take: TakeBatches) -> None:
        """Reads some of the newest records of each partition, to estimate their size."""
        await self._read_back_to(self._proportional_offsets(count), take)
        self._is_aligned = False

    async def older(self, count: int, take: TakeBatches) -> None:
        """Reads about `count` older records."""
        await self._read_back_to(await self._offsets_before(count), take)

    async def older_of(self, partitions: Collection[int], count: int, take: TakeBatches) -> None:
        """Reads about `count` older records of these partitions. Continues with the others once these have no more."""
        unread = [partition for partition, begin in self._read_from.items() if begin > self._starts[partition]]
        chosen = [partition for partition in unread if partition in partitions] or unread
        share = ceil(count / max(len(chosen), 1))
        earlier = {partition: max(self._read_from[partition] - share, self._starts[partition]) for partition in chosen}
        await self._read_back_to({**self._read_from, **earlier}, take)
        self._is_aligned = False

    async def _read_back_to(self, begins: dict[int, int], take: TakeBatches) -> None:
        ends, self._read_from = dict(self._read_from), begins
        reads = (self._read(group, ends, take) for group in self._groups)
        for outcome in await asyncio.gather(*reads, return_exceptions=True):  # none may outlive the query
            if outcome is not None:
                raise outcome

    async def _offsets_before(self, count: int) -> dict[int, int]:
        """Returns the offsets at which `count` older records begin."""
        if self.left <= count:
            return dict(self._starts)
        many, few = self._since_ms, self._since_ms
        begins, span = self._read_from, 1000
        while few == many and many > 0:
            many, span = max(many - span, 0), span * _SPAN_GROWTH_FACTOR
            at = await self._offsets_for_time(many)
            if self._count(at) <= count:
                begins, few = at, many
        for _ in range(_MAX_SEARCH_STEPS):
            if self._count(begins) >= count // 2 or few - many <= 1:
                break
            middle = (many + few) // 2
            at = await self._offsets_for_time(middle)
            if self._count(at) <= count:
                begins, few = at, middle
            else:
                many = middle
        self._is_aligned = self._count(begins) > 0
        if self._is_aligned:
            self._since_ms = few
            return begins
        return self._proportional_offsets(count)  # too many records share a timestamp

    def _proportional_offsets(self, count: int) -> dict[int, int]:
        """Returns offsets that divide `count` records among the partitions, whatever their times are."""
        share = min(count / max(self.left, 1), 1)
        begins = self._read_from.items()
        return {partition: begin - ceil((begin - self._starts[partition]) * share) for partition, begin in begins}

    async def _offsets_for_time(self, time_ms: int) -> dict[int, int]:
        """Returns the first offsets at or after a timestamp, capped at the current ones."""
        offsets = dict(self._read_from)
        answers = await asyncio.gather(
            *(
                self._request_or_mark_missing(group, lambda group=group: group.reader.since(time_ms))  # type: ignore[misc]
                for group in self._groups
            )
        )
        for partition, offset in (pair for some in answers if some is not None for pair in some.items()):
            if offset >= 0 and partition in offsets:
                offsets[partition] = max(min(offset, offsets[partition]), self._starts[partition])
        return offsets

    def _count(self, begins: Mapping[int, int]) -> int:
        return sum(before - begins.get(partition, before) for partition, before in self._read_from.items())

    async def _read(self, group: _Group, ends: Mapping[int, int], take: TakeBatches) -> None:
        partitions = [partition for partition in group.partitions if partition in self._read_from]
        positions = {partition: Position(self._read_from[partition], -1) for partition in partitions}
        begins = {partition: at.offset for partition, at in positions.items()}
        in_gaps: set[int] = set()  # includes reads from files, whose batches are unknown here
        while positions := {partition: at for partition, at in positions.items() if at.offset < ends[partition]}:
            fetched = await self._fetch(group, partial(group.fetch, positions))
            for records in fetched or ():
                offset = records.start  # retention has deleted the records before it
                if offset == begins[records.partition] and (
                    records.file is not None or is_gap(records.batches, offset, ends[records.partition])
                ):
                    in_gaps.add(records.partition)
                if records.file is not None or records.batches:
                    offset = await take(records, ends[records.partition])
                    if offset <= records.start:
                        group.reader.record_damage(records.partition)
                positions[records.partition] = Position(offset, -1)
            if fetched is None:
                return
        for partition in sorted(in_gaps):
            begin = await skip_gap_before(
                begins[partition], self._starts[partition], partial(self._first_batch, group, partition)
            )
            if partition in self._read_from:  # otherwise its leader has stopped responding
                self._read_from[partition] = begin

    async def _first_batch(self, group: _Group, partition: int, offset: int) -> Buffer:
        """Raises `QuotaUsedUp`."""
        fetched = await self._fetch(group, partial(group.reader.first_batch, partition, offset))
        return fetched[0].batches if fetched else b""

    async def _fetch(self, group: _Group, fetch: Callable[[], Awaitable[list[Fetched]]]) -> list[Fetched] | None:
        """Fetches records, and charges them to the quota. Raises `QuotaUsedUp`."""
        async with nullcontext() if self._quota is None else self._quota.turn():
            fetched = await self._request_or_mark_missing(group, fetch)
            if self._quota is not None:
                self._quota.charge_fetch(sum(len(records.batches) for records in fetched or ()))
        return fetched

    async def _request_or_mark_missing[T](self, group: _Group, ask: Callable[[], Awaitable[T]]) -> T | None:
        """Runs a request. If the leader does not respond, it marks the partitions as missing and returns None."""
        if not group.partitions:
            return None
        try:
            async with asyncio.timeout(_LEADER_TIMEOUT_SECONDS):
                return await ask()
        except TimeoutError, ApiError, ClientError, LostRecords:
            self.missing |= group.partitions
            for partition in group.partitions:
                self._read_from.pop(partition, None)
            group.partitions = set()
            return None


class _Group:
    """Partitions with the same leader."""

    def __init__(self, reader: TopicReader, partitions: set[int]) -> None:
        self.reader = reader
        self.partitions = partitions

    async def fetch(self, positions: Positions) -> list[Fetched]:
        """Fetches records, and waits during a leader change or a read from the cloud tier."""
        while not (fetched := await self.reader.fetch(positions, 0)):
            await sleep(_BACKOFF_SECONDS)
        return fetched


class _SomePartitions:
    """A view of the cluster in which a topic has only these partitions."""

    def __init__(self, cluster: GroupRequests, partitions: Iterable[int]) -> None:
        self._cluster = cluster
        self._partitions = frozenset(partitions)

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int, /, *, version: int | None = None
    ) -> R:
        return await self._cluster.ask(message, answer, broker, version=version)

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        number, leaders = await self._cluster.leaders(topic)
        return number, {partition: leader for partition, leader in leaders.items() if partition in self._partitions}

    async def coordinator(self, group: str) -> int:
        return await self._cluster.coordinator(group)
