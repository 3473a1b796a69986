"""Reads the records of topics one by one, from a start position up to the current log ends or indefinitely.

Each partition is read from its leader, across leader changes. Control batches are skipped, and so by default are the
records of aborted and open transactions.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from heapq import heappop, heappush, heapreplace
from typing import Final

from sprawl.base.client.topic_client import FETCHED_BYTES, LED_ELSEWHERE
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, leaders_of, offsets_at, topic_clients
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ANY_SIZE
from sprawl.records.reading.cursor import TopicCursor
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.reading.quota import ReadQuota
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import Record

_WAIT_MS: Final = 500
_MERGE_BYTES: Final = 64 * 1024 * 1024
_SEARCH_WAIT_SECONDS: Final = 0.25


@dataclass(frozen=True, slots=True)
class StartPosition:
    """Says where reading begins. At most one field is set; without any, reading begins at the first record."""

    latest: bool = False
    offset: int | None = None
    timestamp: int | None = None
    tail: int | None = None
    """Number of records before the end of each partition."""

    def offset_between(self, start: int, end: int) -> int:
        """Returns the position in a log with these bounds. The caller must resolve a `timestamp` to `start`."""
        if self.latest:
            return end
        if self.tail is not None:
            return max(start, end - self.tail)
        return min(max(start, self.offset or 0), end)


async def begins(
    cluster: ClusterQueries, topic: str, partition: int | None, begin: StartPosition
) -> dict[Partition, int]:
    """Returns the first offset to read, by partition."""
    return await cluster.with_retries(lambda: _begins(cluster, topic, partition, begin), only_reads=True)


async def _begins(
    cluster: ClusterQueries, topic: str, partition: int | None, begin: StartPosition
) -> dict[Partition, int]:
    parts = [part for part in sorted(await leaders_of(cluster, [topic])) if partition in (None, part[1])]
    if not parts:
        raise ClusterRefusedError(f"{topic} has no partition {partition}", NOT_FOUND)
    starts, ends = await offsets_at(cluster, parts, EARLIEST), await offsets_at(cluster, parts, LATEST)
    if begin.timestamp is not None:
        offsets = await offsets_at(cluster, parts, begin.timestamp)
        return {part: offsets[part] if offsets[part] >= 0 else ends[part] for part in parts}
    return {part: begin.offset_between(starts[part], ends[part]) for part in parts}


def search_cursor(cluster: ClusterQueries, leaders: Mapping[Partition, int], quota: ReadQuota | None) -> TopicCursor:
    """Returns a cursor that waits only a moment for a new leader, because a search can name the missing partitions."""
    return TopicCursor(cluster, topic_clients(cluster, leaders), wait_limit=_SEARCH_WAIT_SECONDS, quota=quota)


class Reader:
    """Reads partitions from given offsets on. `position` has the next offset of each."""

    def __init__(
        self, cluster: ClusterQueries, position: Mapping[Partition, int], *, committed: bool, largest: int = ANY_SIZE
    ) -> None:
        """Creates a reader at `position`. `largest` limits a record's decompressed size in bytes."""
        self._cluster = cluster
        self._largest = largest
        self._committed = committed
        self._ends: dict[Partition, int] = {}
        self._stopped = False
        self.position = dict(position)
        self.held_back: dict[Partition, int] = {}
        """Number of offsets that were not read, because they follow the start of an open transaction."""

    def stop(self) -> None:
        """Ends `records` after its present fetch."""
        self._stopped = True

    async def records(self, *, follow: bool) -> AsyncGenerator[tuple[Partition, Record]]:
        """Yields records up to the current log ends, or indefinitely when following."""
        cursor = await self._open(follow=follow)
        while wanted := {part: at for part, at in self.position.items() if follow or at < self._ends[part]}:
            if self._stopped:
                return
            for part, (start, data) in (await cursor.read(wanted, wait_ms=_WAIT_MS)).items():
                self.position[part] = start
                for record in self._taken(part, data):
                    yield part, record

    async def runs_by_time(self, *, follow: bool) -> AsyncGenerator[Iterator[tuple[Partition, Record]]]:
        """Reads as `records` does, but merges the partitions by timestamp. `position` runs one record ahead.

        A run has the records that are available without another fetch. Exhaust it before you take the next one.
        The merge does not wait for a partition that is offline, or whose batches do not fit into `_MERGE_BYTES`.
        """
        cursor = await self._open(follow=follow)
        partition_bytes = min(FETCHED_BYTES, _MERGE_BYTES // (2 * len(self.position)))
        heads: list[tuple[int, Partition, Record, Iterator[Record]]] = []
        buffered: dict[Partition, PartitionData] = {}

        def run() -> Iterator[tuple[Partition, Record]]:
            while heads:
                _, part, record, records = heads[0]
                yield part, record
                if (following := next(records, None)) is not None:
                    heapreplace(heads, (following.timestamp, part, following, records))
                    continue
                heappop(heads)
                if self.position[part] < buffered.pop(part).high_watermark:
                    return  # its next record may be the oldest

        while True:
            unread = {part: at for part, at in self.position.items() if follow or at < self._ends[part]}
            wanted = {part: at for part, at in unread.items() if part not in buffered}
            if not wanted and not heads:
                return

            if wanted and sum(len(data.records or b"") for data in buffered.values()) < _MERGE_BYTES:
                reads = await cursor.read(wanted, wait_ms=0 if heads else _WAIT_MS, partition_bytes=partition_bytes)
                for part, (start, data) in reads.items():
                    self.position[part] = start
                    records = self._taken(part, data)
                    if (first := next(records, None)) is not None:
                        heappush(heads, (first.timestamp, part, first, records))
                        buffered[part] = data
                has_advanced = any(self.position[part] > at for part, at in wanted.items())
                if has_advanced and any(
                    part not in buffered and self.position[part] < data.last_stable_offset
                    for part, (_, data) in reads.items()
                ):
                    continue  # the response had no room for a partition, or only its transaction markers

            yield run()

    async def _open(self, *, follow: bool) -> TopicCursor:
        if not follow:
            ends = partial(offsets_at, self._cluster, self.position, LATEST)
            self._ends = await self._cluster.with_retries(ends, only_reads=True)
        cluster = self._cluster
        find_leaders = partial(leaders_of, cluster, {topic for topic, _ in self.position})
        topics = topic_clients(cluster, await cluster.with_retries(find_leaders, only_reads=True))
        return TopicCursor(
            cluster, topics, wait_limit=cluster.timeout_ms / 1000, committed=self._committed, unless=(NoAnswerError,)
        )

    async def take(self, maximum: int) -> list[tuple[Partition, Record]]:
        """Returns the next records, at most up to the present ends."""
        taken: list[tuple[Partition, Record]] = []
        async with aclosing(self.records(follow=False)) as records:
            while len(taken) < maximum and (entry := await anext(records, None)) is not None:
                taken.append(entry)
        return taken

    def _taken(self, part: Partition, data: PartitionData) -> Iterator[Record]:
        name = f"{part[0]}-{part[1]}"
        if data.error_code in LED_ELSEWHERE:
            raise ClusterRefusedError(f"{name} has had no leader for too long; run `cluster doctor` to find the cause")
        must_succeed(f"{name} at offset {self.position[part]}", data)
        begun, end = self.position[part], self._ends.get(part, INT64_MAX)
        batches = StoredBatches.fetched(data, begun, end, self._largest)
        if not self._committed:
            batches = replace(batches, aborted=None)
        try:
            for record in batches.records():
                if isinstance(record, LeftOut):
                    raise refusal_for(f"{name}@{record.offset}", record)
                self.position[part] = record.offset + 1
                yield record
            self.position[part] = max(self.position[part], batches.next_offset)
        except ProtocolError as problem:
            raise ClusterRefusedError(
                f"{name}: the batch at offset {self.position[part]} cannot be read: {problem}"
            ) from None
        stable = data.last_stable_offset
        if self._committed and self.position[part] == begun and 0 <= stable <= begun < self._ends.get(part, 0):
            self.held_back[part] = self._ends[part] - begun
            self._ends[part] = begun


def refusal_for(name: str, record: LeftOut) -> ClusterRefusedError:
    """Returns the error for an unreadable record that a response cannot omit."""
    reason = f"{name} cannot be read: {record.problem}. Later records begin at offset {record.next_offset}"
    is_large = record.cause is LeftOutCause.TOO_LARGE
    if is_large:
        reason += "; `sprawl-admin topic consume` reads records of any size"
    return ClusterRefusedError(reason, code=ErrorCode.MESSAGE_TOO_LARGE if is_large else ErrorCode.NONE, reason=reason)
