"""States of share partitions: from a client through the coordinator to the log, and back."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest

from sprawl.base.wire.client import NotConnectedError
from sprawl.broker.share.partition_state import PartitionState, SharePartitionKey, StateUpdate
from sprawl.broker.share.record_states import RecordState, RecordStateBatch
from sprawl.broker.share.settings import ShareStateSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import on_virtual_time, settle
from tests.broker.share.states import TOPIC, ShareStates

KEY = SharePartitionKey("g", TOPIC, 0)
DONE = RecordStateBatch(5, 8, RecordState.ACKNOWLEDGED, 1)


@on_virtual_time
async def test_the_next_coordinator_has_what_the_last_one_acknowledged() -> None:
    async with ShareStates() as it:
        assert await it.client.initialize("g", 1, {(TOPIC, 0): 5}) == {(TOPIC, 0): None}
        await it.client.read(KEY, 3)
        await it.client.write(KEY, 1, StateUpdate(3, 5, 3, batches=(DONE,)))

    async with ShareStates(it.log) as it:
        assert await it.client.read(KEY, 4) == PartitionState(1, 5, 4, batches=(DONE,))
        with pytest.raises(ApiError) as refusal:
            await it.client.write(KEY, 1, StateUpdate(3, 8))
        assert refusal.value.code is ErrorCode.FENCED_LEADER_EPOCH
        assert await it.client.summaries("g", [(TOPIC, 0), (TOPIC, 1)]) == {
            (TOPIC, 0): PartitionState(1, 5, 4, 3),
            (TOPIC, 1): PartitionState(0, -1),
        }


@on_virtual_time
async def test_writes_of_several_share_partitions_share_an_append() -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, index): 0 for index in range(10)})
        it.log.appends.clear()
        it.log.gate = asyncio.Event()
        keys = [SharePartitionKey("g", TOPIC, index) for index in range(10)]
        writes = [asyncio.create_task(it.client.write(key, 1, StateUpdate(0, 1))) for key in keys]
        await settle()
        it.log.gate.set()
        await asyncio.gather(*writes)
        assert len(it.log.appends) <= 2


@on_virtual_time
async def test_a_write_behind_a_reset_is_checked_after_it() -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, 0): 5})
        it.log.gate = asyncio.Event()
        reset = asyncio.create_task(it.coordinator.initialize(KEY, 2, 0))
        write = asyncio.create_task(it.coordinator.write(KEY, 1, StateUpdate(0, 9)))
        await settle()
        it.log.gate.set()
        await reset
        with pytest.raises(ApiError) as refusal:
            await write
        assert refusal.value.code is ErrorCode.FENCED_STATE_EPOCH


@on_virtual_time
async def test_a_coordinator_that_moves_is_asked_again() -> None:
    async with ShareStates() as it:
        moved = ApiError(ErrorCode.NOT_COORDINATOR, "moved")
        it.refuses = [moved, NotConnectedError("away")]
        assert await it.client.initialize("g", 1, {(TOPIC, 0): 5}) == {(TOPIC, 0): None}

        it.refuses = [moved] * 100
        with pytest.raises(ApiError) as refusal:
            await it.client.read(KEY, 0)
        assert refusal.value.code is ErrorCode.NOT_COORDINATOR


@on_virtual_time
async def test_a_write_waits_until_the_session_of_a_dead_coordinator_has_expired() -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, 0): 5})
        leader, it.leader = it.leader, None
        asyncio.get_running_loop().call_later(10.0, setattr, it, "leader", leader)
        await it.client.write(KEY, 1, StateUpdate(0, 8))
        assert (await it.client.read(KEY, 1)).start_offset == 8


@on_virtual_time
async def test_the_topic_is_created_when_the_first_group_needs_it() -> None:
    async with ShareStates() as it:
        it.leader = None
        assert await it.client.delete("g", [(TOPIC, 0)]) == {(TOPIC, 0): None}
        assert await it.client.summaries("g", [(TOPIC, 0)]) == {(TOPIC, 0): PartitionState(0, -1)}
        assert not it.requests
        assert await it.client.initialize("g", 1, {(TOPIC, 0): 5}) == {(TOPIC, 0): None}


@on_virtual_time
async def test_deleted_states_are_gone() -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, 0): 5, (TOPIC, 1): 5})
        await it.client.delete("g", [(TOPIC, 0)])
        assert it.coordinator.summary(KEY) is None
        await it.coordinator.forget_topics(frozenset({TOPIC}))

    async with ShareStates(it.log) as it:
        assert (await it.client.summaries("g", [(TOPIC, 1)]))[TOPIC, 1] == PartitionState(0, -1)


@on_virtual_time
async def test_a_write_that_is_not_replicated_in_time_fails() -> None:
    async with ShareStates(settings=ShareStateSettings(write_timeout_ms=1000)) as it:
        await it.client.initialize("g", 1, {(TOPIC, 0): 5})
        it.log.gate = asyncio.Event()
        with pytest.raises(ApiError) as refusal:
            await it.coordinator.write(KEY, 1, StateUpdate(0, 9))
        assert refusal.value.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
        it.log.gate.set()


@on_virtual_time
async def test_a_compacted_log_has_all_states() -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, index): index for index in range(3)})
        shard = it.led.shard(0)
        records = [record for chunk in shard.snapshot() for record in chunk]
        assert len(records) == 3


@on_virtual_time
async def test_initialization_reports_that_the_state_topic_cannot_be_created() -> None:
    async with ShareStates() as it:
        error = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "no controller")
        it.leader = None
        it.ensure_topic = AsyncMock(side_effect=error)
        assert await it.client.initialize("g", 1, {(TOPIC, 0): 5}) == {(TOPIC, 0): error}


@on_virtual_time
async def test_failed_cleanup_of_a_deleted_topic_is_logged_and_keeps_the_state(caplog) -> None:
    async with ShareStates() as it:
        await it.client.initialize("g", 1, {(TOPIC, 0): 5})
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        await it.coordinator.forget_topics(frozenset({TOPIC}))
        assert it.coordinator.summary(KEY).start_offset == 5
        assert "sprawl.broker.share.state_service" in {record.name for record in caplog.records}
