"""Members of a group that read records and commit them, by either protocol, as Kafka's clients do.

They speak Kafka's messages, so a coordinator alone or a simulated cluster can answer them. `ReadRecords` is what all of
them have read. If no member dies, each record must be read once.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from struct import pack
from typing import Any
from uuid import UUID

from sprawl.broker.groups.subscription import assigned_partitions, read_subscription
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    HeartbeatRequest,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    LeaveGroupRequest,
    MemberIdentity,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    StreamsGroupHeartbeatRequest,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    TopicPartitions,
)
from sprawl_protocol.messages.parts import TopicPartition
from sprawl_protocol.messages.streams_groups import (
    Subtopology,
    TaskIds,
    TopicInfo,
    Topology,
)

Ask = Callable[[Request, int], Awaitable[Any]]
"""Returns the coordinator's answer to a request in a version. Asks again while there is no coordinator."""

MOVED = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}
)
_LEAVING = -1


def error_of(answer: Any) -> ErrorCode:
    """Returns the first error in an answer to a reader."""
    codes = [getattr(answer, "error_code", 0)]
    codes += [each.error_code for each in getattr(answer, "groups", ())]
    codes += [each.error_code for topic in getattr(answer, "topics", ()) for each in topic.partitions]
    return ErrorCode(next(filter(None, codes), 0))


class ReadRecords:
    def __init__(self, partitions: int) -> None:
        self.partitions = partitions
        self.offsets: defaultdict[int, list[int]] = defaultdict(list)
        self.refused: list[str] = []
        """Commits that the coordinator refused: the records are read again."""

    def check(self) -> None:
        """Each record was read once, in order, and all partitions were read."""
        assert not self.refused
        for partition in range(self.partitions):
            offsets = self.offsets[partition]
            assert offsets == list(range(len(offsets))), f"partition {partition}: {offsets}"

    def minimum(self) -> int:
        return min(len(self.offsets[partition]) for partition in range(self.partitions))


