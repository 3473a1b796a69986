"""Describes and drains brokers, for `sprawl-admin broker`.

A drain sets the broker's `sprawl.weight` to 0. The cluster then moves all its replicas, even if the command has exited.
The drain ends when the weight is restored or the broker is unregistered.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec import structs

from sprawl.base.contract.brokers import BrokerDescription, BrokerDirectory
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.loads import FORWARDING_FIX
from sprawl.base.contract.partitions import ListedPartition
from sprawl.cluster.controller.brokers import RAMP, RAMP_STEP_PERCENT
from sprawl.operations.cluster import drain_obstacles
from sprawl.operations.cluster.drain_obstacles import is_drained
from sprawl.operations.cluster.loads import forwarded_traffic
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import alter_settings, describe_settings
from sprawl.operations.disks import Disk, disks_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.layout import Placed, layout, led_by, replicas_on
from sprawl.operations.listings import WEIGHT, list_brokers, registered_brokers
from sprawl.operations.machines import known_machines
from sprawl.operations.topics.partitions import moves, row_of
from sprawl.operations.topics.topics import kept_topics
from sprawl_protocol.messages import (
    DescribeClusterBroker,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
)

_FORWARDING_POLL_SECONDS: Final = 1.5
"""Also the delay of the first poll, so that the producers of the last moved partition have sent a batch."""
_POLL_SECONDS: Final = 0.5
_STALLED_POLLS: Final = 20
"""Number of polls without progress after which the cause is diagnosed."""


async def describe_broker(cluster: ClusterQueries, broker: int) -> BrokerDescription:
    """Describes a broker, with its settings and log directories if it is online. Raises `ClusterRefusedError`."""
    rows = await list_brokers(cluster)
    listed = next((row for row in rows if row.id == broker), None)
    if listed is None:
        raise _unknown(broker, [row.id for row in rows])
    machines = await known_machines(cluster, rows)
    description = BrokerDescription(**structs.asdict(listed), machine=machines.get(broker))
    if listed.is_active:
        settings = await describe_settings(cluster, "broker", str(broker), everything=False)
        description.settings = {setting.name: setting.value for setting in settings}
        description.directories = [_directory(disk) for disk in await disks_of(cluster, broker)]
    return description


def _directory(disk: Disk) -> BrokerDirectory:
    size = sum(replica.size for replica in disk.held)
    return BrokerDirectory(disk.path, "failed" if disk.failed else "ok", len(disk.held), size, disk.total, disk.usable)


async def drain(cluster: ClusterQueries, brokers: Sequence[int], watch: Callable[[int, int, str], None] | None) -> None:
    """Has all replicas and leaders of these brokers moved to others.

    With `watch`, returns once they are moved. Calls `watch` twice a second with the replicas and leaders that are
    left, and with the reason why none moves, if there is one.
    """
    placed = await check_drain(cluster, brokers)
    for broker in brokers:
        await _change(cluster, broker, {WEIGHT: "0"})
    before, polls, obstacle = -1, 0, ""
    while watch is not None:
        left = sum(replicas_on(placed, broker) for broker in brokers)
        if left != before:
            before, polls, obstacle = left, 0, ""
        elif polls % _STALLED_POLLS == 0:
            obstacle = await _obstacle(cluster, max(brokers, key=partial(replicas_on, placed)), placed)
        polls += 1
        watch(left, sum(led_by(placed, broker) for broker in brokers), obstacle)
        if not left:
            return
        await sleep(_POLL_SECONDS)
        placed = await cluster.with_retries(lambda: layout(cluster), only_reads=True)


async def until_forwarding_ends(
    cluster: ClusterQueries, brokers: Collection[int], report: Callable[[str], None]
) -> None:
    """Waits until no producer sends to these former leaders, and reports each one that does.

    Raises `ClusterRefusedError` if that is unknown.
    """
    reported: set[tuple[str, str]] = set()
    while True:
        await sleep(_FORWARDING_POLL_SECONDS)
        forwarding = await forwarded_traffic(cluster, brokers)
        if not forwarding:
            return

        for broker, traffic in forwarding.items():
            clients = {(client.host, client.client_id) for client in traffic.clients}
            if not clients <= reported:
                reported |= clients
                report(f"broker {broker} still {traffic}: {FORWARDING_FIX}")


async def _obstacle(cluster: ClusterQueries, broker: int, placed: list[Placed]) -> str:
    """Returns why the drain has stalled, if known. The drain continues even if the user may not describe the disks."""
    try:
        return await drain_obstacles.obstacle_of(cluster, broker, placed) or ""
    except ClusterRefusedError as problem:
        return f"no replicas are moving, and the cause could not be determined: {problem}"


async def check_drain(cluster: ClusterQueries, leaving: Sequence[int]) -> list[Placed]:
    """Returns the current assignments. Raises `ClusterRefusedError` if the brokers could never be emptied."""
    _, brokers = await registered_brokers(cluster)
    moving = await moves(cluster)
    placed = await layout(cluster)
    moving += await moves(cluster)  # a move may begin or end between the requests
    targets = {(move.topic, move.partition): len(move.replicas) - len(move.removing) for move in moving}

    def width(partition: Placed) -> int:
        return targets.get((partition.topic, partition.partition), len(partition.replicas))

    _reject_if_unknown(leaving, brokers)
    others = sum(other.broker_id not in leaving and not other.is_fenced for other in brokers)
    held = (partition for partition in placed if any(broker in partition.replicas for broker in leaving))
    widest = max(held, key=width, default=None)
    if widest is not None and width(widest) > others:  # each replica needs a broker of its own
        without = f"broker{'s' * (len(leaving) > 1)} {', '.join(map(str, leaving))}"
        raise ClusterRefusedError(
            f"{widest.topic}-{widest.partition} has {counted(width(widest), 'replica')}, "
            f"but only {others} active brokers "
            f"remain without {without}. Add a broker, or reduce the replication factor first"
        )
    return placed


async def last_copies(cluster: HttpQueries, leaving: Collection[int]) -> list[str]:
    """Returns the deleted topics that cannot be undeleted without these brokers. A drain does not move their records.

    Copies on brokers that are down or drained do not count. Raises `ClusterRefusedError`.
    """
    topics = await kept_topics(cluster)
    here = [(topic.name, copies) for topic in topics for copies in topic.copies or () if set(copies) & set(leaving)]
    others = {broker for _, copies in here for broker in copies}.intersection(await cluster.brokers()) - set(leaving)
    staying = {broker for broker in others if not await is_drained(cluster, broker)}
    return sorted({name for name, copies in here if staying.isdisjoint(copies)})


async def resume(cluster: ClusterQueries, drained: Sequence[int]) -> bool:
    """Ends a drain. The brokers get their share of partitions again in steps, as new ones do.

    Returns False if all of them had their share already.
    """
    _, brokers = await registered_brokers(cluster)
    _reject_if_unknown(drained, brokers)
    fenced = {broker.broker_id for broker in brokers if broker.is_fenced}
    returning = [broker for broker in drained if broker in fenced or await is_drained(cluster, broker)]
    for broker in drained:
        ramp = {RAMP: str(RAMP_STEP_PERCENT)} if broker in returning else {}
        await _change(cluster, broker, {WEIGHT: None, **ramp})
    return bool(returning)


async def unregister(cluster: ClusterQueries, stopped: Sequence[int], *, execute: bool) -> list[ListedPartition]:
    """Removes brokers that have stopped for good. Returns the partitions with replicas on them, which need new ones.

    Raises `ClusterRefusedError`, also if one of the brokers is active.
    """
    _, brokers = await registered_brokers(cluster)
    _reject_if_unknown(stopped, brokers)
    if active := [other.broker_id for other in brokers if other.broker_id in stopped and not other.is_fenced]:
        raise ClusterRefusedError(
            f"broker {active[0]} is still active: run `broker drain {active[0]}`, then stop it", CONFLICT
        )
    left = [row_of(partition) for partition in await layout(cluster) if set(partition.replicas).intersection(stopped)]
    for broker in stopped if execute else ():
        answer = await cluster.ask(UnregisterBrokerRequest(broker_id=broker), UnregisterBrokerResponse)
        must_succeed(f"broker {broker}", answer)
    return left


def _reject_if_unknown(named: Sequence[int], brokers: list[DescribeClusterBroker]) -> None:
    ids = [broker.broker_id for broker in brokers]
    for broker in named:
        if broker not in ids:
            raise _unknown(broker, ids)


def _unknown(broker: int, ids: list[int]) -> ClusterRefusedError:
    there = ", ".join(map(str, ids)) or "none"
    return ClusterRefusedError(f"broker {broker} does not exist; existing: {there}", NOT_FOUND)


async def _change(cluster: ClusterQueries, broker: int, settings: Mapping[str, str | None]) -> None:
    await alter_settings(cluster, "broker", str(broker), settings, only_check=False, anywhere=True)
