"""Lists, describes and moves partitions, and elects their leaders."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from operator import attrgetter

from sprawl.base.contract.partitions import (
    ElectionOutcome,
    ListedPartition,
    PartitionHealth,
    PartitionWithReplicas,
    ReplicaPlan,
    RunningMove,
    StoredReplica,
)
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.disks import disks_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_all_succeed, must_succeed
from sprawl.operations.layout import Placed, layout
from sprawl.operations.listings import list_brokers
from sprawl.operations.machines import known_machines
from sprawl.operations.offsets import EARLIEST, LATEST, offsets_at
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignableTopic,
    TopicPartition,
)


async def move(cluster: ClusterQueries, topic: str, targets: Mapping[int, Sequence[int] | None]) -> None:
    """Begins to move partitions to these brokers. None cancels a move."""
    parts = [
        ReassignablePartition(partition_index=index, replicas=None if brokers is None else list(brokers))
        for index, brokers in targets.items()
    ]
    request = AlterPartitionReassignmentsRequest(
        timeout_ms=cluster.timeout_ms, topics=[ReassignableTopic(name=topic, partitions=parts)]
    )
    answer = await cluster.ask(request, AlterPartitionReassignmentsResponse)
    must_succeed("cluster", answer)
    must_all_succeed(
        (f"{topic}-{partition.partition_index}", partition) for partition in answer.responses[0].partitions
    )


async def moves(cluster: ClusterQueries) -> list[RunningMove]:
    """Returns the reassignments in progress."""
    request = ListPartitionReassignmentsRequest(timeout_ms=cluster.timeout_ms)
    answer = await cluster.ask(request, ListPartitionReassignmentsResponse)
    must_succeed("cluster", answer)
    return [
        RunningMove(
            topic.name, moving.partition_index, moving.replicas, moving.adding_replicas, moving.removing_replicas
        )
        for topic in answer.topics
        for moving in topic.partitions
    ]


async def elect(
    cluster: ClusterQueries, topic: str | None, partitions: Sequence[int], *, unclean: bool
) -> list[ElectionOutcome]:
    """Elects the leaders of a topic's partitions or, without a topic, of all that need one. Returns the elections."""
    requested = None if topic is None else [TopicPartition(topic=topic, partitions=list(partitions))]
    request = ElectLeadersRequest(election_type=int(unclean), topic_partitions=requested, timeout_ms=cluster.timeout_ms)
    answer = await cluster.ask(request, ElectLeadersResponse)
    must_succeed("cluster", answer)
    results = [(result.topic, one) for result in answer.replica_election_results for one in result.partition_result]
    must_all_succeed(
        ((f"{name}-{result.partition_id}", result) for name, result in results), ErrorCode.ELECTION_NOT_NEEDED
    )
    return [ElectionOutcome(name, result.partition_id, not result.error_code) for name, result in results]


async def list_partitions(
    cluster: ClusterQueries, topics: Sequence[str], *, under_replicated: bool, offline: bool, broker: int | None
) -> list[ListedPartition]:
    """Returns the partitions that meet all given conditions. Those of internal topics are last."""
    return [
        row_of(partition)
        for partition in sorted(await layout(cluster, *topics), key=attrgetter("internal"))
        if not (under_replicated and len(partition.in_sync) >= len(partition.replicas))
        and not (offline and partition.leader >= 0)
        and (broker is None or broker in partition.replicas)
    ]


async def describe_partition(cluster: ClusterQueries, topic: str, partition: int) -> PartitionWithReplicas:
    place = await placed_at(cluster, topic, partition)
    start = end = None
    if place.leader >= 0:
        part = (topic, partition)
        start = (await offsets_at(cluster, [part], EARLIEST))[part]
        end = (await offsets_at(cluster, [part], LATEST))[part]
    alive = await cluster.brokers()
    replicas = [StoredReplica(broker, broker == place.leader, broker in place.in_sync) for broker in place.replicas]
    for replica in replicas:
        for disk in await disks_of(cluster, replica.broker) if replica.broker in alive else ():
            for log in disk.held:
                if (log.topic, log.partition) == (topic, partition):
                    replica.directory, replica.bytes, replica.lag = disk.path, log.size, log.lag
    return PartitionWithReplicas(
        place.name, topic, partition, place.leader, place.leader_epoch, state_of(place), start, end, replicas
    )


