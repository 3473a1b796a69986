"""ShareFetch and ShareAcknowledge over a real partition, with states in a log in memory."""

from __future__ import annotations

import asyncio
from pathlib import Path
from uuid import UUID

import pytest

from sprawl.broker.share.partition_state import PartitionState, SharePartitionKey
from sprawl.broker.share.record_states import DeadLetterReason, DeadLetters, DeliverySettings
from sprawl.broker.share.share_sessions import CLOSING
from sprawl.broker.share.state_client import _RETRY_DELAYS
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ShareAcknowledgeRequest,
)
from sprawl_protocol.messages.share_groups import (
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareFetchRequestFetchPartition,
    ShareFetchRequestFetchTopic,
)
from sprawl_protocol.records import Record, build_batch, headers, read_header
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.handlers.sharing import (
    ACCEPT,
    LONG_MS,
    REJECT,
    RELEASE,
    RENEW,
    Member,
    Shared,
    produce,
    shared,
)
from tests.broker.partitions.building import send, woken
from tests.broker.partitions.transactional import begin, end
from tests.broker.share.states import TOPIC, ShareStates


async def test_a_member_gets_records_and_acknowledges_them_with_the_next_fetch(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 5)
        member = Member(node)
        response = await member.raw_fetch(max_records=3, share_acquire_mode=1)
        (found,) = response.responses[0].partitions
        assert [header.base_offset for _, header in headers(found.records or b"")] == [0, 1, 2]
        assert response.acquisition_lock_timeout_ms == 30_000

        assert await member.fetch((0, 1, ACCEPT), (2, 2, RELEASE)) == [(3, 4, 1)]
        assert await member.fetch() == [(2, 2, 2)]
        stored = (await node.states.client.summaries("g", [(TOPIC, 0)]))[TOPIC, 0]
        assert isinstance(stored, PartitionState)
        assert stored.finished_records == 2


