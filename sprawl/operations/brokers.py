"""Describes and drains brokers for `sprawl-admin broker`.

A drain sets the broker's `sprawl.weight` to 0. The cluster then moves all replicas, whether a command watches or
not. Setting the weight back ends the drain.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Any, Final

from sprawl.operations import drain_obstacles
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, describe_settings
from sprawl.operations.disks import disks_of
from sprawl.operations.drain_obstacles import WEIGHT
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.layout import Placed, layout, led_by, replicas_on
from sprawl.operations.listings import list_brokers, registered_brokers
from sprawl.operations.partitions import row_of
from sprawl_protocol.messages import (
    DescribeClusterBroker,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
)

_LOOK_EVERY: Final = 0.5
_STALLED_LOOKS: Final = 20
"""Looks without progress, after which the reason is looked for."""


async def describe_broker(cluster: ClusterQueries, broker: int) -> dict[str, Any]:
    """Describes a broker. Values that only the broker itself knows are empty if it is not active. Raises
    `ClusterRefusedError`."""
    rows = await list_brokers(cluster)
    listed = next((row for row in rows if row["id"] == broker), None)
    if listed is None:
        raise _unknown(broker, [row["id"] for row in rows])
    if listed["state"] != "active":
        return {**listed, "settings": {}, "directories": []}
    settings = await describe_settings(cluster, "broker", str(broker), everything=False)
    return {
        **listed,
        "settings": {row["name"]: row["value"] for row in settings},
        "directories": [
            {
                "path": disk.path,
                "state": "failed" if disk.failed else "ok",
                "partitions": len(disk.held),
                "bytes": sum(replica.size for replica in disk.held),
                "total": disk.total,
                "usable": disk.usable,
            }
            for disk in await disks_of(cluster, broker)
        ],
    }


async def drain(cluster: ClusterQueries, broker: int, watch: Callable[[int, int, str], None] | None) -> None:
    """Has all replicas and leaders of a broker moved to others.

    With `watch`, returns once the broker is empty. Calls `watch` twice a second with the replicas and leaders that are
    left, and with the reason why none moves, if there is one.
    """
    placed = await check_drain(cluster, broker)
    await _set_weight(cluster, broker, "0")
    before, looks, obstacle = -1, 0, ""
    while watch is not None:
        left, led = replicas_on(placed, broker), led_by(placed, broker)
        if left != before:
            before, looks, obstacle = left, 0, ""
        elif looks % _STALLED_LOOKS == 0:
            obstacle = await _obstacle(cluster, broker, placed)
        looks += 1
        watch(left, led, obstacle)
        if not left:
            return
        await sleep(_LOOK_EVERY)
        placed = await cluster.patiently(lambda: layout(cluster), only_reads=True)


async def _obstacle(cluster: ClusterQueries, broker: int, placed: list[Placed]) -> str:
    """The drain goes on even if its user may not see the disks."""
    try:
        return await drain_obstacles.obstacle_of(cluster, broker, placed)
    except ClusterRefusedError as problem:
        return f"no replica moves, and the reason cannot be read: {problem}"


async def check_drain(cluster: ClusterQueries, broker: int) -> list[Placed]:
    """Returns the present places of partitions. Raises `ClusterRefusedError` if the broker could never be emptied."""
    _, brokers = await registered_brokers(cluster)
    placed = await layout(cluster)
    _refuse_if_unknown(broker, brokers)
    others = sum(other.broker_id != broker and not other.is_fenced for other in brokers)
    held = (partition for partition in placed if broker in partition.replicas)
    widest = max(held, key=lambda partition: len(partition.replicas), default=None)
    if widest is not None and len(widest.replicas) > others:  # each replica needs a broker of its own
        raise ClusterRefusedError(
            f"{widest.topic}-{widest.partition} has {len(widest.replicas)} replicas, and without broker {broker} "
            f"there are {others} active brokers. Add a broker, or reduce the replicas of the topic first"
        )
    return placed


async def resume(cluster: ClusterQueries, broker: int) -> None:
    """Ends a drain, so that the broker gets its share of partitions again."""
    _refuse_if_unknown(broker, (await registered_brokers(cluster))[1])
    await _set_weight(cluster, broker, None)


async def unregister(cluster: ClusterQueries, broker: int, *, execute: bool) -> list[dict[str, Any]]:
    """Removes a broker that has stopped for good. Returns the partitions with replicas on it, which need new ones.

    Raises `ClusterRefusedError`, also if the broker is active.
    """
    _, brokers = await registered_brokers(cluster)
    _refuse_if_unknown(broker, brokers)
    if any(other.broker_id == broker and not other.is_fenced for other in brokers):
        raise ClusterRefusedError(f"broker {broker} is active: `broker drain {broker}`, then stop it", CONFLICT)
    left = [row_of(partition) for partition in await layout(cluster) if broker in partition.replicas]
    if execute:
        answer = await cluster.ask(UnregisterBrokerRequest(broker_id=broker), UnregisterBrokerResponse)
        must_succeed(f"broker {broker}", answer)
    return left


def _refuse_if_unknown(broker: int, brokers: list[DescribeClusterBroker]) -> None:
    ids = [broker.broker_id for broker in brokers]
    if broker not in ids:
        raise _unknown(broker, ids)


def _unknown(broker: int, ids: list[int]) -> ClusterRefusedError:
    there = ", ".join(map(str, ids)) or "none"
    return ClusterRefusedError(f"broker {broker} does not exist; existing: {there}", NOT_FOUND)


async def _set_weight(cluster: ClusterQueries, broker: int, weight: str | None) -> None:
    await alter_settings(cluster, "broker", str(broker), {WEIGHT: weight}, only_check=False, anywhere=True)
