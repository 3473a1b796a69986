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

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.catalog import Entry
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.pages import segment_at
from sprawl.tiers.catalog.segments import epochs_of


@dataclass(slots=True)
class PendingCopy:
    """A segment that is to be copied."""

    key: TopicIdPartition
    entry: Entry
    failures: int = 0
    not_before: float = 0.0
    in_flight: bool = False


@dataclass(frozen=True, slots=True)
class RegionLag:
    """Segments that the first region has and the second one lacks."""

    segments: int
    bytes: int
    seconds: float
    """Time since the oldest missing segment was uploaded to the first bucket."""


_ContentKey = tuple[int, int, tuple[tuple[int, int], ...]]
"""A segment's offsets and leader epochs. Segments with equal keys have the same records."""


def _content_key(entry: Entry) -> _ContentKey:
    return entry.segment.base_offset, entry.end_offset, entry.segment.epochs


def _replaced_copies(referenced_by_content: Mapping[_ContentKey, Entry], entry: Entry) -> list[Entry]:
    """Returns the previously referenced segments that together have the entry's records, or an empty list."""
    same = referenced_by_content.get(_content_key(entry))
    if same is not None:
        return [same]
    start, end, epochs = _content_key(entry)
    contained = [
        former
        for former in referenced_by_content.values()
        if start <= former.segment.base_offset and former.end_offset <= end
    ]
    contained.sort(key=lambda former: former.segment.base_offset)
    bounds = [start, *(former.end_offset for former in contained)]
    are_contiguous = all(
        former.segment.base_offset == offset for former, offset in zip(contained, bounds, strict=False)
    )
    return (
        contained
        if are_contiguous and bounds[-1] == end and epochs_of(former.segment for former in contained) == epochs
        else []
    )


def _has_paging_changed(referenced: Sequence[Entry], entry: Entry) -> bool:
    """Returns True if the backup already covers the entry's base offset, and either its entry or this one is a page."""
    former = segment_at([backed.segment for backed in referenced], entry.segment.base_offset)
    return former is not None and bool(former.paged or entry.segment.paged)


@dataclass(slots=True)
class _Partition:
    present_ids: set[str] = field(default_factory=set)
    known: bool = False
    """True once the bucket has been listed."""
    version: int = 0
    stale: bool = True
    """True if the catalog has changed since `due` was computed."""
    due: dict[str, PendingCopy] = field(default_factory=dict)
    """The pending copies by segment ID, in offset order."""
    due_bytes: int = 0
    due_segments: int = 0
    referenced_by_content: dict[_ContentKey, Entry] = field(default_factory=dict)
    """The entries that the second region's backup may reference, as last returned by `in_bucket`."""
    referenced: list[Entry] = field(default_factory=list)
    """The last result of `in_bucket` as a list, which is emptied when a segment is lost."""


class Mirror:
    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs
        self._partitions: dict[TopicIdPartition, _Partition] = {}
        self._changes = count(1)
        catalogs.subscribe(self._record_change)

    def set_owned(self, keys: Iterable[TopicIdPartition]) -> None:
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

    def record_listing(self, key: TopicIdPartition, present_ids: Iterable[str]) -> None:
        """Records the complete set of a partition's segments in the second bucket."""
        if key in self._partitions:
            self._partitions[key] = _Partition(set(present_ids), known=True, version=next(self._changes))

    def next_due(self, now: float) -> PendingCopy | None:
        """Returns the oldest segment that is not being copied yet."""
        ready = (self._first_ready(key, now) for key, partition in self._partitions.items() if partition.known)
        return min((due for due in ready if due is not None), key=lambda due: due.entry.since_ms, default=None)

    def record_copy(self, due: PendingCopy) -> None:
        """Records that a segment has reached the second bucket."""
        partition = self._partitions.get(due.key)
        if partition is not None and partition.due.pop(due.entry.segment.id, None) is not None:
            partition.present_ids.add(due.entry.segment.id)
            partition.due_bytes -= due.entry.segment.size
            partition.due_segments -= due.entry.segment.count
            partition.version = next(self._changes)

    def record_loss(self, key: TopicIdPartition, segment_ids: Iterable[str]) -> None:
        """Records that these segments have disappeared from the second bucket."""
        partition = self._partitions.get(key)
        if partition is not None:
            lost_ids = set(segment_ids)
            partition.present_ids -= lost_ids
            partition.referenced = []
            partition.referenced_by_content = {
                content: entry
                for content, entry in partition.referenced_by_content.items()
                if entry.segment.id not in lost_ids
            }
            self._record_change(key)

    def version(self, key: TopicIdPartition) -> int:
        partition = self._partitions.get(key)
        return 0 if partition is None else partition.version

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        """Returns the segments that the second region's backup may reference."""
        partition = self._partitions.get(key)
        if partition is None:
            return []
        referenced: list[Entry] = []
        has_removed_records = False
        for entry in self._catalogs[key].chain:
            is_usable = entry.segment.id in partition.present_ids and not has_removed_records
            copies = [entry] if is_usable else _replaced_copies(partition.referenced_by_content, entry)
            if not copies:
                if _has_paging_changed(partition.referenced, entry):
                    return partition.referenced
                break
            referenced += copies
            has_removed_records |= sum(backed.segment.size for backed in copies) != entry.segment.size
        partition.referenced_by_content = {_content_key(entry): entry for entry in referenced}
        partition.referenced = referenced
        return referenced

    def lag(self, now_ms: int) -> RegionLag:
        """Returns the total replication lag of the partitions that this broker owns."""
        partitions = [self._refreshed(key) for key in self._partitions]
        waiting = [partition for partition in partitions if partition.due]
        oldest = min((next(iter(partition.due.values())).entry.since_ms for partition in waiting), default=now_ms)
        return RegionLag(
            sum(partition.due_segments for partition in waiting),
            sum(partition.due_bytes for partition in waiting),
            max(now_ms - oldest, 0) / 1000,
        )

    def _first_ready(self, key: TopicIdPartition, now: float) -> PendingCopy | None:
        due = self._refreshed(key).due.values()
        return next((copy for copy in due if not copy.in_flight and copy.not_before <= now), None)

    def _refreshed(self, key: TopicIdPartition) -> _Partition:
        partition = self._partitions[key]
        if partition.stale:
            chain = self._catalogs[key].chain
            partition.present_ids &= {entry.segment.id for entry in chain}
            missing = [entry for entry in chain if entry.segment.id not in partition.present_ids]
            partition.due = {
                entry.segment.id: partition.due.get(entry.segment.id) or PendingCopy(key, entry) for entry in missing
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
