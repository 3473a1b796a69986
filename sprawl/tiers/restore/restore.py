"""Plans a cluster's restore from its backup and a listing of its bucket, without I/O.

The `RestorePlan` has each log's start and end offsets, and the missing ranges.

    log start            tier's end      committed when the backup was written
       |  restored          |  not uploaded yet: lost  |  written since: lost, how much is not known
       +--------------------+--------------------------+

New records continue at the tier's end. A log without tiered records is empty and starts at its last known end offset,
so that committed offsets stay valid. A diskless topic's latest records are in a journal, where its first leader finds
them. All its records must be in the bucket, so any gap is an unexpected `Loss`. The same applies to `_schemas`, which
has its own backup section.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from uuid import UUID

from sprawl.base.contract.tiers import Trouble
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, SCHEMAS_TOPIC, TopicIdPartition
from sprawl.cluster.metadata.recoveries import LEADER_EPOCHS_SKIPPED
from sprawl.tiers.backup.backup import BackedPartition, BackedSegment, BackedTopic, LogExtent
from sprawl.tiers.backup.backup_pages import listed_defects
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.catalog.catalog import uncovered
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import TierSegment, objects_of
from sprawl.tiers.diskless.tails import LeftRecords
from sprawl.tiers.objects.contract import ListedObject
from sprawl_protocol.records import headers

OFFSETS_TOPIC: Final = "__consumer_offsets"
SHARES_TOPIC: Final = "__share_group_state"
GROUP_TOPICS: Final = (OFFSETS_TOPIC, SHARES_TOPIC)
"""The internal topics that a restore fills from backup sections."""
UNKNOWN: Final = -1


@dataclass(frozen=True, slots=True)
class Loss:
    """Offsets that are lost, and the reason. `end` is exclusive, or `UNKNOWN`."""

    start: int
    end: int
    why: str
    expected: bool = True
    """False if the bucket should have the records."""
    is_hole: bool = False
    """True for offsets between two segments that were never uploaded."""
    is_undecided: bool = False
    """True for a transaction without a marker, whose records are restored as aborted."""

    def __str__(self) -> str:
        offsets = f"from {self.start} on" if self.end == UNKNOWN else f"{self.start} to {self.end - 1}"
        return f"{offsets}: {self.why}"


@dataclass(frozen=True, slots=True)
class Damage:
    """A required object that is missing or incomplete."""

    key: TopicIdPartition
    segment_id: str
    what: str
    base_offset: int = -1
    """Locates the segment if it may be listed in one of the plan's pages."""
    trouble: Trouble = Trouble.CHECKSUM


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
    """The records past the segments, if they are in a journal."""
    batches: bytes = b""
    """All records, if they are in the backup itself."""

    @property
    def in_journal(self) -> int:
        """Returns the number of records that no segment has."""
        if self.left is None:
            return 0
        tier_end = self.segments[-1].end_offset if self.segments else self.start
        return self.end - max(tier_end, self.left.base_offset)


@dataclass(frozen=True, slots=True)
class RestoredTopic:
    topic: BackedTopic
    partitions: tuple[RestoredPartition, ...]

    @property
    def tiered(self) -> bool:
        return any(partition.segments for partition in self.partitions)


@dataclass(frozen=True, slots=True)
class RestorePlan:
    backup: Backup
    topics: tuple[RestoredTopic, ...] = field(default=())

    @property
    def damages(self) -> list[Damage]:
        return [damage for topic in self.topics for partition in topic.partitions for damage in partition.damages]


def plan_restore(
    backup: Backup,
    objects: Mapping[str, ListedObject],
    left: Mapping[TopicIdPartition, Sequence[LeftRecords]] | None = None,
) -> RestorePlan:
    """Plans the restore of all topics except internal ones.

    `objects` comes from `list_backed`. `left` has the records of diskless topics that remain in journals.
    """
    topics = [topic for topic in backup.cluster.topics if topic.name not in INTERNAL_TOPICS]
    topics.sort(key=lambda topic: topic.name)
    return RestorePlan(backup, tuple(_plan_topic(backup, topic, objects, left or {}) for topic in topics))


