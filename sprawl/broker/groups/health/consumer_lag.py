"""Measures consumer lag from the offsets of the groups that a broker coordinates, and the log end offsets.

A share group has no committed offsets, so its offset is that of the oldest unfinished record.

In a partition without a commit, lag counts from where the group would start. For a share group,
`share.auto.offset.reset` determines that. Other groups do not send their `auto.offset.reset` to brokers, so their lag
counts from the oldest record.

Log end offsets come from the partition leaders, and are unknown if a leader does not respond. Only a group's
coordinator reports it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Final, Protocol
from uuid import UUID

from msgspec import Struct

from sprawl.base.client.topic_client import EARLIEST, LATEST, Leader, offsets_of
from sprawl.base.contract.fields import with_fields
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator, GroupListing
from sprawl.broker.groups.health.monitored import MonitoredGroups
from sprawl.broker.groups.health.resting import OFFSETS_PER_POLL, IdleGroupSelector, TopicEnds
from sprawl.broker.groups.offsets import GroupOffsets
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.subscription import SUBSCRIBING_PROTOCOL_TYPES
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl_protocol.errors import ApiError

_REQUEST_TIMEOUT_S: Final = 4.0
"""Timeout for requests to other brokers."""
_GROUPS_PER_ITERATION: Final = 50
"""Groups read before the event loop runs other tasks."""
_TOPICS_PER_ITERATION: Final = 16

PartitionKey = tuple[str, int]


class NextRead(Struct, frozen=True, gc=False):
    """A group's next offset to read in a partition."""

    group: str
    topic: str
    partition: int
    offset: int
    finished: int = 0
    """Number of records past `offset` that a share group has already finished."""
    begun: bool = True
    """False if the group has committed nothing: it would begin at `offset`."""
    committed_ms: int | None = None

    @property
    def key(self) -> PartitionKey:
        return self.topic, self.partition

    def lag(self, end: int, start: int = 0) -> int:
        """Returns the lag, excluding the deleted records before `start`."""
        return max(end - max(self.offset + self.finished, start), 0)


@dataclass(frozen=True, slots=True)
class LagMeasurement:
    at: float
    """Time of the measurement."""
    members: Sequence[tuple[str, int]]
    """Group ID and number of members."""
    reads: Sequence[NextRead]
    """Partitions whose lag is known."""
    ends: Mapping[PartitionKey, int]
    """High watermarks of these partitions."""
    unknown: Mapping[str, Set[PartitionKey]]
    """Partitions whose leader did not respond, by group."""
    starts: Mapping[PartitionKey, int] = field(default_factory=dict)
    """Log starts of the partitions in which a group has lag."""
    resting: Set[str] = frozenset()
    """Idle groups, which appear only in `members`. Their last measurement still applies (`resting.py`)."""
    omitted: int = 0
    """Number of groups that are not monitored (`monitored.py`)."""


class FinishedRecords:
    """Remembers up to which offset share groups have finished all records.

    A stored start offset is one write behind, as in Kafka. So the records at it may be long finished, and their age is
    not that of the oldest unfinished record.
    """

    def __init__(self) -> None:
        self._until: dict[tuple[str, PartitionKey], int] = {}

    async def skipped(self, reads: Sequence[NextRead], ends: Mapping[PartitionKey, int]) -> list[NextRead]:
        """Returns the reads with their offsets past the records that are known to be finished."""
        until = {}
        moved = list(reads)
        async for position, read in cooperatively(enumerate(reads)):
            if not read.finished:
                continue
            counted = read.offset + read.finished
            known = counted if counted >= ends[read.key] else self._until.get((read.group, read.key), 0)
            if read.offset < known <= counted:  # above `counted`, an operator has moved the group back
                until[read.group, read.key] = known
                moved[position] = with_fields(read, offset=known, finished=counted - known)
        self._until = until
        return moved


