"""Reads whole batches of one topic from the partition leaders, with `read_committed` isolation.

Like Kafka's consumer, it validates its positions after each leader change, so it detects an unclean election that
truncated records it has already read.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple, Protocol
from uuid import UUID

from sprawl.base.client.topic_client import EARLIEST, LATEST, LED_ELSEWHERE, ClusterRequests, Leader, TopicClient, check
from sprawl.features.tables.iceberg.table_metadata import Position, Positions
from sprawl.records.reading.cursor import TopicCursor
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from sprawl_protocol.primitives import NO_ID, Buffer

_COMMIT_VERSION: Final = 9
_PARTITION_BYTES: Final = 2 * 1024 * 1024
_MAX_PARTITIONS_FROM_FILES: Final = 4
"""Number of partitions that are read from files at once."""


class GroupRequests(ClusterRequests, Protocol):
    """Sends requests to a cluster, including its group coordinators."""

    async def coordinator(self, group: str) -> int:
        """Returns the coordinator of a group. Raises `ClientError`, `ApiError`."""
        ...


class LostRecords(Exception):
    """The topic no longer has records that were read."""

    def __init__(self, message: str, split: LogSplit) -> None:
        super().__init__(message)
        self.split = split


class LogSplit(NamedTuple):
    """The point at which the current leader's log diverges from the one that was read."""

    partition: int
    epoch: int
    """The newest leader epoch that both may have."""
    end: int
    """That epoch's end offset at the current leader."""


@dataclass(frozen=True, slots=True)
class Fetched:
    partition: int
    start: int
    """First offset that counts. Records before it are known, or were deleted before anybody read them."""
    aborted: list[tuple[int, int]]
    """First offset and producer of aborted transactions."""
    batches: Buffer
    file: BatchesInFile | None = None
    """Place of the batches if `batches` is empty."""


FindInFile = Callable[[UUID, int, Leader, int], Fetched | None]
"""Returns the place of many records, if this process has them in a file. Takes the topic, the partition, its leader,
and the next offset."""


