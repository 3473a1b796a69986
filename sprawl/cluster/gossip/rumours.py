"""The queues of rumors and load digests that this broker gossips.

`take` fills a packet with the items that were sent least often, newest first. Each item is retransmitted a limited
number of times, which grows logarithmically with the cluster size. A newer item about the same member replaces it
(SWIM, section 4.1).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import ceil, log10
from typing import Final

from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember
from sprawl.cluster.gossip.packets import MemberDigest, digest_bytes

_MAX_RETRANSMITS: Final = 64
_MAX_SKIPPED: Final = 3
"""Number of oversized items to skip before a packet counts as full."""
_DIGEST_RETRANSMIT_MULTIPLIER: Final = 1


def retransmit_limit(multiplier: int, nodes: int) -> int:
    """Returns how often each member sends an item.

    If all members send it k times to random peers, a member misses it with probability exp(-k).
    """
    return min(_MAX_RETRANSMITS, ceil(multiplier * (1 + log10(nodes))))


class GossipQueue[T]:
    """Holds one item per member, bucketed by the number of times it was sent."""

    __slots__ = ("_bucket_of", "_buckets", "_size_of")

    def __init__(self, size_of: Callable[[T], int]) -> None:
        self._size_of = size_of
        self._buckets: list[dict[int, T]] = [{}]
        self._bucket_of: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._bucket_of)

    def put(self, node_id: int, item: T) -> None:
        self.drop(node_id)
        self._buckets[0][node_id] = item
        self._bucket_of[node_id] = 0

    def drop(self, node_id: int) -> None:
        bucket = self._bucket_of.pop(node_id, None)
        if bucket is not None:
            del self._buckets[bucket][node_id]

    def take(self, free_bytes: int, limit: int, to: int) -> list[T]:
        """Takes items totaling at most `free_bytes` bytes, and removes an item once it has been taken `limit` times.

        It skips items about the receiver `to`, which would waste much of the traffic in a small cluster.
        """
        taken: list[tuple[int, int, T]] = []
        skipped = 0
        for transmits, bucket in enumerate(self._buckets):
            for node_id in reversed(bucket):
                if node_id == to:
                    continue
                size = self._size_of(bucket[node_id])
                if size <= free_bytes:
                    free_bytes -= size
                    taken.append((transmits, node_id, bucket[node_id]))
                elif (skipped := skipped + 1) > _MAX_SKIPPED:
                    break
            if skipped > _MAX_SKIPPED:
                break

        for transmits, node_id, item in taken:
            del self._buckets[transmits][node_id]
            if transmits + 1 >= limit:
                del self._bucket_of[node_id]
                continue
            if transmits + 1 == len(self._buckets):
                self._buckets.append({})
            self._buckets[transmits + 1][node_id] = item
            self._bucket_of[node_id] = transmits + 1
        return [item for _, _, item in taken]


class LatestDigests:
    """Each member's latest load digest, and the queue of digests to gossip.

    Digests are opaque bytes here, and fill the space that rumors leave in a packet. Losing one is harmless, because a
    new version follows soon and push-pull exchanges all of them.
    """

    def __init__(self, settings: SwimSettings) -> None:
        self._settings = settings
        self._latest: dict[int, MemberDigest] = {}
        self._undelayed_digests: dict[int, tuple[MemberDigest, float]] = {}
        """Each member's latest digest that was delivered without delay, and its arrival time."""
        self._outbox: GossipQueue[MemberDigest] = GossipQueue(digest_bytes)
        self._sent_at = float("-inf")

    def set_mine(
        self, me: GossipMember, content: bytes, now: float, nodes: int, *, urgent: bool
    ) -> MemberDigest | None:
        """Sets this broker's digest. Returns it if it should be sent, or None if the last one was sent too recently."""
        old = self._latest.get(me.node_id)
        version = old.version + 1 if old is not None and old.life == me.life else 1
        digest = MemberDigest(me.node_id, me.life, version, content)
        self._latest[me.node_id] = digest

        if now - self._sent_at < self._settings.digest_interval_for(nodes) / (10 if urgent else 1):
            return None
        self._sent_at = now
        self._outbox.put(me.node_id, digest)
        return digest

    def merge(self, digests: Iterable[MemberDigest], now: float, snapshot_of: int | None = None) -> None:
        """Merges received digests.

        `snapshot_of` is the peer of a push-pull. If UDP is blocked, its digests of other members may be minutes old.

        `snapshot_of` is the push-pull peer, whose copies of others may be minutes old without UDP.
        """
        for digest in digests:
            current = self._latest.get(digest.node_id)
            if current is None and len(self._latest) >= self._settings.max_members:
                continue
            if current is None or (digest.life, digest.version) > (current.life, current.version):
                self._latest[digest.node_id] = digest
                if snapshot_of in (None, digest.node_id) or digest.node_id not in self._undelayed_digests:
                    self._undelayed_digests[digest.node_id] = digest, now
                self._outbox.drop(digest.node_id)
                if snapshot_of is None:
                    self._outbox.put(digest.node_id, digest)

    def take(self, free_bytes: int, nodes: int, to: int) -> tuple[MemberDigest, ...]:
        return tuple(self._outbox.take(free_bytes, retransmit_limit(_DIGEST_RETRANSMIT_MULTIPLIER, nodes), to))

    def forget(self, node_id: int) -> None:
        self._latest.pop(node_id, None)
        self._undelayed_digests.pop(node_id, None)
        self._outbox.drop(node_id)

    def excluding(self, me: int) -> list[tuple[MemberDigest, float]]:
        """Returns each other member's latest promptly delivered digest, with its arrival time.

        This broker is excluded, because peers may have sent a digest from its previous run.
        """
        return [entry for node_id, entry in self._undelayed_digests.items() if node_id != me]

    def all(self) -> tuple[MemberDigest, ...]:
        return tuple(self._latest.values())
