"""The states of a record in a share group, the ways to acknowledge it, and the settings that apply to both."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from itertools import groupby
from typing import Final, NamedTuple, Protocol

from sprawl_protocol.errors import ApiError, ErrorCode


class RecordState(IntEnum):
    """A record's delivery state, with the numeric values of Kafka's log and inter-broker requests."""

    AVAILABLE = 0
    ACQUIRED = 1
    """A member holds the record until its acquisition lock expires."""
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    """The record is on its way to the dead-letter queue (KIP-1191)."""
    ARCHIVED = 4
    """The record is not delivered any more: rejected, delivered too often, or gone from the log."""

    @property
    def is_final(self) -> bool:
        return self is RecordState.ACKNOWLEDGED or self is RecordState.ARCHIVED


class AcknowledgeType(IntEnum):
    GAP = 0
    """The log has no record at this offset."""
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    """The member keeps the record, and its lock is extended (KIP-1222)."""


class DeadLetterReason(StrEnum):
    """The reason texts that dead letters contain."""

    DELIVERED_TOO_OFTEN = "Delivery count limit reached."
    REJECTED = "Rejected by the consumer."


class RecordStateBatch(NamedTuple):
    """Consecutive records in one state, as the share coordinator stores them."""

    first: int
    end: int
    """The offset after the last one."""
    state: RecordState
    deliveries: int
    hold: bytes = b""
    """The lock or backoff of a queue's records, as `stored_holds.py` encodes it."""

    # Aliases for the fields of messages and stored records, so that they can use these objects without copying.
    @property
    def first_offset(self) -> int:
        return self.first

    @property
    def last_offset(self) -> int:
        return self.end - 1

    @property
    def delivery_state(self) -> int:
        return self.state

    @property
    def delivery_count(self) -> int:
        return self.deliveries


class KeyOrderMode(StrEnum):
    """The values of `share.key.order.mode`."""

    OFF = "off"
    STRICT = "strict"
    """Only one record of a key is acquired at a time."""
    BATCH = "batch"
    """One member may hold several records of a key at once."""


@dataclass(frozen=True, slots=True)
class ReleaseBackoff:
    """The delay before a released record is redelivered (KIP-1395)."""

    ms: int
    max_ms: int
    grows: bool
    """True if the delay doubles with each delivery."""


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """The settings of a group with key ordering or release backoff."""

    order: KeyOrderMode
    read_committed: bool
    backoff: ReleaseBackoff | None = None


@dataclass(frozen=True, slots=True)
class DeliverySettings:
    """The group settings that control deliveries (`share.*`)."""

    lock_ms: int = 30_000
    """The acquisition lock's duration, after which an unacknowledged record is redelivered."""
    delivery_limit: int = 5
    """A record with this delivery count is archived instead of released."""
    max_locks: int = 2_000
    """The limit on in-flight records, from the start offset to the last delivered record."""
    may_renew: bool = True
    has_dead_letter_queue: bool = False
    queue: QueueSettings | None = None
    """None for a group whose records never wait for each other."""


class DeadLetters(NamedTuple):
    """Records for the dead-letter queue."""

    first: int
    end: int
    """The offset after the last one."""
    deliveries: int
    reason: DeadLetterReason


@dataclass(eq=False, slots=True)
class StateWrite:
    """New states for the share coordinator to store."""

    batches: list[RecordStateBatch] = field(default_factory=list)
    dead_letters: list[DeadLetters] = field(default_factory=list)
    released: int = 0
    given_up: int = 0
    """The number of released records that have reached the delivery limit."""


@dataclass(eq=False, slots=True)
class Delivery:
    """The records that a member acquired with one response."""

    member_id: str
    size: int = 0
    began_ms: float = 0.0
    taken_back: list[int] = field(default_factory=list)
    """Records that were revoked from the member, because an earlier one of their key was released."""


