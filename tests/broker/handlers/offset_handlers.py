"""The handlers of committed offsets, on fake metadata."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast
from uuid import UUID

from sprawl.base.runtime import Clock
from sprawl.broker.handlers.offsets import OffsetHandlers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.messages import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    TopicPartitionIndexes,
)
from tests.broker.groups.fakes import GROUP, Coordinating
from tests.broker.handlers.wired import Denying, FakeImage, FakeTopic, call_handler

T, U, STRANGE = UUID(int=11), UUID(int=12), UUID(int=99)
IMAGE = FakeImage(FakeTopic("t", T, (0, 1, 2)), FakeTopic("u", U, (0,)))
NAMES = {T: "t", U: "u", STRANGE: "strange"}


def handlers_of(it: Coordinating, denying: Denying | None = None, image: FakeImage = IMAGE) -> OffsetHandlers:
    images = cast(Callable[[], MetadataImage], lambda: image)

    def unheard(*_: object) -> None:
        """Takes the events."""

    clock = cast(Clock, it.runtime.clock)
    return OffsetHandlers(it.coordinator, images, denying or Denying(), clock, unheard)


async def fetch(
    handlers: OffsetHandlers, version: int, topic: UUID | None = T, partition: int = 0, **fields: Any
) -> tuple[int, dict[str, list[tuple[int, int, int]]]]:
    """The error of the whole, and per topic (named by name): partition, offset, error."""
    request = OffsetFetchRequest(**fields)
    if version < 8:
        request.group_id = GROUP
        request.topics = None
        if topic is not None:
            request.topics = [TopicPartitionIndexes(name=NAMES[topic], partition_indexes=[partition])]
        answer = await call_handler(handlers.offset_fetch, request, version)
        topics = answer.topics
    else:
        asked = OffsetFetchRequestGroup(group_id=GROUP)
        asked.topics = None
        if topic is not None:
            name, topic_id = (NAMES[topic], UUID(int=0)) if version < 10 else ("", topic)
            asked.topics = [OffsetFetchRequestTopics(name=name, topic_id=topic_id, partition_indexes=[partition])]
        request.groups = [asked]
        (answer,) = (await call_handler(handlers.offset_fetch, request, version)).groups
        topics = answer.topics
    return answer.error_code, {
        topic.name if version < 10 else NAMES[topic.topic_id]: [
            (each.partition_index, each.committed_offset, each.error_code) for each in topic.partitions
        ]
        for topic in topics
    }
