"""Finds the latest point in time at which all restored topics are complete, and the transactions that ended after it.

Partitions are uploaded at different times, and offsets more often than records. Any work that a group had committed by
that point has all its results in the restore, and any transaction that had ended has all its records. A later
transaction may have had records in another partition's lost tail, which the bucket cannot show.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.restore import DoubtfulTransactions
from sprawl.base.objects.errors import Corrupt
from sprawl.base.objects.store import ObjectStore
from sprawl.base.objects.streaming import stream
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import without_thread
from sprawl.broker.diskless.tails import load
from sprawl.broker.tiers.backup.backup import CLUSTER, NODE, BackedSegment, BackedTopic
from sprawl.broker.tiers.backup.backup_history import left_out_key, log_key
from sprawl.broker.tiers.backup.backup_reading import Backup
from sprawl.broker.tiers.catalog.manifest import BadSegment
from sprawl.broker.tiers.catalog.pages import CatalogReader
from sprawl.broker.tiers.catalog.segments import LOG, object_name
from sprawl.broker.tiers.restore.restorable import read_manifest
from sprawl.broker.tiers.restore.restore import Damage, RestoredPartition, RestorePlan
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.producers import ProducerStates
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import read_marker

_CLOCK_SKEW_MS: Final = 1000


@dataclass(frozen=True, slots=True, order=True)
class RestoreMoment:
    time_ms: int
    """The point in time, or 0 if the backup does not record it."""
    partition: str
    """The partition whose complete data ends earliest."""


def find_moment(plan: RestorePlan, *, has_journals: bool) -> RestoreMoment | None:
    """Returns the latest time at which all topics are complete, or None if no backed-up topic can lack a record.

    Pure.
    """
    backup = plan.backup
    margin_ms = _CLOCK_SKEW_MS * (sum(name.startswith(NODE) for name in backup.histories) > 1)
    moments = (
        RestoreMoment(max(_complete_until(backup, topic, partition) - margin_ms, 0), f"{topic.name}-{partition.index}")
        for topic, partition in _partitions(plan, topics_without_backup(plan))
        if not (topic.diskless and has_journals and not partition.losses)
    )
    return min(moments, default=None)


def topics_without_backup(plan: RestorePlan) -> list[str]:
    """Returns the topics without a backup, including those whose first upload since enabling it is unfinished.

    Such a topic was last complete when it was empty, and restoring to that time would make all groups reprocess
    everything.
    """
    backup = plan.backup
    names = set(backup.left_out)
    for topic, partition in _partitions(plan, names):
        observations = backup.histories[CLUSTER].of(left_out_key(topic.id))
        left_out_until = max((time_ms for time_ms, value in observations if value is not None), default=0)
        earlier_ends = (
            end for time_ms, end in _committed_ends(backup, (topic.id, partition.index)) if time_ms <= left_out_until
        )
        if max(earlier_ends, default=0) > _first_lost(partition):
            names.add(topic.name)
    return sorted(names)


def _partitions(plan: RestorePlan, left_out: Iterable[str] = ()) -> Iterator[tuple[BackedTopic, RestoredPartition]]:
    skipped = {*STATE_TOPICS, *left_out}
    return (
        (topic.topic, part) for topic in plan.topics if topic.topic.name not in skipped for part in topic.partitions
    )


def _first_lost(partition: RestoredPartition) -> int:
    undecided = () if partition.left is None else partition.left.undecided.values()
    tail_losses = (loss.start for loss in partition.losses if loss.end >= partition.end)
    return min([partition.end, *tail_losses, *(offsets.start for offsets in undecided)])


def _complete_until(backup: Backup, topic: BackedTopic, partition: RestoredPartition) -> int:
    key = (topic.id, partition.index)
    first_lost = _first_lost(partition)
    times = [time_ms for time_ms, committed in _committed_ends(backup, key) if committed <= first_lost]
    counts = backup.histories[CLUSTER].of(str(topic.id))
    times += [time_ms for time_ms, count in counts if int(count or 0) <= partition.index]
    statement = backup.complete.get(key)
    if statement is not None and topic.id in statement.topics and not topic.diskless:
        times.append(statement.until_ms)
    return max(times, default=0)


def _committed_ends(backup: Backup, key: TopicIdPartition) -> Iterator[tuple[int, int]]:
    """Yields the timestamped high watermarks from all brokers that have led the partition."""
    for name, history in backup.histories.items():
        if name.startswith(NODE):
            yield from ((time_ms, int(end)) for time_ms, end in history.of(log_key(key)) if end is not None)


async def find_doubtful_transactions(
    store: ObjectStore, plan: RestorePlan, moment: RestoreMoment
) -> tuple[list[DoubtfulTransactions], list[Damage]]:
    """Finds the transactions that ended after `moment`, and so may be incomplete. Raises `StoreError`.

    Only partitions with transactional producers are read. Also returns the damage that these reads detect.
    """
    doubtful: list[DoubtfulTransactions] = []
    damages: list[Damage] = []
    for topic, partition in _partitions(plan):
        key = (topic.id, partition.index)
        ends = (observation for observation in _committed_ends(plan.backup, key) if observation[0] <= moment.time_ms)
        _, since = max(ends, default=(0, 0))
        late = _LateTransactions(since)
        async for backed in _segments_since(store, key, partition.segments, since):
            try:
                await _read_segment(store, key, backed, late)
            except (BadSegment, Corrupt, ProtocolError) as problem:
                reason = f"{object_name(*key, backed.segment)}: {problem}"
                damages.append(Damage(key, backed.segment.id, reason, backed.segment.base_offset))
        if partition.left is not None and partition.left.has_transactions:
            journal, _, section = partition.left.section.rpartition("/")
            for number in range(partition.left.first, partition.left.until):
                for _, batches in await load(store, journal, number, [int(section)]):
                    late.add_batches(batches, partition.end)
        doubtful += [
            DoubtfulTransactions(producer_id, topic.name, partition.index, len(spans), spans[0][0], spans[-1][1])
            for producer_id, spans in late.by_producer().items()
        ]
    return doubtful, damages


async def _segments_since(
    store: ObjectStore, key: TopicIdPartition, chain: Sequence[BackedSegment], offset: int
) -> AsyncIterator[BackedSegment]:
    """Yields the chain's segments, starting with the last one that ends at or before the offset."""
    previous: BackedSegment | None = None
    first = max(sum(backed.end_offset <= offset for backed in chain) - 1, 0)
    async for backed in CatalogReader(store).walk(key, chain[first:]):
        if backed.end_offset > offset and previous is not None:
            yield previous
        previous = backed
    if previous is not None:
        yield previous


