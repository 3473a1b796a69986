"""A consumer group member that joins, consumes its assigned partitions, commits offsets, and leaves.

It uses the classic protocol with the range assignor, which all clients support, so it can share a group with them. It
commits with each heartbeat, before each rebalance, and when it leaves.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Final

from sprawl.admin.session import Session
from sprawl.broker.groups.subscription import CONSUMER_PROTOCOL_TYPE, assigned_partitions, topics_of
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl.operations.groups.groups import Partitions, committed
from sprawl.operations.groups.seeking import commit_request
from sprawl.operations.offsets import Partition, leaders_of
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    OffsetCommitResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
    TopicPartition,
)
from sprawl_protocol.records import Record

_ASSIGNOR: Final = "range"
_VERSION: Final = (0).to_bytes(2, "big")
"""Version of subscriptions and assignments. The first one has all that is needed."""
_SESSION_MS: Final = 45_000
_REBALANCE_MS: Final = 60_000
_BEAT_EVERY: Final = 3.0
_COMMIT_VERSION: Final = 9
"""The last version of OffsetCommit that uses topic names."""
_JOIN_AGAIN: Final = (
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.MEMBER_ID_REQUIRED,
)


@dataclass(frozen=True, slots=True)
class _GenerationMembership:
    """Membership in one generation of the group."""

    coordinator: int
    generation: int
    given: tuple[Partition, ...]


class GroupReader:
    """Reads a topic as a member of a group. Call `records` only once."""

    def __init__(self, session: Session, group: str, topic: str, begin: StartPosition, *, committed: bool) -> None:
        """Creates a group consumer. `begin` is the start position for partitions without a committed offset."""
        self._session = session
        self._group = group
        self._topic = topic
        self._begin = begin
        self._committed = committed
        self._member = ""

    async def records(self) -> AsyncGenerator[tuple[Partition, Record]]:
        """Yields records without end. Raises `ClusterRefusedError`."""
        while True:
            place = await self._session.with_retries(self._join)
            reader = Reader(self._session, await self._positions(place), committed=self._committed)
            beating = asyncio.ensure_future(self._beat(place, reader))
            try:
                async with aclosing(reader.records(follow=True)) as records:
                    async for record in records:
                        yield record
                await beating  # with no partitions, waits until a member joins or leaves
            except BaseException:
                beating.cancel()
                await self._leave(place, reader)
                raise
            await self._commit(place, reader)

    async def _join(self) -> _GenerationMembership:
        coordinator = await self._session.coordinator(self._group)
        while True:
            metadata = _VERSION + b"".join(ConsumerProtocolSubscription(topics=[self._topic]).build(0))
            request = JoinGroupRequest(
                group_id=self._group,
                session_timeout_ms=_SESSION_MS,
                rebalance_timeout_ms=_REBALANCE_MS,
                member_id=self._member,
                protocol_type=CONSUMER_PROTOCOL_TYPE,
                protocols=[JoinGroupRequestProtocol(name=_ASSIGNOR, metadata=metadata)],
            )
            joined = await self._session.ask(request, JoinGroupResponse, coordinator, timeout=2 * _REBALANCE_MS / 1000)
            if not joined.error_code:
                self._member = joined.member_id
                shares = await self._shares(joined) if joined.leader == joined.member_id else {}
                given = await self._share(coordinator, joined, shares)
                if given is not None:
                    return _GenerationMembership(coordinator, joined.generation_id, given)
            elif joined.error_code in _JOIN_AGAIN:
                unknown = joined.error_code == ErrorCode.UNKNOWN_MEMBER_ID
                self._member = "" if unknown else joined.member_id or self._member
            else:
                raise ClusterRefusedError.of(f"group {self._group}", joined.error_code, None)

    async def _shares(self, joined: JoinGroupResponse) -> dict[str, Partitions]:
        """Assigns partitions to all members, because the group chose this one as its leader."""
        subscriptions = {
            member.member_id: topics_of(bytes(member.metadata)) or frozenset() for member in joined.members
        }
        there = sorted(await leaders_of(self._session, frozenset().union(*subscriptions.values())))
        return ranges(subscriptions, there)

    async def _share(
        self, coordinator: int, joined: JoinGroupResponse, shares: Mapping[str, Partitions]
    ) -> tuple[Partition, ...] | None:
        """Returns this member's assignment, or None if the group has rebalanced meanwhile.

        Raises `ClusterRefusedError`.
        """
        request = SyncGroupRequest(
            group_id=self._group,
            generation_id=joined.generation_id,
            member_id=self._member,
            protocol_type=joined.protocol_type,
            protocol_name=joined.protocol_name,
            assignments=[
                SyncGroupRequestAssignment(member_id=member, assignment=_packed(share))
                for member, share in shares.items()
            ],
        )
        answer = await self._session.ask(request, SyncGroupResponse, coordinator, timeout=2 * _REBALANCE_MS / 1000)
        if answer.error_code in _JOIN_AGAIN:
            return None
        must_succeed(f"group {self._group}", answer)
        given = assigned_partitions(bytes(answer.assignment))
        return tuple((topic, index) for topic, indexes in given.items() for index in indexes)

    async def _positions(self, place: _GenerationMembership) -> dict[Partition, int]:
        if not place.given:
            return {}
        found = await committed(self._session, place.coordinator, [self._group])
        commits = {part: one.committed_offset for part, one in found.get(self._group, {}).items()}
        others = await begins(self._session, self._topic, None, self._begin)
        return {part: commits.get(part, others[part]) for part in place.given}

    async def _beat(self, place: _GenerationMembership, reader: Reader) -> None:
        """Sends heartbeats until the group changes. The reader then stops for this generation."""
        request = HeartbeatRequest(group_id=self._group, generation_id=place.generation, member_id=self._member)
        try:
            while True:
                await sleep(_BEAT_EVERY)
                answer = await self._session.ask(request, HeartbeatResponse, place.coordinator)
                if answer.error_code:
                    return
                await self._commit(place, reader)
        except ClusterRefusedError:
            return  # the coordinator is gone; rejoining finds the next one
        finally:
            reader.stop()

    async def _commit(self, place: _GenerationMembership, reader: Reader) -> None:
        """Commits the offsets. After a failure, the next member starts at the previous commit and reads some records
        again."""
        if not reader.position:
            return
        request = commit_request(self._group, reader.position)
        request.generation_id_or_member_epoch, request.member_id = place.generation, self._member
        with suppress(ClusterRefusedError):
            await self._session.ask(request, OffsetCommitResponse, place.coordinator, version=_COMMIT_VERSION)

    async def _leave(self, place: _GenerationMembership, reader: Reader) -> None:
        """Ignores errors, because the coordinator also removes a member whose heartbeats end."""
        request = LeaveGroupRequest(group_id=self._group, members=[MemberIdentity(member_id=self._member)])
        await self._commit(place, reader)
        with suppress(ClusterRefusedError):
            await self._session.ask(request, LeaveGroupResponse, place.coordinator)


def ranges(subscriptions: Mapping[str, frozenset[str]], there: list[Partition]) -> dict[str, Partitions]:
    """Assigns a range of consecutive partitions of each topic to each subscriber, like Kafka's range assignor."""
    found: dict[str, Partitions] = {member: {} for member in subscriptions}
    for topic in sorted({name for name, _ in there}):
        parts = sorted(index for name, index in there if name == topic)
        members = sorted(member for member, topics in subscriptions.items() if topic in topics)
        minimum, more = divmod(len(parts), len(members))
        for number, member in enumerate(members):
            begin = number * minimum + min(number, more)
            if share := parts[begin : begin + minimum + (number < more)]:
                found[member][topic] = share
    return found


def _packed(share: Partitions) -> bytes:
    parts = [TopicPartition(topic=topic, partitions=some) for topic, some in share.items()]
    return _VERSION + b"".join(ConsumerProtocolAssignment(assigned_partitions=parts).build(0))