def without_damaged_segments(plan: RestorePlan, damages: Iterable[Damage]) -> RestorePlan:
    """Returns the plan without the damaged segments. The first leader closes the resulting gaps."""
    reasons = {damage.segment_id: damage.what for damage in damages}
    topics = tuple(
        replace(topic, partitions=tuple(_without_segments(partition, reasons) for partition in topic.partitions))
        for topic in plan.topics
    )
    return replace(plan, topics=topics)


def _without_segments(partition: RestoredPartition, reasons: Mapping[str, str]) -> RestoredPartition:
    """Replaces a partition's damaged segments with losses. `reasons` is keyed by segment ID."""
    kept = tuple(backed for backed in partition.segments if backed.segment.id not in reasons)
    damaged = [backed for backed in partition.segments if backed.segment.id in reasons]
    if not damaged:
        return partition
    left = partition.left
    first = kept[0].segment.base_offset if kept else partition.end if left is None else left.base_offset
    end = partition.end if left is not None or not kept else kept[-1].end_offset
    losses = [Loss(backed.segment.base_offset, backed.end_offset, reasons[backed.segment.id]) for backed in damaged]
    losses = sorted([*partition.losses, *losses], key=lambda loss: loss.start)
    return replace(
        partition, segments=kept, start=max(partition.start, first), end=end, losses=tuple(losses), damages=()
    )


def _plan_topic(
    backup: Backup,
    topic: BackedTopic,
    objects: Mapping[str, ListedObject],
    left: Mapping[TopicIdPartition, Sequence[LeftRecords]],
) -> RestoredTopic:
    partitions = []
    for index, epoch in enumerate(topic.leader_epochs):
        key = (topic.id, index)
        backed = backup.tier.get(key)
        section = newest_section(left.get(key, ()), () if backed is None else backed.segments)
        evidence = _PartitionEvidence(key, topic.diskless, backed, backup.extents.get(key), section)
        partitions.append(_plan_partition(evidence, epoch, objects))
    restored = RestoredTopic(topic, tuple(partitions))
    return _with_schemas(restored, backup) if topic.name == SCHEMAS_TOPIC else restored


def _with_schemas(restored: RestoredTopic, backup: Backup) -> RestoredTopic:
    """Restores `_schemas` from its backup section, unless its segments and journal already have all schemas."""
    topic, (partition, *others) = restored.topic, restored.partitions
    batches = without_open_transactions(backup.schemas or b"")
    batch_headers = [header for _, header in headers(batches)]
    section_end = batch_headers[-1].next_offset if batches else 0
    has_records = bool(partition.segments) or partition.left is not None
    has_gaps = partition.damages or any(loss.start < partition.end for loss in partition.losses)
    if batches and (not has_records or has_gaps or partition.end < section_end):
        topic = replace(topic, configs={key: value for key, value in topic.configs.items() if key != "diskless.enable"})
        known_end = max(partition.end, *(loss.end for loss in partition.losses), section_end)
        partition = RestoredPartition(
            index=partition.index,
            start=batch_headers[0].base_offset,
            end=section_end,
            leader_epoch=max(partition.leader_epoch, batch_headers[-1].partition_leader_epoch + LEADER_EPOCHS_SKIPPED),
            segments=(),
            claimed_epoch=partition.claimed_epoch,
            losses=(Loss(section_end, known_end, "was not in the backup yet"),) if section_end < known_end else (),
            damages=(),
            batches=batches,
        )
    is_too_old = backup.cluster.records is None  # older versions saved no schemas, so the bucket is not damaged
    losses = [
        replace(loss, expected=loss.expected and is_too_old)
        for loss in partition.losses
        if loss.end != UNKNOWN or backup.schemas is None
    ]
    return RestoredTopic(topic, (replace(partition, losses=tuple(losses)), *others))


