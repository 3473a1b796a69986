"""Decides which committed offsets of a group are taken over from the source, and which go back to it.

Pure. A group that never had members here gets all of them. Once it had members here, its offsets here are its own: only
what the group commits at the source after that is taken over, while it has no members here. So a group may change sides
in both directions, and offsets that were set on purpose stay.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from sprawl.groups.offsets import CommittedOffset, GroupOffsets, TopicNamePartition

_RENEWED_MS: Final = 86_400_000
"""Age at which an unchanged offset is written again. It would expire here otherwise, also if the group is active at the
source."""
SourceOffsets = Mapping[TopicNamePartition, CommittedOffset]
Ends = Mapping[tuple[str, int], int]
"""Offsets below which both clusters have the same records. An offset above would make consumers skip records."""


@dataclass(frozen=True, slots=True)
class GroupHere:
    members: int
    had_members: bool
    offsets: GroupOffsets


def offsets_to_copy(
    told: SourceOffsets, before: SourceOffsets | None, here: GroupHere, ends: Ends
) -> dict[TopicNamePartition, CommittedOffset]:
    """`told`: what the source has now. `before`: what it had at the last look; None: there was none."""
    if here.members:
        return {}
    found: dict[TopicNamePartition, CommittedOffset] = {}
    for at, committed in told.items():
        end = ends.get((at.topic, at.partition))
        if end is None:
            continue
        present = here.offsets.get(at.topic, at.partition, committed.topic_id)
        if present is not None and not _is_new(at, told, before):
            reads_here = before is not None and committed.offset < present.offset <= end  # as Flink does: no members
            if here.had_members or reads_here:
                continue
        if present is not None and here.had_members and end < min(present.offset, committed.offset):
            continue  # both sides have read on after their logs had parted
        wanted = committed if committed.offset <= end else replace(committed, offset=end, leader_epoch=-1)
        if present is None or not _is_same(present, wanted):
            found[at] = wanted
    return found


def offsets_seen(told: SourceOffsets, before: SourceOffsets | None, ends: Ends) -> SourceOffsets:
    """Returns `before` for the next look. A new offset stays new until its records are here."""
    late = {at for at, each in told.items() if _is_new(at, told, before) and each.offset > _end_at(ends, at)}
    return {at: each for at, each in told.items() if at not in late}


def offsets_to_send(
    told: SourceOffsets, before: SourceOffsets | None, here: SourceOffsets, here_before: SourceOffsets, ends: Ends
) -> dict[TopicNamePartition, CommittedOffset]:
    """Returns the offsets that go back to the source. `here_before`: those here at the last look.

    An offset that has just changed there stays. A lower offset goes back only if it has just changed here."""
    found = {}
    for at, own in here.items():
        end, there = _end_at(ends, at), told.get(at)
        if before is None or end < 0 or _is_new(at, told, before):
            continue
        offset = min(own.offset, end)
        moved_back = at in here_before and own.offset < here_before[at].offset
        if there is None:
            if at not in here_before or own.offset != here_before[at].offset:  # otherwise it was deleted there
                found[at] = replace(own, offset=offset)
        elif offset > there.offset or (moved_back and offset < there.offset):
            found[at] = replace(own, offset=offset)
    return found


def _end_at(ends: Ends, at: TopicNamePartition) -> int:
    return ends.get((at.topic, at.partition), -1)


def _is_new(at: TopicNamePartition, told: SourceOffsets, before: SourceOffsets | None) -> bool:
    """Returns True if the source has got this offset since the last look."""
    return before is not None and at in told and (at not in before or before[at].offset != told[at].offset)


def _is_same(present: CommittedOffset, wanted: CommittedOffset) -> bool:
    """Returns True if the offset need not be written again."""
    same = (present.offset, present.metadata) == (wanted.offset, wanted.metadata)
    return same and wanted.committed_ms - present.committed_ms < _RENEWED_MS
