"""Requests to a group and their responses, independent of wire versions.

The shell gives each request that may wait a `Ticket`, to which the group responds now or later. Besides Kafka's error
code, a response has a message for the log, because most of Kafka's responses have no field for one.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NewType

from sprawl_protocol.errors import ErrorCode

Ticket = NewType("Ticket", int)
"""One unanswered request. Every ticket is answered exactly once."""

WriteId = NewType("WriteId", int)
"""Identifies a pending log write. The shell reports each result exactly once, through `written`."""

NO_MEMBER = ""
"""Member ID of a client that has none yet."""


@dataclass(frozen=True, slots=True)
class Instant:
    """A point in time, on the monotonic clock for deadlines and on the wall clock for stored timestamps."""

    monotonic_ms: float
    wall_ms: int


@dataclass(frozen=True, slots=True)
class Strategy:
    """One assignment protocol that a member supports (`range`, `cooperative-sticky`, ...), and its metadata for it."""

    name: str
    metadata: bytes


@dataclass(frozen=True, slots=True)
class JoinRequest:
    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocol_type: str
    strategies: tuple[Strategy, ...]
    """In order of preference, each name once."""
    fresh_id: str
    """The ID for a new member. The shell makes it, because a group has no randomness."""
    reason: str = ""
    requires_known_member_id: bool = True
    """JoinGroup v4+ (KIP-394): a dynamic member first gets its ID, then joins again with it."""
    may_skip_assignment: bool = True
    """JoinGroup v9 (KIP-814): a returning static leader may be told to keep the present assignment."""


@dataclass(frozen=True, slots=True)
class JoinedMember:
    member_id: str
    instance_id: str | None
    metadata: bytes


@dataclass(frozen=True, slots=True)
class JoinResult:
    error: ErrorCode = ErrorCode.NONE
    message: str = ""
    member_id: str = NO_MEMBER
    generation: int = -1
    protocol_type: str | None = None
    protocol_name: str | None = None
    leader: str = NO_MEMBER
    skip_assignment: bool = False
    members: tuple[JoinedMember, ...] = ()
    """Filled for the leader only."""


@dataclass(frozen=True, slots=True)
class SyncRequest:
    member_id: str
    instance_id: str | None
    generation: int
    protocol_type: str | None
    protocol_name: str | None
    assignments: tuple[tuple[str, bytes], ...]
    """Member IDs with their assignments; only the leader sends them."""


@dataclass(frozen=True, slots=True)
class SyncResult:
    error: ErrorCode = ErrorCode.NONE
    message: str = ""
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignment: bytes = b""


@dataclass(frozen=True, slots=True)
class LeavingMember:
    """One entry of LeaveGroup: a member by ID, or a static member by instance ID (sent by administrators)."""

    member_id: str
    instance_id: str | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class MemberLeaveResult:
    member_id: str
    instance_id: str | None
    error: ErrorCode = ErrorCode.NONE
    message: str = ""


@dataclass(frozen=True, slots=True)
class LeaveResult:
    error: ErrorCode = ErrorCode.NONE
    message: str = ""
    members: tuple[MemberLeaveResult, ...] = ()


GroupResult = JoinResult | SyncResult | LeaveResult


@dataclass(frozen=True, slots=True)
class StoredMember:
    """A member as stored in the log."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    subscription: bytes
    assignment: bytes


@dataclass(frozen=True, slots=True)
class StoredGroup:
    """A generation as stored in the log. An empty group has no members."""

    protocol_type: str
    generation: int
    protocol_name: str | None
    leader: str | None
    since_ms: int
    """Wall-clock time at which the group entered its state; -1 if unknown (records of old versions)."""
    members: tuple[StoredMember, ...]


@dataclass(frozen=True, slots=True)
class GroupWrite:
    """A record to write. The shell reports the result by `written(id, ...)`."""

    id: WriteId
    group: StoredGroup


@dataclass(frozen=True, slots=True)
class Decisions:
    """The result of an event. The shell writes the records in order, and sends the responses."""

    answers: tuple[tuple[Ticket, GroupResult], ...] = ()
    writes: tuple[GroupWrite, ...] = ()


@dataclass(frozen=True, slots=True)
class GroupLimits:
    """Broker settings that apply to a group (`group.*`)."""

    min_session_timeout_ms: int
    max_session_timeout_ms: int
    initial_rebalance_delay_ms: int
    max_size: int
    new_member_join_timeout_ms: int = 300_000
    """Longest wait of a new member's JoinGroup: the member does not know its ID yet, so it cannot send heartbeats."""
