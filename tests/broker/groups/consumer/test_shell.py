"""Consumer groups over a log: writes, restarts, timeouts, and offsets of their members."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from sprawl.broker.groups.consumer.members import (
    LEAVE_EPOCH,
)
from sprawl.broker.groups.coordinator.coordinator_shard import OffsetReader
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import refusal_of
from tests.broker.groups.consumer.coordinator import Consumers, member_of
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, FakeLog, on_virtual_time, settle


@on_virtual_time
async def test_concurrent_joins_share_one_write() -> None:
    async with Consumers() as it:
        it.log.gate = asyncio.Event()
        first = asyncio.create_task(it.beat("first"))
        await settle()
        others = [asyncio.create_task(it.beat(f"m{number}")) for number in range(20)]
        await settle()
        it.log.gate.set()
        answers = await asyncio.gather(first, *others)
        assert len(it.log.appends) == 2
        assert {each.epoch for each in answers[1:]} >= {3}
        appends = len(it.log.appends)
        assert len(it.coordinator.consumer_group(GROUP).state.members) == 21
        assert len(it.log.appends) == appends


@on_virtual_time
async def test_next_coordinator_knows_the_members_and_their_partitions() -> None:
    log = FakeLog()
    async with Consumers(log) as it:
        answer = await it.beat("a")
        assert answer.assigned is not None and len(answer.assigned) == 4
    async with Consumers(log) as it:
        again = await it.beat("a", answer.epoch)
        assert (again.epoch, again.assigned) == (answer.epoch, None)
        assert [each.members for each in it.coordinator.list_groups()[0]] == [1]


@on_virtual_time
async def test_removal_of_a_timed_out_member_is_retried_after_a_failed_write() -> None:
    async with Consumers() as it:
        await it.beat("a")
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        await asyncio.sleep(45.5)
        assert it.log.refuses == [] and it.coordinator.list_groups()[0][0].members == 1
        await asyncio.sleep(2)
        assert it.coordinator.list_groups()[0][0].members == 0


@on_virtual_time
async def test_member_whose_departure_was_not_written_is_fenced() -> None:
    async with Consumers() as it:
        answer = await it.beat("a")
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        assert await refusal_of(it.beat("a", LEAVE_EPOCH)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert it.coordinator.list_groups()[0][0].members == 1 and answer.epoch == 2
        await asyncio.sleep(2)
        assert it.coordinator.list_groups()[0][0].members == 0


@pytest.mark.parametrize("in_transaction", [False, True])
@on_virtual_time
async def test_member_cannot_commit_once_its_departure_is_under_way(in_transaction: bool) -> None:
    async with Consumers() as it:
        member = member_of("a", await it.beat("a"))
        it.log.gate = asyncio.Event()
        leaving = asyncio.create_task(it.beat("a", LEAVE_EPOCH))
        await settle()
        commit = it.commit_in_transaction if in_transaction else it.commit
        committing = asyncio.create_task(commit(7, member))
        await settle()
        it.log.gate.set()
        assert await refusal_of(committing) is ErrorCode.UNKNOWN_MEMBER_ID
        await leaving
        assert await it.committed() is None


@on_virtual_time
async def test_large_assignments_are_computed_in_a_thread_while_members_join() -> None:
    async with Consumers(image=image_of({"t": 1000})) as it:
        answers = await asyncio.gather(*(it.beat(f"m{number}") for number in range(5)))
        assert all(answer.epoch > 0 for answer in answers), "a client cannot go on with epoch 0"
        assert it.runtime.threads > 0
        epochs = {each.member_id: each.epoch for each in answers}
        while it.coordinator.consumer_group(GROUP).state.status != "Stable":
            for member_id, epoch in epochs.items():
                owned = frozenset(it.coordinator.consumer_group(GROUP).state.current_of(member_id).assigned)
                epochs[member_id] = (await it.beat(member_id, epoch, owned)).epoch
        shares = [len(each.assigned) for each in it.coordinator.consumer_group(GROUP).state.current.values()]
        assert shares == [200] * 5
        threads = it.runtime.threads
        await it.beat("m0", epochs["m0"])
        assert it.runtime.threads == threads, "a settled group needs none"


@on_virtual_time
async def test_failed_write_leaves_group_state_unchanged() -> None:
    async with Consumers() as it:
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        assert await refusal_of(it.beat("a")) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert it.coordinator.list_groups()[0] == []
        it.log.gate = asyncio.Event()
        joining = asyncio.create_task(it.beat("a"))
        await settle()
        it.led.resign(0)
        assert await refusal_of(joining) is ErrorCode.NOT_COORDINATOR


@on_virtual_time
async def test_regex_subscription_assigns_only_topics_authorized_for_member() -> None:
    async with Consumers(image=image_of({"logs-a": 1, "logs-secret": 1, "__sprawl_logs-": 1})) as it:
        answer = await it.beat("a", topics=frozenset(), regex=".*logs-.*")
        await settle()
        found = await it.beat("a", answer.epoch)
        assert found.assigned is not None and set(found.assigned) == {(it.image.topics["logs-a"].id, 0)}


@on_virtual_time
async def test_offset_commit_and_fetch_reject_a_wrong_member_epoch() -> None:
    async with Consumers() as it:
        answer = await it.beat("a")
        member = member_of("a", answer)
        await it.commit(5, member)
        with pytest.raises(ApiError) as stale:
            await it.commit(6, replace(member, generation=answer.epoch + 1))
        assert stale.value.code is ErrorCode.STALE_MEMBER_EPOCH
        reading = it.coordinator.offsets(GROUP, stable=False, reader=OffsetReader("a", answer.epoch + 1))
        assert await refusal_of(reading) is ErrorCode.STALE_MEMBER_EPOCH
        assert await it.committed() == 5


@on_virtual_time
async def test_incompatible_protocol_can_take_over_a_group_id_only_when_it_is_empty() -> None:
    async with Consumers() as it:
        joined = await it.stable()
        assert await refusal_of(it.beat("a")) is ErrorCode.GROUP_ID_NOT_FOUND
        await it.commit(3, joined)
        await it.leave(joined)
        answer = await it.beat("a")
        assert await it.committed() == 3, "offsets stay"
        assert (await it.join()).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert await it.delete() is not None
        await it.beat("a", LEAVE_EPOCH)
        assert answer.epoch > 0 and (await it.join()).error is ErrorCode.NONE
        assert [each.group_type for each in it.coordinator.list_groups()[0]] == ["classic"]


@on_virtual_time
async def test_failed_classic_join_keeps_an_empty_group_that_has_offsets() -> None:
    async with Consumers() as it:
        answer = await it.beat("a")
        await it.commit(5, member_of("a", answer))
        await it.beat("a", LEAVE_EPOCH)
        assert (await it.join("gone")).error is ErrorCode.UNKNOWN_MEMBER_ID
        assert [(each.group_id, each.state) for each in it.coordinator.list_groups()[0]] == [(GROUP, "Empty")]
        assert await it.delete() is None
        assert await it.committed() is None


@on_virtual_time
async def test_empty_group_is_deleted_with_its_offsets() -> None:
    log = FakeLog()
    async with Consumers(log) as it:
        answer = await it.beat("a")
        await it.commit(5, member_of("a", answer))
        await it.beat("a", LEAVE_EPOCH)
        assert await it.delete() is None
        assert it.coordinator.list_groups()[0] == []
    async with Consumers(log) as it:
        assert it.coordinator.list_groups()[0] == [] and await it.committed() is None
