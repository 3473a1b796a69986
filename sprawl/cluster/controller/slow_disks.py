"""Marks brokers with a slow disk as demoted in the metadata, and decides on their partitions. It does no I/O.

A demoted broker stays active and keeps replicating, so that it can be restored immediately.

- It leads a partition only if no other in-sync replica can.
- It stays in an ISR, or rejoins it, only where min.insync.replicas requires that.
- The order of replicas is unchanged, so that preferred leaders are re-elected as after a restart.
- Diskless partitions are unaffected, because their producers do not wait for a disk.

The marks only apply while all running brokers support them, because an older controller would never remove one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from itertools import islice
from typing import Final

from sprawl.cluster.controller.leadership import LeadershipRules, RulesOf, all_partitions, is_active, partition_change
from sprawl.cluster.metadata.capabilities import Capability, supports
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord, PartitionChangeRecord

_SYNC_MS: Final = MetadataMap("slow disks", key_type=int, value_type=int)


def supports_demotion(image: MetadataImage) -> bool:
    """Returns False while a broker of an earlier version runs."""
    return all(broker.fenced or supports(broker, Capability.SLOW_DISKS) for broker in image.brokers.values())


def marked_slow(image: MetadataImage) -> dict[int, int]:
    """Returns each demoted broker's fsync latency at the time of its demotion, in milliseconds."""
    return _SYNC_MS.read(image)


def demoted_brokers(image: MetadataImage) -> frozenset[int]:
    recorded = marked_slow(image)
    return frozenset(recorded) if recorded and supports_demotion(image) else frozenset()


def mark_slow(image: MetadataImage, slow: Set[int], sync_ms: Mapping[int, float]) -> list[MetadataRecord]:
    """Returns metadata records that mark these brokers as slow, and clear all other marks."""
    recorded = marked_slow(image).keys()
    added = [_SYNC_MS.put(broker, round(sync_ms[broker])) for broker in sorted(slow - recorded)]
    return added + [_SYNC_MS.put(broker, None) for broker in sorted(recorded - slow)]


def without_slow(in_sync: Sequence[int], slow: Set[int], min_isr: int) -> tuple[int, ...]:
    """Returns the ISR with as few slow members as `min_isr` allows, the slow ones last."""
    healthy = [member for member in in_sync if member not in slow]
    if not healthy:
        return tuple(in_sync)
    needed = [member for member in in_sync if member in slow][: max(min_isr - len(healthy), 0)]
    return (*healthy, *needed)


def demotion_records(image: MetadataImage, rules_of: RulesOf, maximum: int) -> list[MetadataRecord]:
    """Removes slow brokers from leaderships and ISRs.

    Returns at most `maximum` records. The rest follows with the next call.
    """
    slow = demoted_brokers(image)
    changes = (
        _demotion_change(image, topic, partition, rules_of(topic))
        for topic, partition in all_partitions(image)
        if not slow.isdisjoint(partition.isr)
    )
    return list(islice(filter(None, changes), maximum))


def _demotion_change(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, rules: LeadershipRules
) -> PartitionChangeRecord | None:
    if rules.diskless_hosts is not None or rules.slow.issuperset(partition.isr):
        return None
    # A move ends only when its new replicas are in sync.
    may_leave = rules.slow.difference(partition.adding_replicas)
    in_sync = without_slow(partition.isr, may_leave, rules.min_isr(partition.replicas))
    has_slow_leader = partition.leader in rules.slow
    if len(in_sync) == len(partition.isr):
        if not has_slow_leader:
            return None
        in_sync = partition.isr
    return partition_change(topic, partition, rules, is_active(image), isr=in_sync, prefer_first=has_slow_leader)
