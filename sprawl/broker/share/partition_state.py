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
"""The start offset of a share partition until its leader has applied `share.auto.offset.reset`."""
_end_of: Final = attrgetter("end")
_NO_BATCH: Final = RecordStateBatch(-1, -1, RecordState.AVAILABLE, 0)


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
    """The share partitions of one `__share_group_state` partition. Each decision is a record for `apply`."""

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
        self._check_state_epoch(key, state, state_epoch)
        if (state.state_epoch, state.start_offset) == (state_epoch, start_offset):
            return None
        fresh = PartitionState(state_epoch, start_offset, state.leader_epoch, finished, created_ms=now_ms)
        return StateRecord(key, replace(fresh, snapshot_epoch=state.snapshot_epoch + 1))

    def read(self, key: SharePartitionKey, leader_epoch: int) -> StateRecord | None:
        """Returns the record that fences earlier leaders, or None if this leader is already known.

        Raises `ApiError`.
        """
        state = self._state_for_leader(key, leader_epoch)
        if state.leader_epoch == leader_epoch:
            return None
        update = StateUpdate(leader_epoch, state.start_offset, state.finished_records, state.snapshot_epoch)
        return StateRecord(key, update)

    def write(self, key: SharePartitionKey, state_epoch: int, update: StateUpdate) -> StateRecord:
        """Validates the epochs of an update, and returns its record. Raises `ApiError`."""
        state = self._state_for_leader(key, update.leader_epoch)
        self._check_state_epoch(key, state, state_epoch)
        return StateRecord(key, replace(update, snapshot_epoch=state.snapshot_epoch))

    def deletions(self, topic_ids: Set[UUID]) -> list[StateRecord]:
        return [StateRecord(key, None) for key in self._states if key.topic_id in topic_ids]

    def _state_for_leader(self, key: SharePartitionKey, leader_epoch: int) -> PartitionState:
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
    def _check_state_epoch(key: SharePartitionKey, state: PartitionState, state_epoch: int) -> None:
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
    """Adds the number of finished records to a state that an earlier release wrote without it.

    It stays unknown while the leader has only chosen where to begin, which is an update of an unknown start offset.
    """
    if state.finished_records != UNKNOWN_OFFSET or state.start_offset == UNKNOWN_OFFSET:
        return state
    finished = sum(batch.end - max(batch.first, state.start_offset) for batch in state.batches if batch.state.is_final)
    return replace(state, finished_records=finished)


def change_batches(
    known: Iterable[RecordStateBatch], changes: Iterable[RecordStateBatch], start_offset: int
) -> tuple[RecordStateBatch, ...]:
    """Applies changes to batches that are sorted and do not overlap.

    It visits only the batches that a change touches, because members may acknowledge 2,000 records one by one.
    """
    merged = list(known)
    del merged[: bisect_right(merged, start_offset, key=_end_of)]
    if merged and merged[0].first < start_offset:
        merged[0] = merged[0]._replace(first=start_offset)
    for change in changes:
        first, end, state, deliveries = change
        index = bisect_left(merged, (first,))
        before = merged[index - 1] if index else _NO_BATCH
        after = merged[index] if index < len(merged) else _NO_BATCH
        if first < start_offset or before.end > first or 0 <= after.first < end:
            low, high = bisect_left(merged, first, key=_end_of), bisect_left(merged, (end + 1,))
            merged[low:high] = merge_batches((*merged[low:high], change), start_offset)
            continue
        joins = before.end == first and before.state is state and before.deliveries == deliveries
        if after.first == end and after.state is state and after.deliveries == deliveries:
            merged[index] = RecordStateBatch(before.first if joins else first, after.end, state, deliveries)
            if joins:
                del merged[index - 1]
        elif joins:
            merged[index - 1] = RecordStateBatch(before.first, end, state, deliveries)
        else:
            merged.insert(index, change)
    return tuple(merged)


def merge_batches(batches: Iterable[RecordStateBatch], start_offset: int) -> tuple[RecordStateBatch, ...]:
    """Returns batches that do not overlap, in order, from the start offset on.

    The state with more deliveries wins, and of two such states the later one. So a write that arrives twice or late
    changes nothing.
    """
    wanted = [batch for batch in batches if batch.end > start_offset]
    if not wanted:
        return ()
    merged: OffsetRanges[tuple[int, int] | None] = OffsetRanges(max(start_offset, min(entry.first for entry in wanted)))
    for batch in wanted:
        first, rank = max(batch.first, merged.start), (batch.deliveries, int(batch.state))
        if first > merged.end:
            merged.put(merged.end, first, None)
        known_until = merged.end
        for entry in list(merged.between(first, batch.end)):
            if entry.value is None or entry.value < rank:
                merged.put(entry.first, entry.end, rank)
        if batch.end > known_until:
            merged.put(max(first, known_until), batch.end, rank)
    return tuple(
        RecordStateBatch(first, end, RecordState(rank[1]), rank[0]) for first, end, rank in merged if rank is not None
    )


class BatchStruct(Protocol):
    """A batch in a message; also a `RecordStateBatch`, which is passed unconverted within a broker."""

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
