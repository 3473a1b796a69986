"""Tracks which segments the second region has, for the partitions that this broker owns. It does no I/O.

It yields the next segment to copy, the segments that the second region's backup may reference, and the replication lag.
A broker owns the partitions whose `__sprawl_tier` partitions it leads (`catalog/owned_partitions.py`), and must list
the bucket after it takes one over.

For each partition, the backup references segments up to the first one that is missing there, so a restore gets a
shorter log rather than one with holes. If a segment was replaced by another copy of the same records, the backup
references the old one until the new one has arrived. After the old copy of a compacted segment, it references only old
copies, because a new one may lack those records' tombstones. A page counts as one segment, which is present once all
its segments are.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count

from sprawl.broker.tiers.catalog.catalog import Entry
from sprawl.broker.tiers.catalog.catalogs import Catalogs
from sprawl.broker.tiers.catalog.pages import holding
from sprawl.broker.tiers.catalog.segments import epochs_of
from sprawl.cluster.metadata.image import TopicIdPartition


@dataclass(slots=True)
class DueCopy:
    """A segment that is to be copied."""

    key: TopicIdPartition
    entry: Entry
    failures: int = 0
    not_before: float = 0.0
    under_way: bool = False


@dataclass(frozen=True, slots=True)
class Behind:
    """Segments that the first region has and the second one lacks."""

    segments: int
    bytes: int
    seconds: float
    """Since the oldest missing segment was uploaded to the first bucket."""


_Records = tuple[int, int, tuple[tuple[int, int], ...]]
"""Offsets and leader epochs. Segments that agree in them have the same records."""


def _records(entry: Entry) -> _Records:
    return entry.segment.base_offset, entry.end_offset, entry.segment.epochs


def _formerly(spoken_of: Mapping[_Records, Entry], entry: Entry) -> list[Entry]:
    """Returns the segments that had the same records, one or several; nothing if one of them is not known."""
    same = spoken_of.get(_records(entry))
    if same is not None:
        return [same]
    start, end, epochs = _records(entry)
    within = [
        former for former in spoken_of.values() if start <= former.segment.base_offset and former.end_offset <= end
    ]
    within.sort(key=lambda former: former.segment.base_offset)
    bounds = [start, *(former.end_offset for former in within)]
    follow = all(former.segment.base_offset == at for former, at in zip(within, bounds, strict=False))
    return within if follow and bounds[-1] == end and epochs_of(former.segment for former in within) == epochs else []


def _was_paged_otherwise(named: Sequence[Entry], entry: Entry) -> bool:
    """Returns True if the backup has the entry's first offset, and a page was written or opened there since."""
    former = holding([backed.segment for backed in named], entry.segment.base_offset)
    return former is not None and bool(former.paged or entry.segment.paged)


@dataclass(slots=True)
class _Partition:
    there: set[str] = field(default_factory=set)
    known: bool = False
    """True once the bucket has been listed."""
    version: int = 0
    stale: bool = True
    """The catalog has changed since `due` was made."""
    due: dict[str, DueCopy] = field(default_factory=dict)
    """In the order of their offsets."""
    due_bytes: int = 0
    due_segments: int = 0
    spoken_of: dict[_Records, Entry] = field(default_factory=dict)
    """The last result of `in_bucket`."""
    named: list[Entry] = field(default_factory=list)
    """The same, or nothing after a loss."""


