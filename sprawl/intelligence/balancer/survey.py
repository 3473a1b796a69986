"""Converts the cluster's state to the arrays that the balancer's policy uses.

A `ClusterSurvey` holds the arrays and the IDs for their indices. Unknown values are omitted: a goal is skipped if its
loads or capacities are unknown, and a broker that does not report its disk gets no more replicas.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

import numpy as np

from sprawl.base.contract.loads import LoadLimit, NodeLoad
from sprawl.base.reporting.load_causes import remedy
from sprawl.base.reporting.node_load import is_disk_bound
from sprawl.broker.healing.disk_room import NodeDisk
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, Move, PartitionImage, TopicIdPartition
from sprawl.cluster.metadata.pinned_topics import pinned_topics
from sprawl.intelligence.balancer.cluster import NOBODY, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import ForecastQuantiles, NodeResource, Outlook
from sprawl.intelligence.forecast.grid import Array, Integers, Mask
from sprawl.intelligence.load.costs import BYTES_IN

_MIN_COVERAGE: Final = 0.5
"""Broker loads are estimated only if the load of at least this fraction of all partitions is known."""
_MIN_ATTRIBUTED: Final = 0.01
"""A partition's ten-second load attribution is mostly noise below this fraction of a broker's load."""
_UNKNOWN_DISK_USAGE: Final = 0.849
"""Assumed usage of an unknown disk: too full for more replicas, but not full enough to be emptied."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    settled: bool
    """True if the broker has its full share of partitions."""
    label: str
    """The rack, or else the host: replicas of a partition should have different labels."""
    weight: float
    network: float
    """Bytes per second that the broker can sustain; 0: unknown."""
    machine: str = ""
    load: NodeLoad | None = None
    """The broker's latest measurement; None if it was not polled or did not respond."""
    regains_leadership: bool = True
    """True if the controller automatically elects the broker wherever it is the preferred leader and in sync."""

    @property
    def records_per_batch(self) -> float:
        """Infinite if unknown."""
        if self.load is None or not self.load.batches_per_second or self.load.records_per_second is None:
            return math.inf
        return self.load.records_per_second / self.load.batches_per_second

    @property
    def is_disk_bound(self) -> bool:
        return self.load is not None and is_disk_bound(self.load)


@dataclass(frozen=True, slots=True)
class ClusterSurvey:
    nodes: tuple[int, ...]
    partitions: tuple[TopicIdPartition, ...]
    names: tuple[tuple[str, int], ...]
    cluster: ClusterArrays
    resources: Mapping[Goal, NodeResource]
    under_way: tuple[int, ...]
    """Partitions whose replicas are being moved."""
    settled: bool
    """True if no broker is being drained, or is still receiving its share of replicas."""
    max_replicas: int
    """Highest replication factor of a user's topic."""
    pinned: Mask
    """[partition]: True for pinned topics, and for internal ones, whose leaders are also coordinators."""
    remedy: str
    """The best fix for the busiest broker other than moves or more brokers, from its load attribution; may be empty."""
    awaits_preferred_leaders: bool
    """True if automatic preferred leader election is about to change leaders, for example after a restart."""

    def used(self, goal: Goal) -> dict[int, float]:
        """Returns the utilization of each live broker."""
        resource = self.resources.get(goal)
        if resource is None:
            return {}
        loads = resource.to_reported_load(resource.used(self.cluster))
        return {
            broker_id: float(loads[index]) for index, broker_id in enumerate(self.nodes) if self.cluster.alive[index]
        }


