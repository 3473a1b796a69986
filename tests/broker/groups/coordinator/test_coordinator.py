"""The group coordinator on an in-memory log: writes before responses, restarts, failover, deletion and expiry."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import cast
from uuid import UUID

import pytest

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.runtime import Runtime
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.consumer.members import ConsumerHeartbeat
from sprawl.broker.groups.coordinator.coordinator_shard import Committer, GroupCoordinatorShard
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.records import OffsetRecord, encode
from sprawl.broker.groups.requests import LeavingMember
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.groups.share.members import ShareHeartbeat
from sprawl.broker.groups.streams.members import StreamsHeartbeat
from sprawl.broker.groups.streams.topology import StreamsSubtopology, StreamsTopology
from sprawl.broker.internal_topics.keyed_log import KeyedRecord
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.coordinator.pausing import T0, refusal_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, FakeLog, on_virtual_time, settle

GONE, ANEW = UUID(int=1), UUID(int=2)


@on_virtual_time
async def test_sync_group_responds_only_after_the_assignment_is_written() -> None:
    async with Coordinating() as it:
        first, second = await asyncio.gather(it.join(), it.join())
        assert (first.leader, second.leader) == (first.member_id, first.member_id)
        assert len(first.members) == 2 and second.members == ()
        it.log.gate = asyncio.Event()
        follower = asyncio.create_task(it.sync(second))
        leader = asyncio.create_task(it.sync(first, {first.member_id: b"one", second.member_id: b"two"}))
        await settle()
        assert not follower.done() and not leader.done()
        it.log.gate.set()
        assert (await leader).assignment == b"one"
        assert (await follower).assignment == b"two"
        it.coordinator.heartbeat(GROUP, second.member_id, None, second.generation)


@on_virtual_time
async def test_member_ids_begin_with_the_client_id() -> None:
    async with Coordinating() as it:
        first, second = await asyncio.gather(it.join(), it.join())
        assert first.member_id.startswith("client-")
        assert first.member_id != second.member_id


@on_virtual_time
async def test_groups_and_offsets_survive_a_restart() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        joined = await it.stable()
        await it.commit(41, joined)
        await it.commit(42, joined)
        await it.commit(7, group_id="simple")
    async with Coordinating(log) as it:
        it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)
        assert (await it.sync(joined)).assignment == b"mine"
        assert await it.committed() == 42
        assert await it.committed(group_id="simple") == 7
        assert {each.group_id: each.state for each in it.coordinator.list_groups()[0]} == {
            GROUP: "Stable",
            "simple": "Empty",
        }


@on_virtual_time
async def test_coordinator_returns_load_in_progress_while_loading() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        joined = await it.stable()
    log.gate = asyncio.Event()
    async with Coordinating(log) as it:
        assert (await it.join()).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert (await it.sync(joined)).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert await it.leave(joined) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert await refusal_of(it.commit(1, joined)) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert await refusal_of(it.committed()) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert it.coordinator.list_groups() == ([], ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        # A member must not be thrown out because its coordinator has just begun to read.
        it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)
        log.gate.set()
        await settle()
        it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)


@on_virtual_time
async def test_heartbeat_rejects_strings_too_long_for_log_records() -> None:
    """Bytes that are no UTF-8 take three times as many in the log."""
    text, consumer = "\ufffd" * 20_000, ("m", 0, "client", "/127.0.0.1")
    topology = StreamsTopology(0, (StreamsSubtopology(text, ("t",)),))
    async with Coordinating() as it:
        asked = it.coordinator
        for refused in (
            asked.consumer_heartbeat(GROUP, ConsumerHeartbeat(*consumer, topics=frozenset({text})), lambda _: True),
            asked.share_heartbeat(GROUP, ShareHeartbeat(*consumer, topics=frozenset({text}))),
            asked.streams_heartbeat(GROUP, StreamsHeartbeat(*consumer, topology=topology)),
            asked.streams_heartbeat(GROUP, StreamsHeartbeat(*consumer, client_tags=(("zone", text),))),
        ):
            assert await refusal_of(refused) is ErrorCode.INVALID_REQUEST


@on_virtual_time
async def test_other_tasks_run_while_thousands_of_groups_are_created() -> None:
    it = Coordinating()
    writer = CoordinatorWriter(it.log, "t", 0, it.log.epoch, 1 << 20)
    shard = GroupCoordinatorShard(cast(Runtime, it.runtime), QUICK, writer, lambda: it.image, it.share_states)
    for number in range(1_000):
        shard.replay(KeyedRecord(*encode(OffsetRecord(f"g{number}", "t", 0, CommittedOffset(1, -1, "", 0)))))
    loading = asyncio.ensure_future(shard.loaded())
    await asyncio.sleep(0)
    assert 0 < len(shard.groups) < 1_000
    await loading
    assert len(shard.groups) == 1_000


@on_virtual_time
async def test_a_log_that_cannot_be_read_is_tried_again() -> None:
    log = FakeLog()
    log.refuses_to_read = [ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk")] * 2
    it = Coordinating(log)
    it.led.lead(0, log.epoch)
    await settle()
    assert (await it.join()).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    await asyncio.sleep(2.5)
    assert (await it.join()).error is ErrorCode.NONE
    await it.led.stop()


@on_virtual_time
async def test_corrupt_records_do_not_prevent_coordinator_loading() -> None:
    log = FakeLog()
    log.partitions[0] = [(0, b"\x00\x01\xff", b"x"), (1, b"\x00\x2a", b""), (2, b"", None)]
    log.ends[0] = 3
    async with Coordinating(log) as it:
        await it.commit(1)
        assert await it.committed() == 1


@on_virtual_time
async def test_resigned_coordinator_fails_pending_joins_and_commits() -> None:
    async with Coordinating() as it:
        await it.stable()
        joining = asyncio.create_task(it.join())
        await settle()
        it.log.gate = asyncio.Event()
        committing = asyncio.create_task(it.commit(1, group_id="other"))
        await settle()
        it.led.resign(0)
        assert (await joining).error is ErrorCode.NOT_COORDINATOR
        assert await refusal_of(committing) is ErrorCode.NOT_COORDINATOR
        assert (await it.join()).error is ErrorCode.NOT_COORDINATOR


@on_virtual_time
async def test_new_leader_epoch_reloads_the_coordinator() -> None:
    async with Coordinating() as it:
        await it.commit(1)
        it.log.epoch += 1
        assert await refusal_of(it.commit(2)) is ErrorCode.NOT_COORDINATOR  # fenced by the log
        it.led.lead(0, it.log.epoch)
        it.led.lead(0, it.log.epoch - 1)  # late news of the former epoch
        await settle()
        await it.commit(3)
        assert await it.committed() == 3


@on_virtual_time
async def test_new_coordinator_epoch_fails_pending_joins() -> None:
    async with Coordinating() as it:
        await it.stable()
        joining = asyncio.create_task(it.join())
        await settle()
        it.log.epoch += 1
        it.led.lead(0, it.log.epoch)
        assert (await joining).error is ErrorCode.NOT_COORDINATOR


@on_virtual_time
async def test_assignment_that_cannot_be_written_is_sent_to_no_member() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        first, second = await asyncio.gather(it.join(), it.join())
        follower = asyncio.create_task(it.sync(second))
        log.refuses = [ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full")]
        assert (await it.sync(first, {first.member_id: b"one"})).error is ErrorCode.NOT_COORDINATOR
        assert (await follower).error is ErrorCode.NOT_COORDINATOR
        assert it.coordinator.classic_group(GROUP).state == "PreparingRebalance"


@on_virtual_time
async def test_failed_commit_keeps_the_previous_offset() -> None:
    async with Coordinating() as it:
        await it.commit(1)
        for raised, told in (
            (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE),
            (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR),
            (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.UNKNOWN_SERVER_ERROR),
        ):
            it.log.refuses = [ApiError(raised, "no")]
            assert await refusal_of(it.commit(2)) is told
        assert await it.committed() == 1


@on_virtual_time
async def test_commit_timeout_returns_coordinator_not_available() -> None:
    async with Coordinating() as it:
        it.log.gate = asyncio.Event()
        assert await refusal_of(it.commit(1)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        it.log.gate.set()
        assert await it.committed() == 1  # it was not taken back either


@on_virtual_time
async def test_last_of_many_concurrent_commits_wins() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        await asyncio.gather(*(it.commit(offset) for offset in range(100)))
        assert await it.committed() == 99
        assert len(log.appends) < 20, "commits are written together"
    async with Coordinating(log) as it:
        assert await it.committed() == 99


@on_virtual_time
async def test_stable_offset_fetch_waits_for_in_flight_commits() -> None:
    async with Coordinating() as it:
        await it.commit(1)
        it.log.gate = asyncio.Event()
        committing = asyncio.create_task(it.commit(2))
        await settle()
        seen = await it.coordinator.offsets(GROUP, stable=False)
        assert seen.get("t", 0).offset == 1  # type: ignore[union-attr]
        stable = asyncio.create_task(it.committed())
        await settle()
        assert not stable.done()
        it.log.gate.set()
        assert await stable == 2
        await committing


@pytest.mark.parametrize("generation", [0, 3])
@on_virtual_time
async def test_member_commit_to_an_unknown_group_returns_group_id_not_found(generation) -> None:
    async with Coordinating() as it:
        committer, offsets = Committer("m", None, generation), {T0: CommittedOffset(1, -1, "", 0)}
        work = it.coordinator.commit("nowhere", committer, offsets, ErrorCode.GROUP_ID_NOT_FOUND)
        assert await refusal_of(work) is ErrorCode.GROUP_ID_NOT_FOUND
        assert it.coordinator.list_groups()[0] == []


@on_virtual_time
async def test_client_cannot_commit_the_progress_of_a_delay_topic():
    async with Coordinating() as it:
        committer, offsets = Committer("", None, -1), {T0: CommittedOffset(1, -1, "", 0)}
        work = it.coordinator.commit(f"{PROGRESS_GROUP}t", committer, offsets, ErrorCode.GROUP_ID_NOT_FOUND)
        assert await refusal_of(work) is ErrorCode.INVALID_GROUP_ID


@on_virtual_time
async def test_session_timeouts_have_bounds() -> None:
    async with Coordinating() as it:
        for session in (5_999, 1_800_001, -1):
            assert (await it.join(session_timeout_ms=session)).error is ErrorCode.INVALID_SESSION_TIMEOUT
        for session in (6_000, 1_800_000):
            assert (await it.join(session_timeout_ms=session)).error is not ErrorCode.INVALID_SESSION_TIMEOUT
        assert (await it.join(group_id="")).error is ErrorCode.INVALID_GROUP_ID
        assert (await it.join("who-1", group_id="nowhere")).error is ErrorCode.UNKNOWN_MEMBER_ID


@on_virtual_time
async def test_group_id_too_long_for_a_log_record_returns_invalid_request() -> None:
    """Compact strings on the wire may be longer than those of the records."""
    long = "x" * 32_768
    async with Coordinating() as it:
        for answer in (await it.join(group_id=long), await it.join(instance=long), await it.join(protocol_type=long)):
            assert answer.error is ErrorCode.INVALID_REQUEST
        assert await refusal_of(it.commit(1, group_id=long)) is ErrorCode.INVALID_REQUEST
        assert await refusal_of(it.commit(1, group_id="\u20ac" * 10_923)) is ErrorCode.INVALID_REQUEST
        assert await refusal_of(it.commit(1, group_id="x" * 32_767)) is ErrorCode.NONE


@on_virtual_time
async def test_coordinator_reloads_its_partition_after_an_internal_error() -> None:
    async with Coordinating() as it:
        await it.commit(1)
        it.led.shard(0)._shard.apply = None  # type: ignore[assignment, method-assign]
        failing = asyncio.create_task(it.commit(2))
        assert await refusal_of(failing) is not ErrorCode.NONE
        await asyncio.sleep(1.5)
        assert await it.committed() == 2, "it was in the log"
        await it.commit(3)
        assert await it.committed() == 3


@on_virtual_time
async def test_member_is_removed_after_the_session_timeout() -> None:
    async with Coordinating() as it:
        joined = await it.stable()
        await asyncio.sleep(9)
        it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)
        await asyncio.sleep(9)
        assert it.coordinator.classic_group(GROUP).state == "Stable"
        await asyncio.sleep(1.1)
        assert it.coordinator.classic_group(GROUP).state == "Empty"


@on_virtual_time
async def test_rebalance_timeout_fires_before_longer_session_timeout() -> None:
    async with Coordinating() as it:
        await it.stable(session_timeout_ms=1_800_000)
        joined = await asyncio.wait_for(it.join(), 61)  # the rebalance timeout of the other, who does not come
        assert joined.generation == 2


@on_virtual_time
async def test_failed_join_creates_no_group() -> None:
    """Otherwise any client could fill the memory with group names."""
    async with Coordinating() as it:
        await it.join(protocol_type="", group_id="x")
        assert it.coordinator.list_groups()[0] == []


@on_virtual_time
async def test_leaving_an_unknown_group_returns_unknown_member_id() -> None:
    async with Coordinating() as it:
        answer = await it.coordinator.leave("nowhere", (LeavingMember("m-1"), LeavingMember("", "i")))
        assert answer.error is ErrorCode.NONE
        assert [left.error for left in answer.members] == [ErrorCode.UNKNOWN_MEMBER_ID] * 2


# Deletion


@on_virtual_time
async def test_only_empty_groups_are_deleted_and_they_stay_deleted() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        joined = await it.stable()
        await it.commit(1, joined)
        first = {each: await it.delete(each) for each in (GROUP, "nowhere")}
        assert first[GROUP].code is ErrorCode.NON_EMPTY_GROUP  # type: ignore[union-attr]
        assert first["nowhere"].code is ErrorCode.GROUP_ID_NOT_FOUND  # type: ignore[union-attr]
        assert first["nowhere"].message == "Group nowhere not found.", "Kafka's tools print it"  # type: ignore[union-attr]
        assert await it.leave(joined) is ErrorCode.NONE
        assert await it.delete() is None
        assert it.coordinator.list_groups()[0] == []
        assert await it.committed() is None
    async with Coordinating(log) as it:
        assert it.coordinator.list_groups()[0] == []
        assert await it.committed() is None


@on_virtual_time
async def test_group_deletion_also_deletes_an_in_flight_commit() -> None:
    """Its record is in the log before the tombstones, so they must cover it."""
    log = FakeLog()
    async with Coordinating(log) as it:
        await it.commit(1)
        log.gate = asyncio.Event()
        committing = asyncio.create_task(it.commit(2, partition=5))
        await settle()
        deleting = asyncio.create_task(it.delete())
        await settle()
        log.gate.set()
        await committing
        assert await deleting is None
    log.gate = None
    async with Coordinating(log) as it:
        assert await it.committed(partition=5) is None
        assert it.coordinator.list_groups()[0] == []


@on_virtual_time
async def test_a_member_that_joins_while_its_group_is_deleted_keeps_it_alive() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        await it.commit(1)
        log.gate = asyncio.Event()
        deleting = asyncio.create_task(it.delete())
        await settle()
        joining = asyncio.create_task(it.join())
        await settle()
        log.gate.set()
        assert await deleting is None
        joined = await joining
        assert joined.error is ErrorCode.NONE
        assert (await it.sync(joined, {joined.member_id: b"x"})).assignment == b"x"
    log.gate = None
    async with Coordinating(log) as it:
        it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)


@on_virtual_time
async def test_offset_delete_rejects_only_subscribed_topics() -> None:
    async with Coordinating() as it:
        joined = await it.stable(topics=["t"])
        await it.commit(1, joined, topic="t")
        await it.commit(1, joined, topic="u")
        asked = [T0, TopicNamePartition("u", 0), TopicNamePartition("u", 9)]
        assert await it.coordinator.delete_offsets(GROUP, asked) == {
            T0: ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
            TopicNamePartition("u", 0): ErrorCode.NONE,
            TopicNamePartition("u", 9): ErrorCode.NONE,
        }
        assert (await it.committed(topic="t"), await it.committed(topic="u")) == (1, None)
        assert await refusal_of(it.coordinator.delete_offsets("nowhere", asked)) is ErrorCode.GROUP_ID_NOT_FOUND
        assert await refusal_of(it.coordinator.delete_offsets("", asked)) is ErrorCode.INVALID_GROUP_ID


@on_virtual_time
async def test_offset_delete_rejects_an_active_group_with_unknown_subscriptions() -> None:
    async with Coordinating() as it:
        await it.stable(protocol_type="connect")
        assert await refusal_of(it.coordinator.delete_offsets(GROUP, [T0])) is ErrorCode.NON_EMPTY_GROUP


@on_virtual_time
async def test_topic_deletion_deletes_its_offsets() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        for group_id in ("g1", "g2"):
            await it.commit(1, topic="gone", group_id=group_id)
            await it.commit(2, topic="stays", group_id=group_id)
        await it.coordinator.forget_topics({"gone": GONE})
    async with Coordinating(log) as it:
        for group_id in ("g1", "g2"):
            assert await it.committed(topic="gone", group_id=group_id) is None
            assert await it.committed(topic="stays", group_id=group_id) == 2


@on_virtual_time
async def test_topic_deletion_also_deletes_an_in_flight_commit() -> None:
    async with Coordinating() as it:
        await asyncio.gather(it.commit(1, topic="gone"), it.coordinator.forget_topics({"gone": GONE}))
        assert await it.committed(topic="gone") is None


@on_virtual_time
async def test_cleanup_of_a_deleted_topic_keeps_offsets_of_the_recreated_topic() -> None:
    async with Coordinating() as it:
        at = {T0: CommittedOffset(5, -1, "", 0, topic_id=ANEW)}
        await it.coordinator.commit(GROUP, Committer(), at, ErrorCode.ILLEGAL_GENERATION)
        await it.coordinator.forget_topics({"t": GONE})
        assert await it.committed() == 5


# Expiry, compaction

SHORT = replace(QUICK, offsets_retention_ms=60_000, retention_check_interval_ms=10_000)


@on_virtual_time
async def test_old_offsets_expire_and_empty_groups_with_them() -> None:
    log = FakeLog()
    async with Coordinating(log, SHORT) as it:
        joined = await it.stable()
        await it.commit(1, joined)
        await it.commit(1, group_id="simple")
        assert await it.leave(joined) is ErrorCode.NONE
        await asyncio.sleep(55)
        assert await it.committed() == 1
        await asyncio.sleep(16)
        assert await it.committed() is None
        assert it.coordinator.list_groups()[0] == []
    async with Coordinating(log, SHORT) as it:
        assert it.coordinator.list_groups()[0] == []


@pytest.mark.parametrize("cause", ["expiry", "deleted topic"])
@on_virtual_time
async def test_requests_are_served_while_many_offsets_are_deleted(cause: str) -> None:
    async with Coordinating(settings=SHORT) as it:
        old = CommittedOffset(1, -1, "", committed_ms=0)
        many = {TopicNamePartition("many", partition): old for partition in range(1_800)}
        await it.coordinator.commit(GROUP, Committer(), many, ErrorCode.ILLEGAL_GENERATION)
        shard = it.led.shard(0)
        deleting = asyncio.create_task(shard.expire() if cause == "expiry" else shard.forget_topics({"many": GONE}))
        await asyncio.sleep(0)
        await it.commit(1, group_id="other")
        assert len(await it.coordinator.offsets(GROUP, stable=False)) > 0
        await deleting
        assert len(await it.coordinator.offsets(GROUP, stable=False)) == 0
        assert await it.committed(group_id="other") == 1


@on_virtual_time
async def test_offset_expiry_is_retried_after_a_failed_write() -> None:
    async with Coordinating(settings=SHORT) as it:
        await it.commit(1)
        it.log.refuses = [ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full")]
        await asyncio.sleep(61)
        assert it.log.refuses == [] and await it.committed() == 1
        await asyncio.sleep(10)
        assert await it.committed() is None


@on_virtual_time
async def test_snapshots_bound_the_load_and_preserve_group_state() -> None:
    log = FakeLog()
    settings: GroupSettings = replace(QUICK, topic=replace(QUICK.topic, snapshot_bytes=4_000))
    async with Coordinating(log, settings) as it:
        joined = await it.stable()
        await it.commit(7, group_id="simple", topic="quiet")
        for offset in range(500):
            await it.commit(offset, joined, partition=offset % 3)
            if offset % 50 == 0:
                await asyncio.sleep(1)
                it.coordinator.heartbeat(GROUP, joined.member_id, None, joined.generation)
    assert len(log.replayed()) < 200, "a load need not replay 500 commits of 3 partitions"
    async with Coordinating(log, settings) as it:
        assert [await it.committed(partition=each) for each in range(3)] == [498, 499, 497]
        assert await it.committed(group_id="simple", topic="quiet") == 7
        assert (await it.sync(joined)).assignment == b"mine"


@on_virtual_time
async def test_first_member_hook_runs_only_while_a_classic_group_is_empty() -> None:
    async with Coordinating() as it:
        calls = []

        async def hook(group_id, topics):
            calls.append(group_id)

        it.coordinator.before_first_member = hook
        member = await it.stable()
        assert set(calls) == {GROUP}

        calls.clear()
        await it.stable(member_id=member.member_id)
        assert calls == []


@on_virtual_time
async def test_empty_group_frees_its_workspace_and_can_be_joined_again() -> None:
    async with Coordinating() as it:
        for generation in (1, 3):
            member = await it.join()
            assert member.generation == generation
            await it.coordinator.leave(GROUP, (LeavingMember(member.member_id),))

            group = it.coordinator.classic_group(GROUP)
            assert (group.members, group.leader, group.pending_members) == ((), None, frozenset())
            assert group._rebalance.workspace is None
