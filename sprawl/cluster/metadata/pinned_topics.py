"""Records the topics whose replicas an operator has placed, so that the balancer leaves their leaders alone.

A topic is pinned by an explicit replica assignment, by a reassignment through the Kafka API, or by `sprawl-admin
balancer pin`.
"""

from __future__ import annotations

from typing import Final
from uuid import UUID

from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord

_PINNED: Final = MetadataMap("pinned topics", key_type=UUID, value_type=bool)


def pinned_topics(image: MetadataImage) -> set[str]:
    topics = image.topics_by_id
    return {topics[topic_id].name for topic_id in _PINNED.read(image) if topic_id in topics}


def pin_records(image: MetadataImage, topic_id: UUID, *, pinned: bool = True) -> list[MetadataRecord]:
    """Returns the records that pin or unpin a topic, or none if it already has that state."""
    return [] if bool(_PINNED.get(image, topic_id)) == pinned else [_PINNED.put(topic_id, pinned or None)]


def prune_pins(image: MetadataImage, deleted_id: UUID) -> list[MetadataRecord]:
    """When a pinned topic is deleted, removes the pins of earlier topics that can no longer be undeleted."""
    if not _PINNED.get(image, deleted_id):
        return []
    return [_PINNED.put(topic_id, None) for topic_id in _PINNED.read(image) if not is_live_or_kept(image, topic_id)]
