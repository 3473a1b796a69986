"""Finds the latest point in time at which all restored topics are complete.

Partitions are uploaded at different times, and offsets more often than records. Any work that a group had committed by
that point has all its results in the restore, and any transaction that had ended has all its records. A later
transaction may have had records in another partition's lost tail, which the bucket cannot show.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import CLUSTER, NODE, BackedTopic
from sprawl.tiers.backup.backup_history import left_out_key, log_key
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.restore.restore import RestoredPartition, RestorePlan

CLOCK_SKEW_MS: Final = 1000
_NO_OFFSETS: Final[Mapping[TopicIdPartition, int]] = {}


@dataclass(frozen=True, slots=True, order=True)
class RestoreMoment:
    time_ms: int
    """The point in time, or 0 if the backup does not record it."""
    partition: str
    """The partition whose complete data ends earliest."""


def find_moment(
    plan: RestorePlan,
    *,
    has_journals: bool,
    open_from: Mapping[TopicIdPartition, int] = _NO_OFFSETS,
    ignored: Container[TopicIdPartition] = (),
) -> RestoreMoment | None:
    """Returns the latest time at which all topics are complete, or None if no backed-up topic can lack a record.

    `open_from` has the first offsets of transactions whose markers are lost, which count as lost too.
    """
    backup = plan.backup
    margin_ms = CLOCK_SKEW_MS * (sum(name.startswith(NODE) for name in backup.histories) > 1)
    moments = []
    for topic, partition in user_partitions(plan, topics_without_backup(plan)):
        key = (topic.id, partition.index)
        if key not in ignored and not (topic.diskless and has_journals and not partition.losses):
            until_ms = _complete_until(backup, topic, partition, open_from.get(key))
            moments.append(RestoreMoment(max(until_ms - margin_ms, 0), f"{topic.name}-{partition.index}"))
    return min(moments, default=None)


def loses_no_tail(topic: BackedTopic, partition: RestoredPartition) -> bool:
    """Returns True if a bucket with journals has all acknowledged records at the partition's end."""
    return topic.diskless and all(loss.is_undecided or 0 <= loss.end < partition.end for loss in partition.losses)


def topics_without_backup(plan: RestorePlan) -> list[str]:
    """Returns the topics without a backup, including those whose first upload since enabling it is unfinished.

    Such a topic was last complete when it was empty, and restoring to that time would make all groups reprocess
    everything.
    """
    backup = plan.backup
    names = set(backup.left_out)
    for topic, partition in user_partitions(plan, names):
        observations = backup.histories[CLUSTER].of(left_out_key(topic.id))
        left_out_until = max((time_ms for time_ms, value in observations if value is not None), default=0)
        earlier_ends = (
            end for time_ms, end in _committed_ends(backup, (topic.id, partition.index)) if time_ms <= left_out_until
        )
        if max(earlier_ends, default=0) > _first_lost(partition):
            names.add(topic.name)
    return sorted(names)


def user_partitions(plan: RestorePlan, left_out: Iterable[str] = ()) -> Iterator[tuple[BackedTopic, RestoredPartition]]:
    skipped = {*STATE_TOPICS, *left_out}
    return (
        (topic.topic, part) for topic in plan.topics if topic.topic.name not in skipped for part in topic.partitions
    )


def _first_lost(partition: RestoredPartition) -> int:
    undecided = () if partition.left is None else partition.left.undecided.values()
    tail_losses = (loss.start for loss in partition.losses if loss.end >= partition.end)
    return min([partition.end, *tail_losses, *(offsets.start for offsets in undecided)])


def _complete_until(backup: Backup, topic: BackedTopic, partition: RestoredPartition, open_from: int | None) -> int:
    key = (topic.id, partition.index)
    first_lost = _first_lost(partition) if open_from is None else min(_first_lost(partition), open_from)
    times = [time_ms for time_ms, committed in _committed_ends(backup, key) if committed <= first_lost]
    counts = backup.histories[CLUSTER].of(str(topic.id))
    times += [time_ms for time_ms, count in counts if int(count or 0) <= partition.index]
    statement = backup.complete.get(key)
    if statement is not None and topic.id in statement.topics and not topic.diskless and open_from is None:
        times.append(statement.until_ms)
    return max(times, default=0)


def _committed_ends(backup: Backup, key: TopicIdPartition) -> Iterator[tuple[int, int]]:
    """Yields the timestamped high watermarks from all brokers that have led the partition."""
    for name, history in backup.histories.items():
        if name.startswith(NODE):
            yield from ((time_ms, int(end)) for time_ms, end in history.of(log_key(key)) if end is not None)
