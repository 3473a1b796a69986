"""Publishes the recommended number of brokers, and applies it if a command is configured.

It runs on the active controller after each balancer evaluation. It publishes the recommendation as events, metrics and
alerts, drains brokers, and runs `sprawl.autoscale.command`, one invocation at a time. `{nodes}` in the command's
arguments is replaced by the target number. Standard input is JSON with that number, the reason, and `leaving`, the
drained broker that can be stopped.
"""

from __future__ import annotations

import json
import logging
import shlex
from asyncio.tasks import sleep
from collections.abc import Callable, Set
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.events.event_log import EventLog
from sprawl.cluster.controller.brokers import WEIGHT, weight_of
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.intelligence.scaling.steps import CallCommand, DrainNode, KeepNode, Nodes, Steps, UnregisterNode
from sprawl_protocol.errors import ApiError

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.survey import ClusterSurvey
    from sprawl.intelligence.load.picture import UsageHistory
    from sprawl.intelligence.scaling.advice import Advice, ScalingAdvisor

log = logging.getLogger(__name__)

ADVICE: Final = "scale-advice"
STEP: Final = "scale"
_TICK: Final = 1.0
_RETRY_SECONDS: Final = 60.0
_HISTORY_EVENTS: Final = 1000


class ScalingService:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        events: EventLog,
        settings: ClusterSettings,
        runtime: Runtime,
        past: Callable[[], UsageHistory],
    ) -> None:
        """Creates the service. `past` returns the cluster's usage since yesterday."""
        self._quorum = quorum
        self._controller = controller
        self._events = events
        self._settings = settings
        self._runtime = runtime
        self._advisor: ScalingAdvisor | None = None
        self._steps: Steps | None = None
        self._advice: Advice | None = None
        self._past = past

    @property
    def _config(self) -> BrokerConfig:
        return self._settings.broker(self._quorum.image)

    @property
    def advice(self) -> Advice | None:
        """The current recommendation.

        None if this broker is not the controller, or too little is known. It is also None after the number of brokers
        has changed contrary to the advice, until the next evaluation.
        """
        return None if self._advice is None or not self._advice.is_valid_for(self.nodes) else self._advice

    @property
    def offline_nodes(self) -> int:
        """Number of fenced brokers. The fix for those is to bring them back, not to add others."""
        return sum(not broker.active for broker in self._quorum.image.brokers.values())

    @property
    def nodes(self) -> int:
        """Number of active brokers that are not drained."""
        nodes = self._nodes()
        return len(set(nodes.active) - set(nodes.drained))

    def evaluated(self, survey: ClusterSurvey, is_regular: bool) -> None:
        """Updates the recommendation after an evaluation of the balancer."""
        from sprawl.intelligence.scaling.advice import ScalingAdvisor, ScalingRules, demand_of

        self._advisor = self._advisor or ScalingAdvisor()
        config, before = self._config, self.nodes if self.advice is None else self.advice.nodes
        rules = ScalingRules(
            config.sprawl_autoscale_nodes_min,
            config.sprawl_autoscale_nodes_max,
            config.sprawl_autoscale_calm_ms / 1000,
        )
        now = self._runtime.clock.monotonic()
        self._advice = self._advisor.poll(now, demand_of(survey), rules, self._past(), is_regular=is_regular)
        advice = self.advice
        if advice is not None and advice.nodes != before:
            hours = {str(hour): nodes for hour, nodes in advice.hours.items()}
            self._events.record(ADVICE, "cluster", advice.reason, nodes=advice.nodes, present=self.nodes, hours=hours)

    async def run(self) -> None:
        """Runs until the broker stops."""
        while True:
            await sleep(_TICK)
            if not self._quorum.leading:
                self._advisor = self._steps = self._advice = None
                await self._quorum.until_leading()
            elif self._config.sprawl_autoscale_command and (advice := self.advice) is not None:
                try:
                    await self._apply_advice(advice)
                except (ApiError, ClientError) as problem:
                    log.warning("scaling: step failed, retrying: %s", problem)
                except Exception:
                    log.exception("scaling: step failed, retrying in %.0f s; this is a bug", _RETRY_SECONDS)
                    await sleep(_RETRY_SECONDS)

    async def _apply_advice(self, advice: Advice) -> None:
        if self._steps is None:
            self._steps = Steps(_draining_broker(await self._events.past(_HISTORY_EVENTS)))
        needed = await self._needed_by_deleted_topics(self._steps.leaving)
        match step := self._steps.next(self._runtime.clock.monotonic(), self._nodes(needed), advice.nodes):
            case DrainNode(node):
                self._events.record(STEP, f"node {node}", f"draining: {advice.reason}", act="drain", broker=node)
                await self._set_weight(node, "0")
            case KeepNode(node):
                await self._set_weight(node, None)
                self._events.record(STEP, f"node {node}", f"still needed: {advice.reason}", act="keep", broker=node)
            case UnregisterNode(node):
                await self._set_weight(node, None)
                if node in self._quorum.image.brokers:
                    await self._controller.brokers.unregister(node)
                self._events.record(STEP, f"node {node}", "removed from the cluster", act="forget", broker=node)
            case CallCommand():
                await self._run_command(step, advice)

    async def _run_command(self, call: CallCommand, advice: Advice) -> None:
        arguments = [
            argument.replace("{nodes}", str(call.nodes))
            for argument in shlex.split(self._config.sprawl_autoscale_command)
        ]
        payload = {"nodes": call.nodes, "leaving": call.leaving, "reason": advice.reason}
        timeout = self._config.sprawl_autoscale_timeout_ms / 1000
        try:
            code = await self._runtime.run_command(arguments, json.dumps(payload).encode() + b"\n", timeout)
            outcome = "done" if code == 0 else f"failed with exit code {code}"
        except TimeoutError:
            outcome = f"killed after {timeout:g} s"
        except OSError as problem:
            outcome = f"could not be started: {problem}"
        reason = f"scaling to {call.nodes} brokers: {advice.reason}"
        self._events.record(
            STEP, "cluster", reason, act="call", outcome=outcome, nodes=call.nodes, leaving=call.leaving
        )

    async def _set_weight(self, node: int, weight: str | None) -> None:
        """Sets a broker's weight. Raises `ApiError`."""
        await self._controller.set_config(ConfigKind.BROKER, str(node), WEIGHT, weight)

    async def _needed_by_deleted_topics(self, leaving: int | None) -> Set[int]:
        """Returns the leaving broker if an undelete would need it, or an empty set."""
        if leaving is not None:
            image = self._quorum.image
            staying = image.brokers.keys() - {leaving}
            async for topic in cooperatively(deleted_topics(image)):
                if topic.depends_on({leaving}, staying):
                    return {leaving}
        return set()

    def _nodes(self, also_holding: Set[int] = frozenset()) -> Nodes:
        image = self._quorum.image
        partitions = (partition for topic in image.topics.values() for partition in topic.partitions)
        return Nodes(
            registered=image.brokers.keys(),
            active={broker.id for broker in image.brokers.values() if broker.active},
            drained={broker for broker in image.brokers if weight_of(image, broker, self._config.sprawl_weight) == 0},
            holding={node for partition in partitions for node in partition.replicas} | also_holding,
        )


def _draining_broker(events: list[dict[str, object]]) -> int | None:
    """Returns the broker that earlier controllers were draining."""
    leaving: int | None = None
    for event in events:
        if event.get("kind") == STEP and isinstance(node := event.get("broker"), int):
            leaving = node if event.get("act") == "drain" else None
    return leaving
