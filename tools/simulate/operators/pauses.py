"""Pauses a group, resets its offsets and resumes it, while its members join, leave and send late commits.

Each reset (a move) goes to the next million, so that the offset shows whether a late commit has overwritten it.
"""

from __future__ import annotations

import asyncio
import random
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import Final

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.pauses import (
    MOVE_PAUSED,
    PAUSE_GROUP,
    PAUSE_STATUS,
    RESUME_GROUP,
    MovedOffset,
    PausedMoveQuery,
    PauseOptions,
    PauseQuery,
    PauseStatus,
    ResumeQuery,
)
from sprawl.broker.groups.records import TOPIC as GROUPS_TOPIC
from sprawl.broker.groups.subscription import assigned_partitions
from sprawl.operations.groups.seeking import commit_request
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
    TopicPartitions,
)
from sprawl_protocol.messages.parts import TopicPartition
from tools.harness.waiting import eventually
from tools.simulate.clients import ClientLinks
from tools.simulate.group_link import GroupLink, error_of
from tools.simulate.operators.world import NOTES, OperatorStory, OperatorWorld
from tools.simulated_runtime import NodeDownError

_GROUP: Final = "paused"
_MOVE_DISTANCE: Final = 1_000_000
_TIMEOUT_SECONDS: Final = 150.0
_SESSION_MS: Final = 6000
_SUBSCRIPTION: Final = bytes(2) + ConsumerProtocolSubscription(topics=[NOTES]).encode(0)
_ASSIGNMENT: Final = bytes(2) + ConsumerProtocolAssignment(
    assigned_partitions=[TopicPartition(topic=NOTES, partitions=[0])]
).encode(0)


class PauseStory(OperatorWorld):
    name = "pauses"
    stands_still = False
    moves = 0
    reads = 0

    def draw(self, rng: random.Random) -> OperatorStory:
        self._protocols = self.choices.option("protocols", rng.choices(["classic", "consumer"], k=3))
        sessions = {f"group.consumer.{name}session.timeout.ms": str(_SESSION_MS) for name in ("", "min.")}
        steps = [PauseStory.move, PauseStory.move, PauseStory.abandon_a_move]
        return OperatorStory(rng.sample(steps, len(steps)), fault_pause=5.0, settings=sessions)

    async def begin(self) -> None:
        await super().begin()
        for protocol in self._protocols:
            self.spawn(self._run_members(_ClassicProtocolMember if protocol == "classic" else _ConsumerProtocolMember))
        await self._until_reading()

    async def _run_members(self, kind: type[_StaleCommitMember]) -> None:
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(kind(self).run(), self.rng.uniform(10, 90))

    async def move(self) -> None:
        async def stands_still() -> bool:
            return (await self._request(PAUSE_STATUS, OneGroup(_GROUP))).stands_still

        await self._request(PAUSE_GROUP, PauseQuery(_GROUP, PauseOptions()))
        await eventually(stands_still, _TIMEOUT_SECONDS)
        self.stands_still = True
        await self._request(
            MOVE_PAUSED, PausedMoveQuery(_GROUP, [MovedOffset(NOTES, 0, (self.moves + 1) * _MOVE_DISTANCE)])
        )
        self.moves += 1
        if self.happens("failover in a pause", 0.3):
            await self._restart_coordinator()
        await asyncio.sleep(self.rng.uniform(0, 12))
        self.stands_still = False
        await self._request(RESUME_GROUP, ResumeQuery(_GROUP, ""))
        await self._until_reading()
        self.done["live move"] += 1

    async def _restart_coordinator(self) -> None:
        async with self.calm:
            await self.until("a coordinator", lambda: self.image and self._coordinator_id() in self.cluster.members)
            self.cluster.members[self._coordinator_id()].restart()
            await asyncio.sleep(2 * _SESSION_MS / 1000)
        self.done["failover in a pause"] += 1

    def _coordinator_id(self) -> int:
        topic = self.image.topics.get(GROUPS_TOPIC)
        return -1 if topic is None else topic.partitions[0].leader

    async def abandon_a_move(self) -> None:
        await self._request(PAUSE_GROUP, PauseQuery(_GROUP, PauseOptions(seconds=5, move_id="killed")))
        await asyncio.sleep(7)
        await self._until_reading()
        self.done["abandoned move"] += 1

    async def _until_reading(self) -> None:
        reads = self.reads
        await self.until(f"group {_GROUP} commits", lambda: self.reads > reads + 2)

    async def _request[Q](self, call: NodeCall[Q, PauseStatus], query: Q) -> PauseStatus:
        """Sends a request to a random node, which may be a deposed coordinator, until one succeeds."""

        async def ask() -> PauseStatus | None:
            member = self.rng.choice(self.members)
            if member.ready:
                with suppress(ApiError, NodeDownError):
                    return await member.machine.run(
                        member.node.services.metadata.calls.ask_node(member.node_id, call, query)
                    )
            return None

        return await eventually(ask, _TIMEOUT_SECONDS)


