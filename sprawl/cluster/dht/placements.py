"""A placement under construction: each partition's replicas, and each broker's counts and fair share.

It records each change with its original reason. `home` and `may` never put two replicas of a partition on one broker,
and respect the limits per host and rack. `dht.py` and `rebalancing.py` make the decisions.

Brokers are identified by an index, their *place*. Those in the ring come first, followed by brokers that host replicas
but cannot receive new ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from math import ceil, floor
from typing import Final

from sprawl.cluster.dht.ring import Candidate, Ring

SLACK: Final = 0.05  # tolerated deviation from the fair share before replicas move
STRAIN: Final = 2.0  # largest multiple of its weight's share that a node carries for the sake of spreading over racks
_DUST: Final = 1e-6  # tolerance for sums of floats


class Placements:
    def __init__(self, ring: Ring) -> None:
        self.ring: Final = ring
        self.live: Final = len(ring.candidates)
        self.ids: Final = [candidate.id for candidate in ring.candidates]
        self.places: Final = {node: place for place, node in enumerate(self.ids)}
        racks: dict[str, int] = {}
        hosts: dict[tuple[str, str], int] = {}
        self.rack: Final = [racks.setdefault(candidate.rack, len(racks)) for candidate in ring.candidates]
        self.host: Final = [
            hosts.setdefault((candidate.rack, candidate.host), len(hosts)) for candidate in ring.candidates
        ]
        self.replicas: Final[list[list[int]]] = []
        self.slots: Final[list[int]] = []
        self.counts: Final = [0] * self.live
        self.leads: Final = [0] * self.live
        self.bounds = bounds([0.0] * self.live)
        self.lead_bounds = self.bounds
        self.reasons: Final[dict[int, str]] = {}
        self.changes = 0
        self.fresh: Final[dict[tuple[int, int], None]] = {}
        """Partition and place of moved replicas, in order of the moves."""
        self._portions: Final[dict[int, Portion]] = {}
        self._open: set[int] | None = None

    @property
    def moved(self) -> int:
        """The number of replicas to copy. A replica that moves twice is copied once."""
        return len(self.fresh)

    def portion(self, replication_factor: int) -> Portion:
        """Returns the limits and shares for a replication factor, capped at the number of brokers."""
        known = self._portions.get(replication_factor)
        if known is None:
            known = portion(self.ring.candidates, min(replication_factor, self.live))
            self._portions[replication_factor] = known
        return known

    def place_of(self, node: int) -> int:
        """Returns a broker's index. A broker outside the ring gets a new one, and a fair share of 0."""
        place = self.places.get(node)
        if place is None:
            place = self.places[node] = len(self.ids)
            self.ids.append(node)
            self.rack.append(-place)
            self.host.append(-place)
            self.counts.append(0)
            self.leads.append(0)
        return place

    def add(self, slot: int, replicas: list[int]) -> None:
        """Adds a partition with its current replicas, leader first."""
        self.replicas.append(replicas)
        self.slots.append(slot)
        for place in replicas:
            self.counts[place] += 1
        if replicas:
            self.leads[replicas[0]] += 1

    def judge(self, replicas: Bounds, leaders: Bounds) -> None:
        """Sets the bounds of the brokers in the ring. All other brokers have bounds of 0."""
        for counts in (replicas, leaders):
            beyond = len(self.ids) - len(counts.fair)
            counts.fair.extend([0.0] * beyond)
            for limit in (counts.low, counts.tight, counts.high):
                limit.extend([0] * beyond)
        self.bounds, self.lead_bounds = replicas, leaders
        self._open = None

    def home(self, slot: int, others: Sequence[int], portion: Portion) -> int | None:
        """Returns the broker for a replica in addition to `others`: by ring order if there is room, else the emptiest.

        It prefers brokers below their fair share, then those less than 5% above it, then any that the limits allow.
        """
        counts, tight, high = self.counts, self.bounds.tight, self.bounds.high
        order = self.ring.order(slot)
        if portion.wished_per_rack < portion.per_rack:
            for place in order:
                if counts[place] < tight[place] and self._fits(place, others, portion, portion.wished_per_rack):
                    return place
        for place in order:
            if counts[place] < tight[place] and self._fits(place, others, portion, portion.per_rack):
                return place
        if len(order) < self.live:
            node = self._emptiest(sorted(self._below_tight()), others, portion)
            if node is not None:
                return node
        for place in order:
            if counts[place] < high[place] and self._fits(place, others, portion, portion.per_rack):
                return place
        node = self._emptiest(order, others, portion)
        if node is None or counts[node] >= high[node]:
            below = [place for place in range(self.live) if counts[place] < high[place]]
            if (roomy := self._emptiest(below, others, portion)) is not None:
                return roomy
        return self._emptiest(range(self.live), others, portion) if node is None else node

    def leading_home(self, slot: int) -> int | None:
        """Returns the first broker in ring order that is below its fair share of both replicas and leaders."""
        counts, tight, leads, may_lead = self.counts, self.bounds.tight, self.leads, self.lead_bounds.tight
        for place in self.ring.order(slot):
            if counts[place] < tight[place] and leads[place] < may_lead[place]:
                return place
        return None

    def readiest(self, places: Iterable[int]) -> int:
        """Returns the broker with the fewest leaders relative to its fair share."""
        fair = self.lead_bounds.fair
        return min(places, key=lambda place: (self.leads[place] + 1) / max(fair[place], 1e-9))

    def may(self, partition: int, leaving: int, coming: int) -> bool:
        """Returns True if `coming` can take over the replica of `leaving`."""
        replicas = self.replicas[partition]
        others = [place for place in replicas if place != leaving]
        limits = self.portion(len(replicas))
        return self._fits(coming, others, limits, limits.per_rack)

    def move(self, partition: int, leaving: int, coming: int, reason: str) -> None:
        replicas = self.replicas[partition]
        at = replicas.index(leaving)
        replicas[at] = coming
        self.counts[leaving] -= 1
        self.counts[coming] += 1
        if at == 0:
            self.leads[leaving] -= 1
            self.leads[coming] += 1
        if self._open is not None and self.counts[leaving] < self.bounds.tight[leaving]:
            self._open.add(leaving)
        self.fresh.pop((partition, leaving), None)
        self.fresh[partition, coming] = None
        self.reasons.setdefault(partition, reason)
        self.changes += 1

    def lead(self, partition: int, place: int, reason: str) -> None:
        """Makes a replica the preferred leader, by swapping it with the current one."""
        replicas = self.replicas[partition]
        at = replicas.index(place)
        former = replicas[0]
        replicas[0], replicas[at] = place, former
        self.leads[former] -= 1
        self.leads[place] += 1
        self.reasons.setdefault(partition, reason)

    def named(self, partition: int) -> tuple[int, ...]:
        """Returns the broker IDs of a partition's replicas, preferred leader first."""
        return tuple([self.ids[place] for place in self.replicas[partition]])

    def holdings(self, places: set[int]) -> dict[int, list[int]]:
        """Returns the partitions of each of `places`, in the order in which they were added."""
        held: dict[int, list[int]] = {place: [] for place in places}
        for partition, replicas in enumerate(self.replicas):
            for place in replicas:
                if place in places:
                    held[place].append(partition)
        return held

    def _fits(self, place: int, others: Sequence[int], portion: Portion, per_rack: int) -> bool:
        if place in others:
            return False
        rack = self.rack
        mine = rack[place]
        same = 0
        for other in others:
            if rack[other] == mine:
                same += 1
        if same == 0:
            return True
        if same >= per_rack:
            return False
        host = self.host
        mine = host[place]
        return sum(host[other] == mine for other in others) < portion.per_host

    def _emptiest(self, places: Sequence[int], others: Sequence[int], portion: Portion) -> int | None:
        counts, fair = self.counts, self.bounds.fair
        fitting = [place for place in places if self._fits(place, others, portion, portion.per_rack)]
        return min(fitting, key=lambda place: (counts[place] + 1) / max(fair[place], 1e-9), default=None)

    def _below_tight(self) -> set[int]:
        counts, tight = self.counts, self.bounds.tight
        if self._open is None:
            self._open = set(range(self.live))
        self._open.difference_update([place for place in self._open if counts[place] >= tight[place]])
        return self._open