class _LateTransactions:
    """Collects the first and last offsets of transactions with a commit marker from `since` on, or with no marker."""

    def __init__(self, since: int) -> None:
        self.since = since
        self._next_offset = 0
        self._open: dict[int, tuple[int, int]] = {}
        self._committed: list[tuple[int, tuple[int, int]]] = []

    def skip_to(self, offset: int, producers: ProducerStates) -> None:
        self._next_offset = offset
        self._open = {producer_id: (first, offset - 1) for producer_id, first in producers.unstable.open.items()}

    def add_batches(self, batches: Buffer, end: int) -> None:
        for position, header in headers(batches):
            if not header.is_transactional or not self._next_offset <= header.base_offset < end:
                continue
            self._next_offset = header.next_offset
            span = self._open.pop(header.producer_id, None)
            if not header.is_control:
                self._open[header.producer_id] = (header.base_offset if span is None else span[0], header.last_offset)
            elif span is not None and header.base_offset >= self.since:
                marker = read_marker(batches, position, header)
                if marker is None or marker.commit:
                    self._committed.append((header.producer_id, span))

    def by_producer(self) -> dict[int, list[tuple[int, int]]]:
        spans: dict[int, list[tuple[int, int]]] = {}
        for producer_id, span in sorted([*self._committed, *self._open.items()]):
            spans.setdefault(producer_id, []).append(span)
        return spans


async def _read_segment(
    store: ObjectStore, key: TopicIdPartition, backed: BackedSegment, late: _LateTransactions
) -> None:
    manifest = await read_manifest(store, key, backed.segment)
    if manifest.producers is not None:
        producers = ProducerStates.load(manifest.producers)
        has_markers = any(producer.coordinator_epoch >= 0 for _, producer in producers.items())
        if backed.end_offset <= late.since or not has_markers:
            late.skip_to(backed.end_offset, producers)
            return
    pieces = stream(store, object_name(*key, backed.segment) + LOG, crc32c=manifest.crc32c)
    async for batches in whole_batches(pieces, without_thread):
        late.add_batches(batches, backed.end_offset)
