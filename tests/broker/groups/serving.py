"""A group service on an in-memory log, with fake metadata."""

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
from tests.broker.groups.fakes import FakeLog, FakeRuntime, FakeShareStates, settle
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
