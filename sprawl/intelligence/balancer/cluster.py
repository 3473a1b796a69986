"""Replica placement as arrays, the resulting load on each broker, and the candidate moves.

Brokers and partitions are indexed from 0, and the caller maps indices to IDs. A leader bears its partition's full load.
Each follower bears a fraction for fetching and writing, which depends on the resource and the partition's traffic.

Some goals need no forecast: rack awareness, disk limits, and even leader and replica counts. Their functions return the
single most useful move, or None.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.moves import Goal, MoveKind, PlannedMove
from sprawl.intelligence.forecast.grid import Array, Integers, Mask

DEFAULT_FOLLOWER_SHARE: Final = 0.25
"""A follower's default load as a fraction of its leader's, assuming two followers and one consumer."""
NOBODY: Final = -1
_IMBALANCE_RATIO = 1.2
"""Leader or replica counts are evened out only if a broker has more than this multiple of the average, plus two."""


@dataclass(frozen=True, slots=True)
class ClusterArrays:
    replicas: Integers
    """[partition, replica]: brokers; `NOBODY` fills the rows of partitions with fewer replicas."""
    leader: Integers
    """[partition]: the leader's broker."""
    in_sync: Mask
    """[partition, replica]"""
    racks: Integers
    """[node]"""
    alive: Mask
    """[node]"""
    capacity: Array
    """[node]: the load that a broker can sustain."""
    disk: Array
    """[partition]: bytes of one replica."""
    disk_capacity: Array
    """[node]"""
    machines: Integers | None = None
    """[node]; None if each broker has its own."""
    disk_bound: Mask | None = None
    """[node]: True if the disk limits the broker, so that spare CPU is no reason to give it more work."""

    @property
    def under_replicated(self) -> bool:
        assigned = self.replicas != NOBODY
        return bool((assigned & ~self.in_sync).any() or not self.alive[self.replicas[assigned]].all())

    def shares(self, follower: Array | float = DEFAULT_FOLLOWER_SHARE) -> Array:
        """Returns `[partition, node]`: the fraction of each partition's load that falls on each broker.

        `follower` is a follower's part of its leader's load, for each partition or for all.
        """
        shares = np.zeros((len(self.leader), len(self.capacity)))
        rows, positions = np.nonzero(self.replicas != NOBODY)
        shares[rows, self.replicas[rows, positions]] = np.broadcast_to(follower, len(self.leader))[rows]
        shares[np.arange(len(self.leader)), self.leader] = 1.0
        return shares

    def stored(self) -> Array:
        """Returns `[node]`: stored bytes."""
        rows, places = np.nonzero(self.replicas != NOBODY)
        sizes: Array = np.bincount(self.replicas[rows, places], self.disk[rows], len(self.capacity)).astype(np.float64)
        return sizes

    def with_leader(self, partition: int, node: int) -> ClusterArrays:
        leader = self.leader.copy()
        leader[partition] = node
        return replace(self, leader=leader)

    def with_replica(self, partition: int, source: int, target: int) -> ClusterArrays:
        """Moves a replica from broker `source` to broker `target`. If it led, the new replica leads."""
        replicas = self.replicas.copy()
        replicas[partition] = np.where(replicas[partition] == source, target, replicas[partition])
        moved = replace(self, replicas=replicas)
        return moved.with_leader(partition, target) if self.leader[partition] == source else moved


@dataclass(frozen=True, slots=True)
class Candidates:
    """Possible moves: for each the partition and the target broker."""

    what: MoveKind
    partitions: Integers
    targets: Integers
    leads: Mask
    """True if the target becomes the leader."""

    def where(self, allowed: Mask) -> Candidates:
        return Candidates(self.what, self.partitions[allowed], self.targets[allowed], self.leads[allowed])

    def only(self, number: int) -> Candidates:
        return self.where(np.arange(len(self.partitions)) == number)


MoveFinder = Callable[[ClusterArrays, int], Candidates]


def leader_moves(cluster: ClusterArrays, source: int) -> Candidates:
    """Finds moves of leaders to other live in-sync replicas."""
    led = np.flatnonzero(cluster.leader == source)
    replicas = cluster.replicas[led]
    allowed = cluster.in_sync[led] & (replicas != NOBODY) & (replicas != source) & cluster.alive[replicas]
    rows, columns = np.nonzero(allowed)
    return Candidates(MoveKind.LEADER, led[rows], replicas[rows, columns], np.ones(len(rows), np.bool_))