class HoldKind(IntEnum):
    """The reason why a queue withholds a record. The values are stored."""

    LOCK = 0
    BACKOFF = 1
    """The group's current backoff settings determine the duration."""
    DELAY = 2
    """A fixed duration, which is 0 for a record that is available immediately."""


class Hold(NamedTuple):
    """A lock or backoff, which a queue stores for its next leader."""

    kind: HoldKind
    since_ms: float
    duration_ms: int = 0
    member_id: str = ""
    """The member that has the lock, or that lost it and may still acknowledge the record."""


class HeldRange(NamedTuple):
    first: int
    end: int
    deliveries: int
    hold: Hold


class RetryChoice(NamedTuple):
    """A member's choices for a record that it releases."""

    delay_ms: int
    counts: bool
    """False if the delivery does not count toward the delivery limit."""


class RecordStatus(NamedTuple):
    state: RecordState
    deliveries: int = 0
    last: Delivery | None = None
    """The record's most recent delivery."""
    locked_until_ms: float = 0.0
    write: StateWrite | None = None
    """The pending write of the record's next state."""
    hold: Hold | None = None
    """The backoff of an available record in a queue."""

    @property
    def is_held(self) -> bool:
        """True while a member holds the record and has not acknowledged it."""
        return self.state is RecordState.ACQUIRED and self.write is None


NEW = RecordStatus(RecordState.AVAILABLE)
"""A record that was never delivered."""
GONE = RecordStatus(RecordState.ARCHIVED)
"""A record that the log does not have, or that members must not see."""
FINISHED = {state: RecordStatus(state) for state in RecordState if state.is_final}
"""Finished records have one status, so that adjacent records become one range."""


class AcknowledgedBatch(Protocol):
    """An acknowledgement batch of ShareFetch or ShareAcknowledge."""

    first_offset: int
    last_offset: int
    acknowledge_types: list[int]


class Acknowledgement(NamedTuple):
    first: int
    end: int
    """The offset after the last one."""
    type: AcknowledgeType


_TYPES: Final = tuple(AcknowledgeType)


def read_acknowledgements(batches: Iterable[AcknowledgedBatch], *, may_renew: bool) -> list[Acknowledgement]:
    """Returns the acknowledgements in a request. A batch has one type for all offsets, or one for each.

    Raises `ApiError` INVALID_REQUEST. `may_renew` is True if the request has the flag for renewals.
    """
    acknowledgements: list[Acknowledgement] = []
    min_offset = 0
    max_type = int(AcknowledgeType.RENEW if may_renew else AcknowledgeType.REJECT)
    for batch in batches:
        first, last, types = batch.first_offset, batch.last_offset, batch.acknowledge_types
        if min_offset <= first <= last and len(types) == 1 and 0 <= types[0] <= max_type:
            acknowledgements.append(Acknowledgement(first, last + 1, _TYPES[types[0]]))
        else:
            _check_batch(first, last, types, min_offset, max_type)
            acknowledgements.extend(_runs(first, types))
        min_offset = last + 1
    return acknowledgements


def _check_batch(first: int, last: int, types: Sequence[int], min_offset: int, max_type: int) -> None:
    """Validates the offsets and types of an acknowledgement batch. Raises `ApiError`."""
    for is_invalid, problem in (
        (first > last, "the first offset is above the last one"),
        (first < min_offset, "batches overlap, are not in order, or begin below offset 0"),
        (
            len(types) not in (1, last - first + 1),
            f"{len(types)} acknowledge types: send either one type for all offsets, or one for each offset",
        ),
        (not all(0 <= kind <= max_type for kind in types), f"types must be between 0 and {max_type}"),
    ):
        if is_invalid:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"acknowledgement of offsets {first} to {last}: {problem}")


def _runs(first: int, types: Sequence[int]) -> Iterator[Acknowledgement]:
    for kind, run in groupby(types):
        end = first + len(list(run))
        yield Acknowledgement(first, end, _TYPES[kind])
        first = end
