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

FOLLOWER: Final = 0.25
"""A follower's default load, relative to a leader that receives a byte and sends it to two followers and a consumer."""
NOBODY: Final = -1
_UNEVEN = 1.2
"""A broker may have this multiple of the average, plus two, before counts alone cause a move."""


@dataclass(frozen=True, slots=True)
class ClusterArrays:
    replicas: Integers
    """[partition, place]: brokers; `NOBODY` fills the rows of partitions with fewer replicas."""
    leader: Integers
    """[partition]: the leader's broker."""
    in_sync: Mask
    """[partition, place]"""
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
        held = self.replicas != NOBODY
        return bool((held & ~self.in_sync).any() or not self.alive[self.replicas[held]].all())

    def shares(self, follower: Array | float = FOLLOWER) -> Array:
        """Returns `[partition, node]`: the part of each partition's load that a broker carries.

        `follower` is a follower's part of its leader's load, for each partition or for all.
        """
        shares = np.zeros((len(self.leader), len(self.capacity)))
        rows, places = np.nonzero(self.replicas != NOBODY)
        shares[rows, self.replicas[rows, places]] = np.broadcast_to(follower, len(self.leader))[rows]
        shares[np.arange(len(self.leader)), self.leader] = 1.0
        return shares

    def stored(self) -> Array:
        """Returns `[node]`: stored bytes."""
        rows, places = np.nonzero(self.replicas != NOBODY)
        held: Array = np.bincount(self.replicas[rows, places], self.disk[rows], len(self.capacity)).astype(np.float64)
        return held

    def with_leader(self, partition: int, node: int) -> ClusterArrays:
        leader = self.leader.copy()
        leader[partition] = node
        return replace(self, leader=leader)

    def with_replica(self, partition: int, gone: int, come: int) -> ClusterArrays:
        """Moves a replica from broker `gone` to broker `come`. If it led, the new replica leads."""
        replicas = self.replicas.copy()
        replicas[partition] = np.where(replicas[partition] == gone, come, replicas[partition])
        moved = replace(self, replicas=replicas)
        return moved.with_leader(partition, come) if self.leader[partition] == gone else moved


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


Finder = Callable[[ClusterArrays, int], Candidates]


def leader_moves(cluster: ClusterArrays, source: int) -> Candidates:
    """Finds moves of leaders to other live in-sync replicas."""
    led = np.flatnonzero(cluster.leader == source)
    places = cluster.replicas[led]
    fit = cluster.in_sync[led] & (places != NOBODY) & (places != source) & cluster.alive[places]
    rows, columns = np.nonzero(fit)
    return Candidates(MoveKind.LEADER, led[rows], places[rows, columns], np.ones(len(rows), np.bool_))


def replica_moves(disk_limit: float) -> Finder:
    """Finds moves of replicas to live brokers with enough disk space, in a rack without another replica of the
    partition. With too few racks for that, no move brings more replicas together in a rack or on a host."""

    def find(cluster: ClusterArrays, source: int) -> Candidates:
        held = np.flatnonzero((cluster.replicas == source).any(axis=1))
        nodes = np.arange(len(cluster.capacity))
        stored = cluster.stored()
        fit = (stored + cluster.disk[held, None] <= disk_limit * cluster.disk_capacity) & cluster.alive
        for place in range(cluster.replicas.shape[1]):
            there = cluster.replicas[held, place][:, None]
            fit &= nodes != there
            if len(np.unique(cluster.racks)) >= cluster.replicas.shape[1]:
                fit &= (cluster.racks != cluster.racks[there]) | (there == source) | (there == NOBODY)
        for labels in (cluster.racks, cluster.machines):
            if labels is not None:
                beside = _replicas_beside(cluster.replicas[held], source, labels)
                fit &= beside <= beside[:, source, None]
        rows, targets = np.nonzero(fit)
        return Candidates(MoveKind.REPLICA, held[rows], targets, cluster.leader[held[rows]] == source)

    return find


