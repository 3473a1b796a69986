"""Reads the records of topics one by one, from a start position up to the current log ends or indefinitely.

Each partition is read from its leader, across leader changes. Control batches are skipped, and so by default are the
records of aborted and open transactions.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.admin.operations.cluster_queries import ClusterQueries
from sprawl.admin.operations.errors import NOT_FOUND, ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition, leaders_of, offsets_at, topic_clients
from sprawl.base.client.topic_client import LED_ELSEWHERE
from sprawl.broker.reading.batches import StoredBatches
from sprawl.broker.reading.budget import ANY_SIZE
from sprawl.broker.reading.cursor import TopicCursor
from sprawl.broker.reading.left_out import LeftOut, LeftOutCause
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import Record

if TYPE_CHECKING:
    from sprawl.broker.reading.quota import ReadQuota  # imports the quorum, which commands do not need

_WAIT_MS: Final = 500
_SEARCH_WAIT_SECONDS: Final = 0.25


@dataclass(frozen=True, slots=True)
class StartPosition:
    """Says where reading begins. At most one field is set; without any, reading begins at the first record."""

    latest: bool = False
    offset: int | None = None
    timestamp: int | None = None
    tail: int | None = None
    """Number of records before the end of each partition."""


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
    if begin.latest:
        return ends
    if begin.tail is not None:
        return {part: max(starts[part], ends[part] - begin.tail) for part in parts}
    if begin.offset is not None:
        return {part: min(max(starts[part], begin.offset), ends[part]) for part in parts}
    if begin.timestamp is not None:
        offsets = await offsets_at(cluster, parts, begin.timestamp)
        return {part: offsets[part] if offsets[part] >= 0 else ends[part] for part in parts}
    return starts


def search_cursor(cluster: ClusterQueries, leaders: Mapping[Partition, int], quota: ReadQuota | None) -> TopicCursor:
    """Returns a cursor that waits only a moment for a new leader, because a search can name the missing partitions."""
    return TopicCursor(cluster, topic_clients(cluster, leaders), wait_limit=_SEARCH_WAIT_SECONDS, quota=quota)


class Reader:
    """Reads partitions from given offsets on. `position` has the next offset of each."""

    def __init__(
        self, cluster: ClusterQueries, position: Mapping[Partition, int], *, committed: bool, largest: int = ANY_SIZE
    ) -> None:
        """`largest`: decompressed bytes of a record."""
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

    async def records(self, *, follow: bool) -> AsyncGenerator[tuple[Partition, Record], None]:
        """Reads up to the present ends, or without an end if it should follow."""
        if not follow:
            ends = partial(offsets_at, self._cluster, self.position, LATEST)
            self._ends = await self._cluster.with_retries(ends, only_reads=True)
        cluster = self._cluster
        find_leaders = partial(leaders_of, cluster, {topic for topic, _ in self.position})
        topics = topic_clients(cluster, await cluster.with_retries(find_leaders, only_reads=True))
        cursor = TopicCursor(
            cluster, topics, wait_limit=cluster.timeout_ms / 1000, committed=self._committed, unless=(NoAnswerError,)
        )
        while wanted := {part: at for part, at in self.position.items() if follow or at < self._ends[part]}:
            if self._stopped:
                return
            for part, (start, data) in (await cursor.read(wanted, wait_ms=_WAIT_MS)).items():
                self.position[part] = start
                for record in self._taken(part, data):
                    yield part, record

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
    """Returns the error for an answer that cannot do without the record."""
    reason = f"{name} cannot be read: {record.problem}. Later records begin at offset {record.next_offset}"
    is_large = record.cause is LeftOutCause.TOO_LARGE
    if is_large:
        reason += "; `sprawl-admin topic consume` reads records of any size"
    return ClusterRefusedError(reason, code=ErrorCode.MESSAGE_TOO_LARGE if is_large else ErrorCode.NONE, reason=reason)
