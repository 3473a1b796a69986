"""Determines why a drain has stalled: a broker is offline, there are too few brokers, or disks are full.

`obstacle` decides from facts, which `obstacle_of` collects with one request per broker.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from sprawl.base.contract.diagnosis import counted
from sprawl.broker.healing.disk_room import SPARE, NodeDisk, ReplicaCopy, without_room
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import setting_of
from sprawl.operations.disks import Disk, disks_of
from sprawl.operations.layout import Placed
from sprawl.operations.listings import WEIGHT, registered_brokers
from sprawl.operations.topics.partitions import moves

_MB: Final = 1_000_000


async def is_drained(cluster: ClusterQueries, broker: int) -> bool:
    return float(await setting_of(cluster, "broker", broker, WEIGHT) or 1) == 0


async def obstacle_of(cluster: ClusterQueries, broker: int, placed: Sequence[Placed]) -> str | None:
    """Returns the reason and the next step; None while replicas move."""
    if await moves(cluster):
        return None
    controller, brokers = await registered_brokers(cluster)
    active = [broker.broker_id for broker in brokers if not broker.is_fenced]
    others = [other for other in active if other != broker and not await is_drained(cluster, other)]
    disks = {node_id: await disks_of(cluster, node_id) for node_id in active}
    return obstacle([partition for partition in placed if broker in partition.replicas], broker, others, disks) or (
        "no replicas are moving, although other brokers have capacity: check the log of the controller, broker "
        f"{controller}"
    )


def obstacle(
    left: Sequence[Placed], broker: int, others: Collection[int], disks: Mapping[int, Sequence[Disk]]
) -> str | None:
    """Returns None if a replica of the partitions in `left` can move from `broker` to one of `others`.

    `disks` has all active brokers.
    """
    nodes = {node: _whole(directories) for node, directories in disks.items()}
    stuck = None
    for partition in left:
        free = [node for node in others if node not in partition.replicas]
        name = f"{partition.topic}-{partition.partition}"
        if disks.keys().isdisjoint(partition.in_sync):
            holder = next(iter(partition.in_sync), broker)
            reason = (
                f"{name} cannot be copied, because no active broker has all of the partition's records: start broker "
                f"{holder}"
            )
        elif not free:
            reason = (
                f"{name} has {counted(len(partition.replicas), 'replica')}, "
                "and no other active broker can take one: add a broker"
            )
        else:
            wanted = [ReplicaCopy(partition.topic, partition.partition, node) for node in free]
            if any(not without_room(nodes, (), [copy]) for copy in wanted):
                return None
            size = max(
                (disk.sizes.get((partition.topic, partition.partition), 0) for disk in nodes.values()), default=0
            )
            reason = (
                f"{name} has {size / _MB:,.0f} MB, and the disk of {_named(free)} has no room for it ({SPARE:.0%} of "
                "each disk is kept free): free up or add disk space, or add a broker"
            )
        stuck = stuck or reason
    return stuck


def _whole(disks: Sequence[Disk]) -> NodeDisk:
    """Sums up a broker's disks. One that reports no free space counts as having room, as it does for the controller."""
    measured = [disk for disk in disks if not disk.failed and disk.usable >= 0]
    return NodeDisk(
        {(held.topic, held.partition): held.size for disk in disks for held in disk.held},
        sum(disk.usable for disk in measured) if measured else 1 << 62,
        sum(disk.total for disk in measured),
    )


def _named(brokers: Sequence[int]) -> str:
    return f"broker {brokers[0]}" if len(brokers) == 1 else f"each of the brokers {', '.join(map(str, brokers))}"