class _StaleCommitMember(ABC):
    """A member that consumes one record after each heartbeat, and keeps resending a stale commit from the
    last pause.
    """

    def __init__(self, world: PauseStory) -> None:
        self._world = world
        self._links = ClientLinks(world.stage.runtime, world.stage.names, f"member-{world.rng.getrandbits(32)}")
        self._coordinator = GroupLink(self._links, _GROUP)
        self._id = ""
        self._epoch = 0
        self._owns = False
        self._position: int | None = None

    @abstractmethod
    async def _heartbeat(self) -> None: ...

    async def run(self) -> None:
        world = self._world
        late: tuple[str, int, int] | None = None
        while True:
            await asyncio.sleep(world.rng.uniform(0.2, 0.8))
            await self._heartbeat()
            if self._owns:
                await self._read()
            elif world.stands_still and self._id and self._epoch > 0:
                late = self._id, self._epoch, 1
            if late is not None:
                await self._commit(*late)

    async def _read(self) -> None:
        world = self._world
        moves, stood_still = world.moves, world.stands_still
        if self._position is None:
            wanted = [OffsetFetchRequestTopics(name=NOTES, partition_indexes=[0])]
            request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=_GROUP, topics=wanted)])
            answer = await self._coordinator.ask(request, OffsetFetchResponse, 8)
            if answer is None or error_of(answer):
                return
            self._position = answer.groups[0].topics[0].partitions[0].committed_offset
        self._position += 1
        if await self._commit(self._id, self._epoch, self._position):
            assert not (stood_still and world.stands_still), f"{self._id} reads in a pause"
            assert self._position >= moves * _MOVE_DISTANCE, (
                f"{self._id} reads offset {self._position} after move {moves}"
            )
            world.reads += 1

    async def _commit(self, member_id: str, epoch: int, offset: int) -> bool:
        request = commit_request(_GROUP, {(NOTES, 0): offset})
        request.member_id = member_id
        request.generation_id_or_member_epoch = epoch
        answer = await self._coordinator.ask(request, OffsetCommitResponse, 9)
        return answer is not None and not error_of(answer)

    def _assigned(self, *, owns: bool) -> None:
        self._owns = owns
        if not owns:
            self._position = None


class _ClassicProtocolMember(_StaleCommitMember):
    _is_synced = False

    async def _heartbeat(self) -> None:
        if self._is_synced:
            request = HeartbeatRequest(group_id=_GROUP, generation_id=self._epoch, member_id=self._id)
            answer = await self._coordinator.ask(request, HeartbeatResponse, 3)
            if answer is None or not answer.error_code:
                return
        self._assigned(owns=False)
        self._is_synced = await self._join()

    async def _join(self) -> bool:
        join = JoinGroupRequest(
            group_id=_GROUP,
            session_timeout_ms=_SESSION_MS,
            rebalance_timeout_ms=_SESSION_MS,
            member_id=self._id,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name="range", metadata=_SUBSCRIPTION)],
        )
        joined = await self._coordinator.ask(join, JoinGroupResponse, 7, _SESSION_MS / 500)
        if joined is None:
            return False
        self._id = "" if joined.error_code == ErrorCode.UNKNOWN_MEMBER_ID else joined.member_id
        if joined.error_code:
            return False
        self._epoch = joined.generation_id
        shares = [
            SyncGroupRequestAssignment(member_id=member.member_id, assignment=_ASSIGNMENT)
            for member in joined.members[:1]
        ]
        sync = SyncGroupRequest(group_id=_GROUP, generation_id=self._epoch, member_id=self._id, assignments=shares)
        synced = await self._coordinator.ask(sync, SyncGroupResponse, 3, _SESSION_MS / 500)
        if synced is None or synced.error_code:
            return False
        self._assigned(owns=bool(assigned_partitions(bytes(synced.assignment))))
        return True


class _ConsumerProtocolMember(_StaleCommitMember):
    async def _heartbeat(self) -> None:
        self._id = self._id or f"consumer-{self._world.rng.getrandbits(32)}"
        request = ConsumerGroupHeartbeatRequest(
            group_id=_GROUP,
            member_id=self._id,
            member_epoch=self._epoch,
            rebalance_timeout_ms=_SESSION_MS,
            subscribed_topic_names=[NOTES],
            topic_partitions=self._partitions if self._epoch else [],
        )
        answer = await self._coordinator.ask(request, ConsumerGroupHeartbeatResponse, 1)
        if answer is None:
            return
        if answer.error_code:
            self._epoch = 0
            self._assigned(owns=False)
        else:
            self._epoch = answer.member_epoch
            self._partitions: list[TopicPartitions] = answer.assignment.topic_partitions
            notes = self._world.image and self._world.image.topics.get(NOTES)
            self._assigned(owns=any(notes and topic.topic_id == notes.id for topic in self._partitions))
