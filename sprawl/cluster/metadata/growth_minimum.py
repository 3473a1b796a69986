"""Keeps the effective minimum ISR unchanged while a topic gains replicas.

Writes need `min.insync.replicas` copies, but at most all replicas. With the value 2, adding a second replica would
therefore make each write depend on both hosts. Healing stores the former minimum until the topic has a spare replica.
Earlier versions ignore it and require more copies, which is safe.
"""

from __future__ import annotations

from typing import Final
from uuid import UUID

from msgspec import Struct

from sprawl.cluster.metadata.image import NO_SETTINGS, ConfigKind, MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap, all_map_entries

GROWTH_MINIMUM: Final = "sprawl.growth.min.insync.replicas"
"""The key under which DescribeConfigs reports the minimum, if it is requested explicitly."""


class GrowthMinimum(Struct, frozen=True):
    copies: int
    own_setting: str | None
    """The topic's `min.insync.replicas` override before the growth. If an operator changes it, the new value applies.
    """


GROWTH_MINIMA: Final = MetadataMap("growth minima", key_type=UUID, value_type=GrowthMinimum)


def min_isr_override(image: MetadataImage, name: str) -> str | None:
    return image.config(ConfigKind.TOPIC, name).get("min.insync.replicas")


def effective_min_isr(image: MetadataImage, name: str, min_insync_replicas: int) -> int:
    """Returns a topic's `min.insync.replicas`, or the lower number that it keeps while it grows."""
    topic = image.topics.get(name)
    recorded = None if topic is None else GROWTH_MINIMA.get(image, topic.id)
    if recorded is None or recorded.own_setting != min_isr_override(image, name):
        return min_insync_replicas
    return min(recorded.copies, min_insync_replicas)


def changed_minima(before: MetadataImage | None, image: MetadataImage) -> list[str]:
    """Returns the names of the topics whose growth minimum was added or removed."""
    if before is None:
        return []
    old = all_map_entries(before).get(GROWTH_MINIMA.name, NO_SETTINGS)
    new = all_map_entries(image).get(GROWTH_MINIMA.name, NO_SETTINGS)
    ids = () if old is new else {UUID(key) for key, _ in old.items() ^ new.items()}
    return sorted(image.topics_by_id[topic_id].name for topic_id in ids if topic_id in image.topics_by_id)