def _replicas_beside(replicas: Integers, source: int, labels: Integers) -> Integers:
    """Returns `[partition, node]`: the replicas with the broker's label, without the replica on `source`."""
    counts = np.zeros((len(replicas), len(labels)), np.int64)
    for there in replicas.T:
        counts += (labels == labels[there, None]) & ((there != NOBODY) & (there != source))[:, None]
    return counts


def rack_move(cluster: ClusterArrays, disk_limit: float, resting: Mask) -> PlannedMove | None:
    """Separates two replicas in one rack, if another rack has none."""
    width = cluster.replicas.shape[1]
    if len(np.unique(cluster.racks[cluster.alive])) < width:
        return None
    find = replica_moves(disk_limit)
    for partition in np.flatnonzero(_doubled(cluster) & ~resting):
        nodes = cluster.replicas[partition][cluster.replicas[partition] != NOBODY]
        racks = cluster.racks[nodes]
        for place, node in enumerate(nodes):
            if (racks[:place] == racks[place]).any():
                found = find(cluster, int(node))
                targets = found.targets[found.partitions == partition]
                if len(targets):
                    target = int(targets[cluster.stored()[targets].argmin()])
                    size = float(cluster.disk[partition])
                    return PlannedMove(MoveKind.REPLICA, int(partition), int(node), target, Goal.RACK, copied=size)
    return None


def _doubled(cluster: ClusterArrays) -> Mask:
    """Returns the partitions with two replicas in one rack."""
    nobody = -1 - np.arange(cluster.replicas.shape[1])
    racks = np.sort(np.where(cluster.replicas == NOBODY, nobody, cluster.racks[cluster.replicas]), axis=1)
    return np.asarray((racks[:, 1:] == racks[:, :-1]).any(axis=1))


def disk_move(cluster: ClusterArrays, disk_limit: float, resting: Mask) -> PlannedMove | None:
    """Moves the largest replica that fits elsewhere away from the busiest disk, if that disk is above its limit."""
    full = cluster.stored() / cluster.disk_capacity
    source = int(full.argmax())
    if full[source] <= disk_limit:
        return None
    found = replica_moves(disk_limit)(cluster, source)
    found = found.where(~resting[found.partitions] & (cluster.disk[found.partitions] > 0))
    if not len(found.partitions):
        return None
    size = cluster.disk[found.partitions]
    room = cluster.disk_capacity[found.targets]
    first = int((size / size.max() - full[found.targets]).argmax())
    partition, target = int(found.partitions[first]), int(found.targets[first])
    before, copied = float(full[source]), float(size[first])
    after, there = before - copied / float(cluster.disk_capacity[source]), float(full[target] + copied / room[first])
    return PlannedMove(MoveKind.REPLICA, partition, source, target, Goal.DISK, 0, before, after, there, copied)


def leader_count_candidates(cluster: ClusterArrays) -> tuple[int, Candidates] | None:
    """Returns moves of leaders from the broker with the most leaders to those with few."""
    counts = np.bincount(cluster.leader, minlength=len(cluster.capacity))
    return _fewest(counts, cluster, leader_moves(cluster, int(counts.argmax())))


def replica_count_candidates(cluster: ClusterArrays, disk_limit: float) -> tuple[int, Candidates] | None:
    held = cluster.replicas[cluster.replicas != NOBODY]
    counts = np.bincount(held, minlength=len(cluster.capacity))
    return _fewest(counts, cluster, replica_moves(disk_limit)(cluster, int(counts.argmax())))


def _fewest(counts: Integers, cluster: ClusterArrays, found: Candidates) -> tuple[int, Candidates] | None:
    total, alive = counts.sum(), cluster.alive.sum()
    if alive * (counts.max() - 2) <= _UNEVEN * total:
        return None
    fewer = found.where(alive * counts[found.targets] < total)
    return (int(counts.argmax()), fewer) if len(fewer.partitions) else None
