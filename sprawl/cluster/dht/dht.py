"""The one-hop DHT, which hashes each partition to its owners, bounded by each broker's fair share.

`propose` returns replicas for new partitions, and `rebalance` returns the few moves that bring a cluster back within
its bounds. Both only propose: the metadata quorum commits the result, and committed placements are stable. There is no
randomness, clock or I/O, so all brokers compute the same result.

`ring.py` orders the brokers, `placements.py` computes fair shares, and `rebalancing.py` corrects a placement.
docs/inside/gossip.md#placement describes the algorithm.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

from sprawl.cluster.dht.placements import Bounds, Placements, bounds, floor_share
from sprawl.cluster.dht.rebalancing import Rebalancing
from sprawl.cluster.dht.ring import SLOTS, Candidate, first_slot, ring_of

__all__ = [
    "Candidate",
    "Load",
    "ReplicaMove",
    "TooFewNodes",
    "crowded",
    "fair_shares",
    "propose",
    "ranking",
    "rebalance",
]

Assignments = Mapping[tuple[UUID, int], tuple[int, ...]]

NODE_LEFT: Final = "node left"
NODE_DRAINED: Final = "node drained"
SHARES_HOST: Final = "shares a host"
SHARES_RACK: Final = "shares a rack"


class TooFewNodes(ValueError):
    """The replication factor exceeds the number of brokers with a positive weight."""


@dataclass(frozen=True, slots=True)
class Load:
    """Replica and preferred leader counts by broker ID. A missing broker has none."""

    replicas: Mapping[int, int] = field(default_factory=dict)
    leaders: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ReplicaMove:
    """One partition's replicas before and after a move, preferred leader first, and the reason for it."""

    topic_id: UUID
    partition: int
    old: tuple[int, ...]
    new: tuple[int, ...]
    reason: str

    @property
    def leader_only(self) -> bool:
        """True if only the order of the replicas changes, so that nothing is copied."""
        return set(self.old) == set(self.new)


def propose(
    topic_id: UUID, partitions: range, replication_factor: int, candidates: Sequence[Candidate], load: Load
) -> list[tuple[int, ...]]:
    """Returns the broker IDs for each of `partitions`, preferred leader first.

    `load` counts what the candidates already host, across all topics. Raises `TooFewNodes`.
    """
    ring = ring_of(tuple(candidates))
    if replication_factor > len(ring.candidates):
        raise TooFewNodes(
            f"replication factor {replication_factor} exceeds the number of available brokers ({len(ring.candidates)})"
        )

    placements = Placements(ring)
    placements.counts[:] = [load.replicas.get(node, 0) for node in placements.ids]
    placements.leader_counts[:] = [load.leaders.get(node, 0) for node in placements.ids]
    replica_total = sum(placements.counts)
    leader_total = sum(placements.leader_counts)

    shares = placements.shares_for(replication_factor)
    existing = placements.shares_for(
        max(1, round(replica_total / leader_total)) if leader_total else replication_factor
    )
    topic_replicas = [len(partitions) * share for share in shares.replicas]
    topic_leaders = [len(partitions) * share for share in shares.leaders]
    cluster_replicas = bounds(_add_scaled(topic_replicas, existing.replicas, replica_total / sum(existing.replicas)))
    cluster_leaders = bounds(_add_scaled(topic_leaders, existing.leaders, leader_total))
    replica_bounds = _topic_bounds(cluster_replicas, topic_replicas, placements.counts)
    leader_bounds = _topic_bounds(cluster_leaders, topic_leaders, placements.leader_counts)
    placements.set_bounds(replica_bounds, leader_bounds)

    start = first_slot(topic_id)
    for partition in partitions:
        _place(placements, (start + partition) % SLOTS, replication_factor)

    rebalancing = Rebalancing(placements)
    rebalancing.replicas()
    rebalancing.leaders()
    return [placements.broker_ids(partition) for partition in range(len(partitions))]


def rebalance(
    assignments: Assignments, candidates: Sequence[Candidate], budget: int | None = None
) -> list[ReplicaMove]:
    """Returns the moves to make now: leader moves first, then replica moves, starting with departed brokers.

    `budget` limits the replicas that move, while reordering is free. A placement within bounds needs no moves.
    """
    ring = ring_of(tuple(candidates))
    if not ring.candidates:
        return []

    placements = Placements(ring)
    keys = sorted((key for key, nodes in assignments.items() if nodes), key=lambda key: (key[0].int, key[1]))
    starts = {topic_id: first_slot(topic_id) for topic_id, _ in keys}
    factors: Counter[int] = Counter()
    for topic_id, partition in keys:
        nodes = assignments[topic_id, partition]
        placements.add((starts[topic_id] + partition) % SLOTS, [placements.index_of(node) for node in nodes])
        factors[len(nodes)] += 1

    fair, leaders = _fair_shares(placements, factors)
    placements.set_bounds(bounds(fair), bounds(leaders))

    rebalancing = Rebalancing(placements, budget)
    draining = {candidate.id for candidate in candidates if candidate.weight <= 0}
    _evacuate(placements, rebalancing, {placements.indices[node] for node in draining if node in placements.indices})
    _spread(placements, rebalancing)
    rebalancing.replicas()
    rebalancing.leaders()

    moves = []
    for index, reason in placements.reasons.items():
        old = assignments[keys[index]]
        new = placements.broker_ids(index)
        if old != new:
            moves.append(ReplicaMove(*keys[index], old, new, reason))
    return sorted(moves, key=lambda move: not move.leader_only)


