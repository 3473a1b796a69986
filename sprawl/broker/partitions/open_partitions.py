"""The partitions that are visible to requests on this broker, by topic and index."""

from __future__ import annotations

from uuid import UUID

from sprawl.broker.partitions.partition import Partition


class OpenPartitions:
    def __init__(self) -> None:
        self._topics: dict[str | int, dict[int, Partition]] = {}
        """Partitions by topic name and by integer topic ID, because hashing and comparing a `UUID` is slow."""
        self.all: dict[tuple[int, int], Partition] = {}
        """Partitions by integer topic ID and index, in the order in which they were opened."""

    def of_topic(self, name: str, topic_id: UUID) -> dict[int, Partition]:
        """Returns a topic's partitions by index. The ID is used if there is no name.

        Partitions that close later disappear from the result, but those that open later may be missing.
        """
        return self._topics.get(name or topic_id.int) or {}

    def find(self, name: str, index: int) -> Partition | None:
        partitions = self._topics.get(name)
        return None if partitions is None else partitions.get(index)

    def add(self, partition: Partition) -> None:
        self.all[partition.topic_id.int, partition.index] = partition
        for key in _keys_of(partition):
            self._topics.setdefault(key, {})[partition.index] = partition

    def remove(self, partition: Partition) -> None:
        self.all.pop((partition.topic_id.int, partition.index), None)
        for key in _keys_of(partition):
            partitions = self._topics.get(key, {})
            if partitions.get(partition.index) is partition:  # a new topic may have taken the name
                del partitions[partition.index]
                if not partitions:
                    del self._topics[key]

    def clear(self) -> None:
        for partition in list(self.all.values()):
            self.remove(partition)


def _keys_of(partition: Partition) -> list[str | int]:
    return [partition.topic, partition.topic_id.int]