class ConsumerLag:
    def __init__(
        self,
        coordinator: GroupCoordinator,
        shares: ProgressSource,
        begins_at: Callable[[str], int | None],
        find: Callable[[str, int], Partition | None],
        dependencies: TopicDependencies,
        clock: Clock,
    ) -> None:
        """Starts with no lag measurement.

        `begins_at` returns a share group's configured start, `EARLIEST` or `LATEST`, or None for any other start.
        """
        self._coordinator = coordinator
        self._begins_at = begins_at
        self._shares = shares
        self._find = find
        self._cluster = NodeChannel(dependencies, "readers", _REQUEST_TIMEOUT_S)
        self._clock = clock
        self._now = clock.monotonic
        self.monitored: Final = MonitoredGroups(coordinator)
        self._polled_groups: Sequence[GroupListing] | None = None
        self._latest: LagMeasurement | None = None
        self._finished = FinishedRecords()
        self._resting = IdleGroupSelector()

    async def measure_changes(self) -> LagMeasurement:
        """Measures the monitored groups, except idle ones.

        Only one caller may use it, and must keep the earlier measurements.
        """
        groups = self._polled_groups = await self.monitored.update(self._cluster.image, self._clock.agreed_ms())
        unused: dict[str, GroupOffsets] = {}
        async for group in cooperatively(groups, _GROUPS_PER_ITERATION):
            with contextlib.suppress(ApiError):  # moved away, or deleted, meanwhile
                if not group.members and (offsets := await self._coordinator.offsets(group.group_id, stable=False)):
                    unused[group.group_id] = offsets
        if sum(map(len, unused.values())) <= OFFSETS_PER_POLL:
            self._resting = IdleGroupSelector()
            return replace(await self.measure(groups), omitted=self.monitored.omitted)
        known = self._cluster.image.topics
        names = {name: None for offsets in unused.values() for name in offsets.topics() if name in known}
        keys = {name: [(name, index) for index in range(len(known[name].partitions))] for name in names}
        ends = await self.ends(key for topic_keys in keys.values() for key in topic_keys)
        topics = {name: TopicEnds(known[name].id, tuple(map(ends.get, keys[name]))) for name in names}
        measured = await self.measure(groups, self._resting.choose(unused, topics, self._now()))
        behind = {read.group async for read in cooperatively(measured.reads) if read.offset != measured.ends[read.key]}
        self._resting.mark_measured(behind.union(measured.unknown))
        return replace(measured, ends={**ends, **measured.ends}, omitted=self.monitored.omitted)

    async def measure(
        self, groups: Iterable[GroupListing] | None = None, resting: Set[str] = frozenset()
    ) -> LagMeasurement:
        """Reads the offsets of these groups, or of all that this broker coordinates, and their partitions' log ends."""
        if groups is None:
            groups, _ = self._coordinator.iter_groups()
        members: list[tuple[str, int]] = []
        share_groups: list[str] = []
        reads: list[NextRead] = []
        uncommitted: list[tuple[str, PartitionKey, int | None]] = []
        async for group in cooperatively(groups, _GROUPS_PER_ITERATION):
            with contextlib.suppress(ApiError):  # moved away, or deleted, meanwhile
                members.append((group.group_id, group.members))
                if group.group_id in resting:
                    continue
                if group.group_type == ShareGroup.group_type:
                    share_groups.append(group.group_id)
                    continue
                offsets = await self._coordinator.offsets(group.group_id, stable=False)
                async for topic in cooperatively(offsets.topics(), _TOPICS_PER_ITERATION):
                    for partition in offsets.partitions(topic):
                        commit = offsets.get(topic, partition)
                        assert commit is not None, "no other task has run since the partitions were listed"
                        reads.append(
                            NextRead(group.group_id, topic, partition, commit.offset, 0, True, commit.committed_ms)
                        )
                uncommitted += [
                    (group.group_id, key, EARLIEST) async for key in cooperatively(self._without_commit(group, offsets))
                ]
        progress = await asyncio.gather(*map(self._share_progress, share_groups))
        for group_id, states in zip(share_groups, progress, strict=True):
            for key, state in states:
                if isinstance(state, ApiError):  # the share coordinator did not respond
                    uncommitted.append((group_id, key, None))
                elif state.start_offset >= 0:
                    reads.append(NextRead(group_id, *key, state.start_offset, max(state.finished_records, 0)))
                else:  # no member has read from the partition yet
                    uncommitted.append((group_id, key, self._begins_at(group_id)))
        ends = await self.ends(dict.fromkeys([*(read.key for read in reads), *(key for _, key, _ in uncommitted)]))
        lagging = [read.key async for read in cooperatively(reads) if read.offset < ends.get(read.key, 0)]
        from_start = (key for _, key, reset in uncommitted if reset == EARLIEST and key in ends)
        starts = await self._offsets(dict.fromkeys([*lagging, *from_start]), EARLIEST)
        offsets_by_reset: Mapping[int | None, Mapping[PartitionKey, int]] = {EARLIEST: starts, LATEST: ends}
        unknown: defaultdict[str, set[PartitionKey]] = defaultdict(set)
        async for group_id, (topic, partition), reset in cooperatively(uncommitted):
            offset = offsets_by_reset.get(reset, {}).get((topic, partition))
            if offset is None:
                unknown[group_id].add((topic, partition))
            else:
                reads.append(NextRead(group_id, topic, partition, offset, begun=False))
        known, topics = [], self._cluster.image.topics
        async for read in cooperatively(reads):
            if read.key in ends:
                known.append(read)
            elif read.topic in topics:  # offsets of a deleted topic are about to be deleted, too
                unknown[read.group].add(read.key)
        known = await self._finished.skipped(known, ends)
        self._latest = LagMeasurement(self._now(), members, known, ends, unknown, starts, resting)
        return self._latest

    async def _share_progress(self, group_id: str) -> list[tuple[PartitionKey, StoredProgress | ApiError]]:
        try:
            initialized = self._coordinator.share_group(group_id).state.states.initialized
        except ApiError:  # moved away, or deleted, meanwhile
            return []
        topics = self._cluster.image.topics_by_id
        states = await self._shares.summaries(
            group_id, [partition for partition in initialized if partition[0] in topics]
        )
        return [((topics[topic_id].name, index), state) for (topic_id, index), state in sorted(states.items())]

    async def uncommitted(self, group_id: str, *, also_if_empty: bool = False) -> list[PartitionKey]:
        """Returns the partitions in which the members have a position that is not stored. Raises `ApiError`."""
        group = self._coordinator.listing_of(group_id)
        if group is None or not (group.members or also_if_empty) or group.group_type == ShareGroup.group_type:
            return []
        offsets = await self._coordinator.offsets(group_id, stable=False)
        return [key async for key in cooperatively(self._without_commit(group, offsets))]

    def _without_commit(self, group: GroupListing, offsets: GroupOffsets) -> Iterator[PartitionKey]:
        """Returns the partitions that the group reads or will read, but has committed nothing for.

        A group reads all partitions of the topics that its members subscribe to. A group without members has forgotten
        its topics, so those with a commit count. A group that only commits, without subscribing, chooses its partitions
        itself.
        """
        if group.members:
            topics: Iterable[str] = sorted(self._coordinator.subscribed_topics(group.group_id))
        else:
            topics = offsets.topics() if group.protocol_type in SUBSCRIBING_PROTOCOL_TYPES else ()
        for name in topics:
            topic = self._cluster.image.topics.get(name)
            if topic is not None and len(offsets.partitions(name)) < len(topic.partitions):
                yield from (
                    (name, partition.index)
                    for partition in topic.partitions
                    if offsets.get(name, partition.index) is None
                )

    async def lags(self, age: float) -> dict[tuple[UUID, int], int]:
        """Returns the largest lag of any group that has begun, by topic ID and partition.

        Reuses a measurement younger than `age` seconds. Leaves out idle groups, and those that are not monitored.
        """
        latest = self._latest
        if latest is None or self._now() - latest.at >= age:
            latest = await self.measure(self._polled_groups, self._resting.idle)
        topics = self._cluster.image.topics
        lags: dict[tuple[UUID, int], int] = {}
        async for read in cooperatively(latest.reads):
            topic = topics.get(read.topic)
            if topic is not None and read.begun and read.group not in self._resting.idle:
                key = topic.id, read.partition
                lags[key] = max(lags.get(key, 0), read.lag(latest.ends[read.key], latest.starts.get(read.key, 0)))
        return lags

    async def ends(self, keys: Iterable[PartitionKey]) -> dict[PartitionKey, int]:
        """Returns high watermarks. Omits partitions whose leader did not respond."""
        return await self._offsets(keys, LATEST)

    async def starts(self, keys: Iterable[PartitionKey]) -> dict[PartitionKey, int]:
        """Returns log start offsets. Omits partitions whose leader did not respond."""
        return await self._offsets(keys, EARLIEST)

    async def _offsets(self, keys: Iterable[PartitionKey], at: int) -> dict[PartitionKey, int]:
        """Returns log start or end offsets. Omits partitions whose leader did not respond."""
        offsets: dict[PartitionKey, int] = {}
        remote: dict[PartitionKey, Leader] = {}
        topics = self._cluster.image.topics
        async for topic, index in cooperatively(keys):
            partition = self._find(topic, index)
            known = topics.get(topic)
            if partition is not None and partition.leading:
                offsets[(topic, index)] = partition.log.log_start_offset if at == EARLIEST else partition.high_watermark
            elif known is not None and 0 <= index < len(known.partitions):
                remote[topic, index] = Leader(known.partitions[index].leader)
        answers = await offsets_of(self._cluster, remote, at, committed=False, unless=(ApiError, ClientError))
        offsets.update(
            (position, answer.offset)
            for position, answer in answers.items()
            if not answer.error_code and answer.offset >= 0
        )
        return offsets


class StoredProgress(Protocol):
    """Progress of one share partition, as its share coordinator stores it."""

    @property
    def start_offset(self) -> int: ...

    @property
    def finished_records(self) -> int: ...


class ProgressSource(Protocol):
    """The share coordinators (`sprawl.broker.share.state_client`)."""

    async def summaries(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, StoredProgress | ApiError]: ...
