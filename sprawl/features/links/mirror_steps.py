"""Decides how the leader of a mirror partition handles a fetch response from the source. It does no I/O.

- With each fetch, the source validates the leader epoch of the mirror's last record (KIP-595). Otherwise the logs could
  diverge undetected after an unclean election.
- Records that the source has already deleted are a gap. An empty batch fills their offsets, so that both logs stay
  aligned.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sprawl.base.client.topic_client import error_code
from sprawl.features.links.epoch_shift import EpochShift
from sprawl_protocol.batches import HEADER_SIZE, read_header
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionData

_SAME_EPOCHS: Final = EpochShift()
_MOVED: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)
"""Errors that trigger a refresh of the source's metadata."""


@dataclass(frozen=True, slots=True)
class MirrorEnd:
    """End of a mirror's log."""

    offset: int
    is_empty: bool
    epoch_end: Callable[[int], tuple[int, int]]
    """Returns the largest leader epoch that is not above its argument, and the offset at which it ends."""
    is_diskless: bool = False
    """True if the records are in a diskless journal, which has no gaps and is never truncated."""
    shift: EpochShift = _SAME_EPOCHS


@dataclass(frozen=True, slots=True)
class Append:
    """Appends the fetched records, if any."""


@dataclass(frozen=True, slots=True)
class Truncate:
    """Removes records that the source has lost. Needs a new leader epoch here, so that followers and consumers learn of
    it."""

    offset: int


@dataclass(frozen=True, slots=True)
class RecordEpoch:
    """Records the source's leader epoch for the last local record. No truncation is needed."""

    epoch: int


@dataclass(frozen=True, slots=True)
class BeginAt:
    """Resets an empty log to this offset, which may be lower than its current one."""

    offset: int


@dataclass(frozen=True, slots=True)
class SkipTo:
    """Fetches from this offset onward, because the source has deleted the earlier records."""

    offset: int


@dataclass(frozen=True, slots=True)
class FillGap:
    """Fills the offsets up to this one with an empty batch, because the source has deleted all its records."""

    offset: int


@dataclass(frozen=True, slots=True)
class FetchBounds:
    """Requests the source's start and end offsets, from which `within_bounds` chooses the next step."""


@dataclass(frozen=True, slots=True)
class LocateAgain:
    """Looks up the partition's leader at the source again."""

    error: ErrorCode


@dataclass(frozen=True, slots=True)
class StopMirroring:
    """Stops the mirror, which cannot continue without an operator."""

    reason: str


@dataclass(frozen=True, slots=True)
class TryLater:
    error: ErrorCode


Step = (
    Append | Truncate | RecordEpoch | BeginAt | SkipTo | FillGap | FetchBounds | LocateAgain | StopMirroring | TryLater
)


def next_step(end: MirrorEnd, answer: PartitionData) -> Step:
    error = error_code(answer.error_code)
    if error is ErrorCode.OFFSET_OUT_OF_RANGE:
        return FetchBounds()
    if error in _MOVED:
        return LocateAgain(error)
    if error is not ErrorCode.NONE:
        return TryLater(error)
    diverging = answer.diverging_epoch
    if diverging.epoch >= 0 or diverging.end_offset >= 0:
        kept = _common_end(end, diverging.epoch, diverging.end_offset)
        if end.shift and kept == end.offset:
            return RecordEpoch(diverging.epoch)
        return _truncate_or_stop(end, kept)
    if not end.is_empty and answer.log_start_offset >= end.offset and len(answer.records or b"") >= HEADER_SIZE:
        first = read_header(answer.records or b"")
        if first.record_count and first.base_offset < end.offset:
            return _truncate_or_stop(
                end, first.base_offset
            )  # the source has also deleted the offset at which the logs diverged
    return Append()


def _truncate_or_stop(end: MirrorEnd, offset: int) -> Step:
    return (
        StopMirroring(f"the source has lost records from offset {offset} onward")
        if end.is_diskless
        else Truncate(offset)
    )


def _common_end(end: MirrorEnd, epoch: int, end_offset: int) -> int:
    """Returns the offset at which the logs diverge, given the source's `end_offset` of this leader epoch."""
    if end.shift and epoch <= end.shift.there:
        return min(end_offset, end.offset)  # until the return, both logs were equal
    wanted = end.shift.to_here(epoch) if end.shift else epoch
    own_epoch, own_end = end.epoch_end(wanted)
    return min(own_end, end_offset, end.offset) if own_epoch == wanted else own_end


def within_bounds(end: MirrorEnd, first: int, last: int) -> Step:
    """Chooses the next step by comparing the mirror's end with the source's start and end (`first`, `last`)."""
    if end.offset < first:
        if end.is_empty and not end.is_diskless:
            return BeginAt(first)
        return SkipTo(first) if first < last else FillGap(first)
    if end.offset > last:
        if end.is_empty and not end.is_diskless:
            return BeginAt(last)
        return StopMirroring(
            f"the source ends at offset {last}, before the mirror's end at {end.offset}, and does not have the "
            "leader epoch of the mirror's last record"
        )
    if end.is_empty:
        return Append()
    return StopMirroring(
        f"the source does not have the leader epoch of the mirror's last record, at offset {end.offset - 1}"
    )
