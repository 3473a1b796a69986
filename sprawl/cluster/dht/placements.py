"""A placement under construction: each partition's replicas, and each broker's counts and fair share.

It records each change with its original reason. `choose_broker` and `can_move` never put two replicas of a partition on
one broker, and respect the limits per host and rack. `dht.py` and `rebalancing.py` make the decisions.

In this package, `broker` is an index into `Placements.ids`, not a broker ID. The brokers in the ring come first,
followed by those that host replicas but cannot receive new ones.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from math import ceil, floor
from typing import Final

from sprawl.cluster.dht.ring import Candidate, Ring

TOLERANCE: Final = 0.05  # tolerated deviation from the fair share before replicas move
MAX_RACK_SKEW: Final = 2.0  # rack awareness may give a broker at most this multiple of its weighted share
_EPSILON: Final = 1e-6  # tolerance for sums of floats


class Placements:
    def __init__(self, ring: Ring) -> None:
        self.ring: Final = ring
        self.live: Final = len(ring.candidates)
        """The number of brokers in the ring."""
        self.ids: Final = [candidate.id for candidate in ring.candidates]
        self.indices: Final = {node: broker for broker, node in enumerate(self.ids)}

        racks: dict[str, int] = {}
        hosts: dict[tuple[str, str], int] = {}
        self.rack: Final = [racks.setdefault(candidate.rack, len(racks)) for candidate in ring.candidates]
        self.host: Final = [
            hosts.setdefault((candidate.rack, candidate.host), len(hosts)) for candidate in ring.candidates
        ]

        self.replicas: Final[list[list[int]]] = []
        self.slots: Final[list[int]] = []
        self.counts: Final = [0] * self.live
        self.leader_counts: Final = [0] * self.live
        self.bounds = bounds([0.0] * self.live)
        self.leader_bounds = self.bounds

        self.reasons: Final[dict[int, str]] = {}
        self.changes = 0
        self.moved_replicas: Final[dict[tuple[int, int], None]] = {}
        """The partition and destination of each moved replica, in the order of the moves."""
        self._shares_by_factor: Final[dict[int, Shares]] = {}
        self._with_room: set[int] | None = None

    @property
    def moved(self) -> int:
        """The number of replicas to copy. A replica that moves twice is copied once."""
        return len(self.moved_replicas)

    def shares_for(self, replication_factor: int) -> Shares:
        """Returns the limits and shares for a replication factor, capped at the number of brokers."""
        shares = self._shares_by_factor.get(replication_factor)
        if shares is None:
            shares = shares_for(self.ring.candidates, min(replication_factor, self.live))
            self._shares_by_factor[replication_factor] = shares
        return shares

    def index_of(self, node: int) -> int:
        """Returns a broker's index. A broker outside the ring gets a new one, and a fair share of 0."""
        broker = self.indices.get(node)
        if broker is None:
            broker = len(self.ids)
            self.indices[node] = broker
            self.ids.append(node)
            self.rack.append(-broker)
            self.host.append(-broker)
            self.counts.append(0)
            self.leader_counts.append(0)
        return broker

    def add(self, slot: int, replicas: list[int]) -> None:
        """Adds a partition with its current replicas, leader first."""
        self.replicas.append(replicas)
        self.slots.append(slot)
        for broker in replicas:
            self.counts[broker] += 1
        if replicas:
            self.leader_counts[replicas[0]] += 1

    def set_bounds(self, replicas: Bounds, leaders: Bounds) -> None:
        """Sets the bounds of the brokers in the ring. All other brokers have bounds of 0."""
        for counts in (replicas, leaders):
            padding = len(self.ids) - len(counts.fair)
            counts.fair.extend([0.0] * padding)
            for limit in (counts.low, counts.target, counts.high):
                limit.extend([0] * padding)
        self.bounds = replicas
        self.leader_bounds = leaders
        self._with_room = None

    def choose_broker(self, slot: int, others: Sequence[int], shares: Shares) -> int | None:
        """Chooses a broker for another replica: the first in ring order with spare capacity, or else the least loaded.

        It prefers brokers below their fair share, then those less than 5% above it, then any that the limits allow.
        """
        counts = self.counts
        target = self.bounds.target
        high = self.bounds.high
        order = self.ring.order(slot)

        if shares.preferred_per_rack < shares.per_rack:
            for broker in order:
                if counts[broker] < target[broker] and self._fits(broker, others, shares, shares.preferred_per_rack):
                    return broker
        for broker in order:
            if counts[broker] < target[broker] and self._fits(broker, others, shares, shares.per_rack):
                return broker

        if len(order) < self.live:
            node = self._least_loaded(sorted(self._below_target()), others, shares)
            if node is not None:
                return node

        for broker in order:
            if counts[broker] < high[broker] and self._fits(broker, others, shares, shares.per_rack):
                return broker

        node = self._least_loaded(order, others, shares)
        if node is None or counts[node] >= high[node]:
            under_limit = [broker for broker in range(self.live) if counts[broker] < high[broker]]
            if (fallback := self._least_loaded(under_limit, others, shares)) is not None:
                return fallback
        return self._least_loaded(range(self.live), others, shares) if node is None else node

    def choose_leader(self, slot: int) -> int | None:
        """Returns the first broker in ring order that is below its fair share of both replicas and leaders."""
        counts = self.counts
        target = self.bounds.target
        leader_counts = self.leader_counts
        leader_target = self.leader_bounds.target
        for broker in self.ring.order(slot):
            if counts[broker] < target[broker] and leader_counts[broker] < leader_target[broker]:
                return broker
        return None

    def least_loaded_leader(self, brokers: Iterable[int]) -> int:
        """Returns the broker with the fewest leaders relative to its fair share."""
        fair = self.leader_bounds.fair
        return min(brokers, key=lambda broker: (self.leader_counts[broker] + 1) / max(fair[broker], 1e-9))

    def can_move(self, partition: int, source: int, destination: int) -> bool:
        """Returns True if `destination` can take over the replica of `source`."""
        replicas = self.replicas[partition]
        others = [broker for broker in replicas if broker != source]
        limits = self.shares_for(len(replicas))
        return self._fits(destination, others, limits, limits.per_rack)

    def move(self, partition: int, source: int, destination: int, reason: str) -> None:
        replicas = self.replicas[partition]
        position = replicas.index(source)
        replicas[position] = destination

        self.counts[source] -= 1
        self.counts[destination] += 1
        if position == 0:
            self.leader_counts[source] -= 1
            self.leader_counts[destination] += 1
        if self._with_room is not None and self.counts[source] < self.bounds.target[source]:
            self._with_room.add(source)

        self.moved_replicas.pop((partition, source), None)
        self.moved_replicas[partition, destination] = None
        self.reasons.setdefault(partition, reason)
        self.changes += 1

    def set_leader(self, partition: int, broker: int, reason: str) -> None:
        """Makes a replica the preferred leader, by swapping it with the current one."""
        replicas = self.replicas[partition]
        position = replicas.index(broker)
        old_leader = replicas[0]
        replicas[0] = broker
        replicas[position] = old_leader
        self.leader_counts[old_leader] -= 1
        self.leader_counts[broker] += 1
        self.reasons.setdefault(partition, reason)

    def broker_ids(self, partition: int) -> tuple[int, ...]:
        """Returns the broker IDs of a partition's replicas, preferred leader first."""
        return tuple([self.ids[broker] for broker in self.replicas[partition]])

    def partitions_by_broker(self, brokers: set[int]) -> dict[int, list[int]]:
        """Returns the partitions of each of `brokers`, in the order in which they were added."""
        hosted: dict[int, list[int]] = {broker: [] for broker in brokers}
        for partition, replicas in enumerate(self.replicas):
            for broker in replicas:
                if broker in brokers:
                    hosted[broker].append(partition)
        return hosted

    def _fits(self, broker: int, others: Sequence[int], shares: Shares, per_rack: int) -> bool:
        if broker in others:
            return False

        rack = self.rack
        domain = rack[broker]
        same_rack = 0
        for other in others:
            if rack[other] == domain:
                same_rack += 1
        if same_rack == 0:
            return True
        if same_rack >= per_rack:
            return False

        host = self.host
        domain = host[broker]
        return sum(host[other] == domain for other in others) < shares.per_host

    def _least_loaded(self, brokers: Sequence[int], others: Sequence[int], shares: Shares) -> int | None:
        counts = self.counts
        fair = self.bounds.fair
        eligible = [broker for broker in brokers if self._fits(broker, others, shares, shares.per_rack)]
        return min(eligible, key=lambda broker: (counts[broker] + 1) / max(fair[broker], 1e-9), default=None)

    def _below_target(self) -> set[int]:
        counts = self.counts
        target = self.bounds.target
        if self._with_room is None:
            self._with_room = set(range(self.live))
        self._with_room.difference_update([broker for broker in self._with_room if counts[broker] >= target[broker]])
        return self._with_room


