"""The group service follows leadership changes and topic deletions in the metadata image."""

from __future__ import annotations

import asyncio

from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.broker.groups.records import TOPIC
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import on_virtual_time, settle
from tests.broker.groups.serving import ME, OTHER, FakeImage, Serving, topic


@on_virtual_time
async def test_group_coordinator_follows_leadership_of_offsets_partitions() -> None:
    groups = topic(TOPIC, 100, [ME, OTHER])
    async with Serving(FakeImage(1, groups)) as it:
        # "b" hashes to partition 0 of 2, "a" to partition 1.
        assert (await it.commit("b"), await it.commit("a")) == (ErrorCode.NONE, ErrorCode.NOT_COORDINATOR)
        it.log.epoch = 8
        it.change(topic(TOPIC, 100, [OTHER, ME], epoch=8))
        await settle()
        assert (await it.commit("b"), await it.commit("a")) == (ErrorCode.NOT_COORDINATOR, ErrorCode.NONE)


@on_virtual_time
async def test_concurrent_requests_create_the_offsets_topic_once() -> None:
    async with Serving(FakeImage(1)) as it:
        assert it.service.topic.leader_of("g") is None
        assert await it.commit("g") is ErrorCode.NOT_COORDINATOR
        await asyncio.gather(*(it.service.topic.ensure_topic() for _ in range(5)))
        assert it.created == [(TOPIC, 3, 1)]
        await settle()
        assert await it.commit("g") is ErrorCode.NONE


@on_virtual_time
async def test_failed_offsets_topic_creation_returns_coordinator_not_available() -> None:
    async with Serving(FakeImage(1)) as it:
        it.refusal = ApiError(ErrorCode.POLICY_VIOLATION, "no")
        try:
            await it.service.topic.ensure_topic()
        except ApiError as refusal:
            assert refusal.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
        else:
            raise AssertionError("it must be refused")


@on_virtual_time
async def test_topic_deletion_deletes_its_offsets() -> None:
    groups, read = topic(TOPIC, 100, [ME]), topic("t", 1, [ME])
    async with Serving(FakeImage(1, groups, read)) as it:
        assert await it.commit("g") is ErrorCode.NONE
        it.change(groups, topic("t", 2, [ME]))  # deleted and made anew in one go
        await settle()
        offsets = await it.service.coordinator.offsets("g", stable=True)
        assert offsets.get("t", 0) is None
        assert await it.commit("g", topic_id=2) is ErrorCode.NONE


@on_virtual_time
async def test_deleting_offsets_topic_ends_group_coordination() -> None:
    async with Serving(FakeImage(1, topic(TOPIC, 100, [ME]))) as it:
        assert await it.commit("g") is ErrorCode.NONE
        it.change()
        await settle()
        assert await it.commit("g") is ErrorCode.NOT_COORDINATOR


@on_virtual_time
async def test_recreated_offsets_topic_has_no_groups() -> None:
    async with Serving(FakeImage(1, topic(TOPIC, 100, [ME]))) as it:
        assert await it.commit("g") is ErrorCode.NONE
        it.log.partitions.clear()
        it.change(topic(TOPIC, 101, [ME]))
        await settle()
        assert it.service.coordinator.list_groups() == ([], ErrorCode.NONE)


@on_virtual_time
async def test_start_offset_of_an_added_partition_is_retried_after_a_failed_write() -> None:
    groups = topic(TOPIC, 100, [ME])
    async with Serving(FakeImage(1, groups, topic("t", 1, [ME]))) as it:
        await it.commit("g")
        starting = asyncio.create_task(it.service.start_added_partitions())
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        before = it.image
        it.image = FakeImage(2, groups, topic("t", 1, [ME, ME]))
        it.service.image_changed(before, it.image)
        await asyncio.sleep(30)
        starting.cancel()

        assert not it.log.refuses
        assert it.service.topic.led.shard(0).committed("g", TopicNamePartition("t", 1)) == 0