def survey(
    image: MetadataImage,
    outlook: Outlook | None,
    disks: Mapping[int, NodeDisk],
    node_of: Callable[[BrokerImage], NodeFacts],
) -> ClusterSurvey:
    assigned = [
        (topic, partition) for topic in image.topics.values() for partition in topic.partitions if partition.replicas
    ]
    replica_ids = {broker_id for _, partition in assigned for broker_id in partition.replicas}
    nodes = tuple(sorted(image.brokers.keys() | replica_ids))
    facts = {broker_id: node_of(broker) for broker_id, broker in image.brokers.items()}
    serving = {broker_id for broker_id, node in facts.items() if image.brokers[broker_id].active and node.weight > 0}
    eligible = serving - demoted_brokers(image)
    alive = np.array([broker_id in eligible for broker_id in nodes], np.bool_)
    names = tuple((topic.name, partition.index) for topic, partition in assigned)
    sizes = np.array([max((disk.sizes.get(name, 0) for disk in disks.values()), default=0) for name in names], float)
    index_of = {broker_id: index for index, broker_id in enumerate(nodes)}
    replicas, leader, in_sync = _placement_arrays([partition for _, partition in assigned], index_of)
    rack_labels = [facts[broker_id].label if broker_id in facts else f"gone {broker_id}" for broker_id in nodes]
    host_labels = [
        f"{facts[broker_id].label} {facts[broker_id].machine}" if broker_id in facts else "" for broker_id in nodes
    ]
    cluster = ClusterArrays(
        replicas=replicas,
        leader=leader,
        in_sync=in_sync,
        racks=_label_indexes(rack_labels),
        machines=_label_indexes(host_labels),
        alive=alive,
        disk_bound=np.array([broker_id in facts and facts[broker_id].is_disk_bound for broker_id in nodes], np.bool_),
        capacity=np.ones(len(nodes)),
        disk=sizes,
        disk_capacity=np.ones(len(nodes)),
    )
    stored = cluster.stored()
    disk_capacity = [
        stored[index] + disks[broker_id].free if broker_id in disks else stored[index] / _UNKNOWN_DISK_USAGE
        for index, broker_id in enumerate(nodes)
    ]
    cluster = replace(cluster, disk_capacity=np.maximum(np.array(disk_capacity, float), 1.0))
    partitions = tuple((topic.id, partition.index) for topic, partition in assigned)
    network = np.array([facts[broker_id].network if broker_id in facts else 0.0 for broker_id in nodes], float)
    capacities = {Goal.CPU: np.ones(len(nodes))}
    if (network[alive] > 0).all():
        capacities[Goal.NETWORK] = np.where(network > 0, network, 1.0)
    moving = tuple(index for index, (_, partition) in enumerate(assigned) if Move.of(partition).under_way)
    drained = {broker_id for broker_id, node in facts.items() if node.weight == 0}
    settled = all(node.settled for node in facts.values()) and not any(
        drained.intersection(partition.replicas) for _, partition in assigned
    )
    batching = np.array([facts[broker_id].records_per_batch if broker_id in facts else math.inf for broker_id in nodes])
    resources = _resources(outlook, partitions, nodes, capacities, batching[leader])
    if Goal.CPU in resources:
        loads = {index: facts[broker_id].load for index, broker_id in enumerate(nodes) if broker_id in facts}
        resources[Goal.CPU] = _with_attributed_usage(resources[Goal.CPU], names, leader, loads)
    pins = pinned_topics(image)
    pinned = np.array([topic.internal or topic.name in pins for topic, _ in assigned], np.bool_)
    max_replicas = max(
        (len(Move.of(partition).original) for topic, partition in assigned if not topic.internal), default=1
    )
    electable = {broker_id for broker_id in eligible if facts[broker_id].regains_leadership}
    return ClusterSurvey(
        nodes=nodes,
        partitions=partitions,
        names=names,
        cluster=cluster,
        resources=resources,
        under_way=moving,
        settled=settled,
        max_replicas=max_replicas,
        pinned=pinned,
        remedy=remedy(node.load for node in facts.values() if node.load is not None),
        awaits_preferred_leaders=any(_awaits_preferred_leader(partition, electable) for _, partition in assigned),
    )


def _awaits_preferred_leader(partition: PartitionImage, electable: Set[int]) -> bool:
    preferred = partition.replicas[0]
    is_displaced = partition.leader != preferred and preferred in partition.isr
    return is_displaced and preferred in electable and not Move.of(partition).under_way


def _placement_arrays(partitions: list[PartitionImage], index_of: Mapping[int, int]) -> tuple[Integers, Integers, Mask]:
    """Returns replicas, leaders and in-sync flags. Replicas that are being copied are left out."""
    assignments = [Move.of(partition).original for partition in partitions]
    width = max(map(len, assignments), default=1)
    replicas = np.full((len(partitions), width), NOBODY, np.int64)
    in_sync = np.zeros(replicas.shape, np.bool_)
    leader = np.zeros(len(partitions), np.int64)
    for row, (partition, brokers) in enumerate(zip(partitions, assignments, strict=True)):
        replicas[row, : len(brokers)] = [index_of[broker_id] for broker_id in brokers]
        in_sync[row, : len(brokers)] = [broker_id in partition.isr for broker_id in brokers]
        leader[row] = index_of[partition.leader if partition.leader in brokers else brokers[0]]
    return replicas, leader, in_sync


def _label_indexes(labels: list[str]) -> Integers:
    numbers = {label: index for index, label in enumerate(dict.fromkeys(labels))}
    return np.array([numbers[label] for label in labels], np.int64)


