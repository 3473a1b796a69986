"""Decides which of a group's offsets are copied from the source, and which are copied back. It does no I/O.

An offset that the link copied keeps following the source. An offset that a consumer or an operator committed locally
belongs to the group: only later commits at the source replace it, and only while the group has no local members. A
group can therefore migrate in either direction, and deliberate resets are preserved.

Only the group's own offsets are copied back, each of them once. As soon as the source has one, it is marked as sent and
follows the source like a copied offset, so a restart never reverts a reset at the source or recreates a deleted group.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.offsets import CommittedOffset, GroupOffsets, OffsetOrigin, TopicNamePartition
from sprawl.broker.share.record_states import RecordStateBatch

_RECOMMIT_AGE_MS: Final = 86_400_000
"""The age at which an unchanged offset is committed again, so that it does not expire here while the group is active at
the source.
"""
SourceOffsets = Mapping[TopicNamePartition, CommittedOffset]
Ends = Mapping[tuple[str, int], int]
"""Offsets below which both clusters have the same records. An offset above would make consumers skip records."""
_KNOWN_AT_SOURCE: Final = (OffsetOrigin.LINK, OffsetOrigin.SENT)


@dataclass(frozen=True, slots=True)
class GroupHere:
    members: int
    had_members: bool
    offsets: GroupOffsets


def offsets_to_copy(
    at_source: SourceOffsets, before: SourceOffsets | None, here: GroupHere, ends: Ends
) -> dict[TopicNamePartition, CommittedOffset]:
    """Returns the source's offsets that should be committed in this cluster.

    `before` has the source's offsets at the previous poll, or is None at the first poll.
    """
    if here.members:
        return {}
    copied: dict[TopicNamePartition, CommittedOffset] = {}
    for at, committed in at_source.items():
        end = ends.get((at.topic, at.partition))
        if end is None:
            continue
        present = here.offsets.get(at.topic, at.partition, committed.topic_id)
        if present is not None and not _replaces(at, at_source, before, present):
            reads_here = _is_own(present, committed, end)  # as Flink and Spark do, which join no group
            if here.had_members or reads_here:
                continue
        if present is not None and here.had_members and end < min(present.offset, committed.offset):
            continue  # the group has consumed in both clusters since their logs diverged
        wanted = committed if committed.offset <= end else with_fields(committed, offset=end, leader_epoch=-1)
        if present is None or not _is_same(present, wanted):
            copied[at] = wanted
    return copied


def _replaces(
    at: TopicNamePartition, at_source: SourceOffsets, before: SourceOffsets | None, present: CommittedOffset
) -> bool:
    """Returns True if the source's offset overrides the local one.

    An offset that the link sees for the first time may be old, such as that of a previously hidden topic.
    """
    if present.origin in _KNOWN_AT_SOURCE and present.offset != at_source[at].offset:
        return True
    if before is not None and at not in before:
        return at_source[at].offset >= present.offset
    return _is_new(at, at_source, before)


def _is_own(present: CommittedOffset, at_source: CommittedOffset, end: int) -> bool:
    """Returns True for a locally committed offset that must be kept.

    An offset past the end is not kept unless a transaction wrote it, because the source has lost its records.
    """
    if present.origin is OffsetOrigin.CLIENT:
        return present.offset != at_source.offset and present.offset <= end
    return present.origin is OffsetOrigin.TRANSACTION or (present.origin is OffsetOrigin.SENT and present.offset <= end)


def offsets_to_mark(at_source: SourceOffsets, here: SourceOffsets) -> dict[TopicNamePartition, CommittedOffset]:
    """Returns the group's own offsets that the source also has, marked so that they are not copied back again."""
    return {
        at: with_fields(own, origin=OffsetOrigin.SENT)
        for at, own in here.items()
        if own.origin is OffsetOrigin.CLIENT and at in at_source and at_source[at].offset == own.offset
    }


def deleted_at_source(at_source: SourceOffsets, here: SourceOffsets) -> list[TopicNamePartition]:
    """Returns the copied positions that the source no longer has; none if the group has committed here."""
    if any(own.origin is not OffsetOrigin.LINK for own in here.values()):
        return []
    return [at for at in here if at not in at_source]


def setbacks(
    earlier: Mapping[TopicNamePartition, int], here: SourceOffsets, copied: SourceOffsets, ends: Ends
) -> dict[TopicNamePartition, int]:
    """Returns the offsets that a group had committed here, and that lower ones of the source have replaced.

    `earlier`: the result at the last poll. A setback ends when the group commits here, or reaches its offset again.
    """
    own = {at: position.offset for at, position in here.items() if position.origin is not OffsetOrigin.LINK}
    reached = {**earlier, **{at: offset for at, offset in own.items() if offset <= _end_at(ends, at)}}
    return {
        at: reached[at]
        for at, position in {**here, **copied}.items()
        if position.origin is OffsetOrigin.LINK and position.offset < reached.get(at, -1)
    }