async def plan_move(cluster: ClusterQueries, topic: str, partition: int, to: Sequence[int]) -> list[ReplicaPlan]:
    """Returns the changes that a move would make."""
    place = await placed_at(cluster, topic, partition)
    alive = await cluster.brokers()
    missing = [broker for broker in to if broker not in alive]
    if missing:
        raise ClusterRefusedError(f"there is no active broker {', '.join(map(str, missing))}", NOT_FOUND)
    return [_move_row(place, to)]


async def plan_replicas(cluster: ClusterQueries, topic: str, count: int) -> list[ReplicaPlan]:
    """Plans a new number of replicas for all partitions of a topic.

    Present replicas stay, the leader and those in sync first. New ones go to other racks, to other machines, and to the
    brokers with the fewest replicas.
    """
    placed = await layout(cluster)
    brokers = await list_brokers(cluster, placed=())
    machines = await known_machines(cluster, brokers)
    racks = {broker.id: broker.rack for broker in brokers if broker.is_active}
    if count > len(racks):
        raise ClusterRefusedError(
            f"replication factor {count} is larger than the number of active brokers ({len(racks)})", CONFLICT
        )
    load = Counter(broker for partition in placed for broker in partition.replicas)
    rows = []
    for place in (candidate for candidate in placed if candidate.topic == topic):
        order = sorted(place.replicas, key=lambda broker: (broker != place.leader, broker not in place.in_sync))
        target = [broker for broker in place.replicas if broker in order[:count]]
        while len(target) < count:
            by_rack, by_machine = Counter(map(racks.get, target)), Counter(map(machines.get, target))
            free = [broker for broker in racks if broker not in target]
            chosen = min(
                free,
                key=lambda broker: (by_rack[racks[broker]], by_machine[machines.get(broker)], load[broker], broker),
            )
            load[chosen] += 1
            target.append(chosen)
        if target != list(place.replicas):
            rows.append(_move_row(place, target))
    if not any(partition.topic == topic for partition in placed):
        raise ClusterRefusedError(f"topic {topic} does not exist", NOT_FOUND)
    return rows


async def set_replicas(cluster: ClusterQueries, topic: str, count: int, *, execute: bool) -> list[ReplicaPlan]:
    """Returns the partitions that get other replicas."""
    rows = await plan_replicas(cluster, topic, count)
    if execute and rows:
        await move(cluster, topic, {row.partition: row.target for row in rows})
    return rows


def _move_row(place: Placed, to: Sequence[int]) -> ReplicaPlan:
    adding = [broker for broker in to if broker not in place.replicas]
    removing = [broker for broker in place.replicas if broker not in to]
    return ReplicaPlan(place.name, place.topic, place.partition, list(place.replicas), list(to), adding, removing)


async def placed_at(cluster: ClusterQueries, topic: str, partition: int) -> Placed:
    for place in await layout(cluster, topic):
        if place.partition == partition:
            return place
    raise ClusterRefusedError(f"{topic} has no partition {partition}", NOT_FOUND)


def row_of(place: Placed) -> ListedPartition:
    replicas, in_sync = list(place.replicas), list(place.in_sync)
    return ListedPartition(
        place.name, place.topic, place.partition, place.leader, place.leader_epoch, replicas, in_sync, state_of(place)
    )


def state_of(place: Placed) -> PartitionHealth:
    if place.leader < 0:
        return "offline"
    return "under-replicated" if len(place.in_sync) < len(place.replicas) else "ok"
