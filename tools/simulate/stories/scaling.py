"""The autoscaler grows and shrinks a StatefulSet, while nodes and controllers crash."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any, Final
from unittest.mock import patch

from sprawl.base.reporting.fullness import UsedCapacity
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.brokers import weight_of
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl_protocol.errors import ApiError
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.stories.rotations import RotationStory
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

_MINIMUM: Final = "sprawl.autoscale.nodes.min"
_MAXIMUM: Final = 5
"""Large enough that more than the three desired nodes remain while one is down."""
_SETTINGS: Final = {
    _MINIMUM: "3",
    "sprawl.autoscale.nodes.max": str(_MAXIMUM),
    "sprawl.autoscale.command": "scale {nodes}",
    "sprawl.autoscale.calm.ms": "3000",
    "sprawl.balancer.interval.ms": "2000",
    "sprawl.deleted.topic.retention.ms": "90000",
    "sprawl.weight.ramp.step.ms": "500",
    "sprawl.rebuild.partitions.max": "1",
}
_OUTAGE_SECONDS: Final = 25.0
_STEP_SECONDS: Final = 240.0


class ScalingStory(RotationStory):
    """Checks that each scale-down is safe, because a StatefulSet removes its last pod even if that has replicas."""

    name = "scaling"

    def build(self) -> ClientStage:
        choices = self.choices
        self._rng = choices.rng("steps")
        self._crash_share = choices.option("crashes", self._rng.choice([0.0, 0.3]))
        self._outage = choices.option("outage", self._rng.choice(["never", "before", "draining", "drained"]))
        self._has_last_copy = choices.chance("last_copy", 0.25)
        self._calls: asyncio.Queue[tuple[int, MetadataImage]] = asyncio.Queue()
        self._decided_on: dict[int, MetadataImage] = {}
        pace = ClientPace.drawn(choices.rng("pace"))
        settings = streams_settings(pace) | _SETTINGS
        cluster = SimulatedCluster(self.simulation, 3, settings, settings_of=choices.start_settings)
        self._members = []
        self._removed: dict[int, SimulatedMember] = {}
        for member in cluster.members.values():
            self._add_pod(member)
        return ClientStage(cluster, names_of(cluster), pace, choices, partitions=4)

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        """Always includes `records`, because only a cluster with traffic measures its load and scales down."""
        return {*drawn, "records"}

    def patched(self) -> AbstractContextManager[object]:
        """Makes the nodes report a CPU load of 10%, because simulated nodes use no CPU time."""
        return patch.object(UsedCapacity, "seconds", lambda _: 0.1 * self.simulation.now)

    def _add_pod(self, member: SimulatedMember) -> None:
        member.machine.on_command_start = partial(self._note_image, member)
        member.machine.commands = partial(self._command, member)
        self._members.append(member)

    def _note_image(self, caller: SimulatedMember) -> None:
        """Keeps the image on which the command was decided. A later undelete can still return replicas to the node."""
        self._decided_on[caller.node_id] = services_of(caller).image()

    def _command(self, caller: SimulatedMember, _: Sequence[str], order: bytes) -> int:
        self._calls.put_nowait((json.loads(order)["nodes"], self._decided_on[caller.node_id]))
        return 0

    async def play(self, workloads: RunningWorkloads) -> None:
        self.spawn(self._run_stateful_set())
        await self._set_min_nodes(_MAXIMUM)
        await self._maybe_crash()
        await self._until(
            "replicas on the last node",
            lambda: any(_has_replicas(image, _MAXIMUM) for image in self._images()),
            _STEP_SECONDS,
        )
        await self._maybe_crash()
        await self._until_ready(60)
        if self._has_last_copy:
            await self._ask_controller(_delete_a_topic_on_the_last_node)
            self.done["last copy of a deleted topic"] += 1
        await self._set_min_nodes(3)
        if self._outage != "never":
            await self._until(f"the moment {self._outage!r}", self._is_outage_due, _STEP_SECONDS)
            victim = self._rng.choice(self._members[:3])
            victim.crash()
            await asyncio.sleep(_OUTAGE_SECONDS)
            await self._until("the end of all drains in an outage", lambda: not self._is_draining(), 40)
            victim.start()
            self.done["outage"] += 1
        await self._until("three nodes", lambda: {len(image.brokers) for image in self._images()} == {3}, _STEP_SECONDS)

    def _is_outage_due(self) -> bool:
        if self._outage == "draining":
            return self._is_draining()
        return self._outage == "before" or not all(_has_replicas(image, _MAXIMUM) for image in self._images())

    def _is_draining(self) -> bool:
        return any(weight_of(image, pod.node_id, 1.0) == 0 for image in self._images() for pod in self._members)

    def _images(self) -> list[MetadataImage]:
        return [services_of(member).image() for member in self._members if member.ready]

    async def _set_min_nodes(self, nodes: int) -> None:
        await self._ask_controller(lambda it: it.set_config(ConfigKind.BROKER, "", _MINIMUM, str(nodes)))

    async def _ask_controller(self, order: Callable[[Controller], Coroutine[Any, Any, None]]) -> None:
        while True:
            for member in self._members:
                if member.ready and services_of(member).quorum.leading:
                    controller = services_of(member).metadata.controller
                    with suppress(ApiError, ClientError):  # the next controller is asked again
                        await member.machine.run(order(controller))
                        return
            await asyncio.sleep(1)

    async def _run_stateful_set(self) -> None:
        cluster = self.stage.cluster
        while True:
            wanted, image = await self._calls.get()
            while len(self._members) > wanted:
                last = self._members.pop()
                assert not _has_replicas(image, last.node_id), (
                    f"{wanted} pods would remove {last.name}, which has replicas"
                )
                lost = _deleted_topics_only_on(image, last.node_id)
                assert not lost, f"{last.name} is removed with the last copy of the deleted topics {lost}"
                down = [member.name for member in self._members if not image.brokers[member.node_id].active]
                assert not down, f"{last.name} is removed while {down} are down"
                await last.stop()
                self._removed[last.node_id] = cluster.members.pop(last.node_id)
                self.done["node removed"] += 1
            while len(self._members) < wanted:
                assert wanted <= _MAXIMUM, f"{wanted} pods are more than sprawl.autoscale.nodes.max"
                member = self._removed.pop(len(self._members) + 1, None) or cluster.join()  # a set keeps its volumes
                cluster.members[member.node_id] = member
                self._add_pod(member)
                member.start()
                self.done["node added"] += 1


async def _delete_a_topic_on_the_last_node(controller: Controller) -> None:
    """Raises `ApiError`."""
    wanted = WantedTopic("forgotten", assignments=[(0, [_MAXIMUM])])
    if wanted.name not in controller.context().image.topics:
        _raise_errors(await controller.create_topics([wanted]))
    _raise_errors(await controller.delete_topics([controller.context().image.topics[wanted.name].id]))


def _raise_errors(results: Sequence[object]) -> None:
    for result in results:
        if isinstance(result, ApiError):
            raise result


def _deleted_topics_only_on(image: MetadataImage, node: int) -> list[str]:
    return [
        topic.name
        for topic in deleted_topics(image)
        if not topic.obstacle and not topic.settings.is_diskless
        for partition in topic.partitions()
        if image.brokers.keys() & partition.complete == {node}
    ]


def _has_replicas(image: MetadataImage, node: int) -> bool:
    return any(node in partition.replicas for topic in image.topics.values() for partition in topic.partitions)