def offsets_seen(at_source: SourceOffsets, before: SourceOffsets | None, ends: Ends) -> SourceOffsets:
    """Returns the source's offsets as the baseline for the next poll.

    An offset counts as new until its records have been mirrored.
    """
    seen = {}
    for at, committed in at_source.items():
        if not _is_new(at, at_source, before) or committed.offset <= _end_at(ends, at):
            seen[at] = committed
        elif before is not None and at in before:
            seen[at] = before[at]
    return seen


def offsets_to_send(
    at_source: SourceOffsets, before: SourceOffsets | None, here: SourceOffsets, here_before: SourceOffsets, ends: Ends
) -> dict[TopicNamePartition, CommittedOffset]:
    """Returns the offsets to copy back to the source. `here_before` has the local offsets at the previous poll.

    An offset that has just changed at the source is not overwritten. A lower offset is copied back only if it has just
    changed here.
    """
    if commits_in_transactions(here):
        return {}
    sent = {}
    for at, own in here.items():
        end = _end_at(ends, at)
        if own.origin in _KNOWN_AT_SOURCE or before is None or end < 0 or _is_new(at, at_source, before):
            continue
        there = at_source.get(at)
        offset = min(own.offset, end)
        moved_back = at in here_before and own.offset < here_before[at].offset
        if there is None:
            if at not in here_before or own.offset != here_before[at].offset:  # otherwise it was deleted there
                sent[at] = with_fields(own, offset=offset)
        elif offset > there.offset or (moved_back and offset < there.offset):
            sent[at] = with_fields(own, offset=offset)
    return sent


def covers(here: SourceOffsets, partition_counts: Mapping[str, int]) -> bool:
    """Returns True if a group has an offset for every partition of these topics."""
    counts = Counter(at.topic for at in here)
    return all(counts[topic] >= count for topic, count in partition_counts.items())


def commits_in_transactions(here: SourceOffsets) -> bool:
    """Returns True if the group commits its offsets in transactions.

    A transaction's output never reaches the source, so copying its offsets back would make the group skip input there.
    """
    return any(own.origin is OffsetOrigin.TRANSACTION for own in here.values())


def share_start(start: int, lag: int, end: int, earlier: int | None) -> int:
    """Returns an offset below which a share group has finished all records at the source.

    Kafka stores a start offset only with the next acknowledgment, so `start` is before the last finished records. The
    `lag` of unfinished records narrows it down. `end` is the local end offset from before the source's response.
    `earlier` is the result of the last poll, if `start` was the same then.
    """
    if lag == 0:
        return max(start, end)
    still_finished = earlier is not None and 0 < lag <= end - earlier
    return earlier if earlier is not None and still_finished else start


def without_setbacks(
    copied: SourceOffsets, here: SourceOffsets, moved: Container[TopicNamePartition]
) -> dict[TopicNamePartition, CommittedOffset]:
    """Drops the copied offsets that would rewind a share group, unless its start offset has `moved` at the source.

    The result of `share_start` also changes when the link learns more, or less, about the same start offset.
    """
    return {
        at: wanted
        for at, wanted in copied.items()
        if at in moved or at not in here or here[at].origin is OffsetOrigin.LINK or here[at].offset < wanted.offset
    }


def first_unfinished(start: int, batches: Iterable[RecordStateBatch]) -> int:
    """Returns the offset of the first record that a share group has not finished."""
    for batch in sorted(batches):
        if batch.first > start or (batch.end > start and not batch.state.is_final):
            break
        start = max(start, batch.end)
    return start


def _end_at(ends: Ends, at: TopicNamePartition) -> int:
    return ends.get((at.topic, at.partition), -1)


def _is_new(at: TopicNamePartition, at_source: SourceOffsets, before: SourceOffsets | None) -> bool:
    """Returns True if this offset is new at the source since the previous poll."""
    return before is not None and at in at_source and (at not in before or before[at].offset != at_source[at].offset)


def _is_same(present: CommittedOffset, wanted: CommittedOffset) -> bool:
    """Returns True if the offset need not be written again."""
    same = (present.offset, present.metadata) == (wanted.offset, wanted.metadata)
    return same and wanted.committed_ms - present.committed_ms < _RECOMMIT_AGE_MS