@dataclass(frozen=True, slots=True)
class Portion:
    """The limits and shares for one replication factor, by broker index."""

    per_host: int  # most replicas of a partition on one host
    per_rack: int  # most replicas of a partition in one rack
    wished_per_rack: int  # preferred limit per rack, while its nodes have room
    replicas: tuple[float, ...]
    leaders: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class Bounds:
    fair: list[float]
    low: list[int]  # a node below this gets more
    tight: list[int]  # a node at or above this is skipped while others have room
    high: list[int]  # a node above this gives some away


def bounds(fair: Iterable[float]) -> Bounds:
    """Returns each broker's target replica and leader counts, and the tolerated deviation.

    The tolerance is 5% around a fair share, or one replica around a small share. A broker can host a partition only
    once, and a host or rack only a limited number of its replicas. Whatever small or crowded brokers cannot take is
    divided among the others, so every share is achievable.
    """
    shares = list(fair)
    return Bounds(
        shares,
        [min(whole(share), ceil(share * (1 - SLACK) - _DUST)) for share in shares],
        [ceil(share - _DUST) for share in shares],
        [max(ceil(share - _DUST), floor(share * (1 + SLACK) + _DUST)) for share in shares],
    )


def whole(share: float) -> int:
    return floor(share + _DUST)


