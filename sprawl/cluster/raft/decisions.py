"""The effects and responses that the Raft state machine (`raft.py`) returns. Effects must be executed in order."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from sprawl.cluster.metadata.voters import QuorumState, ReplicaKey
from sprawl_protocol.errors import ErrorCode


@dataclass(frozen=True, slots=True)
class Persist:
    """Persist the state. Later effects, and the response to the event, must wait until it is durable."""

    state: QuorumState


@dataclass(frozen=True, slots=True)
class AskForVote:
    voter: ReplicaKey
    epoch: int
    """The current epoch in a pre-vote, and otherwise the epoch that the candidate wants to lead."""
    last_epoch: int
    end_offset: int
    pre_vote: bool


@dataclass(frozen=True, slots=True)
class Announce:
    """Send BeginQuorumEpoch to a voter that is not fetching."""

    voter: ReplicaKey
    epoch: int


@dataclass(frozen=True, slots=True)
class Lead:
    """This replica now leads `epoch`, and must append the epoch's first record immediately."""

    epoch: int
    granted_by: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class StopLeading:
    epoch: int
    reason: str


@dataclass(frozen=True, slots=True)
class Follow:
    """Fetch from `leader_id`, which is NOBODY if no leader is known."""

    leader_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class CommittedUpTo:
    """All records below this offset are committed."""

    high_watermark: int


Effect = Persist | AskForVote | Announce | Lead | StopLeading | Follow | CommittedUpTo


@dataclass(frozen=True, slots=True)
class VoteDecision:
    error: ErrorCode
    granted: bool
    epoch: int
    leader_id: int


class FetchOutcome(Enum):
    READ = "read"
    DIVERGED = "diverged"
    SNAPSHOT = "snapshot"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class FetchDecision:
    outcome: FetchOutcome
    error: ErrorCode = ErrorCode.NONE
    diverging_epoch: int = -1
    diverging_end: int = -1