class TopicReader:
    def __init__(
        self,
        cluster: GroupRequests,
        topic: str,
        partition_bytes: int = _PARTITION_BYTES,
        find_in_file: FindInFile | None = None,
    ) -> None:
        """Creates a reader for one topic.

        `partition_bytes` is the limit for each partition in a response, unless a single batch is larger.
        """
        self._cluster = cluster
        self._find_in_file = find_in_file
        self._damaged: set[int] = set()
        """Partitions whose files had unexpected batches. Leaders know how to read them."""
        self._partition_bytes = partition_bytes
        self.topic = topic
        self._client = TopicClient(cluster, topic)
        self._cursor = TopicCursor(cluster, [self._client], wait_limit=inf)
        self._checked: dict[int, int] = {}
        """Leader epochs for which the positions since `open` were checked. Later ones come from the same leaders."""

    @property
    def id(self) -> UUID | None:
        """Returns the topic ID, or None for a cluster without topic IDs."""
        return self._client.id

    async def open(self) -> None:
        """Finds the topic, its partitions and their leaders. Raises `ClientError`, `ApiError`."""
        self._checked = {}  # the next positions may be those of another writer, who read from another leader
        await self._client.find()

    async def refresh(self) -> None:
        """Finds new partitions and leaders. Raises `ClientError`, and `ApiError` also if the topic was re-created."""
        await self._client.refresh()

    async def starts(self, known: Positions) -> dict[int, Position]:
        """Returns the known positions, and the first offsets of all other partitions."""
        missing = [leader for leader in self._client.leaders if leader not in known]
        found = await self._offsets(EARLIEST, missing)
        return {**known, **{each: Position(offset, -1) for each, offset in found.items()}}

    async def ends(self) -> dict[int, int]:
        """Returns the last stable offsets."""
        return await self._offsets(LATEST)

    async def high_watermarks(self) -> dict[int, int]:
        """Returns the high watermarks, which also cover open transactions."""
        return await self._client.offsets(LATEST)

    async def since(self, timestamp: int) -> dict[int, int]:
        """Returns the offset of the first record at or after `timestamp`; -1 without one."""
        return await self._offsets(timestamp)

    async def fetch(self, positions: Positions, wait_ms: int) -> list[Fetched]:
        """Returns new batches; none after a change of leaders, or if none arrive in time.

        Raises `LostRecords`, `ClientError`, `ApiError`.
        """
        await self.check(positions)
        found, others = self._in_files(positions)
        await sleep(0)  # lets produce requests run before these records are processed
        offsets = {(self.topic, partition): positions[partition].offset for partition in others}
        reads = await self._cursor.read(offsets, wait_ms=wait_ms, partition_bytes=self._partition_bytes)
        for (_, partition), (start, data) in reads.items():
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                end = (await self._offsets(LATEST, [partition]))[partition]
                raise LostRecords(
                    f"{self.topic}-{partition} ends at offset {end}, but the table writer had already read up to "
                    f"offset {start}",
                    LogSplit(partition, -1, 0),  # the records before `end` may differ too
                )
            check(data.error_code, f"{self.topic}-{partition} at offset {start}")
            if data.records or start > positions[partition].offset:
                aborted = [(aborted.first_offset, aborted.producer_id) for aborted in data.aborted_transactions or ()]
                found.append(Fetched(partition, start, aborted, data.records or b""))
        return found

    async def first_batch(self, partition: int, offset: int) -> list[Fetched]:
        """Returns the leader's first batch from an offset on, if it has one ready. Raises `ClientError`, `ApiError`."""
        reads = await self._cursor.read({(self.topic, partition): offset}, partition_bytes=1)
        return [Fetched(partition, start, [], data.records or b"") for start, data in reads.values()]

    def _in_files(self, positions: Positions) -> tuple[list[Fetched], list[int]]:
        """Finds records in local segment files. Returns them, and the partitions that must be fetched from leaders.

        The remaining partitions come first in the next fetch.
        """
        if self._find_in_file is None or self.id is None:
            return [], list(positions)
        found: list[Fetched] = []
        others = []
        for at, position in positions.items():
            if len(found) == _MAX_PARTITIONS_FROM_FILES:
                break
            leader = None if at in self._damaged else self._client.leaders.get(at)
            place = None if leader is None else self._find_in_file(self.id, at, leader, position.offset)
            if place is None:
                others.append(at)
            else:
                found.append(place)
        return found, others

    def record_damage(self, partition: int) -> None:
        """Reads this partition through its leader from now on, which distinguishes damage from gaps, and repairs it."""
        self._damaged.add(partition)

    async def check(self, positions: Positions) -> None:
        """Validates the positions with new leaders. Raises `LostRecords`, `ClientError`, `ApiError`."""
        by_leader: defaultdict[int, list[int]] = defaultdict(list)
        for partition in positions:
            by_leader[self._client.leader_of(partition).node].append(partition)
        by_leader.pop(-1, None)
        for broker, partitions in by_leader.items():
            epochs = {partition: self._client.leaders[partition].epoch for partition in partitions}
            changed = [partition for partition in partitions if self._checked.get(partition) != epochs[partition]]
            known = [each for each in changed if positions[each].epoch >= 0]
            if known:
                asked = [
                    OffsetForLeaderPartition(
                        partition=each, current_leader_epoch=epochs[each], leader_epoch=positions[each].epoch
                    )
                    for each in known
                ]
                request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic=self.topic, partitions=asked)])
                answer = await self._cluster.ask(request, OffsetForLeaderEpochResponse, broker, version=4)
                for one in answer.topics[0].partitions:
                    if one.error_code in LED_ELSEWHERE:
                        changed.remove(one.partition)
                        continue
                    check(one.error_code, f"{self.topic}-{one.partition}")
                    end = one.end_offset
                    if end < 0:  # the leader has no epoch that old; an empty log has none, wherever it starts
                        end = (await self._offsets(EARLIEST, [one.partition]))[one.partition]
                    if end < positions[one.partition].offset:
                        raise LostRecords(
                            f"{self.topic}-{one.partition} lost its records from offset {end} onward in an unclean "
                            "election; the table writer had already read up to offset "
                            f"{positions[one.partition].offset}",
                            LogSplit(one.partition, one.leader_epoch, end),
                        )
            self._checked.update({each: epochs[each] for each in changed})

    async def commit(self, group: str, positions: Positions) -> None:
        """Commits the positions as the offsets of a consumer group. Raises `ClientError`, `ApiError`."""
        commits = [
            OffsetCommitRequestPartition(
                partition_index=partition, committed_offset=each.offset, committed_leader_epoch=each.epoch
            )
            for partition, each in positions.items()
        ]
        request = OffsetCommitRequest(
            group_id=group,
            topics=[OffsetCommitRequestTopic(name=self.topic, topic_id=self.id or NO_ID, partitions=commits)],
        )
        answer = await self._cluster.ask(
            request, OffsetCommitResponse, await self._cluster.coordinator(group), version=_COMMIT_VERSION
        )
        for one in answer.topics[0].partitions:
            check(one.error_code, f"group {group}, {self.topic}-{one.partition_index}")

    async def _offsets(self, which: int, partitions: Iterable[int] | None = None) -> dict[int, int]:
        return await self._client.offsets(which, partitions, committed=True)
