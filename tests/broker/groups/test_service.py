"""The group service follows leadership changes and topic deletions in the metadata image."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import cast
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.broker.groups.coordinator.coordinator_shard import Committer
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.records import TOPIC
from sprawl.broker.groups.service import GroupService
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests import unguarded
from tests.broker.groups.fakes import FakeLog, FakeRuntime, FakeShareStates, on_virtual_time, settle
from tests.broker.groups.settings import AT_ONCE, DEFAULTS

ME, OTHER = 1, 2
T0 = TopicNamePartition("t", 0)


def topic(name: str, number: int, leaders: list[int], epoch: int = 7) -> TopicImage:
    partitions = tuple(PartitionImage(index, leader, epoch, 0, (ME,), (ME,)) for index, leader in enumerate(leaders))
    return TopicImage(name, UUID(int=number), partitions, internal=name == TOPIC)


class FakeImage:
    """Has the parts of a metadata image that the service reads."""

    def __init__(self, offset: int, *topics: TopicImage) -> None:
        self.offset = offset
        self.topics = {each.name: each for each in topics}
        self.topics_by_id = {each.id: each for each in topics}
        self.brokers = {ME: object()}
        self.configs = {}
        self.maps_version = 0

    config = MetadataImage.config

    def changed_topics(self, before: FakeImage) -> set[str]:
        return {name for name in self.topics | before.topics if self.topics.get(name) is not before.topics.get(name)}


class Serving:
    def __init__(self, image: FakeImage) -> None:
        self.image = image
        self.log = FakeLog()
        self.created: list[tuple[str, int, int]] = []
        self.refusal: ApiError | None = None
        self.isolation = Isolation()
        self.service = GroupService(
            cast(Runtime, FakeRuntime()),
            replace(DEFAULTS, limits=AT_ONCE, topic=replace(DEFAULTS.topic, partitions=3)),
            unguarded.coordinator_node(
                ME, lambda: cast(MetadataImage, self.image), self._settled, self._create, self.isolation
            ),
            self.log,
            FakeShareStates(),
        )

    async def _settled(self, offset: int) -> None:
        await asyncio.sleep(0)

    async def _create(self, name: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        self.created.append((name, partitions, replicas))
        await asyncio.sleep(0)
        if self.refusal is not None:
            raise self.refusal
        assert config["cleanup.policy"] == "compact", "as in Kafka"
        self.change(topic(name, 100, [ME] * partitions))

    def change(self, *topics: TopicImage) -> None:
        former, self.image = self.image, FakeImage(self.image.offset + 1, *topics)
        self.service.topic.image_changed(cast(MetadataImage, former), cast(MetadataImage, self.image))

    async def __aenter__(self) -> Serving:
        self.service.topic.start()
        await settle()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.service.topic.stop()

    async def commit(self, group_id: str, topic_id: int = 1) -> ErrorCode:
        offsets = {T0: CommittedOffset(42, -1, "", 0, topic_id=UUID(int=topic_id))}
        try:
            await self.service.coordinator.commit(group_id, Committer(), offsets, ErrorCode.ILLEGAL_GENERATION)
        except ApiError as refusal:
            return refusal.code
        return ErrorCode.NONE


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
