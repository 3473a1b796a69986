"""A group coordinator whose groups the tests pause and resume."""

from __future__ import annotations

from sprawl.base.contract.pauses import PauseOptions
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.subscription import NO_PARTITIONS
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ConsumerProtocolAssignment
from sprawl_protocol.messages.parts import TopicPartition
from tests.api_errors import raises_code
from tests.broker.groups.fakes import GROUP, Coordinating, settle

T0 = TopicNamePartition("t", 0)
ALL = bytes(2) + ConsumerProtocolAssignment(assigned_partitions=[TopicPartition(topic="t", partitions=[0])]).encode(0)


async def refusal_of(work: object) -> ErrorCode:
    try:
        await work  # type: ignore[misc]
    except ApiError as refusal:
        return refusal.code
    return ErrorCode.NONE


class Pausing(Coordinating):
    @property
    def pauses(self):
        return self.coordinator.shard_of(GROUP).pauses

    async def pause(self, **options):
        await self.pauses.pause(GROUP, "User:ada", PauseOptions(**options))
        await settle()

    async def resume(self, move_id=""):
        await self.pauses.resume(GROUP, move_id)
        await settle()

    async def move(self, offset):
        await self.coordinator.shard_of(GROUP).reset_paused_offsets(GROUP, {T0: CommittedOffset(offset, -1, "", 0)})

    async def member(self, expected, former=None):
        joined = await self.join(former.member_id if former else "", session_timeout_ms=600_000)
        assert (await self.sync(joined, {joined.member_id: ALL})).assignment == expected
        return joined

    async def paused_member(self, **options):
        member = await self.member(ALL)
        await self.pause(**options)
        await self.commit(40, member)
        return await self.member(NO_PARTITIONS, member)

    def must_rejoin(self, member):
        with raises_code(ErrorCode.REBALANCE_IN_PROGRESS, "group g"):
            self.coordinator.heartbeat(GROUP, member.member_id, None, member.generation)