def replica_moves(disk_limit: float) -> MoveFinder:
    """Finds moves of replicas to live brokers with enough disk space, in a rack without another replica of the
    partition. With too few racks for that, no move brings more replicas together in a rack or on a host."""

    def find(cluster: ClusterArrays, source: int) -> Candidates:
        partitions = np.flatnonzero((cluster.replicas == source).any(axis=1))
        nodes = np.arange(len(cluster.capacity))
        stored = cluster.stored()
        allowed = (stored + cluster.disk[partitions, None] <= disk_limit * cluster.disk_capacity) & cluster.alive
        for position in range(cluster.replicas.shape[1]):
            brokers = cluster.replicas[partitions, position][:, None]
            allowed &= nodes != brokers
            if len(np.unique(cluster.racks)) >= cluster.replicas.shape[1]:
                allowed &= (cluster.racks != cluster.racks[brokers]) | (brokers == source) | (brokers == NOBODY)
        for labels in (cluster.racks, cluster.machines):
            if labels is not None:
                colocated = _colocated_replicas(cluster.replicas[partitions], source, labels)
                allowed &= colocated <= colocated[:, source, None]
        rows, targets = np.nonzero(allowed)
        return Candidates(MoveKind.REPLICA, partitions[rows], targets, cluster.leader[partitions[rows]] == source)

    return find


def _colocated_replicas(replicas: Integers, source: int, labels: Integers) -> Integers:
    """Returns `[partition, node]`: the replicas in the broker's rack or host (`labels`), except the one on `source`."""
    counts = np.zeros((len(replicas), len(labels)), np.int64)
    for brokers in replicas.T:
        counts += (labels == labels[brokers, None]) & ((brokers != NOBODY) & (brokers != source))[:, None]
    return counts


def rack_move(cluster: ClusterArrays, disk_limit: float, in_cooldown: Mask) -> PlannedMove | None:
    """Returns a move that separates two replicas in the same rack, if another rack has no replica of the partition."""
    width = cluster.replicas.shape[1]
    if len(np.unique(cluster.racks[cluster.alive])) < width:
        return None
    find = replica_moves(disk_limit)
    for partition in np.flatnonzero(_shares_a_rack(cluster) & ~in_cooldown):
        nodes = cluster.replicas[partition][cluster.replicas[partition] != NOBODY]
        racks = cluster.racks[nodes]
        for position, node in enumerate(nodes):
            if (racks[:position] == racks[position]).any():
                candidates = find(cluster, int(node))
                targets = candidates.targets[candidates.partitions == partition]
                if len(targets):
                    target = int(targets[cluster.stored()[targets].argmin()])
                    size = float(cluster.disk[partition])
                    return PlannedMove(MoveKind.REPLICA, int(partition), int(node), target, Goal.RACK, copied=size)
    return None


def _shares_a_rack(cluster: ClusterArrays) -> Mask:
    """Returns the partitions with two replicas in one rack."""
    padding = -1 - np.arange(cluster.replicas.shape[1])
    racks = np.sort(np.where(cluster.replicas == NOBODY, padding, cluster.racks[cluster.replicas]), axis=1)
    return np.asarray((racks[:, 1:] == racks[:, :-1]).any(axis=1))


def disk_move(cluster: ClusterArrays, disk_limit: float, in_cooldown: Mask) -> PlannedMove | None:
    """Returns a replica move off the fullest disk, if that disk exceeds the limit.

    It prefers large replicas, and target disks with low usage.
    """
    usage = cluster.stored() / cluster.disk_capacity
    source = int(usage.argmax())
    if usage[source] <= disk_limit:
        return None
    candidates = replica_moves(disk_limit)(cluster, source)
    candidates = candidates.where(~in_cooldown[candidates.partitions] & (cluster.disk[candidates.partitions] > 0))
    if not len(candidates.partitions):
        return None
    size = cluster.disk[candidates.partitions]
    capacity = cluster.disk_capacity[candidates.targets]
    best = int((size / size.max() - usage[candidates.targets]).argmax())
    partition, target = int(candidates.partitions[best]), int(candidates.targets[best])
    before, copied = float(usage[source]), float(size[best])
    after = before - copied / float(cluster.disk_capacity[source])
    target_after = float(usage[target] + copied / capacity[best])
    return PlannedMove(MoveKind.REPLICA, partition, source, target, Goal.DISK, 0, before, after, target_after, copied)


def leader_count_candidates(cluster: ClusterArrays) -> tuple[int, Candidates] | None:
    """Returns the broker with the most leaders and its possible moves to below-average brokers, or None if balanced."""
    counts = np.bincount(cluster.leader, minlength=len(cluster.capacity))
    return _moves_to_below_average(counts, cluster, leader_moves(cluster, int(counts.argmax())))


def replica_count_candidates(cluster: ClusterArrays, disk_limit: float) -> tuple[int, Candidates] | None:
    assigned = cluster.replicas[cluster.replicas != NOBODY]
    counts = np.bincount(assigned, minlength=len(cluster.capacity))
    return _moves_to_below_average(counts, cluster, replica_moves(disk_limit)(cluster, int(counts.argmax())))


def _moves_to_below_average(
    counts: Integers, cluster: ClusterArrays, candidates: Candidates
) -> tuple[int, Candidates] | None:
    total, alive = counts.sum(), cluster.alive.sum()
    if alive * (counts.max() - 2) <= _IMBALANCE_RATIO * total:
        return None
    fewer = candidates.where(alive * counts[candidates.targets] < total)
    return (int(counts.argmax()), fewer) if len(fewer.partitions) else None
