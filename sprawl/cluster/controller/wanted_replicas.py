"""Tracks the topics that await more replicas, which `broker/healing/healing.py` adds as brokers join.

An entry is removed when its topic reaches the target, can no longer be undeleted, or gets a lower replication factor
from an operator.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.topics import WANTED_REPLICAS
from sprawl.cluster.controller.brokers import weight_of
from sprawl.cluster.metadata.addresses import host_label, peer_address
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, Move, TopicImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord

ENTRIES_PER_COMMIT: Final = 100
"""Maximum entries per batch of the metadata log."""


class Shortage(Enum):
    """Why a topic awaits replicas. Each value is the name of a stored map from topic ID to target replica count."""

    RECOVERY = "former replicas"
    """The topic lost replicas in `recover-quorum` or a restore. Any new node may get them."""
    MACHINES = "wanted replicas"
    """The topic specified no replication factor, or `topic grow` set it. Each host gets one replica."""

    @property
    def targets(self) -> MetadataMap[UUID, int]:
        return MetadataMap(self.value, key_type=UUID, value_type=int)


@dataclass(frozen=True, slots=True)
class WantedReplicas:
    topic_id: UUID
    count: int
    shortage: Shortage

    def to_record(self) -> MetadataRecord:
        return self.shortage.targets.put(self.topic_id, self.count)

    def end(self) -> MetadataRecord:
        return self.shortage.targets.put(self.topic_id, None)

    def is_over(self, image: MetadataImage) -> bool:
        topic = image.topics_by_id.get(self.topic_id)
        if topic is None:
            return find_kept(image, self.topic_id) is None
        return fewest_replicas(topic) >= self.count


def all_wanted(image: MetadataImage) -> Iterator[WantedReplicas]:
    for shortage in Shortage:
        for topic_id, count in shortage.targets.read(image).items():
            yield WantedReplicas(topic_id, count, shortage)


def wanted_of(image: MetadataImage, topic_id: UUID) -> Iterator[WantedReplicas]:
    for shortage in Shortage:
        if count := shortage.targets.get(image, topic_id):
            yield WantedReplicas(topic_id, count, shortage)


def wanted_count(image: MetadataImage, topic: TopicImage, own_replicas: Callable[[str], int]) -> int:
    """Returns the number of replicas to which a topic grows as machines join; 0 if it does not."""
    counts = [wanted.count for wanted in wanted_of(image, topic.id)]
    return max([*counts, own_replicas(topic.name) if topic.is_own else 0])


def former_replicas_of(image: MetadataImage, topic_id: UUID) -> int:
    """Returns the number of replicas before a recovery or a restore; 0 for a topic that lacks none of them."""
    return Shortage.RECOVERY.targets.get(image, topic_id) or 0


def fewest_replicas(topic: TopicImage) -> int:
    """Returns the lowest replica count of any partition, excluding replicas that are still being added."""
    return min(len(Move.of(partition).original) for partition in topic.partitions)


def machine_of(broker: BrokerImage) -> tuple[str, str]:
    """Returns a broker's host.

    Containers are distinguished by address, because each has its own volume and stops independently.
    """
    address = peer_address(broker)
    return host_label(broker), "" if address is None else address.host


def default_replicas(image: MetadataImage, config: BrokerConfig) -> int:
    """Returns the initial replication factor of a topic that specifies none.

    A machine that is down counts, because with fewer replicas `min.insync.replicas` would protect less.
    """
    if config.names_replicas:
        return config.default_replication_factor
    machines = {machine_of(broker) for broker in image.brokers.values() if weight_of(image, broker.id) > 0}
    return max(1, min(WANTED_REPLICAS, len(machines)))