@dataclass(frozen=True, slots=True)
class Shares:
    """The limits and shares for one replication factor, by broker index."""

    per_host: int  # maximum replicas of a partition on one host
    per_rack: int  # maximum replicas of a partition in one rack
    preferred_per_rack: int  # preferred limit per rack, while its nodes have room
    replicas: tuple[float, ...]
    leaders: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class Bounds:
    """The fair number of replicas or leaders and its limits, by broker index."""

    fair: list[float]
    low: list[int]  # a node below this gets more
    target: list[int]  # a node at or above this is skipped while others have room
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
        [min(floor_share(share), ceil(share * (1 - TOLERANCE) - _EPSILON)) for share in shares],
        [ceil(share - _EPSILON) for share in shares],
        [max(ceil(share - _EPSILON), floor(share * (1 + TOLERANCE) + _EPSILON)) for share in shares],
    )


def floor_share(share: float) -> int:
    """Rounds a share down, tolerating floating-point error."""
    return floor(share + _EPSILON)


def shares_for(nodes: Sequence[Candidate], replication_factor: int) -> Shares:
    """Computes the limits and shares for a replication factor, which must not exceed the number of brokers.

    All brokers need a positive weight. Replicas share a host or rack only if there are too few of them, or if a rack is
    so small that its brokers would get more than `MAX_RACK_SKEW` times their rack-unaware share. That check uses full
    weights, so that a new rack does not count as small.
    """
    racks = _group_by_rack(nodes)
    per_host = _min_limit_per_group([len(host) for hosts in racks for host in hosts], replication_factor)
    rack_capacities = [sum(min(per_host, len(host)) for host in hosts) for hosts in racks]
    preferred_per_rack = _min_limit_per_group(rack_capacities, replication_factor)

    full_weight_nodes = [replace(node, weight=node.weight / node.ramp) for node in nodes]
    rack_unaware = _replica_shares(full_weight_nodes, racks, replication_factor, per_host, replication_factor)
    for per_rack in range(preferred_per_rack, replication_factor + 1):
        rack_aware = _replica_shares(full_weight_nodes, racks, replication_factor, per_host, per_rack)
        if all(
            share <= MAX_RACK_SKEW * baseline + _EPSILON
            for share, baseline in zip(rack_aware, rack_unaware, strict=True)
        ):
            break

    shares = _replica_shares(nodes, racks, replication_factor, per_host, per_rack)
    leaders = _divide_capped(1.0, [node.weight for node in nodes], shares)
    return Shares(per_host, per_rack, preferred_per_rack, tuple(shares), tuple(leaders))


