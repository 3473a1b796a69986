"""Paused groups at the coordinator: offset resets, late commits, failover, resumption and expiry."""

import asyncio
from dataclasses import replace

from sprawl.broker.groups.subscription import NO_PARTITIONS
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ConsumerProtocolSubscription
from sprawl_protocol.messages.parts import TopicPartition
from tests.api_errors import raises_code
from tests.broker.groups.coordinator.pausing import ALL, Pausing, refusal_of
from tests.broker.groups.fakes import GROUP, QUICK, FakeLog, on_virtual_time, settle


@on_virtual_time
async def test_offset_reset_requires_revoked_partitions_and_no_open_transaction():
    async with Pausing() as it:
        member = await it.member(ALL)
        await it.pause()
        it.must_rejoin(member)
        assert [holder.member_id for holder in it.pauses.status(GROUP).holders] == [member.member_id]
        assert await refusal_of(it.move(3)) is ErrorCode.NON_EMPTY_GROUP
        await it.commit_in_transaction(40, member)
        await it.member(NO_PARTITIONS, member)
        assert await refusal_of(it.move(3)) is ErrorCode.NON_EMPTY_GROUP
        await it.end_transaction()
        assert await refusal_of(it.commit(3)) is ErrorCode.UNKNOWN_MEMBER_ID, "Kafka's tools are refused as before"
        await it.move(3)
        await it.move(3)
        assert await it.committed() == 3
        assert [saved.offset for saved in it.coordinator.before_seek(GROUP).values()] == [40]


@on_virtual_time
async def test_offset_reset_is_rejected_until_the_pausing_rebalance_completes():
    async with Pausing() as it:
        owner = await it.member(ALL)
        idle, owner = await asyncio.gather(it.join(""), it.join(owner.member_id))
        await asyncio.gather(it.sync(owner, {owner.member_id: ALL}), it.sync(idle, {}))
        await it.pause()
        rejoining = asyncio.create_task(it.member(NO_PARTITIONS, owner))
        await settle()
        assert await refusal_of(it.move(3)) is ErrorCode.NON_EMPTY_GROUP
        assert [holder.member_id for holder in it.pauses.status(GROUP).holders] == [idle.member_id]
        await it.leave(idle)
        await rejoining
        await it.move(3)
        assert await refusal_of(it.commit(50, owner)) is ErrorCode.ILLEGAL_GENERATION


@on_virtual_time
async def test_commits_after_an_offset_reset_are_rejected_until_partitions_are_reassigned():
    async def all_are_refused(it):
        for late in (it.commit(50, member), it.commit_in_transaction(50, member), it.commit_in_transaction(50)):
            assert await refusal_of(late) is ErrorCode.ILLEGAL_GENERATION

    log = FakeLog()
    async with Pausing(log) as it:
        member = await it.paused_member()
        await it.commit(41, member)  # without a move, a late commit only saves repetitions
        await asyncio.gather(it.move(3), all_are_refused(it))
        await it.resume()
        await all_are_refused(it)
    async with Pausing(log) as it:
        await all_are_refused(it)
        it.must_rejoin(member)
        member = await it.member(ALL, member)
        assert await it.committed() == 3
        await it.commit(4, member)
        await asyncio.sleep(2)
    async with Pausing(log) as it:
        it.coordinator.heartbeat(GROUP, member.member_id, None, member.generation)


@on_virtual_time
async def test_pause_survives_failover_and_member_changes_and_expires_on_time():
    log = FakeLog()
    async with Pausing(log) as it:
        member = await it.member(ALL)
        await it.pause(seconds=100)
    async with Pausing(log) as it:
        it.must_rejoin(member)
        await it.leave(member)
        member = await it.member(NO_PARTITIONS)
        await asyncio.sleep(90)
        assert it.pauses.status(GROUP).stands_still
        await asyncio.sleep(12)
        it.must_rejoin(member)
        await it.member(ALL, member)


@on_virtual_time
async def test_live_offset_resets_are_exclusive_and_preserve_an_operator_pause():
    async with Pausing() as it:
        await it.paused_member(move_id="one", seconds=60)
        assert await refusal_of(it.pause(move_id="two")) is ErrorCode.NON_EMPTY_GROUP
        await it.resume("two")
        assert it.pauses.of(GROUP) is not None
        await it.pause(reason="database")
        await it.pause(move_id="two", seconds=60)
        await it.resume("one")
        await it.resume("two")
        assert (it.pauses.of(GROUP).reason, it.pauses.of(GROUP).until) == ("database", None)


@on_virtual_time
async def test_offset_retention_starts_when_the_group_is_resumed():
    async with Pausing(settings=replace(QUICK, offsets_retention_ms=60_000, retention_check_interval_ms=5000)) as it:
        await it.leave(await it.paused_member())
        await asyncio.sleep(300)
        await it.resume()
        await asyncio.sleep(50)
        assert await it.committed() == 40
        await asyncio.sleep(20)
        assert await it.committed() is None


@on_virtual_time
async def test_group_deletion_removes_its_pause():
    async with Pausing() as it:
        await it.leave(await it.paused_member())
        assert await it.delete() is None
        await it.member(ALL)


@on_virtual_time
async def test_pause_rejects_manual_assignment_and_connect_groups():
    async with Pausing() as it:
        await it.commit(1)
        with raises_code(ErrorCode.INVALID_REQUEST, "group g", "assign()"):
            await it.pause()
        await it.stable(protocol_type="connect")
        with raises_code(ErrorCode.INVALID_REQUEST, "group g", "'connect'"):
            await it.pause()


@on_virtual_time
async def test_cooperative_member_can_commit_while_revoking_after_an_earlier_offset_reset():
    owning = ConsumerProtocolSubscription(topics=["t"], owned_partitions=[TopicPartition(topic="t", partitions=[0])])
    async with Pausing() as it:
        member = await it.paused_member()
        await it.move(3)
        await it.resume()
        member = await it.member(ALL, member)
        await it.pause()
        member = await it.join(member.member_id, metadata=b"\0\1" + owning.encode(1))
        assert (await it.sync(member)).assignment == NO_PARTITIONS
        assert not it.pauses.status(GROUP).stands_still
        await it.commit(5, member)
        await it.member(NO_PARTITIONS, member)
        assert it.pauses.status(GROUP).stands_still
