"""Plans for brokers, leaders and feature levels."""

from __future__ import annotations

from collections.abc import Sequence

from sprawl.base.contract.brokers import LevelChange
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.partitions import ListedPartition
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.cluster.brokers import check_drain
from sprawl.operations.cluster.drain_obstacles import is_drained
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.layout import led_by, replicas_on
from sprawl.operations.listings import registered_brokers
from sprawl.operations.topics.partitions import placed_at


async def drain_plan(cluster: ClusterQueries, brokers: Sequence[int]) -> ActionPlan:
    placed = await check_drain(cluster, brokers)
    replicas = sum(replicas_on(placed, broker) for broker in brokers)
    leaders = sum(led_by(placed, broker) for broker in brokers)
    return ActionPlan(
        [
            f"Reassigns {counted(replicas, 'replica')} ({counted(leaders, 'leader')}) to other brokers.",
            "Clients are served while the replicas are copied. Resuming the broker cancels the drain.",
        ]
    )


async def drain_cancellation_plan(cluster: ClusterQueries, brokers: Sequence[int]) -> ActionPlan:
    _, registered = await registered_brokers(cluster)
    fenced = {broker.broker_id for broker in registered if broker.is_fenced}  # they cannot report their weight
    for broker in brokers:
        if broker in fenced or await is_drained(cluster, broker):
            return ActionPlan(["Ends the drain. The broker gets its share of partitions back in steps."])
    raise ClusterRefusedError(f"Broker {', '.join(map(str, brokers))} is not drained.", CONFLICT)


def unregistration_plan(affected: Sequence[ListedPartition]) -> ActionPlan:
    warnings = []
    if offline := [partition.id for partition in affected if partition.state == "offline"]:
        partitions = counted(len(offline), "offline partition")
        warnings.append(f"the broker may have the only copy of records in {partitions}: {some_names(offline, 20)}")
    effects = [
        f"Partitions that need a new replica: {len(affected):,}",
        "Do this only if the broker will never start again.",
    ]
    return ActionPlan(effects, warnings)


async def election_plan(cluster: ClusterQueries, topic: str, partition: int) -> ActionPlan:
    placed = await placed_at(cluster, topic, partition)
    preferred = placed.replicas[0]
    if placed.leader == preferred:
        raise ClusterRefusedError(f"Broker {preferred}, the preferred leader, already leads {placed.name}.", CONFLICT)
    if preferred not in placed.in_sync:
        raise ClusterRefusedError(
            f"Broker {preferred}, the preferred leader of {placed.name}, is not in the ISR.", CONFLICT
        )
    return ActionPlan([f"Leader: broker {placed.leader} → broker {preferred}"])


def feature_plan(changes: Sequence[LevelChange]) -> ActionPlan:
    return ActionPlan(
        ["Brokers that do not support the new levels can no longer join."] if changes else [],
        details=[f"{change.name}: {change.level} → {change.target}" for change in changes],
    )
