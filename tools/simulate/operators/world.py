"""The base of the operator stories: a cluster, its applications, continuous faults, and the checks that steps run."""

from __future__ import annotations

import asyncio
import logging
import random
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.tiers.objects.store import ObjectStore
from tools.history.ledger import HistoryError
from tools.simulate.clients import create
from tools.simulate.cluster import PORT, SimulatedCluster, SimulatedMember
from tools.simulate.faults import FaultKind, Nemesis, SimulatedFault
from tools.simulate.losses import PlanPromise, ValuePlace
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.operators.applications import INVOICES, LEDGER, ORDERS, Applications
from tools.simulate.operators.judge import OperatorJudge
from tools.simulate.operators.table_judge import TableJudge
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.tier import DISKLESS_TOPIC_SETTINGS, TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

log = logging.getLogger(__name__)

Step = Callable[["OperatorWorld"], Awaitable[None]]
SECOND_REGION: Final = "s3://second/prefix"
_LAKE: Final = "s3://lake/prefix"
NOTES: Final = "notes"
"""A topic without a tier."""
_SETTINGS: Final = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "replica.fetch.wait.max.ms": "2000",
    "replica.lag.time.max.ms": "5000",
    "broker.heartbeat.interval.ms": "1000",
    "broker.session.timeout.ms": "4000",
    "remote.log.manager.task.interval.ms": "500",
    "sprawl.tier.backup.age.ms": "6000",
    "sprawl.tier.orphan.grace.ms": "6000",
}
_TABLE_SETTINGS: Final = {"sprawl.table.mode": "key_value", "sprawl.table.target.lag.ms": "4000"}
_SWEEPS_SECONDS: Final = 90.0
"""Time from a node's start until all its sweeps have run. The planted `sweeps-delete-former-objects` tests it."""
_FAULTS: Final = tuple(
    map(FaultKind, ("kill", "crash", "pause", "reset", "store-gone", "store-cut", "store-bad", "isolation"))
)
_MULTI_NODE_FAULTS: Final = (FaultKind.ONE_WAY, FaultKind.SPLIT, FaultKind.BLACKOUT)
_SMALL_SEGMENT_RATES: Final = {ORDERS: 0.8, LEDGER: 0.3}
"""The fraction of worlds in which a topic has many small segments, so that its uploads are ahead of the others."""
_MAX_FAULT_SECONDS: Final = 5.0


@dataclass(frozen=True, slots=True)
class OperatorStory:
    steps: Sequence[Step]
    nodes: int = 3
    replicas: int = 3
    """Replicas of the applications' topics; -1 for the cluster's default."""
    min_isr: int | None = 2
    loses_replicas: bool = False
    """True if a disk is wiped while no other node runs."""
    tiered: bool = False
    diskless: Sequence[str] = ()
    """The names of the diskless topics."""
    second_region: bool = False
    tables: Sequence[str] = ()
    """The names of the topics that have a table."""
    fault_pause: float = 12.0
    """Average seconds between two faults."""
    settings: Mapping[str, str] = field(default_factory=dict)
    twists: Mapping[str, bool] = field(default_factory=dict)
    """Fixed outcomes for `OperatorWorld.happens`, by name."""


class OperatorBuckets(SimulatedTier):
    def __init__(self) -> None:
        super().__init__()
        self.second = Bucket("the second region")
        self.lake = Bucket("the tables")

    async def open(self, url: str, runtime: Runtime) -> ObjectStore:
        if url == SECOND_REGION:
            return ObjectStore(InMemory(self.second, runtime), runtime)
        if url == _LAKE:
            return ObjectStore(InMemory(self.lake, runtime), runtime)
        return await super().open(url, runtime)


