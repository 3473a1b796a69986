"""A cluster member, and the precedence between conflicting reports about it.

Reports are ranked by the member's life, then by its incarnation within that life, then by the severity of the state,
and the highest rank wins. They therefore form a lattice, and all members converge regardless of message order and
duplication. This is SWIM (Das, Gupta and Motivala 2002, section 4.2) extended with *lives*, so that a restarted broker
overrides all earlier reports about it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Final, NamedTuple

NOBODY: Final = -1

RANDOM_BITS: Final = 20
"""The number of random bits in a `life`. The other 43 are its start time in milliseconds, enough until 2248."""
_LIFE_BITS: Final = 63


class State(IntEnum):
    """A member's state, ordered by severity. Of two reports with the same incarnation, the more severe one wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3

    @property
    def present(self) -> bool:
        """True if the member is probed and gossiped to. That includes suspects, which may be alive."""
        return self <= State.SUSPECT


class Peer(NamedTuple):
    """A packet's destination. The packet is encrypted for one life of the member, and no other life can read it."""

    node_id: int
    life: int
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class GossipMember:
    """A member's record about itself. Only the member creates a new one, with a new incarnation."""

    node_id: int
    directory_id: str
    host: str
    gossip_port: int
    peer_host: str
    peer_port: int
    rack: str = ""
    host_label: str = ""
    version: str = ""
    life: int = 0
    """The ID of one run of the broker's process. It increases with each restart."""
    incarnation: int = 0
    """SWIM's incarnation number: how often the member has refuted a rumor during this run."""

    @property
    def peer(self) -> Peer:
        return Peer(self.node_id, self.life, self.host, self.gossip_port)

    def __str__(self) -> str:
        return f"broker {self.node_id}"


@dataclass(frozen=True, slots=True)
class Rumour:
    """A report about a member, as it is gossiped. It includes `member` if the receiver may not know the member."""

    node_id: int
    state: State
    life: int
    incarnation: int
    suspected_by: int = NOBODY
    """The broker that suspects the member. Independent suspicions shorten the timeout (Lifeguard, LHA-Suspicion)."""
    member: GossipMember | None = None

    @property
    def rank(self) -> tuple[int, int, State]:
        return self.life, self.incarnation, self.state


def about(member: GossipMember, state: State, suspected_by: int = NOBODY, *, include_record: bool = False) -> Rumour:
    """Creates a rumor about a member, with the full record if the member is alive or `include_record` is set."""
    record = member if include_record or state is State.ALIVE else None
    return Rumour(member.node_id, state, member.life, member.incarnation, suspected_by, record)


class MemberChange(Enum):
    """A change in a member's state, as observed by this broker."""

    JOINED = "joined"
    """The member is new, or has rejoined after it failed or left."""
    SUSPECTED = "suspected"
    CLEARED = "cleared"
    """No longer suspected."""
    DIED = "died"
    LEFT = "left"
    CHANGED = "changed"
    """Still alive, with a new record about itself: it restarted or moved."""
    FORGOTTEN = "forgotten"
    """Removed from memory, long after it died or left."""
    CONFLICT = "conflict"
    """Another node uses this node's id. `member` is the other node."""


@dataclass(frozen=True, slots=True)
class MemberEvent:
    what: MemberChange
    member: GossipMember


def transition(before: State | None, after: State) -> MemberChange | None:
    """Returns the change to report between two states, or None."""
    return _TRANSITIONS.get((before, after))


_TRANSITIONS: Final[dict[tuple[State | None, State], MemberChange]] = {
    (None, State.ALIVE): MemberChange.JOINED,
    (None, State.SUSPECT): MemberChange.JOINED,
    (State.ALIVE, State.ALIVE): MemberChange.CHANGED,
    (State.ALIVE, State.SUSPECT): MemberChange.SUSPECTED,
    (State.ALIVE, State.DEAD): MemberChange.DIED,
    (State.ALIVE, State.LEFT): MemberChange.LEFT,
    (State.SUSPECT, State.ALIVE): MemberChange.CLEARED,
    (State.SUSPECT, State.DEAD): MemberChange.DIED,
    (State.SUSPECT, State.LEFT): MemberChange.LEFT,
    (State.DEAD, State.ALIVE): MemberChange.JOINED,
    (State.DEAD, State.SUSPECT): MemberChange.JOINED,
    (State.DEAD, State.LEFT): MemberChange.LEFT,
    (State.LEFT, State.ALIVE): MemberChange.JOINED,
    (State.LEFT, State.SUSPECT): MemberChange.JOINED,
}


def life_at(wall_ms: int, entropy: int) -> int:
    """Creates a run ID from the wall clock and `entropy`. It exceeds earlier ones, unless the clock was set back."""
    return ((wall_ms << RANDOM_BITS) | (entropy & ((1 << RANDOM_BITS) - 1))) & ((1 << _LIFE_BITS) - 1)


def life_after(life: int, entropy: int) -> int:
    """Creates a run ID greater than `life`, for a broker whose clock was set back since an earlier run."""
    return life_at((life >> RANDOM_BITS) + 1, entropy)
