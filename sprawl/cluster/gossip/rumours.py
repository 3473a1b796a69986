"""The queues of rumors and load digests that this broker gossips.

`take` fills a packet with the items that were sent least often, newest first. Each item is retransmitted a limited
number of times, which grows logarithmically with the cluster size. A newer item about the same member replaces it
(SWIM, section 4.1).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import ceil, log10
from typing import Final, Generic, TypeVar

from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember
from sprawl.cluster.gossip.packets import MemberDigest, digest_bytes

T = TypeVar("T")

_MAX_TIMES: Final = 64
_MISFITS: Final = 3
"""Number of items that do not fit before the packet counts as full."""
_MULTIPLIER: Final = 1


def retransmit_limit(multiplier: int, nodes: int) -> int:
    """Returns how often each member sends an item.

    If all members send it k times to random peers, a member misses it with probability exp(-k).
    """
    return min(_MAX_TIMES, ceil(multiplier * (1 + log10(nodes))))


class GossipQueue(Generic[T]):
    """Holds one item per member, bucketed by the number of times it was sent."""

    __slots__ = ("_row_of", "_rows", "_size_of")

    def __init__(self, size_of: Callable[[T], int]) -> None:
        self._size_of = size_of
        self._rows: list[dict[int, T]] = [{}]
        self._row_of: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._row_of)

    def put(self, node_id: int, item: T) -> None:
        self.drop(node_id)
        self._rows[0][node_id] = item
        self._row_of[node_id] = 0

    def drop(self, node_id: int) -> None:
        row = self._row_of.pop(node_id, None)
        if row is not None:
            del self._rows[row][node_id]

    def take(self, room: int, limit: int, to: int) -> list[T]:
        """Takes items totaling at most `room` bytes, and removes an item once it has been taken `limit` times.

        It skips items about the receiver `to`, which would waste much of the traffic in a small cluster.
        """
        taken: list[tuple[int, int, T]] = []
        misfits = 0
        for number, row in enumerate(self._rows):
            for node_id in reversed(row):
                if node_id == to:
                    continue
                size = self._size_of(row[node_id])
                if size <= room:
                    room -= size
                    taken.append((number, node_id, row[node_id]))
                elif (misfits := misfits + 1) > _MISFITS:
                    break
            if misfits > _MISFITS:
                break
        for number, node_id, item in taken:
            del self._rows[number][node_id]
            if number + 1 >= limit:
                del self._row_of[node_id]
                continue
            if number + 1 == len(self._rows):
                self._rows.append({})
            self._rows[number + 1][node_id] = item
            self._row_of[node_id] = number + 1
        return [item for _, _, item in taken]


class LatestDigests:
    """Each member's latest load digest, and the queue of digests to gossip.

    Digests are opaque bytes here, and fill the space that rumors leave in a packet. Losing one is harmless, because a
    new version follows soon and push-pull exchanges all of them.
    """

    def __init__(self, settings: SwimSettings) -> None:
        self._settings = settings
        self._latest: dict[int, MemberDigest] = {}
        self._prompt: dict[int, tuple[MemberDigest, float]] = {}
        """The latest digest of each node that came without delay, and the time at which it came."""
        self._outbox: GossipQueue[MemberDigest] = GossipQueue(digest_bytes)
        self._sent_at = float("-inf")

    def set_mine(
        self, me: GossipMember, content: bytes, now: float, nodes: int, *, urgent: bool
    ) -> MemberDigest | None:
        """Returns the new digest if it should be sent, or None if the last one was sent too recently."""
        old = self._latest.get(me.node_id)
        version = old.version + 1 if old is not None and old.life == me.life else 1
        mine = MemberDigest(me.node_id, me.life, version, content)
        self._latest[me.node_id] = mine
        if now - self._sent_at < self._settings.digest_pause(nodes) / (10 if urgent else 1):
            return None
        self._sent_at = now
        self._outbox.put(me.node_id, mine)
        return mine

    def merge(self, notes: Iterable[MemberDigest], now: float, snapshot_of: int | None = None) -> None:
        """Merges digests.

        `snapshot_of` is the push-pull peer, whose copies of others may be minutes old without UDP.
        """
        for note in notes:
            held = self._latest.get(note.node_id)
            if held is None and len(self._latest) >= self._settings.max_members:
                continue
            if held is None or (note.life, note.version) > (held.life, held.version):
                self._latest[note.node_id] = note
                if snapshot_of in (None, note.node_id) or note.node_id not in self._prompt:
                    self._prompt[note.node_id] = note, now
                self._outbox.drop(note.node_id)
                if snapshot_of is None:
                    self._outbox.put(note.node_id, note)

    def take(self, room: int, nodes: int, to: int) -> tuple[MemberDigest, ...]:
        return tuple(self._outbox.take(room, retransmit_limit(_MULTIPLIER, nodes), to))

    def forget(self, node_id: int) -> None:
        self._latest.pop(node_id, None)
        self._prompt.pop(node_id, None)
        self._outbox.drop(node_id)

    def but(self, me: int) -> list[tuple[MemberDigest, float]]:
        """Returns each other member's latest promptly delivered digest, with its arrival time.

        This broker is excluded, because peers may have sent a digest from its previous run.
        """
        return [heard for node_id, heard in self._prompt.items() if node_id != me]

    def all(self) -> tuple[MemberDigest, ...]:
        return tuple(self._latest.values())
