"""Stories with random faults. Safety is checked continuously, and the cluster must recover after the last fault.

The option `only` keeps just the faults with these indexes and changes nothing else, which shrinking needs. With
`rhythm=[LENGTH, PERIOD]`, the `kinds` occur in rotation. The option `settings` adds to those that the seed draws.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.cluster import ReplicaSelector
from sprawl.base.runtime.own_past import MAX_CLOCK_SKEW_MS
from sprawl.base.runtime.tasks import cancel_all
from sprawl.tiers.catalog.segments import PAGES
from sprawl_protocol.messages import AlterPartitionRequest
from tools.simulate.clients import (
    CLIENT_TIMEOUT,
)
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.faults import (
    LOSES_RECORDS,
    OF_DISKLESS_TOPICS,
    OF_FIREWALLS,
    OF_MACHINES,
    OF_WRITES,
    FaultKind,
    Nemesis,
    SimulatedFault,
    in_rhythm,
    schedule,
)
from tools.simulate.late_requests import LateRequests
from tools.simulate.limping import MIN_SECONDS, RETURN_SECONDS, Limp, LimpingDisks, draw_limps
from tools.simulate.links import names_of
from tools.simulate.losses import CLOCKS_DIFFER_MS
from tools.simulate.low_limits import LowLimits
from tools.simulate.machines import MachineLayout, until_spread
from tools.simulate.node_timeouts import NodeTimeouts
from tools.simulate.paces import PACES, ClientPace, WorldPace, draw
from tools.simulate.storage import WorldStorage
from tools.simulate.story import Story
from tools.simulate.tier import DISKLESS_TOPIC_SETTINGS, TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import SETTLING, ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

log = logging.getLogger(__name__)

_RESTART_AFTER: Final = 1.0
"""Seconds until a node that stopped by itself is restarted, as by a service manager."""
_KIND_OMISSION_RATE: Final = 0.35
_LATENCIES: Final = (0.0003, 0.0003, 0.003, 0.03)
"""Typical latencies between racks, cities and continents."""
_TIERED_RATE: Final = 0.3
_DISKLESS_RATE: Final = 0.3
_MACHINES_RATE: Final = 0.1
_FIREWALLS_RATE: Final = 0.2
_WRITE_FAILURES_RATE: Final = 0.3
_LATE_ISR_CHANGES_RATE: Final = 0.2
_LIMPING_RATE: Final = 0.15
_ONLY_LIMPS_RATE: Final = 0.3
"""The fraction of `limping` worlds that have no other faults."""
_JITTERS: Final = (0.5, 0.5, 0.5, 5.0)
_DISKLESS_FAULTS: Final = 4
"""The average number of diskless faults per world."""
_MACHINE_FAULTS: Final = 4
"""The average number of machine faults per world."""
_FIREWALL_FAULTS: Final = 4
"""The average number of firewall faults per world."""
_WRITE_FAULTS: Final = 6
"""The average number of write faults per world."""
_STORE_OUTAGE_SECONDS: Final = 600.0
_STORE_OUTAGE_ONE_IN: Final = 3
"""One in this many quiet diskless worlds has a store outage of ten minutes."""
_MAX_JITTER: Final = 0.015
"""In seconds. With more jitter, heartbeats time out even without faults."""
_LAST_EPOCHS: Final = (5, 20, 32_766)
_SNAPSHOT_BYTES: Final = (2_000, 20_000, 16_777_216)
_PROMPT_FAILOVER_FAULTS: Final = frozenset(
    {
        FaultKind.KILL,
        FaultKind.CRASH,
        FaultKind.BLACKOUT,
        FaultKind.DOMINO,
        FaultKind.PAUSE,
        FaultKind.STALL,
        FaultKind.CLOCK,
    }
)
"""Faults after which a deposed leader can always learn of its successor as early as any other node."""
_IN_FLIGHT_SECONDS: Final = 0.3
_IDLE_CHECK_SECONDS: Final = 2.0
"""Seconds between checks of the invariants when there has been no recent fault."""


@dataclass(frozen=True, slots=True)
class FaultsPlan:
    """The parameters of a world with random faults. Each field is also an option."""

    seconds: float
    """Seconds with faults."""
    nodes: int
    partitions: int
    latency: float
    """The one-way network latency, in seconds."""
    tempo: WorldPace
    pause: float
    """Seconds between two records of one producer."""
    settings: dict[str, str]
    faults: tuple[SimulatedFault, ...]
    tiered: bool
    """True if the records go to a cloud tier."""
    diskless: bool
    """True if the records are in the object store alone."""
    jitter: float
    """The mean of the random part of the latency, in seconds. High jitter reorders requests across connections."""
    limits: LowLimits
    timeouts: NodeTimeouts
    storage: WorldStorage
    layout: MachineLayout | None
    """None if each node has its own machine, and racks are assigned round-robin."""
    limps: tuple[Limp, ...] = ()

    @property
    def grace(self) -> float:
        """Returns the time for which a deposed leader may still respond.

        Its response may have been in flight, or it may have stepped down cleanly before its successor was known.
        """
        kinds = {fault.kind for fault in self.faults}
        if kinds <= _PROMPT_FAILOVER_FAULTS:
            return _IN_FLIGHT_SECONDS
        return _IN_FLIGHT_SECONDS + max(CLIENT_TIMEOUT, 2 * int(self.settings["broker.heartbeat.interval.ms"]) / 1000)


def _draw_plan(
    seed: int, seconds: float, pace: str | None, kinds: Collection[FaultKind] | None, story: str
) -> FaultsPlan:
    """Draws a world's parameters, with faults of `kinds`, or of any kind if that is None.

    `seconds` is the exact duration if a `pace` is given, and otherwise the average over many seeds.
    """
    diskless, machines, limping, firewalls = (
        story == name for name in ("diskless", "machines", "limping", "firewalls")
    )
    rng = random.Random(f"plan {seed}")
    drawn = draw(rng)
    if pace is None:
        seconds *= drawn.stretch
    else:
        drawn = PACES[pace]
    has_store_outage = diskless and drawn.patient and seed % _STORE_OUTAGE_ONE_IN == 0
    if has_store_outage:
        seconds = max(seconds, 1.2 * _STORE_OUTAGE_SECONDS)
    if limping:
        seconds = max(seconds, MIN_SECONDS)
    nodes = rng.choice(drawn.nodes)
    settings = {
        "replica.lag.time.max.ms": str(rng.choice([500, 1000, 3000, 10_000])),
        "sprawl.quorum.voter.grace.ms": str(rng.choice([2000, 10_000, 60_000])),
        "metadata.log.max.record.bytes.between.snapshots": str(rng.choice([4_000, 40_000, 20_971_520])),
        "log.roll.ms": str(rng.choice([1_000, 10_000, 604_800_000])),
        "sprawl.routing": rng.choice(["direct", "direct", "any"]),
        "log.retention.check.interval.ms": "5000",
        "log.cleaner.backoff.ms": "1000",
        "log.message.timestamp.after.max.ms": str(10**12),  # clocks jump far
        "min.insync.replicas": "2",  # with 1, the loss of a single disk may be the loss of what was acknowledged
        "replica.selector.class": rng.choice([ReplicaSelector.LEADER.value, ReplicaSelector.RACK_AWARE.value]),
    } | drawn.settings(rng)
    general = (kind for kind in FaultKind if kind not in OF_DISKLESS_TOPICS | OF_MACHINES | OF_FIREWALLS | OF_WRITES)
    allowed = list(general) if kinds is None else sorted(kinds, key=lambda kind: kind.value)
    chosen = [kind for kind in allowed if rng.random() > _KIND_OMISSION_RATE] or allowed
    faults = schedule(rng, seconds, chosen, rng.choice(drawn.faults), drawn.longest)
    diskless_rng = random.Random(f"diskless {seed}")
    diskless = diskless_rng.random() < _DISKLESS_RATE or diskless
    if diskless and kinds is None:
        faults += schedule(diskless_rng, seconds, OF_DISKLESS_TOPICS, seconds / _DISKLESS_FAULTS, drawn.longest)
    if has_store_outage:
        at = diskless_rng.random() * (seconds - _STORE_OUTAGE_SECONDS)
        faults.append(SimulatedFault(at, at + 10, FaultKind.STORE_BAD, diskless_rng.getrandbits(32)))
        faults.append(SimulatedFault(at, _STORE_OUTAGE_SECONDS, FaultKind.STORE_GONE, diskless_rng.getrandbits(32)))
    layout_rng = random.Random(f"places {seed}")
    layout = (
        MachineLayout.drawn(layout_rng)
        if (layout_rng.random() < _MACHINES_RATE and kinds is None) or machines
        else None
    )
    if layout is not None:
        nodes = layout.founders
        settings["sprawl.weight.ramp.step.ms"] = str(layout_rng.choice([1000, 60_000]))
        if kinds is None:
            faults += schedule(layout_rng, seconds, OF_MACHINES, seconds / _MACHINE_FAULTS, drawn.longest)
    firewall_rng = random.Random(f"firewalls {seed}")
    if (firewall_rng.random() < _FIREWALLS_RATE or firewalls) and kinds is None:
        faults += schedule(firewall_rng, seconds, OF_FIREWALLS, seconds / _FIREWALL_FAULTS, drawn.longest)
    write_rng = random.Random(f"writes {seed}")
    if write_rng.random() < _WRITE_FAILURES_RATE and kinds is None:
        faults += schedule(write_rng, seconds, OF_WRITES, seconds / _WRITE_FAULTS, drawn.longest)
    storage = WorldStorage()
    if kinds is None:
        storage = WorldStorage.drawn(random.Random(f"storage {seed}"), always_syncs=diskless)
        faults = [fault for fault in faults if fault.kind not in storage.broken_by]
    limp_rng = random.Random(f"limping {seed}")
    has_limps = (limp_rng.random() < _LIMPING_RATE and pace is None and kinds is None) or limping
    if limp_rng.random() < _ONLY_LIMPS_RATE and limping:
        faults = []
    partitions, latency = rng.randint(1, 4), rng.choice(_LATENCIES)
    records = rng.choice(drawn.records)
    return FaultsPlan(
        seconds=seconds,
        nodes=nodes,
        partitions=partitions,
        latency=latency,
        tempo=drawn,
        pause=records,
        settings=settings,
        faults=tuple(faults),
        tiered=rng.random() < _TIERED_RATE or story == "restore",
        diskless=diskless,
        jitter=min(_MAX_JITTER, latency * rng.choice(_JITTERS)),
        limits=LowLimits(rng.choice(_LAST_EPOCHS), rng.choice(_SNAPSHOT_BYTES)),
        timeouts=drawn.timeouts(rng),
        storage=storage,
        layout=layout,
        limps=draw_limps(limp_rng, seconds) if has_limps else (),
    )


class FaultsStory(Story):
    name = "faults"

    def build(self) -> ClientStage:
        choices = self.choices
        kinds = choices.option("kinds", None)
        kinds = None if kinds is None else list(map(FaultKind, kinds))
        drawn = _draw_plan(choices.plan.seed, choices.plan.seconds, choices.option("pace", None), kinds, self.name)
        if rhythm := choices.option("rhythm", None):
            drawn = replace(drawn, faults=in_rhythm(choices.rng("rhythm"), drawn.seconds, kinds or (), *rhythm))
        plan = choices.with_options(drawn)
        plan = self.plan = replace(plan, settings=drawn.settings | plan.settings)
        self._has_late_isr_changes = choices.chance("late_isr_changes", _LATE_ISR_CHANGES_RATE)
        self.faults = [plan.faults[number] for number in choices.option("only", range(len(plan.faults)))]
        log.info("%s", plan)
        self.limit_seconds += plan.seconds + RETURN_SECONDS
        self.simulation.links.default.latency = plan.latency
        self.simulation.links.default.jitter = plan.jitter
        stage = self._build_stage(plan)
        cluster = self._cluster = stage.cluster
        invariants = self._invariants = stage.invariants
        self._nemesis = Nemesis(
            self.simulation,
            cluster,
            lambda: not invariants.unhealthy_reason(),
            invariants.leaders,
            invariants.replicas,
            self.done,
            stage.losing_logs,
        )
        self._limping = LimpingDisks(cluster, invariants, plan.limps, has_other_faults=bool(self.faults))
        return stage

    def _build_stage(self, plan: FaultsPlan) -> ClientStage:
        def settings_of(node_id: int) -> dict[str, str]:
            place = {} if plan.layout is None else plan.layout.settings_of(node_id)
            return self.choices.start_settings(node_id) | place

        pace = ClientPace(
            records=plan.pause, polls=plan.tempo.polls, commits=plan.tempo.commits, beats=plan.tempo.beats
        )
        cluster = SimulatedCluster(
            self.simulation,
            plan.nodes,
            plan.settings | streams_settings(pace),
            racks=plan.layout is None,
            settings_of=settings_of,
            tier=SimulatedTier() if plan.tiered or plan.diskless else None,
        )
        on_disks = plan.storage.topic_settings | (TOPIC_SETTINGS if plan.tiered else {})
        kinds = {fault.kind for fault in plan.faults}
        return ClientStage(
            cluster,
            names_of(cluster),
            pace,
            self.choices,
            settings_of=lambda _: DISKLESS_TOPIC_SETTINGS if plan.diskless else on_disks,
            partitions=plan.partitions,
            wrong_ms=CLOCKS_DIFFER_MS + MAX_CLOCK_SKEW_MS * (FaultKind.CLOCK in kinds),
            grace=plan.grace,
            loses_replicas=bool(kinds & LOSES_RECORDS),
        )

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        has_firewalls = any(fault.kind in OF_FIREWALLS for fault in self.plan.faults)
        return [*drawn, "stale-answers"] if has_firewalls else drawn

    @contextmanager
    def patched(self) -> Iterator[None]:
        with self.plan.limits.applied(), self.plan.timeouts.applied():
            yield

    async def begin(self) -> None:
        self._cluster.start()
        self._watching = [self.spawn(self._watch()), self.spawn(self._restart_stopped_nodes())]
        await self._limping.begin(self.stage.links(), loses_disks=any(f.kind in LOSES_RECORDS for f in self.faults))
        await self._until_in_sync("at the start")

    async def play(self, workloads: RunningWorkloads) -> None:
        await self._disturb()
        await workloads.calm_down()
        self._nemesis.heal()
        await self._until_healthy()

    async def finish(self) -> None:
        await cancel_all(self._watching)
        if self._cluster.tier is not None:
            self.done["page"] += sum(name.startswith(PAGES) for name in self._cluster.tier.bucket.objects)
        self.done["compared batch"] += await self._invariants.compare(self._nemesis.damaged)

    async def _disturb(self) -> None:
        if self.plan.layout is not None:
            self.plan.layout.start_the_rest(self._cluster)
        fault_tasks = [self.spawn(self._nemesis.run(self.faults)), self.spawn(self._limping.run())]
        if self._has_late_isr_changes:
            rng = self.choices.rng("isr changes")
            late = LateRequests(self._cluster, rng, AlterPartitionRequest, share=0.5, most_seconds=10)
            fault_tasks.append(self.spawn(late.run()))
        await asyncio.sleep(self.plan.seconds)
        await cancel_all(fault_tasks)
        self.done["step aside"] += self._limping.steps_aside

    async def _watch(self) -> None:
        may_damage = any(fault.kind is FaultKind.CORRUPTION for fault in self.faults)
        while True:
            self._invariants.poll()
            for member in () if may_damage else self._cluster.up:
                self._invariants.check_undamaged(member)
            self._limping.poll()
            await asyncio.sleep(self.plan.tempo.looks if self._nemesis.lately() else _IDLE_CHECK_SECONDS)

    async def _restart_stopped_nodes(self) -> None:
        while True:
            await asyncio.sleep(_RESTART_AFTER)
            self._nemesis.attend()
            for member in self._cluster.members.values():
                if member.life is not None and member.life.done() and not member.held:
                    member.life.result()
                    member.restart()

    async def _until_in_sync(self, when: str) -> None:
        reason = ""
        try:
            async with asyncio.timeout(SETTLING):
                while reason := self._invariants.unhealthy_reason():
                    await asyncio.sleep(0.25)
        except TimeoutError:
            endings = {member.name: member.endings[-1] for member in self._cluster.members.values() if member.endings}
            raise AssertionError(f"not well {SETTLING:g} s {when}: {reason}; {endings or ''}") from None

    async def _until_healthy(self) -> None:
        await self._limping.until_returned()
        await self._until_in_sync("after the last fault")
        if self.plan.layout is not None:
            if any(fault.kind in (FaultKind.MOVE, FaultKind.MOVES) for fault in self.plan.faults):
                self._cluster.members[1].restart()  # an operator's placement stays until a node returns
            await until_spread(self._cluster, self._invariants)


class DisklessStory(FaultsStory):
    """Uses diskless topics. In some quiet worlds, the store is unavailable for ten minutes."""

    name = "diskless"


class MachinesStory(FaultsStory):
    """Nodes share machines or racks, and fail together."""

    name = "machines"


class LimpingStory(FaultsStory):
    """Disks are slow or hang for long periods."""

    name = "limping"


class FirewallsStory(FaultsStory):
    """Firewalls reject or drop packets between nodes, and coordinators move."""

    name = "firewalls"
