"""Share groups over a log: heartbeats, restarts, timeouts, and offsets that administrators set."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import patch
from uuid import UUID

import pytest

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH, ConsumerHeartbeat, Partitions
from sprawl.broker.groups.share.members import ShareHeartbeat, ShareHeartbeatResult
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import refusal_of
from tests.broker.groups.consumer.members import at, image_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, FakeLog, on_virtual_time, settle
from tests.broker.groups.settings import DEFAULTS

IMAGE = image_of({"t": 4, "u": 1})
SETTINGS = replace(QUICK, shares=replace(DEFAULTS.shares, assignment_interval_ms=0, max_size=3))


class Sharers(Coordinating):
    def __init__(self, log: FakeLog | None = None, image: MetadataImage = IMAGE) -> None:
        super().__init__(log, SETTINGS)
        self.image = image

    async def beat(
        self, member_id: str = "m1", epoch: int = JOIN_EPOCH, topics: tuple[str, ...] | None = None
    ) -> ShareHeartbeatResult:
        chosen = topics or (("t",) if epoch == JOIN_EPOCH else None)
        beat = ShareHeartbeat(member_id, epoch, "client", "/127.0.0.1", None, chosen and frozenset(chosen))
        return await self.coordinator.share_heartbeat(GROUP, beat)


def all_of(topic: str, image: MetadataImage = IMAGE) -> Partitions:
    return at(image, topic, *range(len(image.topics[topic].partitions)))


@on_virtual_time
async def test_the_first_answer_has_partitions() -> None:
    async with Sharers() as it:
        answer = await it.beat()
        assert answer.assigned == all_of("t")
        quiet = await it.beat(epoch=answer.epoch)
        assert (quiet.epoch, quiet.assigned) == (answer.epoch, None)


@on_virtual_time
async def test_share_group_assigns_partition_to_several_members_at_once() -> None:
    async with Sharers() as it:
        first = await it.beat("m1", topics=("u",))
        second = await it.beat("m2", topics=("u",))
        assert first.assigned == second.assigned == all_of("u")
        again = await it.beat("m1", first.epoch)
        assert again.epoch == second.epoch
        assert again.assigned is None


@on_virtual_time
async def test_members_are_fenced_as_in_other_groups() -> None:
    async with Sharers() as it:
        assert await refusal_of(it.beat(epoch=3)) is ErrorCode.GROUP_ID_NOT_FOUND
        first = await it.beat("m1")
        await it.beat("m2")
        assert await refusal_of(it.beat("m9", 3)) is ErrorCode.UNKNOWN_MEMBER_ID
        assert await refusal_of(it.beat("m1", 99)) is ErrorCode.FENCED_MEMBER_EPOCH
        moved = await it.beat("m1", first.epoch)
        assert moved.epoch > first.epoch
        assert await it.beat("m1", first.epoch) == moved, "the last answer was lost"
        await it.beat("m3")
        assert await refusal_of(it.beat("m4")) is ErrorCode.GROUP_MAX_SIZE_REACHED
        assert (await it.beat("m1", LEAVE_EPOCH)).epoch == LEAVE_EPOCH
        assert await refusal_of(it.beat("m1", moved.epoch)) is ErrorCode.UNKNOWN_MEMBER_ID


@on_virtual_time
async def test_a_silent_member_leaves_and_a_new_coordinator_knows_the_others() -> None:
    async with Sharers() as it:
        await it.beat("m1")
    async with Sharers(it.log) as it:
        assert list(it.coordinator.share_group(GROUP).members) == ["m1"]
        await asyncio.sleep(46)
        group = it.coordinator.share_group(GROUP)
        assert (group.status, group.members) == ("Empty", {})
        assert [(each.group_type, each.state) for each in it.coordinator.list_groups()[0]] == [("share", "Empty")]


@on_virtual_time
async def test_member_whose_departure_was_not_written_is_fenced() -> None:
    async with Sharers() as it:
        await it.beat()
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        assert await refusal_of(it.beat(epoch=LEAVE_EPOCH)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        await asyncio.sleep(2)
        assert it.coordinator.list_groups()[0][0].members == 0


@on_virtual_time
async def test_partitions_that_are_added_later_begin_at_0() -> None:
    async with Sharers() as it:
        answer = await it.beat()
        assert set(it.share_states.offsets.values()) == {-1}
        it.image = image_of({"t": 6})
        await it.beat(epoch=answer.epoch)
        await settle()
        added = at(it.image, "t", 4, 5)
        assert {each: it.share_states.offsets[each] for each in added} == dict.fromkeys(added, 0)
        assert (await it.beat(epoch=answer.epoch)).assigned == all_of("t", it.image)


@on_virtual_time
async def test_a_state_that_could_not_be_stored_is_asked_for_again_with_the_same_offset() -> None:
    async with Sharers() as it:
        it.share_states.refusal = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "away")
        answer = await it.beat()
        assert answer.assigned == frozenset()
        it.share_states.refusal = None
        await it.beat(epoch=answer.epoch)
        await settle()
        assert set(it.share_states.offsets.values()) == {-1}
        assert (await it.beat(epoch=answer.epoch)).assigned == all_of("t")


@on_virtual_time
async def test_all_kinds_of_groups_share_their_names() -> None:
    consumer = ConsumerHeartbeat(
        "c", JOIN_EPOCH, "client", "", rebalance_timeout_ms=1, topics=frozenset({"t"}), owned=frozenset()
    )
    async with Sharers() as it:
        await it.beat()
        assert (await it.join()).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert await refusal_of(it.commit(5)) is ErrorCode.GROUP_ID_NOT_FOUND
        heartbeat = it.coordinator.consumer_heartbeat(GROUP, consumer, lambda _: True)
        assert await refusal_of(heartbeat) is ErrorCode.GROUP_ID_NOT_FOUND
        with pytest.raises(ApiError) as refused:
            it.coordinator.classic_group(GROUP)
        assert refused.value.code is ErrorCode.GROUP_ID_NOT_FOUND
    async with Sharers() as it:
        await it.coordinator.consumer_heartbeat(GROUP, consumer, lambda _: True)
        assert await refusal_of(it.beat()) is ErrorCode.GROUP_ID_NOT_FOUND


@on_virtual_time
async def test_a_classic_group_keeps_its_name_until_it_is_deleted_also_when_it_is_empty() -> None:
    """As in Kafka, where only consumer and streams groups replace an empty classic group."""
    async with Sharers() as it:
        assert await it.leave(await it.stable()) is ErrorCode.NONE
        assert await refusal_of(it.beat()) is ErrorCode.GROUP_ID_NOT_FOUND
        assert await it.delete() is None
        assert (await it.beat()).assigned == all_of("t")


@on_virtual_time
async def test_classic_members_give_way_that_joined_while_the_share_group_was_written() -> None:
    async with Sharers() as it:
        it.log.gate = asyncio.Event()
        sharing = asyncio.create_task(it.beat("m1"))
        committing = asyncio.create_task(it.commit(5))
        await settle()
        joined = await it.join()
        it.log.gate.set()
        await asyncio.gather(sharing, committing)
        assert (await it.sync(joined)).error is ErrorCode.UNKNOWN_MEMBER_ID
        assert (await it.join()).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert [each.group_type for each in it.coordinator.list_groups()[0]] == ["share"]
    async with Sharers(it.log) as it:
        assert [each.group_type for each in it.coordinator.list_groups()[0]] == ["share"]


@on_virtual_time
async def test_states_of_deleted_topics_are_forgotten() -> None:
    async with Sharers() as it:
        await it.beat(topics=("t", "u"))
        it.image = image_of({"u": 1})
        await it.coordinator.forget_topics({"t": IMAGE.topics["t"].id})
        states = it.coordinator.share_group(GROUP).state.states
        assert states.initialized == all_of("u")
        assert list(states.names.values()) == ["u"]


@on_virtual_time
async def test_states_of_topics_that_were_deleted_unnoticed_are_forgotten_later() -> None:
    async with Sharers() as it:
        await it.beat(topics=("t", "u"))
    async with Sharers(it.log, image_of({"u": 1})) as it:
        await asyncio.sleep(SETTINGS.retention_check_interval_ms / 1000 + 1)
        assert it.coordinator.share_group(GROUP).state.states.initialized == all_of("u")


@on_virtual_time
async def test_only_an_empty_group_gets_other_offsets_and_is_deleted() -> None:
    topic = IMAGE.topics["t"].id
    async with Sharers() as it:
        await it.beat()
        assert await refusal_of(it.coordinator.reset_share_offsets(GROUP, {(topic, 0): 7})) is ErrorCode.NON_EMPTY_GROUP
        ids = frozenset({topic})
        assert await refusal_of(it.coordinator.delete_share_offsets(GROUP, ids)) is ErrorCode.NON_EMPTY_GROUP
        refusal = await it.delete()
        assert refusal is not None
        assert refusal.code is ErrorCode.NON_EMPTY_GROUP

        await it.beat(epoch=LEAVE_EPOCH)
        epoch = it.share_states.epoch
        assert await it.coordinator.reset_share_offsets(GROUP, {(topic, 0): 7}) == {(topic, 0): None}
        assert it.share_states.offsets[topic, 0] == 7
        assert it.share_states.epoch > epoch
        assert await it.coordinator.delete_share_offsets(GROUP, ids) == {topic: None}
        assert it.share_states.offsets == {}
        assert await it.delete() is None
    async with Sharers(it.log) as it:
        assert it.coordinator.list_groups()[0] == []


@on_virtual_time
async def test_a_deletion_is_tried_again_with_the_states_that_it_could_not_delete() -> None:
    """States that stay would refuse those of the next group with this name."""
    async with Sharers() as it:
        await it.beat()
        await it.beat(epoch=LEAVE_EPOCH)
        it.share_states.refusal = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "away")
        assert await it.delete() is it.share_states.refusal
        it.share_states.refusal = None
        assert await it.delete() is None
        assert it.share_states.offsets == {}


@on_virtual_time
async def test_offsets_can_be_set_before_the_group_has_members() -> None:
    topic = IMAGE.topics["t"].id
    async with Sharers() as it:
        await it.coordinator.reset_share_offsets(GROUP, {(topic, 0): 7})
        assert (await it.beat()).assigned == all_of("t")
        assert it.share_states.offsets == {(topic, 0): 7, (topic, 1): 0, (topic, 2): 0, (topic, 3): 0}


@on_virtual_time
async def test_a_compacted_log_has_the_whole_group() -> None:
    async with Sharers() as it:
        await it.beat("m1")
        await it.beat("m2")
        before = it.coordinator.share_group(GROUP).state
        records = [record for chunk in it.led.shard(0).snapshot() for record in chunk]
    log = FakeLog()
    log.partitions[0] = [(offset, key, value) for offset, (key, value) in enumerate(records)]
    log.ends[0] = len(records)
    async with Sharers(log) as it:
        after = it.coordinator.share_group(GROUP).state
        assert list(after.records()) == list(before.records())
        assert UUID(int=0) not in after.states.names


@on_virtual_time
async def test_lost_state_restarts_at_the_log_start_and_the_others_are_kept() -> None:
    async with Sharers() as it:
        answer = await it.beat()
        await it.beat(epoch=answer.epoch)
        await settle()
        lost, *kept = sorted(all_of("t"))
        it.share_states.offsets = dict.fromkeys(kept, 7)

        await asyncio.sleep(SETTINGS.shares.initialize_retry_ms / 1000 + 1)
        it.share_states.refusal = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "no leader")
        await it.beat(epoch=answer.epoch)
        await settle()
        assert it.share_states.epoch > 0, "an unknown state is not a lost one"

        it.share_states.refusal = None
        await it.beat(epoch=answer.epoch)
        await settle()
        assert it.share_states.offsets == {lost: 0, **dict.fromkeys(kept, 7)}
        assert it.share_states.epoch == 0, "a concurrent reset must fence it"


async def verified_losses(it):
    await asyncio.sleep(60)
    await it.led.shard(0).shares.verify_all()
    await asyncio.sleep(1)
    return [(group, topic) for group, topic, _ in it.coordinator.share_state_losses()]


@pytest.mark.parametrize("action", ["reset", "delete"])
@on_virtual_time
async def test_loss_of_an_empty_group_is_reported_across_failovers_until_its_offsets_change(action) -> None:
    topic = IMAGE.topics["t"].id
    async with Sharers() as it:
        await it.beat(topics=("t", "u"))
        await it.beat(epoch=LEAVE_EPOCH)
        await settle()
        del it.share_states.offsets[topic, 2]
        assert await verified_losses(it) == [(GROUP, "t")]
        offsets = it.share_states.offsets = dict.fromkeys(it.share_states.offsets, 7)

    async with Sharers(it.log) as it:
        it.share_states.offsets = offsets
        assert await verified_losses(it) == [(GROUP, "t")]
        if action == "reset":
            await it.coordinator.reset_share_offsets(GROUP, {(topic, 2): 9})
        else:
            await it.coordinator.delete_share_offsets(GROUP, frozenset({topic}))
        assert await verified_losses(it) == []


@on_virtual_time
async def test_new_group_added_partitions_and_recreated_topic_are_no_loss() -> None:
    async with Sharers() as it:
        await it.beat()
        assert await verified_losses(it) == []

        it.image = image_of({"t": 6, "u": 1})
        assert await verified_losses(it) == []

        it.image = image_of({"u": 1})
        it.share_states.offsets.clear()
        recreated = replace(IMAGE.topics["t"], id=UUID(int=999))
        it.image = replace(it.image, topics={"t": recreated}, topics_by_id={recreated.id: recreated})
        await it.beat()
        assert await verified_losses(it) == []
        assert it.share_states.offsets == dict.fromkeys(all_of("t", it.image), -1)


@on_virtual_time
async def test_deletion_that_races_with_a_join_and_a_verification_is_no_loss() -> None:
    async with Sharers() as it:
        await it.coordinator.reset_share_offsets(GROUP, dict.fromkeys(all_of("t"), 7))
        request = it.share_states.delete

        async def delayed(*arguments):
            await asyncio.sleep(0.5)
            return await request(*arguments)

        it.share_states.delete = delayed
        await it.led.shard(0).shares.verify_all()
        deletion = asyncio.create_task(it.coordinator.delete_share_offsets(GROUP, frozenset({IMAGE.topics["t"].id})))
        await asyncio.sleep(0.1)
        await it.beat()
        await deletion

        assert await verified_losses(it) == []
        assert it.share_states.offsets == dict.fromkeys(all_of("t"), -1)


@on_virtual_time
async def test_lost_group_adopts_its_states_and_can_reset_them() -> None:
    async with Sharers() as it:
        it.share_states.offsets = dict.fromkeys(all_of("t"), 7)
        it.share_states.epoch = 40
        assert (await it.beat()).assigned == all_of("t")
        assert set(it.share_states.offsets.values()) == {7}
        assert await verified_losses(it) == []

        await it.coordinator.reset_share_offsets(GROUP, dict.fromkeys(all_of("t"), 9))
        assert it.share_states.epoch > 40


@on_virtual_time
async def test_failed_recreation_of_a_lost_state_is_retried_by_the_next_heartbeat() -> None:
    async with Sharers() as it:
        joined = await it.beat(topics=("u",))
        it.share_states.offsets.clear()
        errors = dict.fromkeys(all_of("u"), ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "no leader"))
        with patch.object(it.share_states, "initialize", return_value=errors) as initialize:
            await it.beat(epoch=joined.epoch)
            await asyncio.sleep(1)
        initialize.assert_awaited_once()

        await it.beat(epoch=joined.epoch)
        await asyncio.sleep(1)
        assert it.share_states.offsets == dict.fromkeys(all_of("u"), 0)
