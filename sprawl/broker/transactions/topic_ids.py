"""Ties the partitions of a transaction to topic IDs, because a deleted topic can be restored under another name.

Kafka's requests between coordinators and leaders contain only names. Once no older broker is registered, brokers
therefore send `name@id`, which is not a valid topic name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final
from uuid import UUID

from sprawl.broker.transactions.metadata import TransactionPartition
from sprawl.cluster.metadata.capabilities import Capability, brokers_without
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.primitives import NO_ID

_NAME_WITH_ID: Final = re.compile(r"([^@]+)@([0-9a-f]{32})")

WireName = Callable[[TransactionPartition], str]
"""Returns the name that a request to another node has for the topic of a partition."""


def wire_names(image: MetadataImage) -> WireName:
    knows_ids = not brokers_without(image, Capability.TRANSACTION_TOPIC_IDS)

    def wire_name(partition: TransactionPartition) -> str:
        name = present_name(image, partition)
        return f"{name}@{partition.topic_id.hex}" if knows_ids and partition.topic_id != NO_ID else name

    return wire_name


def from_wire(name: str, index: int) -> TransactionPartition:
    match = _NAME_WITH_ID.fullmatch(name)
    return TransactionPartition(name, index) if match is None else TransactionPartition(match[1], index, UUID(match[2]))


def present_name(image: MetadataImage, partition: TransactionPartition) -> str:
    topic = image.topics_by_id.get(partition.topic_id)
    return partition.topic if topic is None else topic.name


def by_name(image: MetadataImage, name: str, index: int) -> TransactionPartition:
    """Returns the partition of the topic that has the name now; without an id if there is no such topic."""
    topic = image.topics.get(name)
    return TransactionPartition(name, index, NO_ID if topic is None else topic.id)


def with_namesakes(image: MetadataImage, partitions: Iterable[TransactionPartition]) -> set[TransactionPartition]:
    """Adds the partitions of the topics that have the names now, because a leader that does not verify transactions
    may have taken records for them. Also gives ids to partitions that an older version has added."""
    both = ((partition, by_name(image, partition.topic, partition.partition)) for partition in partitions)
    return {partition for pair in both for partition in pair if partition.topic_id != NO_ID}
