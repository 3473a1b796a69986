"""Stores which replicas a reassignment must not remove yet, because they have records that the bucket lacks.

`tier reset` writes holds together with the new binding. `tiers/hold_keeper.py` updates and releases them.
"""

from __future__ import annotations

from typing import Final
from uuid import UUID

from sprawl.base.contract.buckets import ReplicaHold
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord

_HOLDS: Final = MetadataMap("replica holds", key_type=str, value_type=ReplicaHold)


def hold_of(image: MetadataImage, key: TopicIdPartition) -> ReplicaHold | None:
    return _HOLDS.get(image, _stored_key(key))


def held_partitions(image: MetadataImage) -> list[TopicIdPartition]:
    return [hold.key for hold in _HOLDS.read(image).values()]


def held_replicas(image: MetadataImage, topic_id: UUID, partition: int) -> tuple[int, ...]:
    hold = hold_of(image, (topic_id, partition))
    return () if hold is None else hold.brokers


def hold_record(key: TopicIdPartition, hold: ReplicaHold | None) -> MetadataRecord:
    """Returns the record that stores a partition's hold. None releases it."""
    return _HOLDS.put(_stored_key(key), hold)


def _stored_key(key: TopicIdPartition) -> str:
    return f"{key[0].hex}-{key[1]}"