def crowded(assignments: Assignments, candidates: Sequence[Candidate]) -> set[tuple[UUID, int]]:
    """Returns the partitions with more replicas on one host or rack than necessary. `rebalance` spreads them."""
    ring = ring_of(tuple(candidates))
    if not ring.candidates:
        return set()

    placements = Placements(ring)
    crowded_sets = {
        nodes
        for nodes in set(assignments.values())
        if nodes and any(_excess_replicas(placements, [placements.index_of(node) for node in nodes]))
    }
    return {key for key, nodes in assignments.items() if nodes in crowded_sets}


def fair_shares(factors: Mapping[int, int], candidates: Sequence[Candidate]) -> dict[int, tuple[float, float]]:
    """Returns the replica and leader counts that `rebalance` targets, for each broker with a positive weight.

    `factors` has the number of partitions per replication factor.
    """
    placements = Placements(ring_of(tuple(candidates)))
    if not placements.live:
        return {}
    return dict(zip(placements.ids, zip(*_fair_shares(placements, factors), strict=True), strict=True))


def ranking(topic_id: UUID, partition: int, candidates: Sequence[Candidate]) -> list[int]:
    """Returns the broker IDs in the order in which placement considers them for a partition."""
    ring = ring_of(tuple(candidates))
    if not ring.candidates:
        return []
    return [ring.candidates[broker].id for broker in ring.order((first_slot(topic_id) + partition) % SLOTS)]


def _fair_shares(placements: Placements, factors: Mapping[int, int]) -> tuple[list[float], list[float]]:
    replicas = [0.0] * placements.live
    leaders = [0.0] * placements.live
    for factor, number in sorted(factors.items()):
        shares = placements.shares_for(factor)
        replicas = _add_scaled(replicas, shares.replicas, number)
        leaders = _add_scaled(leaders, shares.leaders, number)
    return replicas, leaders


def _place(placements: Placements, slot: int, replication_factor: int) -> None:
    """Places a new partition, starting with a broker that has room for both a replica and a leader."""
    shares = placements.shares_for(replication_factor)
    leader = placements.choose_leader(slot)
    replicas = [] if leader is None else [leader]
    while len(replicas) < replication_factor:
        broker = placements.choose_broker(slot, replicas, shares)
        assert broker is not None, "limits per host and rack leave room for every replica"
        replicas.append(broker)

    if leader is None:
        leader = placements.least_loaded_leader(replicas)
        replicas.remove(leader)
        replicas.insert(0, leader)
    placements.add(slot, replicas)


def _evacuate(placements: Placements, rebalancing: Rebalancing, draining: set[int]) -> None:
    """Moves all replicas off brokers that have left or have zero weight, if other brokers can take them."""
    departed = range(placements.live, len(placements.ids))
    hosted = placements.partitions_by_broker(set(departed))
    for broker in departed:
        reason = NODE_DRAINED if broker in draining else NODE_LEFT
        for partition in hosted[broker]:
            if rebalancing.is_budget_spent:
                return
            _relocate(placements, partition, broker, reason)


def _spread(placements: Placements, rebalancing: Rebalancing) -> None:
    """Moves replicas so that no host and no rack holds more of a partition than necessary."""
    for partition, replicas in enumerate(placements.replicas):
        for broker, reason in _excess_replicas(placements, replicas):
            if rebalancing.is_budget_spent:
                return
            _relocate(placements, partition, broker, reason)


def _excess_replicas(placements: Placements, replicas: list[int]) -> Iterator[tuple[int, str]]:
    """Yields the excess replicas of hosts and racks, with the reason. `replicas` may change during iteration."""
    limits = placements.shares_for(len(replicas))
    rules = ((placements.host, limits.per_host, SHARES_HOST), (placements.rack, limits.per_rack, SHARES_RACK))
    for labels, limit, reason in rules:
        if len({labels[broker] for broker in replicas}) == len(replicas):
            continue
        for broker in reversed(replicas.copy()):
            if sum(labels[other] == labels[broker] for other in replicas) > limit:
                yield broker, reason


def _relocate(placements: Placements, partition: int, source: int, reason: str) -> None:
    """Moves one replica to the broker chosen by ring and load. If it was the preferred leader, another takes over."""
    replicas = placements.replicas[partition]
    others = [broker for broker in replicas if broker != source]
    destination = placements.choose_broker(placements.slots[partition], others, placements.shares_for(len(replicas)))
    if destination is None:
        return

    was_leader = replicas[0] == source
    placements.move(partition, source, destination, reason)
    staying = [broker for broker in others if broker < placements.live]
    if was_leader and staying:
        placements.set_leader(partition, placements.least_loaded_leader(staying), reason)


def _topic_bounds(cluster: Bounds, topic: Sequence[float], existing: Sequence[int]) -> Bounds:
    """Narrows the cluster's bounds for one topic.

    Each broker gets its share of the topic, rounded to whole replicas, because partitions exist to spread a topic's
    load. Only the remainder is used to even out other topics.
    """
    minimum = [count + floor_share(share) for count, share in zip(existing, topic, strict=True)]
    maximum = [count + share for count, share in zip(existing, bounds(topic).target, strict=True)]

    def clamp[T: (int, float)](limits: Sequence[T]) -> list[T | int]:
        return [max(low, min(limit, high)) for low, limit, high in zip(minimum, limits, maximum, strict=True)]

    return Bounds(clamp(cluster.fair), clamp(cluster.low), clamp(cluster.target), clamp(cluster.high))


def _add_scaled(totals: Sequence[float], shares: Sequence[float], factor: float) -> list[float]:
    return [total + factor * share for total, share in zip(totals, shares, strict=True)]