def without_open_transactions(batches: bytes) -> bytes:
    """Truncates the `_schemas` batches after the last point at which no transaction was open.

    A mirror topic may have open transactions, and the schema registry would wait for their markers.
    """
    open_producers: set[int] = set()
    size = 0
    for position, header in headers(batches):
        if header.is_control:
            open_producers.discard(header.producer_id)
        elif header.is_transactional:
            open_producers.add(header.producer_id)
        if not open_producers:
            size = position + header.size
    return batches[:size]


@dataclass(frozen=True, slots=True)
class _PartitionEvidence:
    """The evidence about one partition in the backup and the journals. Any part may be absent."""

    key: TopicIdPartition
    diskless: bool
    backed: BackedPartition | None
    extent: LogExtent | None
    left: LeftRecords | None

    @property
    def chain(self) -> tuple[BackedSegment, ...]:
        return () if self.backed is None else self.backed.segments

    @property
    def claimed_epoch(self) -> int:
        return -1 if self.backed is None else self.backed.leader_epoch

    @property
    def log_start(self) -> int:
        return 0 if self.extent is None else self.extent.start

    @property
    def committed(self) -> int:
        return 0 if self.extent is None else self.extent.committed

    @property
    def newest_epoch(self) -> int:
        segment_epochs = [epoch for backed in self.chain for epoch, _ in backed.segment.epochs]
        leader_epochs = [source.leader_epoch for source in (self.backed, self.extent, self.left) if source is not None]
        return max([*segment_epochs, *leader_epochs], default=-1)


def _plan_partition(
    evidence: _PartitionEvidence, leader_epoch: int, objects: Mapping[str, ListedObject]
) -> RestoredPartition:
    """Plans one partition's restore. Its log resumes after its journal section or else its segments, or is empty."""
    kept, losses = _kept_segments(evidence, objects)
    tier_end = _tier_end(evidence, kept)
    left = evidence.left if evidence.left is not None and evidence.left.end_offset > tier_end else None
    if left is not None:
        start = max(evidence.log_start, kept[0].segment.base_offset if kept else left.base_offset)
        end = left.end_offset
        losses += _lost_in_journal(left, tier_end, start)
    elif kept:
        start = max(evidence.log_start, kept[0].segment.base_offset)
        end = tier_end
    else:
        start = end = max([evidence.committed, evidence.log_start, *(backed.end_offset for backed in evidence.chain)])
        if evidence.log_start < end:
            losses.append(Loss(evidence.log_start, end, "no record was in the tier", expected=not evidence.diskless))
    return RestoredPartition(
        index=evidence.key[1],
        start=start,
        end=end,
        leader_epoch=max(leader_epoch, evidence.newest_epoch) + LEADER_EPOCHS_SKIPPED,
        segments=tuple(kept),
        claimed_epoch=evidence.claimed_epoch,
        losses=(*losses, *_lost_after_end(evidence, end)),
        damages=tuple(damage for backed in kept for damage in _damages(evidence.key, backed, objects)),
        left=left,
    )


def _kept_segments(
    evidence: _PartitionEvidence, objects: Mapping[str, ListedObject]
) -> tuple[list[BackedSegment], list[Loss]]:
    """Returns the segments above the log start offset, and the losses from deleted leading segments and gaps.

    A cluster deletes no object that its backup references, and deletes a segment's manifest first.
    """
    needed = [backed for backed in evidence.chain if backed.end_offset > evidence.log_start]
    first = next(
        (index for index, backed in enumerate(needed) if objects_of(evidence.key, backed.segment)[-1] in objects), 0
    )
    why = "deleted from the bucket by another program, such as a lifecycle rule"
    losses = [
        Loss(max(backed.segment.base_offset, evidence.log_start), backed.end_offset, why, expected=False)
        for backed in needed[:first]
    ]
    losses += [
        Loss(hole.start, hole.stop, "is a gap between two segments", expected=False, is_hole=True)
        for hole in holes_in(evidence.chain, evidence.log_start)
    ]
    return needed[first:], losses


def holes_in(chain: Sequence[BackedSegment], log_start: int) -> list[range]:
    """Returns the offsets above the log start that lie between two segments."""
    covered = [range(backed.segment.base_offset, backed.end_offset) for backed in chain]
    return uncovered(covered, max(log_start, covered[0].start), covered[-1].stop) if covered else []


