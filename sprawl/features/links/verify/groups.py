"""Compares one group's offsets in both clusters, after the link has synced them. It does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.link_findings import FindingKind, LinkFinding, MoveStep, RecordRange
from sprawl.broker.groups.offsets import OffsetOrigin, TopicNamePartition
from sprawl.features.links.group_offsets import Ends, SourceOffsets, commits_in_transactions, deleted_at_source
from sprawl.features.links.source_groups import SHARE, SourceGroup
from sprawl_protocol.errors import ErrorCode


@dataclass(frozen=True, slots=True)
class ComparedGroup:
    group: SourceGroup
    at_source: SourceOffsets
    here: SourceOffsets
    members_here: int
    ends: Ends
    promoted_at: Callable[[TopicNamePartition], int | None]
    """Returns where a partition ended at its promotion; None for a mirror."""
    commits_at_source: bool
    """True if its positions at the source have changed lately."""
    setbacks: Mapping[TopicNamePartition, int]
    """The group's own offsets here that the link has replaced with lower ones."""
    only_there: Mapping[TopicNamePartition, RecordRange]
    """The oldest records of partitions that only the source has."""


def refusal_finding(group: str, error: ErrorCode) -> LinkFinding:
    """Explains why the source does not report the positions of a group."""
    subject = f"group {group}"
    if error.retriable:
        return LinkFinding.of(FindingKind.UNCHECKED, subject, f"the source returned {error.name}", "try again")
    if error is ErrorCode.GROUP_AUTHORIZATION_FAILED:
        text = "its offsets are not copied, because the link's user lacks DESCRIBE on the group at the source"
        remedy = "grant that permission, or add the group to groups.exclude"
    else:
        text = f"its offsets are not copied, because the source returned {error.name}"
        remedy = "set the offsets with `group seek` when the group moves, and add the group to groups.exclude"
    return LinkFinding.of(FindingKind.GROUP_NOT_COPIED, subject, text, remedy)


def group_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    yield from _membership_findings(compared)
    yield from _transaction_findings(compared)
    if not compared.members_here:
        yield from _position_findings(compared)
        yield from _unread_record_findings(compared)
        yield from _deleted_offset_findings(compared)


def _membership_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    group = compared.group
    if group.has_members and compared.members_here:
        text = "has members in both clusters, which process the same records twice"
        yield _finding(FindingKind.GROUP_ON_BOTH_SIDES, compared, [], text, "stop the members in one cluster")
        return
    reading = [
        at
        for at, position in compared.at_source.items()
        if (promoted_at := compared.promoted_at(at)) is not None
        and (group.has_members or (compared.commits_at_source and position.offset > promoted_at))
    ]
    if reading:
        text = f"still reads {some_names(_topics(reading))} at the source"
        yield _finding(FindingKind.GROUP_AT_SOURCE, compared, reading, text, "move its consumers to this cluster")


def _transaction_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    if not commits_in_transactions(compared.here):
        return
    skipping = [
        at
        for at, own in compared.here.items()
        if own.origin is OffsetOrigin.TRANSACTION
        and (promoted_at := compared.promoted_at(at)) is not None
        and at in compared.at_source
        and compared.at_source[at].offset == own.offset > promoted_at
    ]
    if skipping:
        text = (
            "the group's transactional offset commits were copied to the source, but the records of those "
            "transactions were not"
        )
        remedy = "before you move the group back, reset its offsets at the source to where they were when it migrated"
        yield _finding(FindingKind.WAY_BACK_BROKEN, compared, skipping, text, remedy)
    else:
        text = "commits offsets in transactions, whose records and offsets are not written back to the source"
        remedy = (
            "if the application moves back, delete its local state, because it will reprocess all input since the "
            "migration"
        )
        yield _finding(FindingKind.GROUP_IN_TRANSACTIONS, compared, list(compared.here), text, remedy)


