"""Finds out why a drain has stopped moving replicas: a broker is down, there are too few, or disks have no room.

`obstacle` decides from facts. `obstacle_of` collects them from the brokers, and asks each of them once.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from sprawl.operations.brokers import is_drained
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.disks import Disk, disks_of
from sprawl.operations.layout import Placed
from sprawl.operations.listings import registered_brokers
from sprawl.operations.partitions import moves
from sprawl.routing.healing_service import SPARE, NodeDisk, ReplicaCopy, without_room

_MB: Final = 1_000_000


async def obstacle_of(cluster: ClusterQueries, broker: int, placed: Sequence[Placed]) -> str:
    """Returns the reason and the next step; empty while replicas move."""
    if await moves(cluster):
        return ""
    controller, brokers = await registered_brokers(cluster)
    active = [each.broker_id for each in brokers if not each.is_fenced]
    others = [each for each in active if each != broker and not await is_drained(cluster, each)]
    disks = {each: await disks_of(cluster, each) for each in active}
    return obstacle([each for each in placed if broker in each.replicas], broker, others, disks) or (
        f"no replica moves although other brokers have room: read the log of the controller, broker {controller}"
    )


def obstacle(left: Sequence[Placed], broker: int, others: Collection[int], disks: Mapping[int, Sequence[Disk]]) -> str:
    """Returns an empty string if a replica of the partitions in `left` can move from `broker` to one of `others`.

    `disks` has all active brokers.
    """
    nodes = {node: _whole(each) for node, each in disks.items()}
    stuck = ""
    for each in left:
        free = [node for node in others if node not in each.replicas]
        name = f"{each.topic}-{each.partition}"
        if disks.keys().isdisjoint(each.in_sync):
            holder = next(iter(each.in_sync), broker)
            reason = f"{name} cannot be copied, because no broker with all its records is active: start broker {holder}"
        elif not free:
            reason = f"{name} has {len(each.replicas)} replicas, and no other active broker can take one: add a broker"
        else:
            wanted = [ReplicaCopy(each.topic, each.partition, node) for node in free]
            if any(not without_room(nodes, (), [copy]) for copy in wanted):
                return ""
            size = max((disk.sizes.get((each.topic, each.partition), 0) for disk in nodes.values()), default=0)
            reason = (
                f"{name} has {size / _MB:,.0f} MB, and the disk of {_named(free)} has no room for it ({SPARE:.0%} of a "
                "disk stay free): free or add disk space there, or add a broker"
            )
        stuck = stuck or reason
    return stuck


def _whole(disks: Sequence[Disk]) -> NodeDisk:
    """A broker that does not tell its free space counts as one with room, as for the controller."""
    told = [each for each in disks if not each.failed and each.usable >= 0]
    return NodeDisk(
        {(held.topic, held.partition): held.size for each in disks for held in each.held},
        sum(each.usable for each in told) if told else 1 << 62,
        sum(each.total for each in told),
    )


def _named(brokers: Sequence[int]) -> str:
    return f"broker {brokers[0]}" if len(brokers) == 1 else f"each of the brokers {', '.join(map(str, brokers))}"
