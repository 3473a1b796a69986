"""Counts each topic's traffic through this broker. `node/collectors/traffic.py` exports the counts as metrics."""

from __future__ import annotations

from collections.abc import Callable
from uuid import UUID

from sprawl.base.reporting.consumer_traffic import ConsumerTraffic
from sprawl.base.reporting.metrics import OTHER
from sprawl.cluster.metadata.image import MetadataImage


class TopicTraffic:
    """One topic's traffic through this broker since startup."""

    __slots__ = ("bytes_in", "bytes_out", "failed_fetches", "failed_produces", "fetches", "produces", "records_in")

    def __init__(self) -> None:
        self.bytes_in = 0
        self.records_in = 0
        self.produces = 0
        self.failed_produces = 0
        self.bytes_out = 0
        self.fetches = 0
        self.failed_fetches = 0


class TrafficByTopic:
    def __init__(self, image: Callable[[], MetadataImage], max_topics: int = 1000) -> None:
        self._image = image
        self._max_topics = max_topics
        self.topics: dict[str, TopicTraffic] = {}
        self.to_nodes = TopicTraffic()
        """Counters for the fetches of other brokers, across all topics."""
        self.consumers = ConsumerTraffic()

    def of(self, name: str, topic_id: UUID) -> TopicTraffic:
        """Returns the counts of a topic. Unknown topics share one entry, because clients choose their names."""
        image = self._image()
        topic = image.topics.get(name) if name else image.topics_by_id.get(topic_id)
        known = OTHER if topic is None else topic.name
        counts = self.topics.get(known)
        if counts is None:
            if len(self.topics) >= self._max_topics:
                known = OTHER
            counts = self.topics.setdefault(known, TopicTraffic())
        return counts