def _group_by_rack(nodes: Sequence[Candidate]) -> list[list[list[int]]]:
    """Groups broker indices by rack and host. The same host name in two racks counts as two hosts."""
    racks: dict[str, dict[str, list[int]]] = {}
    for broker, node in enumerate(nodes):
        racks.setdefault(node.rack, {}).setdefault(node.host, []).append(broker)
    return [list(hosts.values()) for hosts in racks.values()]


def _replica_shares(
    nodes: Sequence[Candidate], racks: list[list[list[int]]], replication_factor: int, per_host: int, per_rack: int
) -> list[float]:
    """Divides one partition by weight among racks, then among each rack's hosts, then among each host's brokers."""
    shares = [0.0] * len(nodes)
    host_caps = [[float(min(per_host, per_rack, len(host))) for host in hosts] for hosts in racks]
    host_weights = [[sum(nodes[broker].weight for broker in host) for host in hosts] for hosts in racks]
    rack_caps = [min(float(per_rack), sum(caps)) for caps in host_caps]
    rack_shares = _divide_capped(float(replication_factor), [sum(weights) for weights in host_weights], rack_caps)

    for hosts, weights, caps, rack_share in zip(racks, host_weights, host_caps, rack_shares, strict=True):
        for host, host_share in zip(hosts, _divide_capped(rack_share, weights, caps), strict=True):
            amounts = _divide_capped(host_share, [nodes[broker].weight for broker in host], [1.0] * len(host))
            for broker, share in zip(host, amounts, strict=True):
                shares[broker] = share
    return shares


def _min_limit_per_group(sizes: Iterable[int], needed: int) -> int:
    """Returns the smallest limit per group with which groups of these sizes hold `needed` in total."""
    groups = list(sizes)
    limit = 1
    while sum(min(limit, size) for size in groups) < needed:
        limit += 1
    return limit


def _divide_capped(amount: float, weights: Sequence[float], caps: Sequence[float]) -> list[float]:
    """Divides `amount` by weight, and redistributes whatever exceeds a cap."""
    amounts = [0.0] * len(weights)
    remaining_weight = sum(weights)
    for broker in sorted(range(len(weights)), key=lambda index: caps[index] / weights[index]):
        amounts[broker] = (
            min(caps[broker], max(0.0, amount) * weights[broker] / remaining_weight) if remaining_weight > 0 else 0.0
        )
        amount -= amounts[broker]
        remaining_weight -= weights[broker]
    return amounts
