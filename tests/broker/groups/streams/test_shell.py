"""Streams groups over a log: other coordinators, other kinds of groups, offsets, and administration."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH
from sprawl.broker.groups.coordinator.coordinator_shard import OffsetReader
from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.broker.groups.requests import JoinResult
from sprawl.broker.groups.streams.members import StreamsHeartbeat, StreamsHeartbeatResult
from sprawl.broker.groups.streams.topology import NO_TASKS
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code, refusal_of
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, FakeLog, on_virtual_time, settle
from tests.broker.groups.streams.members import COUNTING, IMAGE, SETTINGS


class Streaming(Coordinating):
    def __init__(self, log: FakeLog | None = None) -> None:
        super().__init__(log, replace(QUICK, streams=SETTINGS))
        self.image = IMAGE

    async def beat(self, member_id: str = "m1", epoch: int = JOIN_EPOCH) -> StreamsHeartbeatResult:
        beat = StreamsHeartbeat(member_id, epoch, "client", "/127.0.0.1")
        if epoch == JOIN_EPOCH:
            beat = replace(
                beat,
                rebalance_timeout_ms=60_000,
                topology=COUNTING,
                owned=NO_TASKS,
                process_id=member_id,
                client_tags=(),
            )
        return await self.coordinator.streams_heartbeat(GROUP, beat)


@on_virtual_time
async def test_a_new_coordinator_knows_the_members_and_their_tasks() -> None:
    async with Streaming() as it:
        answer = await it.beat()
        assert answer.tasks is not None
        assert len(answer.tasks.active) == 4
        await it.commit(5, JoinResult(member_id="m1", generation=answer.epoch), topic="in")
    async with Streaming(it.log) as it:
        assert [(each.group_type, each.state) for each in it.coordinator.list_groups()[0]] == [("streams", "Stable")]
        again = await it.beat(epoch=answer.epoch)
        assert (again.epoch, again.tasks) == (answer.epoch, None)
        assert (await it.coordinator.offsets(GROUP, stable=True)).get("in", 0) is not None
        assert await refusal_of(it.coordinator.offsets(GROUP, stable=True, reader=OffsetReader("m1", 99))) is (
            ErrorCode.STALE_MEMBER_EPOCH
        )
        await asyncio.sleep(46)
        assert it.coordinator.streams_group(GROUP).state.status == "Empty"


@on_virtual_time
async def test_all_kinds_of_groups_share_their_names() -> None:
    async with Streaming() as it:
        answer = await it.beat()
        assert (await it.join()).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert await refusal_of(it.commit(5)) is ErrorCode.UNKNOWN_MEMBER_ID
        with raises_code(ErrorCode.GROUP_ID_NOT_FOUND, "streams"):
            it.coordinator.classic_group(GROUP)
        assert await refusal_of(it.beat("m2", 3)) is ErrorCode.UNKNOWN_MEMBER_ID
        assert await it.delete() is not None
        await it.beat(epoch=LEAVE_EPOCH)
        assert answer.epoch < it.coordinator.streams_group(GROUP).state.epoch
        assert await it.delete() is None
        assert it.coordinator.list_groups()[0] == []


@on_virtual_time
async def test_an_application_changes_its_protocol_while_it_is_stopped() -> None:
    async with Streaming() as it:
        member = await it.stable()
        assert await refusal_of(it.beat()) is ErrorCode.GROUP_ID_NOT_FOUND
        await it.commit(5, member, topic="in")
        await it.leave(member)
        await it.beat()
        assert [each.group_type for each in it.coordinator.list_groups()[0]] == ["streams"]
        await it.beat(epoch=LEAVE_EPOCH)
    async with Streaming(it.log) as it:
        assert (await it.join()).error is ErrorCode.NONE
        assert [each.group_type for each in it.coordinator.list_groups()[0]] == ["classic"]
        offsets = await it.coordinator.offsets(GROUP, stable=True)
        assert offsets.get("in", 0) is not None, "both changes keep the offsets"


@on_virtual_time
async def test_offsets_of_topics_that_the_application_reads_stay() -> None:
    async with Streaming() as it:
        answer = await it.beat()
        await it.commit(5, JoinResult(member_id="m1", generation=answer.epoch), topic="in")
        at = TopicNamePartition("in", 0)
        assert await it.coordinator.delete_offsets(GROUP, [at]) == {at: ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC}
        await it.beat(epoch=LEAVE_EPOCH)
        assert await it.coordinator.delete_offsets(GROUP, [at]) == {at: ErrorCode.NONE}


@on_virtual_time
async def test_a_large_assignment_is_made_in_a_thread() -> None:
    async with Streaming() as it:
        it.image = image_of({"in": 400, "app-count-changelog": 400})
        answer = await it.beat()
        assert answer.tasks == NO_TASKS
        await settle()
        assert it.runtime.threads == 1
        found = await it.beat(epoch=answer.epoch)
        assert found.tasks is not None
        assert len(found.tasks.active) == 400


@on_virtual_time
async def test_member_whose_departure_was_not_written_is_fenced() -> None:
    async with Streaming() as it:
        await it.beat()
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        assert await refusal_of(it.beat(epoch=LEAVE_EPOCH)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        await asyncio.sleep(2)
        assert it.coordinator.list_groups()[0][0].members == 0
