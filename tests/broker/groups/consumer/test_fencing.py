"""Members of consumer and streams groups are rejected if their state or their request cannot be trusted."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, patch

import pytest

from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import MemberState
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.consumer.classic_member import ClassicMember
from tests.broker.groups.consumer.coordinator import SETTINGS, Consumers, member_of
from tests.broker.groups.consumer.members import Coordinated, Member, at, image_of, run_until_stable
from tests.broker.groups.fakes import GROUP, on_virtual_time
from tests.broker.groups.streams.members import Application, StreamThread

IMAGE = image_of({"t": 4, "u": 1})


@pytest.mark.parametrize("group_type", ["consumer", "streams"])
def test_member_in_an_unknown_state_is_fenced_and_can_rejoin(group_type):
    coordinator = Coordinated(IMAGE) if group_type == "consumer" else Application()
    member = (Member if group_type == "consumer" else StreamThread)(coordinator, "a")
    run_until_stable([member])
    owned = member.owned
    state = coordinator.group.state
    state.apply(state.current_record(GROUP, "a", replace(state.current_of("a"), state=MemberState.UNKNOWN)))

    with raises_code(ErrorCode.FENCED_MEMBER_EPOCH):
        coordinator.beat(member.request())
    run_until_stable([member])
    assert member.owned == owned


def test_classic_member_cannot_sync_an_outdated_assignment():
    coordinator = Coordinated(IMAGE)
    classic = ClassicMember(coordinator, "classic")
    classic.join()
    Member(coordinator, "consumer").beat()
    with raises_code(ErrorCode.REBALANCE_IN_PROGRESS):
        classic.sync()
    classic.join()
    assert len(classic.sync()) == 2


def test_streams_member_cannot_commit_with_a_version_that_lacks_member_epochs():
    application = Application()
    member = StreamThread(application, "a")
    run_until_stable([member])
    with raises_code(ErrorCode.UNSUPPORTED_VERSION):
        application.group.check_commit("a", None, member.epoch, [], transactional=False, supports_member_epoch=False)


def test_unsubscribed_partition_stays_owned_until_the_member_revokes_it():
    coordinator = Coordinated(IMAGE, replace(SETTINGS.consumers, assignment_interval_ms=1000))
    member = Member(coordinator, "a", topics=("t", "u"))
    run_until_stable([member])
    (partition,) = at(IMAGE, "u", 0)
    member.topics = ("t",)
    member.sends_all = True

    member.beat()
    assert partition not in member.assigned
    assert not coordinator.group.state.is_free(partition, "b")
    run_until_stable([member])
    assert coordinator.group.state.is_free(partition, "b")


@on_virtual_time
async def test_join_reports_a_failed_assignment_and_succeeds_on_retry():
    async with Consumers(image=image_of({"t": 400})) as it:
        it.runtime.in_thread = AsyncMock(side_effect=[ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "failed"), []])
        with raises_code(ErrorCode.COORDINATOR_NOT_AVAILABLE):
            await it.beat("a")
        del it.runtime.in_thread
        assert len((await it.beat("a")).assigned) == 400


@on_virtual_time
async def test_unencodable_heartbeat_gives_the_others_in_its_batch_a_retriable_error():
    async with Consumers() as it:
        valid, _ = await asyncio.gather(it.beat("a"), it.beat("half \ud83d"), return_exceptions=True)
        assert valid.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert len((await it.beat("a")).assigned) == 4


@on_virtual_time
async def test_classic_heartbeat_is_rejected_after_the_coordinator_resigns():
    async with Consumers() as it:
        member = await it.stable()
        it.led.resign(0)
        with raises_code(ErrorCode.NOT_COORDINATOR):
            it.coordinator.heartbeat(GROUP, member.member_id, None, member.generation)


@on_virtual_time
async def test_consumer_cannot_upgrade_a_group_of_another_protocol_type():
    async with Consumers() as it:
        await it.stable(protocol_type="connect")
        with raises_code(ErrorCode.GROUP_ID_NOT_FOUND, "connect"):
            await it.beat("a")
        assert it.coordinator.classic_group(GROUP).state == "Stable"


@on_virtual_time
async def test_only_offsets_of_unsubscribed_topics_expire():
    async with Consumers() as it:
        member = member_of("a", await it.beat("a"))
        await it.commit(1, member)
        await it.commit(2, member, topic="logs-a")
        assert [partition.topic for partition, _ in it.led.shard(0).expiries(GROUP)] == ["logs-a"]


@on_virtual_time
async def test_offsets_expire_from_when_the_group_became_empty_also_after_a_failover():
    async with Consumers() as it:
        member = member_of("a", await it.beat("a"))
        await it.commit(1, member)
        await asyncio.sleep(30)
        await it.beat("a", epoch=-1)
        committed_ms = it.led.shard(0)._shard.offsets(GROUP).get("t", 0).committed_ms
        (_, expires_ms), *_ = it.led.shard(0).expiries(GROUP)
        assert expires_ms >= committed_ms + 30_000 + it.led.shard(0)._settings.offsets_retention_ms

    async with Consumers(it.log) as it:
        assert [at_ms for _, at_ms in it.led.shard(0).expiries(GROUP)] == [expires_ms]


@on_virtual_time
async def test_no_offset_expires_until_the_pattern_of_a_restarted_member_is_resolved():
    async with Consumers() as it:
        await it.commit(1, member_of("a", await it.beat("a")))
        await it.beat("a", epoch=-1)
        with patch.object(ConsumerGroup, "due_regexes", return_value=frozenset()):
            await it.beat("b", topics=frozenset(), regex="t.*")
        assert not list(it.led.shard(0).expiries(GROUP))