def _tier_end(evidence: _PartitionEvidence, kept: Sequence[BackedSegment]) -> int:
    """Returns the first offset that must come from a journal."""
    if kept:
        return kept[-1].end_offset
    if evidence.left is not None and evidence.extent is None and evidence.backed is not None:
        return evidence.left.base_offset  # its segments were deleted before the backup was written
    return evidence.log_start


def _lost_in_journal(left: LeftRecords, tier_end: int, start: int) -> Iterable[Loss]:
    if tier_end < left.base_offset:
        yield Loss(tier_end, left.base_offset, "is in no segment and in no journal", expected=False)
    yield from _undecided_transactions(left, start)


def _lost_after_end(evidence: _PartitionEvidence, end: int) -> Iterable[Loss]:
    """Yields the losses past the restored end. The newest segment of a log with a disk is never in the tier."""
    if end < evidence.committed:
        why = "is in no journal" if evidence.diskless else "was not uploaded yet"
        yield Loss(end, evidence.committed, why, expected=not evidence.diskless)
    elif not evidence.diskless and (evidence.extent is None or end > evidence.committed):
        yield Loss(
            end, UNKNOWN, "the backup does not record the log end offset, so the number of lost records is unknown"
        )


def _undecided_transactions(left: LeftRecords, start: int) -> Iterable[Loss]:
    """Yields a `Loss` for each open transaction, which the first leader after the restore will abort.

    A coordinator acknowledges a commit before it writes the markers, and the bucket does not have its decision.
    """
    for producer_id, offsets in left.undecided.items():
        if offsets.stop > start:
            why = (
                f"the transaction of producer {producer_id} is aborted, although its commit may have been "
                "acknowledged. Only read_uncommitted consumers see its records"
            )
            yield Loss(max(offsets.start, start), offsets.stop, why, is_undecided=True)


def newest_section(sections: Iterable[LeftRecords], chain: Sequence[BackedSegment]) -> LeftRecords | None:
    """Returns the last leader's journal section, or None if the segments have a later leader's records.

    Another section may have a higher end offset, because a former leader can store records after its successor has read
    the section. Those were never acknowledged. Sections of equal epoch are prefixes of the same records, because the
    last leader has copied the former section, or was about to.
    """
    current = (left for left in sections if not chain or not 0 <= left.leader_epoch < chain[-1].last_epoch)
    return max(current, key=lambda left: (left.leader_epoch, left.end_offset, -left.base_offset), default=None)


def _damages(key: TopicIdPartition, backed: BackedSegment, objects: Mapping[str, ListedObject]) -> Iterable[Damage]:
    for trouble, name, defect in listed_defects(key, backed.segment, objects):
        yield Damage(key, backed.segment.id, f"{name} {defect}", trouble=trouble)


def tier_records(
    topic_id: UUID, partition: RestoredPartition, node_id: int, now_ms: int, token: Callable[[], str]
) -> list[TierRecord]:
    """Returns the records that `__sprawl_tier` needs, so that brokers find the restored segments."""

    def record(kind: RecordKind, segment: TierSegment | None = None, offset: int = -1) -> TierRecord:
        epoch = max(partition.claimed_epoch, 0)
        return TierRecord(
            kind, topic_id, partition.index, epoch, node_id, now_ms, token(), segment=segment, offset=offset
        )

    records: list[TierRecord] = []
    tier_start = partition.segments[0].segment.base_offset if partition.segments else 0
    if partition.start > tier_start:  # the disk does not store a diskless log's position
        records.append(record(RecordKind.START, offset=partition.start))
    for backed in partition.segments:
        records += [record(RecordKind.COPY_STARTED, backed.segment), record(RecordKind.COPY_FINISHED, backed.segment)]
        if backed.end_offset < backed.segment.end_offset:
            records.append(record(RecordKind.CUT, offset=backed.end_offset))
    if partition.left is not None:
        left = partition.left
        records.append(replace(record(RecordKind.JOURNAL_RESTORED, offset=left.until), section=left.section))
    return records