def portion(nodes: Sequence[Candidate], replication_factor: int) -> Portion:
    """Computes a `Portion`. All brokers need a positive weight, and `replication_factor` must not exceed their count.

    Replicas share a host or rack only if there are too few of them, or if a rack is so small that its brokers would get
    more than `STRAIN` times their rack-unaware share. That uses full weights, so that a new rack does not count as
    small.
    """
    racks = _racks(nodes)
    per_host = _level([len(host) for hosts in racks for host in hosts], replication_factor)
    roomy = [sum(min(per_host, len(host)) for host in hosts) for hosts in racks]
    wished = _level(roomy, replication_factor)
    grown = [replace(node, weight=node.weight / node.ramp) for node in nodes]
    unbound = _shares(grown, racks, replication_factor, per_host, replication_factor)
    for per_rack in range(wished, replication_factor + 1):
        bound = _shares(grown, racks, replication_factor, per_host, per_rack)
        if all(share <= STRAIN * free + _DUST for share, free in zip(bound, unbound, strict=True)):
            break
    shares = _shares(nodes, racks, replication_factor, per_host, per_rack)
    leaders = _pour(1.0, [node.weight for node in nodes], shares)
    return Portion(per_host, per_rack, wished, tuple(shares), tuple(leaders))


def _racks(nodes: Sequence[Candidate]) -> list[list[list[int]]]:
    """Groups broker indices by rack and host. The same host name in two racks counts as two hosts."""
    racks: dict[str, dict[str, list[int]]] = {}
    for place, node in enumerate(nodes):
        racks.setdefault(node.rack, {}).setdefault(node.host, []).append(place)
    return [list(hosts.values()) for hosts in racks.values()]


def _shares(
    nodes: Sequence[Candidate], racks: list[list[list[int]]], replication_factor: int, per_host: int, per_rack: int
) -> list[float]:
    """Divides one partition by weight among racks, then among each rack's hosts, then among each host's brokers."""
    shares = [0.0] * len(nodes)
    host_caps = [[float(min(per_host, per_rack, len(host))) for host in hosts] for hosts in racks]
    host_weights = [[sum(nodes[place].weight for place in host) for host in hosts] for hosts in racks]
    rack_caps = [min(float(per_rack), sum(caps)) for caps in host_caps]
    rack_shares = _pour(float(replication_factor), [sum(weights) for weights in host_weights], rack_caps)
    for hosts, weights, caps, rack_share in zip(racks, host_weights, host_caps, rack_shares, strict=True):
        for host, host_share in zip(hosts, _pour(rack_share, weights, caps), strict=True):
            poured = _pour(host_share, [nodes[place].weight for place in host], [1.0] * len(host))
            for place, share in zip(host, poured, strict=True):
                shares[place] = share
    return shares


def _level(sizes: Iterable[int], needed: int) -> int:
    """Returns the smallest limit per group with which groups of these sizes hold `needed` in total."""
    groups = list(sizes)
    limit = 1
    while sum(min(limit, size) for size in groups) < needed:
        limit += 1
    return limit


def _pour(amount: float, weights: Sequence[float], caps: Sequence[float]) -> list[float]:
    """Divides `amount` by weight, and redistributes whatever exceeds a cap."""
    poured = [0.0] * len(weights)
    left = sum(weights)
    for place in sorted(range(len(weights)), key=lambda index: caps[index] / weights[index]):
        poured[place] = min(caps[place], max(0.0, amount) * weights[place] / left) if left > 0 else 0.0
        amount -= poured[place]
        left -= weights[place]
    return poured
