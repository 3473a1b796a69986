"""Handles queries about the topics on this broker: their size, traffic and clients."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from uuid import UUID

from sprawl.base.contract.topic_activity import ActivityQuery, NodeActivity, RecentWriter, TierSums, TopicSums
from sprawl.base.contract.topics import OneTopic
from sprawl.base.reporting.history import NodeHistory
from sprawl.base.reporting.leader_rates import LeaderCounts
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import (
    Authorizer,
    Operation,
    Requester,
    Resource,
    ResourceType,
    check_access,
    group,
    topic,
)
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage


async def leader_counts(partitions: Iterable[Partition]) -> dict[str, LeaderCounts]:
    """Sums the produce counters of the led partitions by topic."""
    topics: dict[str, LeaderCounts] = {}
    async for partition in cooperatively(partitions):
        if partition.leading:
            _add_counts(topics, partition)
    return topics


def _add_counts(topics: dict[str, LeaderCounts], partition: Partition) -> None:
    leadership, bytes_in, records_in = topics.get(partition.topic) or (0, 0, 0)
    leadership ^= hash((partition.topic_id, partition.index, partition.leader_epoch))
    topics[partition.topic] = LeaderCounts(leadership, bytes_in + partition.bytes_in, records_in + partition.records_in)


class TopicQueries:
    def __init__(
        self,
        image: Callable[[], MetadataImage],
        clock: Clock,
        authorizer: Authorizer,
        partitions: PartitionManager,
        tier_bytes: Callable[[UUID, int], int],
        history: NodeHistory,
    ) -> None:
        self._image = image
        self._clock = clock
        self._authorizer = authorizer
        self._partitions = partitions
        self._tier_bytes = tier_bytes
        self._history = history

    async def activity(self, requester: Requester, query: ActivityQuery) -> NodeActivity:
        """Returns the topics and groups of this node that the requester may describe."""
        partitions = self._partitions if query.topics is None else self._partitions_of(query.topics)
        scope = self._authorizer.scope(requester, Operation.DESCRIBE, ResourceType.TOPIC)
        by_topic: dict[str, TopicSums | None] = {}
        tiers: dict[str, TierSums] = {}
        counts: dict[str, LeaderCounts] = {}
        led: dict[str, int] = {}
        async for partition in cooperatively(partitions):
            if not partition.leading:
                continue
            if (name := partition.topic) not in by_topic:
                is_visible = name in scope if scope is not None else self._may_see(requester, topic(name))
                by_topic[name] = TopicSums(name) if is_visible else None
            if sums := by_topic[name]:
                partition.log.flusher.write_logged()  # so that the segment knows the time of the newest record
                records = max(partition.high_watermark - partition.log.log_start_offset, 0)
                sums.bytes += partition.log.size_bytes
                sums.records += records
                tiers.setdefault(name, TierSums()).add(self._tier_sums(partition, records))
                sums.newest = max(sums.newest, partition.log.segments[-1].newest_ms if records else -1)
                led[name] = led.get(name, 0) + 1
                _add_counts(counts, partition)

        now = self._clock.monotonic()
        unknown_rates = []
        async for sums in cooperatively(filter(None, by_topic.values())):
            rates = self._history.leader_rates.rates(now, sums.name, counts[sums.name])
            if rates is None:
                unknown_rates.append(sums.name)
            else:
                sums.bytes_in, sums.records_in = rates

        groups = {
            name: sorted({topic_name for topic_name, _ in lags})
            for name, lags in self._history.lag_seconds.items()
            if self._may_see(requester, group(name))
        }
        return NodeActivity(list(filter(None, by_topic.values())), groups, tiers, led, tuple(unknown_rates))

    async def writers(self, requester: Requester, query: OneTopic) -> list[RecentWriter]:
        """Returns clients that have written to a topic by way of this node. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, topic(query.topic))
        writers = self._history.writers.of(query.topic)
        return [RecentWriter(writer.client_id, writer.principal, writer.host, time_ms) for writer, time_ms in writers]

    def _tier_sums(self, partition: Partition, records: int) -> TierSums:
        log, end = partition.log, partition.high_watermark
        memory_start = log.tail.start_offset
        return TierSums(
            memory=log.tail.size_bytes,
            bucket=self._tier_bytes(partition.topic_id, partition.index),
            memory_records=0 if memory_start is None else max(0, min(records, end - memory_start)),
            disk_records=max(0, min(records, end - log.local_start_offset)),
        )

    def _partitions_of(self, names: Iterable[str]) -> Iterator[Partition]:
        """Yields the partitions of these topics that this node has."""
        here, topics = self._partitions, self._image().topics
        for name in filter(topics.__contains__, names):
            yield from filter(None, (here.find(name, partition.index) for partition in topics[name].partitions))

    def _may_see(self, requester: Requester, resource: Resource) -> bool:
        return self._authorizer.authorize(requester, Operation.DESCRIBE, resource, quiet=True)