async def test_a_fetch_waits_for_new_records_and_for_released_ones(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        first, second = Member(node), Member(node, "m2", 2)
        waiting = asyncio.create_task(first.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        await produce(node.led, 1)
        assert await waiting == [(0, 0, 1)]

        waiting = asyncio.create_task(second.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        assert await first.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        assert await waiting == [(0, 0, 2)]


async def test_a_fetch_waits_for_its_minimum_of_bytes_without_locking_records(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        waiting = asyncio.create_task(Member(node).fetch(max_wait_ms=LONG_MS, min_bytes=200))
        await asyncio.sleep(0.01)
        assert node.partitions.locked_records() == 0
        await produce(node.led, 2)
        assert await waiting == [(0, 2, 1)]
        await produce(node.led, 1)
        assert await Member(node, "m2", 2).fetch(max_wait_ms=1, min_bytes=200) == [(3, 3, 1)]


async def test_the_end_of_a_connection_or_session_releases_records_at_once(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch() == [(0, 0, 1)]
        waiting = asyncio.create_task(second.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        for callback in first.context.connection.at_close or ():
            callback()
        assert await waiting == [(0, 0, 2)]
        assert await first.acknowledge((0, 0, ACCEPT)) is ErrorCode.SHARE_SESSION_NOT_FOUND

        assert await second.acknowledge(epoch=CLOSING) is ErrorCode.NONE
        assert await Member(node, "m3", 3).fetch() == [(0, 0, 3)]


async def test_idle_share_group_is_evicted_when_another_group_starts_fetching(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await node.states.client.initialize("h", 1, {(TOPIC, 0): 0})
        first = Member(node)
        await first.fetch()
        for closes, groups in ((False, {"g", "h"}), (True, {"h"})):
            if closes:
                assert await first.acknowledge(epoch=CLOSING) is ErrorCode.NONE
            second = Member(node, "m2", 2)
            await second.fetch(group_id="h")
            assert {group_id for group_id, *_ in node.partitions.summaries()} == groups
            node.partitions.disconnected(2)


async def test_error_response_has_leader_id_minus_one_without_a_new_leader(tmp_path: Path) -> None:
    """franz-go follows any leader id from 0 on, also to a broker that does not exist."""
    async with shared(tmp_path) as node:
        member, missing = Member(node), UUID(int=1)
        partitions = [ShareFetchRequestFetchPartition(partition_index=0)]
        topics = [ShareFetchRequestFetchTopic(topic_id=missing, partitions=partitions)]
        (found,) = (await member.raw_fetch(topics=topics)).responses[0].partitions
        assert (found.error_code, found.current_leader.leader_id) == (ErrorCode.UNKNOWN_TOPIC_ID, -1)
        request = ShareAcknowledgeRequest(
            group_id="g",
            member_id=member.member_id,
            share_session_epoch=member.epoch,
            topics=[AcknowledgeTopic(topic_id=missing, partitions=[AcknowledgePartition(partition_index=0)])],
        )
        response = await node.handlers.share_acknowledge(member.context, request)
        assert response.responses[0].partitions[0].current_leader.leader_id == -1


async def test_downgrading_share_version_closes_sessions_and_releases_locks(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        before, node.image = node.image, MetadataImage("cluster", features={"share.version": 0})
        node.partitions.image_changed(before, node.image)
        assert (await member.raw_fetch()).error_code == ErrorCode.UNSUPPORTED_VERSION
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.UNSUPPORTED_VERSION
        assert (len(node.partitions.sessions), node.partitions.locked_records()) == (0, 0)


@on_virtual_time
async def test_record_is_redelivered_to_another_member_after_its_lock_expires(tmp_path: Path) -> None:
    async with shared(tmp_path, settings=DeliverySettings(lock_ms=20)) as node:
        await produce(node.led, 1)
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch() == [(0, 0, 1)]
        assert await second.fetch(max_wait_ms=LONG_MS) == [(0, 0, 2)]
        assert await first.acknowledge((0, 0, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE


async def test_acknowledgements_in_the_first_request_of_a_session_are_rejected(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        response = await Member(node).raw_fetch((0, 0, ACCEPT))
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert await Member(node).acknowledge((0, 0, ACCEPT)) is ErrorCode.INVALID_SHARE_SESSION_EPOCH


async def test_a_request_that_renews_locks_fetches_nothing(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 2)
        member = Member(node)
        assert await member.fetch(max_records=1) == [(0, 0, 1)]
        refused = await member.raw_fetch((0, 0, RENEW), is_renew_ack=True)
        assert refused.error_code == ErrorCode.INVALID_REQUEST
        assert await member.fetch((0, 0, RENEW), is_renew_ack=True, max_records=0, max_bytes=0) == []
        assert await member.acknowledge((0, 0, RENEW)) is ErrorCode.NONE


async def test_failed_state_write_fails_the_acknowledgement(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        member = Member(node)
        await member.fetch()
        node.states.refuses = [ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "disk")]
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.UNKNOWN_SERVER_ERROR
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE


async def test_latest_is_resolved_once_and_stored(tmp_path: Path) -> None:
    async with shared(tmp_path, start=-1) as node:
        await produce(node.led, 3)
        assert await Member(node).fetch() == []
        await produce(node.led, 1)
        node.partitions.stop()  # before anything was acknowledged
        assert await Member(node, "m2").fetch() == [(3, 3, 1)]


async def test_offset_reset_earliest_starts_at_the_log_start_offset(tmp_path: Path) -> None:
    async with shared(tmp_path, start=-1, **{"share.auto.offset.reset": "earliest"}) as node:
        await produce(node.led, 3)
        node.led.delete_records(1)
        assert await Member(node).fetch() == [(1, 2, 1)]


async def test_read_committed_members_see_no_aborted_records(tmp_path: Path) -> None:
    async with shared(tmp_path, **{"share.isolation.level": "read_committed"}) as node:
        await begin(node.led)  # 0
        end(node.led, commit=False)  # 1
        send(node.led)  # 2
        await begin(node.led, sequence=1)  # 3
        await send(node.led).wait()  # 4
        member = Member(node)
        assert await member.fetch() == [(1, 2, 1)], "with the marker, as in Kafka"
        await end(node.led).wait()  # 5
        assert await member.fetch((1, 2, ACCEPT)) == [(3, 5, 1)]


async def test_new_leader_resumes_from_the_stored_share_state(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 4)
        member = Member(node)
        await member.fetch()
        await member.acknowledge((0, 0, ACCEPT), (2, 2, RELEASE))
        node.partitions.stop()
        assert await Member(node, "m2").fetch() == [(1, 1, 1), (2, 2, 2), (3, 3, 1)]


@pytest.mark.parametrize("order", ["off", "strict"])
@on_virtual_time
async def test_leader_without_a_lease_delivers_no_records(tmp_path: Path, order: str) -> None:
    """Members of the successor may have finished the records already."""
    async with woken(tmp_path) as (led, lease), ShareStates() as states:
        await states.client.initialize("g", 1, {(TOPIC, 0): 0})
        node = Shared(led, states, DeliverySettings(), **{"share.key.order.mode": order})
        send(led)
        await led.replica.until_durable()
        led.replica.fetched_by(2, 5, 1)
        member = Member(node)
        (refused,) = (await member.raw_fetch()).responses[0].partitions
        assert (refused.error_code, refused.acquired_records) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])
        assert node.partitions.locked_records() == 0

        waiting = asyncio.create_task(member.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        lease.renew()
        assert await waiting == [(0, 0, 1)]
        node.partitions.stop()


async def test_altered_share_offsets_fence_acknowledgements_and_apply_immediately(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 4)
        member = Member(node)
        await member.fetch()
        await node.states.client.initialize("g", 2, {(TOPIC, 0): 3})
        assert await member.acknowledge((0, 3, ACCEPT)) is ErrorCode.FENCED_STATE_EPOCH
        assert await member.fetch() == [(3, 3, 1)]


async def test_new_offsets_of_an_empty_group_apply_to_its_next_member(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 2)
        member = Member(node)
        assert await member.fetch() == [(0, 1, 1)]
        assert await member.acknowledge((0, 1, ACCEPT)) is ErrorCode.NONE
        assert await member.acknowledge(epoch=CLOSING) is ErrorCode.NONE
        await node.states.client.initialize("g", 2, {(TOPIC, 0): 0})
        assert await Member(node, "m2", 2).fetch() == [(0, 1, 1)]


@pytest.mark.parametrize("order", ["off", "strict"])
async def test_only_the_first_batch_exceeds_the_limit_of_bytes(tmp_path: Path, order: str) -> None:
    async with shared(tmp_path, **{"share.key.order.mode": order}) as node:
        for key in b"abc":
            view = memoryview(build_batch([Record(0, 1_000, bytes([key]), bytes(1000))]))
            await node.led.append(view, read_header(view), all_replicas=True).wait()
        member = Member(node)
        assert await member.fetch(max_bytes=1500) == [(0, 0, 1)]
        assert await member.fetch(max_bytes=1) == [(1, 1, 1)]


async def test_only_batches_with_acquired_records_are_sent(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 6)
        first, second = Member(node), Member(node, "m2", 2)
        await first.fetch()
        await first.acknowledge((2, 3, RELEASE))
        response = await second.raw_fetch()
        (found,) = response.responses[0].partitions
        assert [header.base_offset for _, header in headers(found.records or b"")] == [2, 3]


async def test_rejected_record_is_dead_lettered_and_the_start_offset_advances(tmp_path: Path) -> None:
    async with shared(tmp_path, **{"errors.deadletterqueue.topic.name": "dlq.orders"}) as node:
        await produce(node.led, 2)
        member = Member(node)
        await member.fetch()
        assert await member.acknowledge((0, 0, REJECT), (1, 1, ACCEPT)) is ErrorCode.NONE
        async with asyncio.timeout(10):
            while node.partitions.get(SharePartitionKey("g", TOPIC, 0)).records.start_offset < 2:
                await asyncio.sleep(0)
        assert node.letters == [DeadLetters(0, 1, 1, DeadLetterReason.REJECTED)]


@on_virtual_time
async def test_share_fetch_hides_share_coordinator_failover_from_members(tmp_path: Path) -> None:
    """Java's `poll` fails for good with an error that it does not know."""
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        member = Member(node)
        node.states.refuses = [ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "moving")] * (len(_RETRY_DELAYS) + 1)
        assert await member.fetch(max_wait_ms=LONG_MS // 10) == []
        node.states.refuses = [ApiError(ErrorCode.INVALID_CONFIG, "odd")]
        (found,) = (await member.raw_fetch()).responses[0].partitions
        assert found.error_code == ErrorCode.UNKNOWN_SERVER_ERROR
        assert await member.fetch() == [(0, 0, 1)]


@on_virtual_time
async def test_loading_partition_does_not_block_other_partitions(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await node.states.client.initialize("g", 1, {(TOPIC, 1): 0})
        await produce(node.led, 1)
        read, loads = node.states.client.read, asyncio.Event()

        async def slow_read(key: SharePartitionKey, leader_epoch: int) -> PartitionState:
            if key.partition == 1:
                await loads.wait()
            return await read(key, leader_epoch)

        node.states.client.read = slow_read  # type: ignore[method-assign]
        partitions = [ShareFetchRequestFetchPartition(partition_index=index) for index in (1, 0)]
        topics = [ShareFetchRequestFetchTopic(topic_id=TOPIC, partitions=partitions)]
        member = Member(node)
        assert await member.fetch(max_wait_ms=LONG_MS, topics=topics) == [(0, 0, 1)]
        waiting = asyncio.create_task(member.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        loads.set()
        assert await waiting == [(0, 0, 1)]


@on_virtual_time
async def test_delivery_count_is_persisted_after_a_failed_state_write(tmp_path: Path) -> None:
    """Otherwise the next leader delivers the record beyond its limit."""
    async with shared(tmp_path, settings=DeliverySettings(lock_ms=20)) as node:
        await produce(node.led, 1)
        assert await Member(node).fetch() == [(0, 0, 1)]
        node.states.refuses = [ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "disk")]
        await asyncio.sleep(2)  # the lock has ended
        assert not node.states.refuses
        node.partitions.stop()
        assert await Member(node, "m2").fetch() == [(0, 0, 2)]


async def test_only_the_first_response_of_a_session_lists_empty_partitions(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        member = Member(node)
        (topic,) = (await member.raw_fetch()).responses
        assert [(answer.partition_index, answer.error_code) for answer in topic.partitions] == [(0, 0)]
        assert not (await member.raw_fetch()).responses


async def test_broker_with_stale_acls_delivers_no_newer_records(tmp_path: Path) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, 1)
        node.old_rights.begin([node.led])
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        await produce(node.led, 1)
        (refused,) = (await member.raw_fetch()).responses[0].partitions
        assert (refused.error_code, refused.acquired_records) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])
        node.old_rights.end()
        assert await member.fetch() == [(1, 1, 1)]
