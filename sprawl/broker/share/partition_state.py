"""The stored state of share partitions, and the rules for changing it (`ShareStates`). It does no I/O.

A partition's leader reads the state of each of its share groups, and writes the changes. Two epochs fence stale
writers: the leader epoch, and the state epoch, which increases when an administrator resets the offsets.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from sprawl.broker.share.offset_ranges import OffsetRanges
from sprawl.broker.share.record_states import RecordState, RecordStateBatch
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import text_of

UNKNOWN_OFFSET: Final = -1
"""Start offset of a share partition that begins where `share.auto.offset.reset` says."""
_end_of: Final = attrgetter("end")
_NONE: Final = RecordStateBatch(-1, -1, RecordState.AVAILABLE, 0)


class SharePartitionKey(NamedTuple):
    group_id: str
    topic_id: UUID
    partition: int

    def __str__(self) -> str:
        """Returns the key by which clients find the share coordinator."""
        return f"{self.group_id}:{text_of(self.topic_id)}:{self.partition}"


@dataclass(frozen=True, slots=True)
class PartitionState:
    state_epoch: int
    start_offset: int
    leader_epoch: int = 0
    finished_records: int = UNKNOWN_OFFSET
    """Finished records from the start offset on; -1 until a member has finished one, or the offset was set."""
    snapshot_epoch: int = 0
    created_ms: int = 0
    batches: tuple[RecordStateBatch, ...] = ()


@dataclass(frozen=True, slots=True)
class StateUpdate:
    """Changes that the leader of a partition writes."""

    leader_epoch: int
    start_offset: int
    finished_records: int = UNKNOWN_OFFSET
    snapshot_epoch: int = 0
    batches: tuple[RecordStateBatch, ...] = ()


@dataclass(frozen=True, slots=True)
class StateRecord:
    """One record of `__share_group_state`."""

    key: SharePartitionKey
    value: PartitionState | StateUpdate | None
    """A whole state, changes to it, or None for a deletion."""


class ShareStates:
    """The share partitions of one `__share_group_state` partition. Decisions are records; `apply` carries them out."""

    def __init__(self) -> None:
        self._states: dict[SharePartitionKey, PartitionState] = {}

    def __iter__(self) -> Iterator[SharePartitionKey]:
        return iter(tuple(self._states))

    def get(self, key: SharePartitionKey) -> PartitionState | None:
        return self._states.get(key)

    def apply(self, record: StateRecord) -> None:
        key, value = record.key, record.value
        if value is None:
            self._states.pop(key, None)
        elif isinstance(value, PartitionState):
            self._states[key] = value
        elif key in self._states:
            self._states[key] = _updated(self._states[key], value)

    # Decisions

    def initialize(
        self, key: SharePartitionKey, state_epoch: int, start_offset: int, now_ms: int
    ) -> StateRecord | None:
        """Returns the record that initializes a state, or None if it already matches. Raises `ApiError`."""
        state, finished = self._states.get(key), UNKNOWN_OFFSET if start_offset == UNKNOWN_OFFSET else 0
        if state is None:
            new = PartitionState(state_epoch, start_offset, finished_records=finished, created_ms=now_ms)
            return StateRecord(key, new)
        self._reject_old_state(key, state, state_epoch)
        if (state.state_epoch, state.start_offset) == (state_epoch, start_offset):
            return None
        fresh = PartitionState(state_epoch, start_offset, state.leader_epoch, finished, created_ms=now_ms)
        return StateRecord(key, replace(fresh, snapshot_epoch=state.snapshot_epoch + 1))

    def read(self, key: SharePartitionKey, leader_epoch: int) -> StateRecord | None:
        """Fences earlier leaders. Returns None if the leader is known already. Raises `ApiError`."""
        state = self._known(key, leader_epoch)
        if state.leader_epoch == leader_epoch:
            return None
        update = StateUpdate(leader_epoch, state.start_offset, state.finished_records, state.snapshot_epoch)
        return StateRecord(key, update)

    def write(self, key: SharePartitionKey, state_epoch: int, update: StateUpdate) -> StateRecord:
        """Validates the epochs of an update, and returns its record. Raises `ApiError`."""
        state = self._known(key, update.leader_epoch)
        self._reject_old_state(key, state, state_epoch)
        return StateRecord(key, replace(update, snapshot_epoch=state.snapshot_epoch))

    def deletions(self, topic_ids: Set[UUID]) -> list[StateRecord]:
        return [StateRecord(key, None) for key in self._states if key.topic_id in topic_ids]

    def _known(self, key: SharePartitionKey, leader_epoch: int) -> PartitionState:
        state = self._states.get(key)
        if state is None:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"share partition {key} has no state: initialize it first")
        if leader_epoch < state.leader_epoch:
            raise ApiError(
                ErrorCode.FENCED_LEADER_EPOCH,
                f"share partition {key} is at leader epoch {state.leader_epoch}, but the request has the older epoch "
                f"{leader_epoch}",
            )
        return state

    @staticmethod
    def _reject_old_state(key: SharePartitionKey, state: PartitionState, state_epoch: int) -> None:
        if state_epoch < state.state_epoch:
            raise ApiError(
                ErrorCode.FENCED_STATE_EPOCH,
                f"share partition {key} is at state epoch {state.state_epoch}, not {state_epoch}: read its state again",
            )


def _updated(state: PartitionState, update: StateUpdate) -> PartitionState:
    start, finished = max(state.start_offset, update.start_offset), update.finished_records
    if update.start_offset < state.start_offset:
        finished = state.finished_records
    elif update.start_offset == state.start_offset:
        finished = max(state.finished_records, update.finished_records)
    updated = replace(
        state,
        leader_epoch=max(state.leader_epoch, update.leader_epoch),
        start_offset=start,
        finished_records=finished,
        batches=change_batches(state.batches, update.batches, start),
    )
    return updated if state.finished_records == UNKNOWN_OFFSET else counted(updated)


def counted(state: PartitionState) -> PartitionState:
    """Counts the finished records of a state that an earlier version has written without their number.

    It stays unknown while the leader has only chosen where to begin, which is an update of an unknown start offset."""
    if state.finished_records != UNKNOWN_OFFSET or state.start_offset == UNKNOWN_OFFSET:
        return state
    finished = sum(batch.end - max(batch.first, state.start_offset) for batch in state.batches if batch.state.is_final)
    return replace(state, finished_records=finished)


def change_batches(
    known: Iterable[RecordStateBatch], changes: Iterable[RecordStateBatch], start_offset: int
) -> tuple[RecordStateBatch, ...]:
    """Merges changes into batches that are merged already.

    Looks only at those that a change touches: members may acknowledge each of 2,000 records by itself.
    """
    found = list(known)
    del found[: bisect_right(found, start_offset, key=_end_of)]
    if found and found[0].first < start_offset:
        found[0] = found[0]._replace(first=start_offset)
    for change in changes:
        first, end, state, deliveries = change
        place = bisect_left(found, (first,))
        before = found[place - 1] if place else _NONE
        after = found[place] if place < len(found) else _NONE
        if first < start_offset or before.end > first or 0 <= after.first < end:
            low, high = bisect_left(found, first, key=_end_of), bisect_left(found, (end + 1,))
            found[low:high] = merge_batches((*found[low:high], change), start_offset)
            continue
        joins = before.end == first and before.state is state and before.deliveries == deliveries
        if after.first == end and after.state is state and after.deliveries == deliveries:
            found[place] = RecordStateBatch(before.first if joins else first, after.end, state, deliveries)
            if joins:
                del found[place - 1]
        elif joins:
            found[place - 1] = RecordStateBatch(before.first, end, state, deliveries)
        else:
            found.insert(place, change)
    return tuple(found)


def merge_batches(batches: Iterable[RecordStateBatch], start_offset: int) -> tuple[RecordStateBatch, ...]:
    """Returns batches that do not overlap, in order, from the start offset on.

    The state with more deliveries wins, and of two such states the later one. So a write that arrives twice or late
    changes nothing.
    """
    wanted = [batch for batch in batches if batch.end > start_offset]
    if not wanted:
        return ()
    merged: OffsetRanges[tuple[int, int] | None] = OffsetRanges(max(start_offset, min(each.first for each in wanted)))
    for batch in wanted:
        first, rank = max(batch.first, merged.start), (batch.deliveries, int(batch.state))
        if first > merged.end:
            merged.put(merged.end, first, None)
        known_until = merged.end
        for each in list(merged.between(first, batch.end)):
            if each.value is None or each.value < rank:
                merged.put(each.first, each.end, rank)
        if batch.end > known_until:
            merged.put(max(first, known_until), batch.end, rank)
    return tuple(
        RecordStateBatch(first, end, RecordState(rank[1]), rank[0]) for first, end, rank in merged if rank is not None
    )


class BatchStruct(Protocol):
    """A batch in a message; also a `RecordStateBatch`, which travels within this node as it is."""

    @property
    def first_offset(self) -> int: ...

    @property
    def last_offset(self) -> int: ...

    @property
    def delivery_state(self) -> int: ...

    @property
    def delivery_count(self) -> int: ...


def structs_of(batches: Iterable[RecordStateBatch]) -> list[Any]:
    """Returns batches for a message without copying them."""
    return list(batches)


def batches_of(structs: Iterable[BatchStruct]) -> tuple[RecordStateBatch, ...]:
    """Converts state batches from their wire format. Raises `ValueError` for an unknown delivery state."""
    return tuple(
        struct
        if isinstance(struct, RecordStateBatch)
        else RecordStateBatch(
            struct.first_offset, struct.last_offset + 1, RecordState(struct.delivery_state), struct.delivery_count
        )
        for struct in structs
    )
