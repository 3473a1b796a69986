"""The stored state of share partitions, and the rules for changing it (`ShareStates`). It does no I/O.

A partition's leader reads the state of each of its share groups, and writes the changes. Two epochs fence stale
writers: the leader epoch, and the state epoch, which increases when an administrator resets the offsets.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from sprawl.broker.share.offset_ranges import OffsetRanges
from sprawl.broker.share.record_states import RecordState, RecordStateBatch
from sprawl.broker.share.stored_holds import TIME_BYTES
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import text_of
from sprawl_protocol.primitives import Buffer

UNKNOWN_OFFSET: Final = -1
"""The start offset of a share partition until its leader has applied `share.auto.offset.reset`."""
PAGE_BATCHES: Final = 2_000
"""Batches in one record or message. A larger state is divided, so that no part takes long to encode."""
_end_of: Final = attrgetter("end")
_NO_BATCH: Final = RecordStateBatch(-1, -1, RecordState.AVAILABLE, 0)
_Rank = tuple[int, RecordState, bytes]
"""The delivery count, state and hold of a batch."""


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
    is_partial: bool = False
    """True for a state in a snapshot whose other batches follow as updates."""


class ShareStates:
    """The share partitions of one `__share_group_state` partition. Each decision is a record for `apply`."""

    def __init__(self) -> None:
        self._states: dict[SharePartitionKey, PartitionState] = {}
        """The states without their batches."""
        self._batches: dict[SharePartitionKey, list[RecordStateBatch]] = {}
        """Changed in place, because copying the batches of a large queue for each write would take milliseconds."""

    def __iter__(self) -> Iterator[SharePartitionKey]:
        return iter(tuple(self._states))

    def get(self, key: SharePartitionKey) -> PartitionState | None:
        state = self._states.get(key)
        return state and replace(state, batches=tuple(self._batches[key]))

    def summary(self, key: SharePartitionKey) -> PartitionState | None:
        """Returns a state without its batches."""
        return self._states.get(key)

    def page(self, key: SharePartitionKey, offset: int) -> PartitionState | None:
        """Returns a state with its first batches that end after `offset`. More may follow `PAGE_BATCHES` of them."""
        state = self._states.get(key)
        if state is None:
            return None
        index = bisect_right(self._batches[key], offset, key=_end_of)
        return replace(state, batches=tuple(self._batches[key][index : index + PAGE_BATCHES]))

    def snapshot(self, key: SharePartitionKey) -> Iterator[StateRecord]:
        """Yields the records that restore a state. The state may change or be deleted between two of them."""
        state = self.page(key, UNKNOWN_OFFSET)
        if state is None:
            return
        yield StateRecord(key, state, is_partial=len(state.batches) == PAGE_BATCHES)
        while len(state.batches) == PAGE_BATCHES and (state := self.page(key, state.batches[-1].end - 1)):
            start, finished = state.start_offset, state.finished_records
            yield StateRecord(
                key, StateUpdate(state.leader_epoch, start, finished, state.snapshot_epoch, state.batches)
            )

    def apply(self, record: StateRecord) -> None:
        key, value = record.key, record.value
        if value is None:
            self._states.pop(key, None)
            self._batches.pop(key, None)
        elif isinstance(value, StateUpdate):
            if key in self._states:
                self._states[key] = _updated(self._states[key], self._batches[key], value)
        elif not record.is_partial or key not in self._states:  # the rest is missing if the snapshot was interrupted
            self._states[key] = replace(value, batches=())
            self._batches[key] = list(value.batches)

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


def _updated(state: PartitionState, batches: list[RecordStateBatch], update: StateUpdate) -> PartitionState:
    """Applies an update to `batches`, and returns the rest of the new state."""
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
    )
    apply_changes(batches, update.batches, start)
    return updated if state.finished_records == UNKNOWN_OFFSET else counted(updated, batches)


def counted(state: PartitionState, batches: Sequence[RecordStateBatch]) -> PartitionState:
    """Adds the number of finished records to a state that an earlier release wrote without it.

    It stays unknown while the leader has only chosen where to begin, which is an update of an unknown start offset.
    """
    if state.finished_records != UNKNOWN_OFFSET or state.start_offset == UNKNOWN_OFFSET:
        return state
    finished = sum(batch.end - max(batch.first, state.start_offset) for batch in batches if batch.state.is_final)
    return replace(state, finished_records=finished)


def apply_changes(merged: list[RecordStateBatch], changes: Iterable[RecordStateBatch], start_offset: int) -> None:
    """Applies changes to batches that are sorted and do not overlap.

    It visits only the batches that a change touches, because members may acknowledge 2,000 records one by one.
    """
    del merged[: bisect_right(merged, start_offset, key=_end_of)]
    if merged and merged[0].first < start_offset:
        merged[0] = merged[0]._replace(first=start_offset)
    for change in changes:
        first, end, state, deliveries, hold = change
        index = bisect_left(merged, (first,))
        before = merged[index - 1] if index else _NO_BATCH
        after = merged[index] if index < len(merged) else _NO_BATCH
        if first < start_offset or before.end > first or 0 <= after.first < end:
            low, high = bisect_left(merged, first, key=_end_of), bisect_left(merged, (end + 1,))
            merged[low:high] = merge_batches((*merged[low:high], change), start_offset)
            continue
        joins = before.end == first and before[2:] == change[2:]
        if after.first == end and after[2:] == change[2:]:
            merged[index] = RecordStateBatch(before.first if joins else first, after.end, state, deliveries, hold)
            if joins:
                del merged[index - 1]
        elif joins:
            merged[index - 1] = RecordStateBatch(before.first, end, state, deliveries, hold)
        else:
            merged.insert(index, change)


def merge_batches(batches: Iterable[RecordStateBatch], start_offset: int) -> tuple[RecordStateBatch, ...]:
    """Returns batches that do not overlap, in order, from the start offset on.

    The state with more deliveries wins, and of two such states the later one. Of two holds, the one that was written
    later wins. So a write that arrives twice or late changes nothing.
    """
    wanted = [batch for batch in batches if batch.end > start_offset]
    if not wanted:
        return ()
    merged: OffsetRanges[_Rank | None] = OffsetRanges(max(start_offset, min(entry.first for entry in wanted)))
    for batch in wanted:
        first, rank = max(batch.first, merged.start), (batch.deliveries, batch.state, batch.hold)
        if first > merged.end:
            merged.put(merged.end, first, None)
        known_until = merged.end
        for entry in list(merged.between(first, batch.end)):
            if entry.value is None or _replaces(rank, entry.value):
                merged.put(entry.first, entry.end, rank)
        if batch.end > known_until:
            merged.put(max(first, known_until), batch.end, rank)
    return tuple(
        RecordStateBatch(first, end, rank[1], rank[0], rank[2]) for first, end, rank in merged if rank is not None
    )


def _replaces(new: _Rank, old: _Rank) -> bool:
    return new[2][:TIME_BYTES] >= old[2][:TIME_BYTES] if new[2] and old[2] else new > old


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

    @property
    def hold(self) -> Buffer: ...


def structs_of(batches: Iterable[RecordStateBatch]) -> list[Any]:
    """Returns batches for a message without copying them."""
    return list(batches)


def batches_of(structs: Iterable[BatchStruct]) -> tuple[RecordStateBatch, ...]:
    """Converts state batches from their wire format. Raises `ValueError` for an unknown delivery state."""
    return tuple(
        struct
        if isinstance(struct, RecordStateBatch)
        else RecordStateBatch(
            struct.first_offset,
            struct.last_offset + 1,
            RecordState(struct.delivery_state),
            struct.delivery_count,
            bytes(struct.hold),
        )
        for struct in structs
    )
