"""Executes the decisions of `healing.py` on the active controller.

Each reassignment and weight change is recorded as an event with its reason (`broker/events`). The target's disk is
checked before a replica is copied, and a broker without enough space gets no replicas for a minute.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from typing import Final

from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError
from sprawl.broker.events.event_log import EventLog
from sprawl.broker.healing.disk_room import NodeDisk, PartitionName, ReplicaCopy, without_room
from sprawl.broker.healing.healing import (
    EndGrowth,
    Healing,
    HealingAction,
    MovePartition,
    SetMinInSync,
    SetRamp,
)
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.cluster.controller.brokers import RAMP
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.wanted_replicas import wanted_of
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import DescribeLogDirsRequest, DescribeLogDirsResponse, TopicPartition

log = logging.getLogger(__name__)

_INTERVAL: Final = 1.0
_FULL_SECONDS: Final = 60.0
"""Time for which a node without room gets no replicas."""
_REQUEST_TIMEOUT: Final = 5.0


class HealingService:
    def __init__(
        self,
        dependencies: TopicDependencies,
        controller: Controller,
        healing: Callable[[], Healing],
        events: EventLog,
        runtime: Runtime,
    ) -> None:
        """Creates the service, which calls `healing` for a new `Healing` in each controller term."""
        self._dependencies = dependencies
        self._quorum = dependencies.quorum
        self._controller = controller
        self._new_healing = healing
        self._events = events
        self._runtime = runtime
        self._full: dict[int, float] = {}
        """Nodes without room for replicas, with the time when that was found."""

    async def run(self) -> None:
        """Runs until the node stops."""
        healing: Healing | None = None
        while True:
            await sleep(_INTERVAL)
            if not self._quorum.leading:
                healing = None
                await self._quorum.until_leading()
                continue
            healing = healing or self._new_healing()
            for action in await self._decide(healing):
                await self._do(action)

    async def _decide(self, healing: Healing) -> list[HealingAction]:
        """Drops moves that would fill a disk. The next decision gives these replicas to other nodes."""
        image, now = self._quorum.image, self._runtime.clock.monotonic()
        self._full = {node: full_since for node, full_since in self._full.items() if now - full_since < _FULL_SECONDS}
        full = frozenset(self._full)

        def decide() -> tuple[list[HealingAction], list[ReplicaCopy]]:
            actions = healing.actions(image, now, full)
            return actions, copies_under_way(image) if any(_copies(image, action) for action in actions) else []

        # A thread, because the decision goes over all partitions of the cluster.
        actions, under_way = await self._runtime.in_thread(decide)
        wanted = [copy for action in actions for copy in _copies(image, action)]
        if not wanted:
            return actions
        copies = [*under_way, *wanted]
        holders = {node for copy in copies for node in image.topics[copy.topic].partitions[copy.partition].isr}
        involved = holders | {copy.target for copy in copies}
        disks = await disks_of(
            sorted(node for node in involved if node in image.brokers and image.brokers[node].active),
            self._dependencies,
            {(copy.topic, copy.partition) for copy in copies},
        )
        refused = without_room(disks, under_way, wanted)
        for copy in refused:
            self._full[copy.target] = now
            log.warning(
                "broker %d: too little free disk space for a replica of %s-%d; trying other brokers",
                copy.target,
                copy.topic,
                copy.partition,
            )
        return [action for action in actions if not set(refused).intersection(_copies(image, action))]

    async def _do(self, action: HealingAction) -> None:
        try:
            match action:
                case MovePartition():
                    await self._move(action)
                case SetRamp():
                    await self._ramp(action)
                case EndGrowth():
                    image = self._quorum.proposed  # `topic grow` may have replaced a growth target since the decision
                    await self._quorum.propose(
                        [note.end() for note in action.notes if note in wanted_of(image, note.topic_id)]
                    )
                case SetMinInSync():
                    await self._controller.set_config(ConfigKind.TOPIC, action.topic, MIN_IN_SYNC, action.value)
                    log.info("%s: min.insync.replicas set to %s", action.topic, action.value or "the broker's default")
        except ApiError as refusal:
            log.warning("healing: action failed, retrying: %s: %s", action, refusal)

    async def _move(self, action: MovePartition) -> None:
        (outcome,) = await self._controller.reassign([action.reassignment])
        if outcome is not None:
            raise outcome
        self._events.record(
            "move",
            f"{action.reassignment.topic}-{action.reassignment.partition}",
            action.reason,
            before=list(action.before),
            after=list(action.reassignment.target or ()),
        )

    async def _ramp(self, action: SetRamp) -> None:
        await self._controller.set_config(
            ConfigKind.BROKER, str(action.broker_id), RAMP, None if action.percent is None else str(action.percent)
        )
        self._events.record("weight", f"node {action.broker_id}", action.reason, percent=action.percent or 100)


def _copies(image: MetadataImage, action: HealingAction) -> list[ReplicaCopy]:
    """Returns the replicas that a move copies. Internal topics are left out, because they are small."""
    if not isinstance(action, MovePartition) or image.topics[action.reassignment.topic].internal:
        return []
    moved = action.reassignment
    return [ReplicaCopy(moved.topic, moved.partition, node) for node in moved.target or () if node not in action.before]


async def disks_of(
    nodes: Iterable[int], dependencies: TopicDependencies, partitions: Iterable[PartitionName] | None = None
) -> dict[int, NodeDisk]:
    """Asks the nodes for the sizes of their replicas and their free disk space.

    Returns the disks by node id, without nodes that do not respond. `partitions`: the replicas to list.
    """
    node_ids, topics = list(nodes), None
    if partitions is not None:
        by_topic: dict[str, list[int]] = {}
        for name, index in partitions:
            by_topic.setdefault(name, []).append(index)
        topics = [TopicPartition(topic=name, partitions=indexes) for name, indexes in by_topic.items()]
    disks = await asyncio.gather(*(_disk_of(node_id, dependencies, topics) for node_id in node_ids))
    return {node: disk for node, disk in zip(node_ids, disks, strict=True) if disk is not None}


def copies_under_way(image: MetadataImage) -> list[ReplicaCopy]:
    return [
        ReplicaCopy(topic.name, partition.index, node)
        for topic in image.topics.values()
        for partition in topic.partitions
        for node in partition.adding_replicas
    ]


async def _disk_of(node: int, dependencies: TopicDependencies, topics: list[TopicPartition] | None) -> NodeDisk | None:
    request = DescribeLogDirsRequest(topics=topics)
    try:
        answer = await dependencies.ask(node, request, DescribeLogDirsResponse, _REQUEST_TIMEOUT, "disks")
    except (ApiError, ClientError) as problem:
        log.info("broker %d: disk usage unknown: %s", node, problem)
        return None
    if answer.error_code or len(answer.results) != 1 or answer.results[0].error_code:
        return None
    (directory,) = answer.results
    sizes = {
        (topic.name, partition.partition_index): partition.partition_size
        for topic in directory.topics
        for partition in topic.partitions
    }
    return NodeDisk(sizes, max(directory.usable_bytes, 0), max(directory.total_bytes, 0))
