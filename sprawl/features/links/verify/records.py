"""Fetches the same offsets from both clusters for a few seconds, and compares them with `ranges.py`."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from sprawl.base.client.topic_client import EARLIEST, BrokerRequests, Leader, Place, check, fetch_of, offsets_of
from sprawl.base.contract.link_findings import FindingKind, LinkAspect, LinkFinding, unchecked
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.features.links.rate import LinkRate
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.verify.ranges import (
    LinkSide,
    MissingRecordsError,
    RangeComparison,
    RecordMismatch,
    SideAnswer,
)
from sprawl.features.links.verify.results import RecordDifference
from sprawl.features.links.verify.topics import promoted_at
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import FetchResponse

_MAX_CONCURRENT_PARTITIONS: Final = 8
"""Partitions that are read at the same time."""
_MAX_FETCH_BYTES: Final = 1024 * 1024
_WAIT_MS: Final = 3000
"""Fetch wait time for records in tiered storage. Other records are returned immediately."""
_GRACE_SECONDS: Final = 7.0
"""Extra seconds for responses that are in flight at the deadline."""


class _ThrottledReader:
    """Sends requests to one cluster, and honors the throttle time of its fetch responses."""

    def __init__(self, cluster: BrokerRequests) -> None:
        self._cluster = cluster
        self.pause = 0.0

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int, /, *, version: int | None = None
    ) -> R:
        response = await self._cluster.ask(message, answer, broker, version=version)
        if isinstance(response, FetchResponse):
            self.pause = response.throttle_time_ms / 1000
        return response


class RecordReading:
    def __init__(self, image: MetadataImage, source: SourceCluster, nodes: BrokerRequests, clock: Clock) -> None:
        self._image = image
        self._source = source
        self._nodes = nodes
        self._clock = clock
        self._rate = LinkRate(source.settings.bytes_per_second)
        self._leaders: dict[Place, Leader] = {}
        self._waiting: deque[RangeComparison] = deque()
        self._until = 0.0
        self._decompression_lock = asyncio.Lock()
        """Lets one partition at a time decompress its batches."""
        self._has_read = False
        self.failures: dict[RangeComparison, LinkFinding] = {}
        self.deleted_here: set[RangeComparison] = set()
        """Ranges whose first records were not compared, because this cluster has deleted them meanwhile."""
        self.is_throttled = False

    async def run(self, comparisons: Sequence[RangeComparison], seconds: float) -> None:
        """Advances the comparisons in their order, until the time is over. Raises `ClientError`."""
        self._waiting.extend(comparisons)
        if not comparisons:
            return
        answer = await self._source.metadata({comparison.offsets.topic for comparison in comparisons})
        self._leaders = {
            (topic.name or "", partition.partition_index): Leader(partition.leader_id)
            for topic in answer.topics
            for partition in topic.partitions
        }
        self._until = self._clock.monotonic() + seconds
        await asyncio.gather(*(self._run_worker() for _ in range(_MAX_CONCURRENT_PARTITIONS)))

    async def _run_worker(self) -> None:
        while self._waiting and self._clock.monotonic() < self._until:
            comparison = self._waiting.popleft()
            try:
                while not comparison.is_done and self._clock.monotonic() < self._until:
                    await self._advance(comparison)
            except TimeoutError:
                if not (self._has_read or self.is_throttled):  # otherwise the next request resumes it
                    self._fail(comparison, "no response in time")
            except (ApiError, ClientError, ProtocolError, MissingRecordsError) as problem:
                self._fail(comparison, str(problem))

    def _fail(self, comparison: RangeComparison, reason: str) -> None:
        offsets = comparison.offsets
        text = f"partition {offsets.partition} is not compared from offset {comparison.equal_until} onward: {reason}"
        self.failures[comparison] = unchecked(LinkAspect.RECORDS, f"topic {offsets.topic}", text, [offsets.topic])

    async def _advance(self, comparison: RangeComparison) -> None:
        """Fetches and compares the next records, within the rate limit.

        Raises `ApiError`, `ClientError`, `ProtocolError`, `MissingRecordsError`, `TimeoutError`.
        """
        answers: dict[LinkSide, SideAnswer] = {}
        async with asyncio.timeout(self._until + _GRACE_SECONDS - self._clock.monotonic()):
            for side, offset in comparison.wanted().items():
                if (answer := await self._fetch(comparison, side, offset)) is None:
                    return
                answers[side] = answer
        async with self._decompression_lock:
            await self._source.in_thread(partial(comparison.take, answers))
        self._has_read = True
        if LinkSide.THERE in answers:
            await sleep(self._rate.spend(len(answers[LinkSide.THERE].records), self._clock.monotonic()))

    async def _fetch(self, comparison: RangeComparison, side: LinkSide, offset: int) -> SideAnswer | None:
        """Returns None if the read must be repeated. Raises `ApiError`, `ClientError`."""
        offsets = comparison.offsets
        place = offsets.topic, offsets.partition
        topic = self._image.topics.get(offsets.topic)
        if topic is None or not 0 <= offsets.partition < len(topic.partitions):
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist on the target")
        is_here = side is LinkSide.HERE
        reader = _ThrottledReader(self._nodes if is_here else self._source)
        leader = Leader(topic.partitions[offsets.partition].leader) if is_here else self._leaders.get(place, Leader(-1))
        is_one_batch = offsets.end == offset + 1 and not comparison.is_searching
        size = 1 if is_one_batch else self._rate.max_bytes(_MAX_FETCH_BYTES) // 2
        ids = {topic.name: topic.id} if is_here else None
        fetch = partial(fetch_of, reader, {place: leader}, {place: offset}, ids, partition_bytes=size)
        committed = comparison.compacted  # only such responses list the aborted transactions, which compaction drops
        data = (await fetch(committed=committed, wait_ms=0 if committed else _WAIT_MS))[place]
        if committed and not (data.records or data.error_code or reader.pause):
            committed = offset < data.last_stable_offset or comparison.is_searching
            if offset < (data.last_stable_offset if committed else data.high_watermark):
                data = (await fetch(committed=committed, wait_ms=_WAIT_MS))[place]
        if reader.pause:
            self.is_throttled = True
            await sleep(min(reader.pause, max(self._until - self._clock.monotonic(), 0)))
            if not data.records:  # Kafka's response to a fetch beyond the quota
                return None
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            first = (await offsets_of(reader, {place: leader}, EARLIEST))[place].offset
            if first > offset:
                comparison.skip_to(first)
                self.deleted_here |= {comparison} if is_here else set()
                return None
        check(data.error_code, f"{side.value} rejected the request")
        aborted = [(entry.producer_id, entry.first_offset) for entry in data.aborted_transactions or ()]
        return SideAnswer(
            bytes(data.records or b""), data.last_stable_offset if committed else data.high_watermark, aborted
        )


_MISMATCHES: Final[Mapping[RecordMismatch, str]] = {
    RecordMismatch.ONLY_THERE: "is only at the source",
    RecordMismatch.ONLY_HERE: "is only here",
}


def difference_finding(image: MetadataImage, difference: RecordDifference) -> LinkFinding:
    topic = image.topics_by_id[difference.topic_id].name
    how = _MISMATCHES.get(difference.mismatch, f"has a different {difference.mismatch} at the source")
    text = f"offset {difference.offset} of partition {difference.partition} {how}"
    promotion = promoted_at(image, topic, difference.partition)
    if promotion is not None and difference.offset >= promotion:
        kind = FindingKind.RECORDS_ONLY_AT_SOURCE
        remedy = (
            f"a producer has written to the source since offset {promotion}: copy those records with `topic consume`"
        )
    else:
        kind = FindingKind.RECORDS_DIFFER
        remedy = "later offsets were not compared; if the source is correct, use `link refresh`"
    return LinkFinding.of(kind, f"topic {topic}", text, remedy, (topic,))