class OperatorWorld(Story):
    """A story of operator steps.

    The applications run through all steps. Workloads run until the first loss, and are checked after the last.
    """

    running: RunningWorkloads
    topic_settings: Mapping[str, str] = TOPIC_SETTINGS

    @abstractmethod
    def draw(self, rng: random.Random) -> OperatorStory: ...

    def new_buckets(self) -> OperatorBuckets:
        return OperatorBuckets()

    def build(self) -> ClientStage:
        simulation, choices = self.simulation, self.choices
        story = self.story = choices.with_options(self.draw(choices.rng("story")))
        log.info("%s", story)
        self.rng = choices.rng("operator")
        pace = ClientPace.drawn(choices.rng("pace"))
        self.tier = self.new_buckets()
        second = {"sprawl.tier.replica.url": SECOND_REGION} if story.second_region else {}
        self.cluster = SimulatedCluster(
            simulation,
            story.nodes,
            {
                **_SETTINGS,
                **streams_settings(pace),
                **second,
                "sprawl.table.url": _LAKE * bool(story.tables),
                **story.settings,
            },
            tier=self.tier if story.tiered else None,
            settings_of=lambda node_id: {
                "sprawl.host": f"machine-{node_id}",
                **choices.start_settings(node_id, fixed=story.settings),
            },
        )
        self.names = [member.name for member in self.cluster.members.values()]
        """The nodes of the current cluster, which are also the clients' bootstrap servers."""
        self.applications = Applications(self.cluster, self.names)
        self.judge = OperatorJudge(self.applications, (self.tier.bucket, self.tier.second), lambda: simulation.now)
        self.tables = TableJudge(self.tier.lake, simulation.driver.runtime)
        self.nemesis = Nemesis(
            simulation, self.cluster, bool, lambda: [m.node_id for m in self.members], list, self.done
        )
        self.calm = asyncio.Lock()
        """A step holds this lock to suspend the faults."""
        self.places: list[ValuePlace] = []
        self._running: dict[str, asyncio.Task[None]] = {}
        self._was_repaired = False
        return ClientStage(
            self.cluster,
            self.names,
            pace,
            choices,
            self._settings_of_workload,
            replicas=story.replicas,
            min_isr=story.min_isr,
            loses_replicas=story.loses_replicas,
        )

    def _settings_of_workload(self, topic: str) -> Mapping[str, str]:
        if not self.story.tiered:
            return {}
        is_diskless = self.story.diskless and self.choices.rng(f"kind of {topic}").random() < 0.3
        return DISKLESS_TOPIC_SETTINGS if is_diskless else self.topic_settings

    def happens(self, twist: str, share: float) -> bool:
        return self.story.twists.get(twist, self.rng.random() < share)

    def is_diskless(self, topic: str) -> bool:
        return topic in self.story.diskless or self.stage.is_diskless(topic)

    @property
    def members(self) -> list[SimulatedMember]:
        return [member for member in self.cluster.members.values() if member.name in self.names]

    @property
    def image(self) -> MetadataImage | None:
        """The newest metadata of a running node."""
        images = (member.node.image for member in self.members if member.up and member.node is not None)
        return max(filter(None, images), key=lambda image: image.offset, default=None)

    async def play(self, workloads: RunningWorkloads) -> None:
        self.running = workloads
        await asyncio.sleep(4)
        self._spawn("faults", self._inject_faults(random.Random(self.rng.random())))
        for number, step in enumerate(self.story.steps):
            await asyncio.sleep(self.rng.uniform(0, self.rng.choice([1, 10, 20]) if number else 12))
            await step(self)
        async with self.calm:
            await workloads.stop()
            await asyncio.sleep(4)
            await self.check()
            await self.pause_applications()
            if self._was_repaired and self.story.tiered:
                await asyncio.sleep(_SWEEPS_SECONDS)
                await self.judge.check(self.places, PlanPromise())
                self.judge.check_buckets()
                await self.tables.check()
            await cancel_all([self._running["faults"]])

    async def begin(self) -> None:
        self.cluster.start()
        self._spawn("service manager", self._restart_stopped_nodes())
        await self.until("all nodes are ready", lambda: all(member.ready for member in self.members))
        for topic in (ORDERS, INVOICES, LEDGER, NOTES):
            await self.create(topic, self.story.replicas)
        self._spawn(NOTES, self.applications.produce(NOTES))
        self._spawn(ORDERS, self.applications.bill())
        self._spawn(LEDGER, self.applications.book(self.rng.choice([1, 2])))
        self._spawn("schemas", self.applications.register())

    def _spawn(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        self._running[name] = self.spawn(work)

    async def pause_applications(self) -> None:
        await cancel_all(self._running[name] for name in (NOTES, ORDERS, "schemas"))
        self.applications.stop_booking()

    async def pause_billing(self) -> None:
        """Stops the billing application until the next check, so that its group's offset stays unchanged."""
        await cancel_all([self._running[ORDERS]])

    async def create(self, topic: str, replicas: int) -> None:
        story, partitions = self.story, 2 if topic == LEDGER else 1
        settings = self.topic_settings if story.tiered and topic != NOTES else {}
        if settings and self.rng.random() < _SMALL_SEGMENT_RATES.get(topic, 0):
            settings = {**settings, "segment.ms": "1000"}
        if topic in story.diskless:
            settings, replicas = DISKLESS_TOPIC_SETTINGS, 1
        if topic in story.tables:
            settings = {**settings, **_TABLE_SETTINGS}
        links = self.applications.links()
        await create(
            links, partitions=partitions, replicas=replicas, min_isr=story.min_isr, topic=topic, settings=settings
        )
        self.places += [ValuePlace(topic, index) for index in range(partitions)]

    async def check(self, promise: PlanPromise | None = None) -> None:
        """Checks all data against the history. Without the `promise` of a repair, nothing may be lost."""
        if promise is not None:
            self._was_repaired = True
            self.running.losses.add(promise)
        promise = promise or PlanPromise()
        self.places = [place for place in self.places if promise.has_topic(place.topic)]
        await self.pause_billing()
        await self.judge.check(self.places, promise)
        self._spawn(ORDERS, self.applications.bill())

    async def until(self, goal: str, holds: Callable[[], object], seconds: float = 150.0) -> None:
        """Waits until `holds` returns true. Raises `HistoryError` on timeout."""
        deadline = self.simulation.now + seconds
        while not holds():
            if self.simulation.now > deadline:
                endings = {member.name: member.endings[-1] for member in self.members if member.endings}
                raise HistoryError(f"not within {seconds:g} s: {goal}; nodes ended with {endings}")
            await asyncio.sleep(0.2)

    def add_machine(self) -> SimulatedMember:
        """Starts a node with an empty disk."""
        member = self.cluster.join()
        member.config["sprawl.seeds"] = ",".join(f"{name}:{PORT}" for name in self.names)
        self.names.append(member.name)
        member.start()
        return member

    def take_out(self, member: SimulatedMember) -> None:
        """Cuts the power of a machine, which stays off."""
        member.held = True
        member.crash()
        if member.name in self.names and len(self.names) > 1:  # clients need an address
            self.names.remove(member.name)

    async def _restart_stopped_nodes(self) -> None:
        """Restarts the nodes that have stopped by themselves."""
        while True:
            await asyncio.sleep(1)
            for member in self.members:
                has_ended = member.life is not None and member.life.done() and not member.held
                if has_ended and member.life is not None and not member.is_given_up:
                    member.life.result()
                    member.restart()

    async def _inject_faults(self, rng: random.Random) -> None:
        while True:
            await asyncio.sleep(rng.expovariate(1 / self.story.fault_pause))
            async with self.calm:
                kind = rng.choice(_FAULTS + _MULTI_NODE_FAULTS * (len(self.cluster.members) > 1))
                await self.nemesis.run(
                    [SimulatedFault(0, rng.uniform(0.3, _MAX_FAULT_SECONDS), kind, rng.getrandbits(32))]
                )
