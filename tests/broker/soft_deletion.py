"""Builds the metadata images of a topic that is soft-deleted, and then undeleted or purged."""

from dataclasses import replace

from sprawl.cluster.metadata.deleted_topics import mark_deletion, mark_undelete_attempt
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, StoredSettings, TopicImage


def with_only(image: MetadataImage, *topics: TopicImage) -> MetadataImage:
    """Returns the next image, which has these live topics and no soft-deleted ones."""
    return MetadataImage(
        "cluster",
        topics={topic.name: topic for topic in topics},
        topics_by_id={topic.id: topic for topic in topics},
        maps_version=image.maps_version + 1,
    )


def soft_deleted(image: MetadataImage, topic: TopicImage, *, is_undeleting: bool = False) -> MetadataImage:
    """Returns the next image, whose only topic is soft-deleted."""
    records = mark_deletion(image, topic, 0)
    if is_undeleting:
        records += mark_undelete_attempt(topic.id, "attempt")
    marker = StoredSettings({record.name: record.value for record in records})
    return replace(with_only(image), configs={ConfigKind.BROKER_LOGGER: {records[0].resource_name: marker}})