class Reader(ABC):
    commit_version: int

    def __init__(self, ask: Ask, group_id: str, topic: tuple[str, UUID], records: ReadRecords, pause: float) -> None:
        """`pause` is the time between two heartbeats, and between two reads."""
        self._ask = ask
        self._group_id = group_id
        self._topic, self._topic_id = topic
        self._records = records
        self._pause = pause
        self._stopping = False
        self.positions: dict[int, int] = {}
        self.member_id = ""
        self.epoch = 0
        self._running = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Lets the member commit and leave."""
        self._stopping = True
        await self._running

    @abstractmethod
    async def _run(self) -> None: ...

    async def _read(self) -> None:
        """Reads one record of each partition, and commits them."""
        for partition, position in self.positions.items():
            self._records.offsets[partition].append(position)
            self.positions[partition] = position + 1
        await self._commit()
        await asyncio.sleep(self._pause)

    async def _commit(self) -> None:
        if not self.positions:
            return
        partitions = [
            OffsetCommitRequestPartition(partition_index=partition, committed_offset=position)
            for partition, position in self.positions.items()
        ]
        request = OffsetCommitRequest(
            group_id=self._group_id,
            generation_id_or_member_epoch=self.epoch,
            member_id=self.member_id,
            topics=[OffsetCommitRequestTopic(name=self._topic, partitions=partitions)],
        )
        code = error_of(await self._ask(request, self.commit_version))
        if code is not ErrorCode.NONE:
            self._records.refused.append(f"{self.member_id} at {self.epoch}: {code.name}")
            self.positions.clear()

    async def _follow(self, assigned: Iterable[int]) -> bool:
        """Gives up partitions and takes others. Returns whether it gave up any."""
        wanted = set(assigned)
        revoked, gained = self.positions.keys() - wanted, wanted - self.positions.keys()
        if revoked:
            await self._commit()
            self.positions = {each: position for each, position in self.positions.items() if each not in revoked}
        if gained:
            topics = [OffsetFetchRequestTopics(name=self._topic, partition_indexes=sorted(gained))]
            request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=self._group_id, topics=topics)])
            (group,) = (await self._ask(request, 8)).groups
            for each in group.topics[0].partitions:
                self.positions[each.partition_index] = max(each.committed_offset, 0)
        return bool(revoked)


class ConsumerReader(Reader):
    """A member with `group.protocol=consumer`."""

    commit_version = 9

    def __init__(self, *args: Any, member_id: str) -> None:
        super().__init__(*args)
        self.member_id = member_id

    async def _run(self) -> None:
        while not self._stopping:
            answer = await self._ask(self._heartbeat(self.epoch), 1)
            if answer.error_code:
                self.epoch, self.positions = 0, {}
                continue
            assert answer.member_epoch > 0, "a client cannot go on with epoch 0"
            self.epoch = answer.member_epoch
            if (assigned := self._assigned(answer)) is not None:
                await self._follow(assigned)
            await self._read()
        await self._ask(self._heartbeat(_LEAVING), 1)

    def _assigned(self, answer: Any) -> list[int] | None:
        topics = None if answer.assignment is None else answer.assignment.topic_partitions
        return None if topics is None else [index for topic in topics for index in topic.partitions]

    def _heartbeat(self, epoch: int) -> Any:
        owned = [TopicPartitions(topic_id=self._topic_id, partitions=sorted(self.positions))]
        request = ConsumerGroupHeartbeatRequest(
            group_id=self._group_id,
            member_id=self.member_id,
            member_epoch=epoch,
            topic_partitions=owned if self.positions else [],
        )
        if epoch == 0:
            request.rebalance_timeout_ms, request.subscribed_topic_names = 30_000, [self._topic]
        return request


class StreamsReader(ConsumerReader):
    """A thread of a Kafka Streams application with `group.protocol=streams`, which keeps the state of its tasks."""

    def _assigned(self, answer: Any) -> list[int] | None:
        tasks = answer.active_tasks
        return None if tasks is None else [partition for each in tasks for partition in each.partitions]

    def _heartbeat(self, epoch: int) -> StreamsGroupHeartbeatRequest:
        tasks = TaskIds(subtopology_id="0", partitions=sorted(self.positions))
        request = StreamsGroupHeartbeatRequest(
            group_id=self._group_id,
            member_id=self.member_id,
            member_epoch=epoch,
            active_tasks=[tasks] if self.positions else [],
            standby_tasks=[],
            warmup_tasks=[],
        )
        if epoch == 0:
            changelog = TopicInfo(name=f"{self._group_id}-changelog")
            counting = Subtopology(subtopology_id="0", source_topics=[self._topic], state_changelog_topics=[changelog])
            request.topology, request.process_id = Topology(subtopologies=[counting]), self.member_id
            request.rebalance_timeout_ms = 30_000
        return request


class ClassicReader(Reader):
    """A member with `group.protocol=classic`. A cooperative one goes on reading while it joins again."""

    commit_version = 8

    def __init__(self, *args: Any, cooperative: bool) -> None:
        super().__init__(*args)
        self._cooperative = cooperative
        self._strategy = "cooperative-sticky" if cooperative else "range"

    async def _run(self) -> None:
        while True:
            if not await self._join():
                continue
            while (code := error_of(await self._ask(self._heartbeat(), 3))) is ErrorCode.NONE:
                if self._stopping:
                    leaving = [MemberIdentity(member_id=self.member_id)]
                    await self._ask(LeaveGroupRequest(group_id=self._group_id, members=leaving), 3)
                    return
                await self._read()
            self._lose(code)

    def _lose(self, code: ErrorCode) -> None:
        if code is not ErrorCode.REBALANCE_IN_PROGRESS:
            self.positions.clear()
            if code is not ErrorCode.ILLEGAL_GENERATION:
                self.member_id = ""

    def _heartbeat(self) -> HeartbeatRequest:
        return HeartbeatRequest(group_id=self._group_id, generation_id=self.epoch, member_id=self.member_id)

    async def _join(self) -> bool:
        """Returns whether the member has its partitions."""
        if not self._cooperative:
            self.positions.clear()
        request = JoinGroupRequest(
            group_id=self._group_id,
            session_timeout_ms=10_000,
            rebalance_timeout_ms=30_000,
            member_id=self.member_id,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name=self._strategy, metadata=self._subscription())],
        )
        joined = await self._ask(request, 7)
        code = error_of(joined)
        if code is ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = joined.member_id
            return False
        if code is not ErrorCode.NONE:
            self._lose(code)
            await asyncio.sleep(self._pause)
            return False
        self.epoch = joined.generation_id
        shares = share_out(self._records.partitions, {each.member_id: each.metadata for each in joined.members})
        synced = await self._ask(
            SyncGroupRequest(
                group_id=self._group_id,
                generation_id=self.epoch,
                member_id=self.member_id,
                protocol_type="consumer",
                protocol_name=joined.protocol_name,
                assignments=[
                    SyncGroupRequestAssignment(member_id=member_id, assignment=self._assignment(share))
                    for member_id, share in shares.items()
                ],
            ),
            5,
        )
        if (code := error_of(synced)) is not ErrorCode.NONE:
            self._lose(code)
            return False
        revoked = await self._follow(assigned_partitions(bytes(synced.assignment)).get(self._topic, ()))
        return not revoked  # a member that gave up partitions joins again, so that others get them

    def _subscription(self) -> bytes:
        owned = TopicPartition(topic=self._topic, partitions=sorted(self.positions))
        found = ConsumerProtocolSubscription(topics=[self._topic], owned_partitions=[owned] if self.positions else [])
        return pack(">h", 1) + found.encode(1)

    def _assignment(self, share: Collection[int]) -> bytes:
        topic = TopicPartition(topic=self._topic, partitions=sorted(share))
        return pack(">h", 1) + ConsumerProtocolAssignment(assigned_partitions=[topic]).encode(1)


def share_out(partitions: int, members: Mapping[str, bytes]) -> dict[str, list[int]]:
    """Makes the assignment of a classic group. A partition that another member has is free in the next generation."""
    if not members:
        return {}
    owned = {
        member_id: [index for indexes in read_subscription(bytes(metadata)).owned.values() for index in indexes]
        for member_id, metadata in members.items()
    }
    free = sorted(set(range(partitions)) - {index for indexes in owned.values() for index in indexes})
    shares: dict[str, list[int]] = {}
    for place, member_id in enumerate(sorted(members, key=lambda each: (-len(owned[each]), each))):
        quota = partitions // len(members) + (place < partitions % len(members))
        shares[member_id] = owned[member_id][:quota]
        while free and len(shares[member_id]) < quota:
            shares[member_id].append(free.pop())
    return shares
