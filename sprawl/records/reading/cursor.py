"""Fetches from partitions across leader changes, and past records that retention deletes in the meantime.

Commands, searches, tables and SQL all use this cursor. They track the offsets themselves, because each decides how much
of a fetch it has consumed.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

from sprawl.base.client.topic_client import (
    EARLIEST,
    FETCHED_BYTES,
    LED_ELSEWHERE,
    BrokerRequests,
    Leader,
    Place,
    TopicClient,
    fetch_of,
    offsets_of,
)
from sprawl.records.reading.quota import ReadQuota
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionData

_PAUSE: Final = 0.1


class CursorRead(NamedTuple):
    start: int
    """The wanted offset, or the start of the log if retention has passed that offset. `data` has no records then."""
    data: PartitionData
    """Complete batches, or a non-retriable error."""


class TopicCursor:
    def __init__(
        self,
        cluster: BrokerRequests,
        topics: Iterable[TopicClient],
        *,
        wait_limit: float,
        committed: bool = True,
        quota: ReadQuota | None = None,
        unless: tuple[type[Exception], ...] = (),
    ) -> None:
        """Prepares to read the topics.

        `wait_limit` is the seconds for which a partition may be leaderless. `unless` lists the exceptions of `cluster`
        that count as a missing leader.
        """
        self._cluster = cluster
        self._topics = {topic.name: topic for topic in topics}
        self._wait_limit = wait_limit
        self._committed = committed
        self._quota = quota
        self._unless = unless
        self._leaderless_since: dict[Place, float] = {}

    async def read(
        self, offsets: Mapping[Place, int], *, wait_ms: int = 0, partition_bytes: int = FETCHED_BYTES
    ) -> dict[Place, CursorRead]:
        """Fetches each partition once. Leaves out those whose leader has changed, and finds their new leaders.

        A partition returns a `LED_ELSEWHERE` error only after `wait_limit`. Raises `QuotaUsedUp`, and the exceptions of
        the cluster and of `TopicClient.refresh`.
        """
        leaders = {place: self._topics[place[0]].leader_of(place[1]) for place in offsets}
        ids = {name: topic.id for name, topic in self._topics.items() if topic.id is not None}
        fetch = partial(
            fetch_of,
            self._cluster,
            leaders,
            offsets,
            ids,
            committed=self._committed,
            wait_ms=wait_ms,
            unless=self._unless,
        )
        fetched = await within_quota(self._quota, partition_bytes, lambda room: fetch(partition_bytes=room))
        reads = {place: CursorRead(offsets[place], data) for place, data in fetched.items()}
        await self._skip_deleted(reads, leaders)
        await self._follow_leaders(reads)
        return reads

    async def read_partition(
        self, place: Place, offset: int, *, wait_ms: int = 0, partition_bytes: int = FETCHED_BYTES
    ) -> CursorRead:
        """Reads one partition as `read` does, and waits for its new leader."""
        while True:
            if reads := await self.read({place: offset}, wait_ms=wait_ms, partition_bytes=partition_bytes):
                return reads[place]

    async def _skip_deleted(self, reads: dict[Place, CursorRead], leaders: Mapping[Place, Leader]) -> None:
        """Requests the log start offsets, because Kafka does not return them with OFFSET_OUT_OF_RANGE."""
        outside = {
            place: leaders[place]
            for place, read in reads.items()
            if read.data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        }
        if not outside:
            return
        for place, earliest in (await offsets_of(self._cluster, outside, EARLIEST, unless=self._unless)).items():
            if earliest.error_code:
                reads[place].data.error_code = earliest.error_code
            elif earliest.offset > reads[place].start:
                reads[place] = CursorRead(earliest.offset, PartitionData(partition_index=place[1]))

    async def _follow_leaders(self, reads: dict[Place, CursorRead]) -> None:
        """Removes the partitions that may still get a new leader.

        Their `wait_limit` starts once no other partition has records.
        """
        now = asyncio.get_running_loop().time()
        has_records = any(read.data.records for read in reads.values())
        moved: set[str] = set()
        for place, read in list(reads.items()):
            since = self._leaderless_since.pop(place, now)
            if read.data.error_code in LED_ELSEWHERE and (has_records or now - since <= self._wait_limit):
                self._leaderless_since[place] = now if has_records else since
                moved.add(place[0])
                del reads[place]
        if moved:
            await sleep(_PAUSE)
        for name in sorted(moved):
            await self._topics[name].refresh()


async def within_quota(
    quota: ReadQuota | None, partition_bytes: int, fetch: Callable[[int], Awaitable[dict[Place, PartitionData]]]
) -> dict[Place, PartitionData]:
    """Calls `fetch` with the size that the user's quota allows, and charges the batches. Raises `QuotaUsedUp`."""
    if quota is None:
        return await fetch(partition_bytes)
    async with quota.turn():
        fetched = await fetch(quota.max_bytes(partition_bytes))
        quota.charge_fetch(sum(len(data.records or b"") for data in fetched.values()))
    return fetched
