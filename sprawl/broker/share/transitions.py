"""The states of a record in a share group, and the events that change them (KIP-932, KIP-1191, KIP-1222).

`SharePartition` keeps these states for ranges of offsets, and `QueuedSharePartition` for single records. Both use
this module's transition table and its rules for acknowledgements.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Final, Protocol

from sprawl.broker.share.record_states import (
    Acknowledgement,
    AcknowledgeType,
    DeadLetterReason,
    DeadLetters,
    Delivery,
    DeliverySettings,
    RecordState,
    RecordStateBatch,
    StateWrite,
)
from sprawl_protocol.errors import ApiError, ErrorCode


class RecordEvent(Enum):
    ACQUIRE = auto()
    ACCEPT = auto()
    REJECT = auto()
    RELEASE = auto()
    """The member releases the record, leaves, or lets the lock expire."""
    LAST_RELEASE = auto()
    """A release after `share.delivery.count.limit` deliveries."""
    GAP = auto()
    """The log has no record for members at this offset."""
    DEAD_LETTER_DONE = auto()
    """The dead-letter queue has the record or has permanently rejected it, or the group has no such queue."""
    NEW_LEADER = auto()
    """Applies only to a group without a queue, because a queue stores its locks."""


TRANSITIONS: Final[Mapping[tuple[RecordState, RecordEvent], RecordState]] = {
    (RecordState.AVAILABLE, RecordEvent.ACQUIRE): RecordState.ACQUIRED,
    (RecordState.AVAILABLE, RecordEvent.GAP): RecordState.ARCHIVED,
    (RecordState.ACQUIRED, RecordEvent.ACCEPT): RecordState.ACKNOWLEDGED,
    (RecordState.ACQUIRED, RecordEvent.REJECT): RecordState.ARCHIVING,
    (RecordState.ACQUIRED, RecordEvent.RELEASE): RecordState.AVAILABLE,
    (RecordState.ACQUIRED, RecordEvent.LAST_RELEASE): RecordState.ARCHIVING,
    (RecordState.ACQUIRED, RecordEvent.GAP): RecordState.ARCHIVED,
    (RecordState.ACQUIRED, RecordEvent.NEW_LEADER): RecordState.AVAILABLE,
    (RecordState.ARCHIVING, RecordEvent.DEAD_LETTER_DONE): RecordState.ARCHIVED,
}
"""All other events leave a state as it is. A renewal changes only the lock."""

_EVENTS: Final = {
    AcknowledgeType.GAP: RecordEvent.GAP,
    AcknowledgeType.ACCEPT: RecordEvent.ACCEPT,
    AcknowledgeType.RELEASE: RecordEvent.RELEASE,
    AcknowledgeType.REJECT: RecordEvent.REJECT,
}
_REASONS: Final = {
    RecordEvent.REJECT: DeadLetterReason.REJECTED,
    RecordEvent.LAST_RELEASE: DeadLetterReason.DELIVERED_TOO_OFTEN,
}


def state_after(state: RecordState, event: RecordEvent) -> RecordState:
    return TRANSITIONS.get((state, event), state)


def end_delivery(
    write: StateWrite, first: int, end: int, deliveries: int, kind: AcknowledgeType, settings: DeliverySettings
) -> RecordState:
    """Adds the state that follows an acknowledgement to `write`, with any dead letters. Returns that state."""
    event = _EVENTS[kind]
    if event is RecordEvent.RELEASE:
        write.released += end - first
        if deliveries >= settings.delivery_limit:
            write.given_up += end - first
            event = RecordEvent.LAST_RELEASE
    state = state_after(RecordState.ACQUIRED, event)
    if state is RecordState.ARCHIVING and settings.has_dead_letter_queue:
        write.dead_letters.append(DeadLetters(first, end, deliveries, _REASONS[event]))
    else:
        state = state_after(state, RecordEvent.DEAD_LETTER_DONE)
    write.batches.append(RecordStateBatch(first, end, state, deliveries))
    return state


def archive_dead_letters(write: StateWrite, first: int, end: int, deliveries: int) -> RecordState:
    """Adds the final state of records to `write`, once their dead letters are done. Returns that state."""
    state = state_after(RecordState.ARCHIVING, RecordEvent.DEAD_LETTER_DONE)
    write.batches.append(RecordStateBatch(first, end, state, deliveries))
    return state


def likely_reason(deliveries: int, limit: int) -> DeadLetterReason:
    """Guesses the reason for a dead letter, because the share coordinator does not store it."""
    return _REASONS[RecordEvent.LAST_RELEASE if deliveries >= limit else RecordEvent.REJECT]


# Rules for acknowledgements


class RecordLock(Protocol):
    @property
    def last(self) -> Delivery | None: ...
    @property
    def locked_until_ms(self) -> float: ...
    @property
    def write(self) -> StateWrite | None: ...


def lock_violation(lock: RecordLock, member_id: str, now_ms: float) -> str | None:
    """Returns the reason why a member may not acknowledge an acquired record; None if it may."""
    if lock.last is None or lock.last.member_id != member_id:
        return "is acquired by another member"
    if lock.write is not None:
        return "is already being acknowledged"
    if lock.locked_until_ms <= now_ms:
        return "was acknowledged after its lock expired"
    return None


def check_acknowledgements(
    acknowledgements: Iterable[Acknowledgement], end_offset: int, settings: DeliverySettings
) -> None:
    """Rejects offsets that were never delivered, and renewals that the group disallows. Raises `ApiError`."""
    for first, end, kind in acknowledgements:
        if end > end_offset:
            message = f"offsets {first} to {end - 1} were not delivered: the next offset to deliver is {end_offset}"
            raise ApiError(ErrorCode.INVALID_REQUEST, message)
        if kind is AcknowledgeType.RENEW and not settings.may_renew:
            raise ApiError(ErrorCode.INVALID_RECORD_STATE, "share.renew.acknowledge.enable is false for this group")


def invalid_state_error(offset: int, problem: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_RECORD_STATE, f"the record at offset {offset} {problem}")