def _resources(
    outlook: Outlook | None,
    partitions: tuple[TopicIdPartition, ...],
    nodes: tuple[int, ...],
    capacities: Mapping[Goal, Array],
    records_per_batch: Array,
) -> dict[Goal, NodeResource]:
    if outlook is None or not partitions:
        return {}
    indexes = previous_indexes(outlook.partitions, partitions)
    batching = np.full(len(outlook.partitions), math.inf)
    batching[indexes[indexes >= 0]] = records_per_batch[indexes >= 0]
    resources: dict[Goal, NodeResource] = {}
    for goal, capacity in capacities.items():
        if goal not in outlook.load or goal not in outlook.expected:
            continue
        if np.isfinite(np.where(indexes >= 0, outlook.load[goal][indexes], np.nan)).mean() < _MIN_COVERAGE:
            continue
        resource = NodeResource(outlook.expected[goal], outlook.load[goal], capacity)
        if outlook.costs is not None:
            resource = _with_measured_costs(resource, goal, outlook, nodes, batching)
        resources[goal] = replace(
            resource,
            expected=ForecastQuantiles(
                _select_or_median(resource.expected.median, indexes),
                _select_or_median(resource.expected.upper, indexes),
            ),
            load=_select_or_median(resource.load, indexes),
            follower=_select_or_median(np.broadcast_to(resource.follower, len(outlook.partitions)), indexes),
            round_growth=_select_or_median(np.broadcast_to(resource.round_growth, len(outlook.partitions)), indexes),
        )
    return resources


def _with_measured_costs(
    resource: NodeResource, goal: Goal, outlook: Outlook, nodes: tuple[int, ...], records_per_batch: Array
) -> NodeResource:
    """Applies the cost model to a resource, and removes each leader's own cost factor from the CPU usage."""
    costs = outlook.costs
    assert costs is not None, "the caller has checked it"
    if goal is Goal.NETWORK:
        return replace(resource, follower=costs.mix[BYTES_IN])
    expected = ForecastQuantiles(resource.expected.median / costs.factor, resource.expected.upper / costs.factor)
    # A peak that was learned from a saturated leader has larger batches than the current traffic.
    peak_records = records_per_batch * outlook.peak_batch_growth()
    return costs.resource(nodes, resource.load / costs.factor, expected, outlook.peak_traffic(), peak_records)


def _with_attributed_usage(
    cpu: NodeResource, names: tuple[tuple[str, int], ...], leader: Integers, loads: Mapping[int, NodeLoad | None]
) -> NodeResource:
    """Redistributes CPU usage among an overloaded broker's busiest partitions, as the broker itself attributes it.

    `hotspots` shows the same attribution. The total, and so the load of every broker, stays the same. `loads` is keyed
    by broker index.
    """
    rows_by_name = {name: row for row, name in enumerate(names)}
    scale = np.ones(len(names))
    for node, load in loads.items():
        if load is None or load.attribution is None or (load.full or 0.0) < 1:
            continue
        shares = {
            row: partition.share
            for partition in load.attribution.partitions
            if (row := rows_by_name.get((partition.topic, partition.partition))) is not None
            and leader[row] == node
            and min(cpu.load[row], partition.share) > _MIN_ATTRIBUTED
        }
        if shares and load.attribution.limit is LoadLimit.CPU:
            work, attributed = cpu.load[list(shares)], np.array(list(shares.values()))
            scale[list(shares)] = attributed / attributed.sum() * work.sum() / work
    # The attribution describes only current traffic, so predicted growth is not redistributed.
    shift = cpu.load * (scale - 1)
    median, upper = (np.maximum(values + shift, 0.0) for values in (cpu.expected.median, cpu.expected.upper))
    return replace(cpu, load=cpu.load + shift, expected=ForecastQuantiles(median, upper), follower=cpu.follower / scale)


def _select_or_median(values: Array, indexes: Integers) -> Array:
    """Returns the values at these indices. Unknown partitions get the median of the others."""
    known = np.where(indexes >= 0, values[..., indexes], np.nan)
    return np.asarray(np.where(np.isfinite(known), known, np.nanmedian(known, axis=-1, keepdims=True)))


def previous_indexes(before: tuple[TopicIdPartition, ...], after: tuple[TopicIdPartition, ...]) -> Integers:
    """Returns the index that each of `after` had in `before`; -1 for a new one."""
    index_of: dict[tuple[UUID, int], int] = {key: index for index, key in enumerate(before)}
    return np.array([index_of.get(key, -1) for key in after], np.int64)
