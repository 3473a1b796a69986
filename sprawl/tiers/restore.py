"""Plans the restore of a cluster from its bucket: what it will have, and what it will lack.

In: a backup, and the list of objects. Out: a `RestorePlan` with the start and end of each log, and the missing offsets.
Pure.

    log start            tier's end      committed when the backup was written
       |  restored          |  not uploaded yet: lost  |  written since: lost, how much is not known
       +--------------------+--------------------------+

New records continue at the tier's end. A log without records in the tier is empty, and begins at its last known end, so
that the offsets that groups have committed stay valid. The newest records of a diskless topic are in a journal, where
its first leader finds them. All its records must be in the bucket, so each gap there is a `Loss` that is not expected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from uuid import UUID

from sprawl.diskless.tails import LeftRecords
from sprawl.quorum.image import INTERNAL_TOPICS, TopicIdPartition
from sprawl.tiers.backup import BackedPartition, BackedSegment, BackedTopic, LogExtent
from sprawl.tiers.backup_reading import Backup
from sprawl.tiers.records import RecordKind, TierRecord
from sprawl.tiers.segments import LOG, MANIFEST, TierSegment, object_name

OFFSETS_TOPIC: Final = "__consumer_offsets"
UNKNOWN: Final = -1
_EPOCHS_SKIPPED: Final = 10
"""Clients may know newer leaders than the backup."""


@dataclass(frozen=True, slots=True)
class Loss:
    """Offsets that are lost, and the reason. `end` is exclusive, or `UNKNOWN`."""

    start: int
    end: int
    why: str
    expected: bool = True
    """False if the bucket should have the records."""

    def __str__(self) -> str:
        offsets = f"from {self.start} on" if self.end == UNKNOWN else f"{self.start} to {self.end - 1}"
        return f"{offsets}: {self.why}"


@dataclass(frozen=True, slots=True)
class Damage:
    """A required object that is missing or incomplete."""

    key: TopicIdPartition
    segment_id: str
    what: str


@dataclass(frozen=True, slots=True)
class RestoredPartition:
    index: int
    start: int
    end: int
    """Offset of the next record."""
    leader_epoch: int
    """Newer than the epochs of all restored records."""
    segments: tuple[BackedSegment, ...]
    claimed_epoch: int
    losses: tuple[Loss, ...]
    damages: tuple[Damage, ...]
    left: LeftRecords | None = None
    """The records behind the segments, if they are in a journal."""

    @property
    def in_journal(self) -> int:
        """Returns the number of records that no segment has."""
        if self.left is None:
            return 0
        behind = self.segments[-1].end_offset if self.segments else self.start
        return self.end - max(behind, self.left.base_offset)


@dataclass(frozen=True, slots=True)
class RestoredTopic:
    topic: BackedTopic
    partitions: tuple[RestoredPartition, ...]

    @property
    def tiered(self) -> bool:
        return any(each.segments for each in self.partitions)


@dataclass(frozen=True, slots=True)
class RestorePlan:
    backup: Backup
    topics: tuple[RestoredTopic, ...] = field(default=())

    @property
    def damages(self) -> list[Damage]:
        return [each for topic in self.topics for partition in topic.partitions for each in partition.damages]


def plan_restore(
    backup: Backup, sizes: Mapping[str, int], left: Mapping[TopicIdPartition, Sequence[LeftRecords]] | None = None
) -> RestorePlan:
    """`sizes`: sizes of all objects below `topics/`, by their keys. `left`: what journals have of diskless topics."""
    topics = sorted(
        (each for each in backup.cluster.topics if each.name not in INTERNAL_TOPICS), key=lambda one: one.name
    )
    return RestorePlan(backup, tuple(_topic(backup, each, sizes, left or {}) for each in topics))


def leave_out(plan: RestorePlan, damages: Iterable[Damage]) -> RestorePlan:
    """Returns the plan without the damaged segments. Consumers skip a gap between two others."""
    lost = {(each.key, each.segment_id): each.what for each in damages}

    def partition(key: TopicIdPartition, whole: RestoredPartition) -> RestoredPartition:
        kept = tuple(each for each in whole.segments if (key, each.segment.id) not in lost)
        gone = (each for each in whole.segments if (key, each.segment.id) in lost)
        losses = [Loss(each.segment.base_offset, each.end_offset, lost[(key, each.segment.id)]) for each in gone]
        if not losses:
            return whole
        left = whole.left
        first = kept[0].segment.base_offset if kept else whole.end if left is None else left.base_offset
        end = whole.end if left is not None or not kept else kept[-1].end_offset
        every = tuple(sorted([*whole.losses, *losses], key=lambda one: one.start))
        return replace(whole, segments=kept, start=max(whole.start, first), end=end, losses=every, damages=())

    topics = tuple(
        replace(each, partitions=tuple(partition((each.topic.id, one.index), one) for one in each.partitions))
        for each in plan.topics
    )
    return replace(plan, topics=topics)


def _topic(
    backup: Backup, topic: BackedTopic, sizes: Mapping[str, int], left: Mapping[TopicIdPartition, Sequence[LeftRecords]]
) -> RestoredTopic:
    partitions = []
    for index, epoch in enumerate(topic.leader_epochs):
        key = (topic.id, index)
        backed, extent = backup.tier.get(key), backup.extents.get(key)
        partitions.append(_partition(key, epoch, backed, extent, sizes, left.get(key, ()), diskless=topic.diskless))
    return RestoredTopic(topic, tuple(partitions))


def _partition(
    key: TopicIdPartition,
    epoch: int,
    backed: BackedPartition | None,
    extent: LogExtent | None,
    sizes: Mapping[str, int],
    sections: Sequence[LeftRecords],
    *,
    diskless: bool,
) -> RestoredPartition:
    chain = () if backed is None else backed.segments
    claimed = -1 if backed is None else backed.leader_epoch
    newest = max([epoch, claimed, *(each for one in chain for each, _ in one.segment.epochs)])
    known_start, committed = (0, 0) if extent is None else (extent.start, extent.committed)
    newest = max(newest, -1 if extent is None else extent.leader_epoch)
    kept = [each for each in chain if each.end_offset > known_start]
    losses: list[Loss] = []
    there = [_objects(key, each)[1] in sizes for each in kept]  # manifests are deleted first
    if any(there):
        for first in kept[: there.index(True)]:  # a cluster deletes no object that its backup names
            since = max(first.segment.base_offset, known_start)
            why = "deleted from the bucket by another program, such as a lifecycle rule"
            losses.append(Loss(since, first.end_offset, why, expected=False))
        kept = kept[there.index(True) :]
    damages = [each for one in kept for each in _damages(key, one, sizes)]
    left = _newest(sections)
    newest = max(newest, -1 if left is None else left.leader_epoch)
    tier_end = kept[-1].end_offset if kept else known_start
    if left is not None and extent is None and backed is not None and not kept:
        tier_end = left.base_offset  # its segments were deleted before the backup was written
    if left is not None and left.end_offset > tier_end:
        start, end = max(known_start, kept[0].segment.base_offset if kept else left.base_offset), left.end_offset
        if tier_end < left.base_offset:
            losses.append(Loss(tier_end, left.base_offset, "is in no segment and in no journal", expected=False))
        losses += _undecided(left, start)
    elif kept:
        start, end, left = max(known_start, kept[0].segment.base_offset), tier_end, None
    else:
        end = max([committed, known_start, *(each.end_offset for each in chain)])
        start, left = end, None
        if known_start < end and not losses:
            losses.append(Loss(known_start, end, "no record was in the tier", expected=not diskless))
    if end < committed:
        why = "is in no journal" if diskless else "was not uploaded yet"
        losses.append(Loss(end, committed, why, expected=not diskless))
    elif not diskless and (extent is None or end > committed):  # the newest segment is never in the tier
        losses.append(Loss(end, UNKNOWN, "the backup does not tell how many records followed"))
    return RestoredPartition(
        key[1], start, end, newest + _EPOCHS_SKIPPED, tuple(kept), claimed, tuple(losses), tuple(damages), left
    )


def _undecided(left: LeftRecords, start: int) -> Iterable[Loss]:
    """Names the transactions that the first leader will abort.

    A coordinator acknowledges a commit before it writes the markers, and the bucket does not have its decision."""
    for producer_id, offsets in left.undecided.items():
        if offsets.stop > start:
            why = (
                f"the transaction of producer {producer_id} is aborted, though its commit may have been acknowledged; "
                "read_uncommitted consumers get its records"
            )
            yield Loss(max(offsets.start, start), offsets.stop, why)


def _newest(sections: Iterable[LeftRecords]) -> LeftRecords | None:
    """Returns the section of the last leader.

    The section that reaches farthest may be another. A former leader may have stored records after its successor had
    read the section, and has not acknowledged them. With equal epochs, each section has the beginning of the same
    records, because the last leader has copied the former section, or was about to."""
    return max(sections, key=lambda each: (each.leader_epoch, each.end_offset, -each.base_offset), default=None)


def _objects(key: TopicIdPartition, backed: BackedSegment) -> tuple[str, str]:
    name = object_name(*key, backed.segment)
    return name + LOG, name + MANIFEST


def _damages(key: TopicIdPartition, backed: BackedSegment, sizes: Mapping[str, int]) -> Iterable[Damage]:
    return (Damage(key, backed.segment.id, what) for what in _wrong(key, backed, sizes))


def _wrong(key: TopicIdPartition, backed: BackedSegment, sizes: Mapping[str, int]) -> Iterable[str]:
    log, manifest = _objects(key, backed)
    if log not in sizes:
        yield f"{log} is missing"
    elif sizes[log] != backed.segment.size:
        yield f"{log} has {sizes[log]} bytes, not {backed.segment.size}"
    if manifest not in sizes:
        yield f"{manifest} is missing"


def tier_records(
    topic_id: UUID, partition: RestoredPartition, node_id: int, now_ms: int, token: Callable[[], str]
) -> list[TierRecord]:
    """Returns the records that `__sprawl_tier` needs, so that nodes find the restored segments."""

    def record(kind: RecordKind, segment: TierSegment | None = None, offset: int = -1) -> TierRecord:
        epoch = max(partition.claimed_epoch, 0)
        return TierRecord(
            kind, topic_id, partition.index, epoch, node_id, now_ms, token(), segment=segment, offset=offset
        )

    found: list[TierRecord] = []
    if not partition.segments and partition.start:
        found.append(
            record(RecordKind.START, offset=partition.start)
        )  # the disk does not tell where a diskless log was
    for each in partition.segments:
        found += [record(RecordKind.COPY_STARTED, each.segment), record(RecordKind.COPY_FINISHED, each.segment)]
        if each.end_offset < each.segment.end_offset:
            found.append(record(RecordKind.CUT, offset=each.end_offset))
    if partition.left is not None:
        left = partition.left
        found.append(replace(record(RecordKind.JOURNAL_RESTORED, offset=left.until), section=left.section))
    return found