class Mirror:
    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs
        self._partitions: dict[TopicIdPartition, _Partition] = {}
        self._changes = count(1)
        catalogs.when_changed(self._record_change)

    def answer_for(self, keys: Iterable[TopicIdPartition]) -> None:
        """Replaces the set of partitions that this broker owns."""
        before = self._partitions
        self._partitions = {key: before.get(key) or _Partition() for key in keys}

    def keys(self) -> list[TopicIdPartition]:
        return list(self._partitions)

    def unknown(self) -> list[TopicIdPartition]:
        """Returns partitions for which the bucket was not listed yet."""
        return [key for key, partition in self._partitions.items() if not partition.known]

    def knows(self, key: TopicIdPartition) -> bool:
        partition = self._partitions.get(key)
        return partition is not None and partition.known

    def found(self, key: TopicIdPartition, there: Iterable[str]) -> None:
        """Records the complete set of a partition's segments in the second bucket."""
        if key in self._partitions:
            self._partitions[key] = _Partition(set(there), known=True, version=next(self._changes))

    def next_due(self, now: float) -> DueCopy | None:
        """Returns the oldest segment that is not being copied yet."""
        ready = (self._first(key, now) for key, partition in self._partitions.items() if partition.known)
        return min((due for due in ready if due is not None), key=lambda due: due.entry.since_ms, default=None)

    def copied(self, due: DueCopy) -> None:
        """Records that a segment has reached the second bucket."""
        partition = self._partitions.get(due.key)
        if partition is not None and partition.due.pop(due.entry.segment.id, None) is not None:
            partition.there.add(due.entry.segment.id)
            partition.due_bytes -= due.entry.segment.size
            partition.due_segments -= due.entry.segment.count
            partition.version = next(self._changes)

    def lost(self, key: TopicIdPartition, segment_ids: Iterable[str]) -> None:
        """Records that these segments have disappeared from the second bucket."""
        partition = self._partitions.get(key)
        if partition is not None:
            gone = set(segment_ids)
            partition.there -= gone
            partition.named = []
            partition.spoken_of = {
                of: entry for of, entry in partition.spoken_of.items() if entry.segment.id not in gone
            }
            self._record_change(key)

    def version(self, key: TopicIdPartition) -> int:
        partition = self._partitions.get(key)
        return 0 if partition is None else partition.version

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        """Returns the segments that the backup there may name."""
        partition = self._partitions.get(key)
        if partition is None:
            return []
        named: list[Entry] = []
        has_removed_records = False
        for entry in self._catalogs[key].chain:
            is_usable = entry.segment.id in partition.there and not has_removed_records
            there = [entry] if is_usable else _formerly(partition.spoken_of, entry)
            if not there:
                if _was_paged_otherwise(partition.named, entry):
                    return partition.named
                break
            named += there
            has_removed_records |= sum(backed.segment.size for backed in there) != entry.segment.size
        partition.spoken_of = {_records(entry): entry for entry in named}
        partition.named = named
        return named

    def behind(self, now_ms: int) -> Behind:
        """Returns the total replication lag of the partitions that this broker owns."""
        partitions = [self._fresh(key) for key in self._partitions]
        waiting = [partition for partition in partitions if partition.due]
        oldest = min((next(iter(partition.due.values())).entry.since_ms for partition in waiting), default=now_ms)
        return Behind(
            sum(partition.due_segments for partition in waiting),
            sum(partition.due_bytes for partition in waiting),
            max(now_ms - oldest, 0) / 1000,
        )

    def _first(self, key: TopicIdPartition, now: float) -> DueCopy | None:
        due = self._fresh(key).due.values()
        return next((copy for copy in due if not copy.under_way and copy.not_before <= now), None)

    def _fresh(self, key: TopicIdPartition) -> _Partition:
        partition = self._partitions[key]
        if partition.stale:
            chain = self._catalogs[key].chain
            partition.there &= {entry.segment.id for entry in chain}
            missing = [entry for entry in chain if entry.segment.id not in partition.there]
            partition.due = {
                entry.segment.id: partition.due.get(entry.segment.id) or DueCopy(key, entry) for entry in missing
            }
            partition.due_bytes = sum(entry.segment.size for entry in missing)
            partition.due_segments = sum(entry.segment.count for entry in missing)
            partition.stale = False
        return partition

    def _record_change(self, key: TopicIdPartition) -> None:
        partition = self._partitions.get(key)
        if partition is not None:
            partition.version = next(self._changes)
            partition.stale = True