def _position_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    missing, behind, ahead, skipping, unknown = (list[TopicNamePartition]() for _ in range(5))
    for at, position in compared.at_source.items():
        own = compared.here.get(at)
        end = compared.ends.get((at.topic, at.partition))
        if own is None:
            (unknown if end is None else missing).append(at)
        elif end is None and own.offset < position.offset:
            unknown.append(at)
        elif end is not None and own.offset < min(position.offset, end):
            behind.append(at)
        elif own.offset > position.offset and own.origin is not OffsetOrigin.TRANSACTION:
            is_copy = own.origin is OffsetOrigin.LINK and position.offset != compared.promoted_at(at)
            (skipping if is_copy else ahead).append(at)
    seek = "share seek" if compared.group.kind == SHARE else "group seek"
    if unknown:
        text = f"the end offset of {_partitions(unknown)} is currently unknown, so the group's offset is not copied"
        yield _finding(FindingKind.UNCHECKED, compared, unknown, text, "try again")
    if missing:
        text = f"has no committed offset here in {_partitions(missing)}, and would skip or repeat records"
        yield _finding(FindingKind.GROUP_NOT_COPIED, compared, missing, text, f"set it with `{seek}`")
    if behind:
        text = f"would read records again here: {_offsets(compared, behind)}"
        remedy = f"set its offsets with `{seek}`; if the difference is intended, add the group to groups.exclude"
        yield _finding(FindingKind.GROUP_DIFFERS, compared, behind, text, remedy)
    if skipping:
        text = f"would skip records here: {_offsets(compared, skipping)}"
        yield _finding(FindingKind.GROUP_DIFFERS, compared, skipping, text, f"set its offsets with `{seek}`")
    if compared.setbacks and not compared.group.has_members:
        former = some_names([f"{at.topic}-{at.partition} from {offset}" for at, offset in compared.setbacks.items()])
        text = f"was rewound here to the source's offsets, and would read records again: {former}"
        remedy = f"if the group has moved here, stop its consumers at the source, and set its offsets with `{seek}`"
        yield _finding(FindingKind.GROUP_DIFFERS, compared, list(compared.setbacks), text, remedy)
    if ahead:
        text = f"has read further here than at the source: {_offsets(compared, ahead)}"
        yield _finding(
            FindingKind.NOTE,
            compared,
            ahead,
            text,
            "if the group moves back to the source now, it reads these records again",
        )


def _unread_record_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    """Reports records that the group has not consumed yet, and that only the source has."""
    missing = {}
    for at, position in compared.at_source.items():
        if (offsets := compared.only_there.get(at)) is not None:
            own = compared.here.get(at)
            reads_from = position.offset if own is None or own.origin is OffsetOrigin.LINK else own.offset
            if (count := offsets.end - max(reads_from, offsets.start)) > 0:
                missing[at] = count
    if missing:
        text = (
            f"has not read {sum(missing.values()):,} records of {_partitions(list(missing))} that only the source has"
        )
        remedy = (
            "let the group consume them at the source. Alternatively, remove the link's `start` setting and the "
            "mirror's retention override, and run `link refresh`"
        )
        finding = _finding(FindingKind.RECORDS_MISSING, compared, list(missing), text, remedy)
        yield finding.acceptable(",".join(finding.topics), MoveStep.MOVE_CLIENTS, MoveStep.PROMOTE, MoveStep.DELETE)


def _deleted_offset_findings(compared: ComparedGroup) -> Iterator[LinkFinding]:
    if gone := deleted_at_source(compared.at_source, compared.here):
        text = f"still has offsets in {_partitions(gone)} here that were deleted at the source"
        finding = _finding(
            FindingKind.GROUP_DIFFERS, compared, gone, text, "if that was intended, delete them here too"
        )
        yield finding.acceptable(",".join(finding.topics), MoveStep.MOVE_CLIENTS)


def _finding(
    kind: FindingKind, compared: ComparedGroup, places: Sequence[TopicNamePartition], text: str, remedy: str
) -> LinkFinding:
    return LinkFinding.of(kind, f"group {compared.group.name}", text, remedy, tuple(_topics(places)))


def _topics(places: Sequence[TopicNamePartition]) -> list[str]:
    return sorted({at.topic for at in places})


def _partitions(places: Sequence[TopicNamePartition]) -> str:
    return some_names([f"{at.topic}-{at.partition}" for at in places])


def _offsets(compared: ComparedGroup, places: Sequence[TopicNamePartition]) -> str:
    return some_names(
        [
            f"{at.topic}-{at.partition} at {compared.here[at].offset} here and {compared.at_source[at].offset} there"
            for at in places
        ]
    )
