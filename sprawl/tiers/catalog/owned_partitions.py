"""Finds the `__sprawl_tier` partitions that this broker *owns*: it leads them, and has read all earlier records.

For each, it returns the leader epoch and the user partitions that it covers. The owner writes their part of the backup
in both regions. The module does no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from sprawl.base.runtime import Clock
from sprawl.cluster.metadata.image import TIER_TOPIC, TopicIdPartition
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.topic import TierTopic, partition_of


@dataclass(slots=True)
class OwnedPartition:
    index: int
    """Number of the topic's partition."""
    leader_epoch: int
    keys: list[TopicIdPartition] = field(default_factory=list)


class OwnedPartitions:
    def __init__(self, quorum: MetadataQuorum, topic: TierTopic, catalogs: Catalogs, clock: Clock) -> None:
        self._quorum = quorum
        self._topic = topic
        self._catalogs = catalogs
        self._clock = clock
        self._led_since: dict[tuple[int, int], float] = {}
        """When this broker's leadership was first observed, by partition and leader epoch."""

    def now(self) -> list[OwnedPartition]:
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        if topic is None:
            return []
        led = {
            partition.index: partition.leader_epoch
            for partition in topic.partitions
            if partition.leader == self._quorum.node_id
        }
        now = self._clock.monotonic()
        self._led_since = {item: self._led_since.get(item, now) for item in led.items()}
        owned_partitions = {
            index: OwnedPartition(index, epoch)
            for index, epoch in led.items()
            if self._topic.read_since(index, self._led_since[(index, epoch)])
        }
        for key in self._catalogs.keys():  # noqa: SIM118 - not a mapping
            index = partition_of(topic, *key)
            if index in owned_partitions:
                owned_partitions[index].keys.append(key)
        return list(owned_partitions.values())
