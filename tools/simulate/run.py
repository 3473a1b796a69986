"""One seed, one world: a cluster with clients and faults, then peace, and what must be true of it.

In: a seed. Out: an `Outcome`: what happened, or the first thing that was wrong. Everything follows from the seed: how
many nodes, their settings, the load, the faults. A `Plan` can be narrowed (`only` some of its faults), and all else
stays the same, which is what shrinking needs.

Safety is judged all the time; then all faults end, and within a bounded time every node must be active, every replica
in sync, every partition must answer a producer, and what was acknowledged must be there, once, at its place.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import random
import warnings
from collections import Counter
from collections.abc import Collection, Coroutine
from dataclasses import dataclass, field
from functools import partial
from time import process_time
from typing import Any, Final

from sprawl.config.cluster import ReplicaSelector
from sprawl.runtime.own_past import AGREEMENT_MS
from tools.history.judge import judge
from tools.history.ledger import HistoryError, Ledger
from tools.simulate.clients import (
    CLIENT_TIMEOUT,
    ClientLinks,
    Seen,
    SimulatedProducer,
    create,
    last_reading,
    read_whole,
)
from tools.simulate.cluster import SimulatedCluster, rack_of
from tools.simulate.consumers import SimulatedCommitter, SimulatedReader
from tools.simulate.delays import SimulatedDelays
from tools.simulate.deletions import Deletions
from tools.simulate.eager import EagerProducer
from tools.simulate.faults import (
    AT_THE_END,
    LOSES_RECORDS,
    OF_DISKLESS_TOPICS,
    OF_FIREWALLS,
    OF_MACHINES,
    FaultKind,
    Nemesis,
    SimulatedFault,
    schedule,
)
from tools.simulate.fleeting import FleetingTopic
from tools.simulate.group import SimulatedGroup
from tools.simulate.group_times import GroupTimes
from tools.simulate.invariants import Invariants
from tools.simulate.leader_acks import LeaderAcks
from tools.simulate.limping import LEAST_SECONDS, RETURN_SECONDS, Limp, LimpingDisks, draw_limps
from tools.simulate.low_limits import LowLimits
from tools.simulate.machines import MachineLayout, until_spread
from tools.simulate.node_timeouts import NodeTimeouts
from tools.simulate.paces import PACES, WorldPace, draw
from tools.simulate.restoration import check_restored, has_backup, lose_all_disks_and_restore
from tools.simulate.schemas import SchemaClients
from tools.simulate.sharers import SimulatedShareGroup
from tools.simulate.stale_answers import StaleAnswers
from tools.simulate.storage import CompactedTopic, WorldStorage
from tools.simulate.streams_group import SimulatedStreams, streams_settings
from tools.simulate.tier import DISKLESS_TOPIC_SETTINGS, TOPIC_SETTINGS, SimulatedTier
from tools.simulate.transfers import LateMarkers, Transfers
from tools.simulate.undeletions import UndoneTopic
from tools.simulated_runtime import Simulation

log = logging.getLogger(__name__)

TOPIC: Final = "orders"
_REPLICAS: Final = 3
_SETTLING: Final = 120.0
"""Virtual seconds after the last fault until all must be well."""
_RESTART_AFTER: Final = 1.0
"""Seconds until a node that stopped by itself is started again, as by a service manager."""
_QUIET_KINDS: Final = 0.35
_LATENCIES: Final = (0.0003, 0.0003, 0.003, 0.03)
"""Racks, cities, continents."""
_TIERED: Final = 0.3
_DISKLESS: Final = 0.3
_RESTORED: Final = 0.3
"""Only worlds with a bucket can be restored."""
_EAGER: Final = 0.5
_GROUPED: Final = 0.5
_FLEETING: Final = 0.4
_LEADER_ACKS: Final = 0.4
_TRANSACTIONAL: Final = 0.4
_LATE_MARKERS: Final = 0.5
_STREAMS: Final = 0.4
_SHARED: Final = 0.3
_SCHEMAS: Final = 0.3
_KEYS: Final = 5
"""Number of different keys."""
_ORDERED: Final = 0.5
_PAUSING: Final = 0.5
_DELETING: Final = 0.5
_MACHINES: Final = 0.1
_FIREWALLS: Final = 0.2
_LIMPING: Final = 0.15
_ONLY_LIMPS: Final = 0.3
"""Share of the worlds of `--limping` without other faults."""
_DELAYED: Final = 0.3
"""Share of the worlds."""
_CLOCKS_DIFFER_MS: Final = 1000
_JITTERS: Final = (0.5, 0.5, 0.5, 5.0)
_OF_DISKLESS: Final = 4
"""Faults of diskless topics in a world, on average."""
_OF_MACHINES: Final = 4
"""Faults of machines in a world, on average."""
_OF_FIREWALLS: Final = 4
"""Faults of firewalls in a world, on average."""
_STORE_AWAY: Final = 600.0
_WITHOUT_STORE: Final = 3
"""One of so many patient worlds has no store for ten minutes."""
_MOST_JITTER: Final = 0.015
"""Seconds. With more, heartbeats come too late in a cluster without faults."""
_LAST_EPOCHS: Final = (5, 20, 32_766)
_SNAPSHOT_BYTES: Final = (2_000, 20_000, 16_777_216)
_CLEAR_CUT: Final = frozenset(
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
"""Faults after which a leader's successor is never known to others before the leader could know it itself."""
_TAKES_KEPT_LOGS: Final = LOSES_RECORDS | {
    FaultKind.FULL_DISK,
    FaultKind.FAILING_SYNC,
    FaultKind.FAILING_READ,
    FaultKind.FAILING_APPEND,
}
"""Faults after which a node may lack the logs of a deleted topic."""
_TRANSIT: Final = 0.3
_REST: Final = 2.0
"""Seconds between checks of the invariants when there was no fault for some time."""


@dataclass(frozen=True, slots=True)
class WorldPlan:
    seed: int
    seconds: float
    """Seconds with faults."""
    nodes: int
    partitions: int
    latency: float
    """Seconds from one machine to another."""
    pace: WorldPace
    pause: float
    """Seconds between two records of one producer."""
    settings: dict[str, str]
    faults: tuple[SimulatedFault, ...]
    tiered: bool
    """True if the records go to a cloud tier."""
    diskless: bool
    """True if the records are in the object store alone."""
    eager: bool
    """True if producers have several batches under way."""
    grouped: int
    """Number of groups whose members come and go."""
    fleeting: int
    """Number of topics that are deleted and created again."""
    leader_acks: int
    """Number of topics with producers of acks=1. None if any node passes requests on."""
    leader_acks_min_isr: int
    """min.insync.replicas of those topics: 1, Kafka's default, unless a fault may lose the records of a replica. With
    1, a partition stays without a leader once the disk of its last in-sync replica is lost."""
    transactional: int
    """Number of topics that transactions write to."""
    late_markers: bool
    """True if markers arrive late, and producers use the sequences of aborted batches again."""
    jitter: float
    """Average of the random part of the latency, in seconds. With much of it, connections overtake each other."""
    limits: LowLimits
    streams: int
    """Number of applications of Kafka Streams."""
    shared: int
    """Number of share groups."""
    queue: dict[str, str]
    """Settings of these groups. If they keep the order of keys, the records have keys."""
    timeouts: NodeTimeouts
    schemas: bool
    """True if clients register schemas."""
    deleting: bool
    """True if a client deletes the records of a diskless topic."""
    delayed: int
    """Number of delay topics."""
    undone: int
    """Number of topics that are deleted and undeleted."""
    storage: WorldStorage
    layout: MachineLayout | None
    """None if each node has a machine of its own, and the racks go by turns."""
    limps: tuple[Limp, ...] = ()
    questioned: bool = False
    """True if clients ask every node, and judge stale answers."""

    @property
    def grace(self) -> float:
        """Returns the time for which a replaced leader may still answer, because a response was under way, or
        because it stepped down in order and did not know its successor."""
        kinds = {fault.kind for fault in self.faults}
        if kinds <= _CLEAR_CUT:
            return _TRANSIT
        return _TRANSIT + max(CLIENT_TIMEOUT, 2 * int(self.settings["broker.heartbeat.interval.ms"]) / 1000)


@dataclass(slots=True)
class WorldOutcome:
    seed: int
    problem: str = ""
    """Empty: all was well."""
    virtual_seconds: float = 0.0
    cpu_seconds: float = 0.0
    """CPU time of this process, without other work of the machine."""
    events: int = 0
    digest: str = ""
    fired: Counter[FaultKind] = field(default_factory=Counter)
    acknowledged: int = 0
    read: int = 0
    commits: int = 0
    compared: int = 0
    topics: int = 0
    """Number of topics that were created, used and deleted."""
    sent_elsewhere: int = 0
    """Number of times that a reader was sent to a follower."""
    by_leader: int = 0
    """Records that were acknowledged by their leader alone."""
    transactions: int = 0
    """Transactions with an acknowledged commit."""
    schemas: int = 0
    """Schemas that were registered."""
    delayed: int = 0
    """Delayed records that were delivered."""
    undeleted: int = 0
    """Times that a deleted topic came back whole."""
    not_undeleted: int = 0
    """Times that the cluster named a partition whose records faults had taken."""
    steps_aside: int = 0
    """Times that a node stepped aside for a slow disk."""
    judged_answers: int = 0
    """Answers that the judge of stale answers has found fresh."""


def plan(
    seed: int,
    seconds: float,
    *,
    pace: str | None = None,
    only: Collection[int] | None = None,
    kinds: Collection[FaultKind] | None = None,
    diskless: bool = False,
    queues: bool = False,
    undelete: bool = False,
    machines: bool = False,
    limping: bool = False,
    firewalls: bool = False,
) -> WorldPlan:
    """`seconds`: on average over many seeds; or, where the `pace` is told, of this one. `only`: the numbers of the
    faults that are to happen. `kinds`: those that may be drawn; None: any. `diskless`: the world has diskless topics,
    and in some patient ones the store is away for ten minutes. `queues`: the world has a share group with an order by
    key, and a delay topic. `undelete`: the world has a topic that is deleted and undeleted. `machines`: nodes share
    machines or racks. `limping`: disks limp or hang for long. `firewalls`: nodes refuse or lose each other's packets,
    and coordinators move."""
    rng = random.Random(f"plan {seed}")
    drawn = draw(rng)
    if pace is None:
        seconds *= drawn.stretch
    else:
        drawn = PACES[pace]
    away = diskless and drawn.patient and seed % _WITHOUT_STORE == 0
    if away:
        seconds = max(seconds, 1.2 * _STORE_AWAY)
    if limping:
        seconds = max(seconds, LEAST_SECONDS)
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
    general = (kind for kind in FaultKind if kind not in OF_DISKLESS_TOPICS | OF_MACHINES | OF_FIREWALLS | AT_THE_END)
    allowed = list(general) if kinds is None else sorted(set(kinds) - AT_THE_END, key=lambda kind: kind.value)
    chosen = [kind for kind in allowed if rng.random() > _QUIET_KINDS] or allowed
    faults = schedule(rng, seconds, chosen, rng.choice(drawn.faults), drawn.longest)
    own = random.Random(f"diskless {seed}")
    diskless = own.random() < _DISKLESS or diskless
    if diskless and kinds is None:
        faults += schedule(own, seconds, OF_DISKLESS_TOPICS, seconds / _OF_DISKLESS, drawn.longest)
    if away:
        at = own.random() * (seconds - _STORE_AWAY)
        faults.append(SimulatedFault(at, at + 10, FaultKind.STORE_BAD, own.getrandbits(32)))
        faults.append(SimulatedFault(at, _STORE_AWAY, FaultKind.STORE_GONE, own.getrandbits(32)))
    places = random.Random(f"places {seed}")
    layout = MachineLayout.drawn(places) if (places.random() < _MACHINES and kinds is None) or machines else None
    if layout is not None:
        nodes = layout.founders
        settings["sprawl.weight.ramp.step.ms"] = str(places.choice([1000, 60_000]))
        if kinds is None:
            faults += schedule(places, seconds, OF_MACHINES, seconds / _OF_MACHINES, drawn.longest)
    walls = random.Random(f"firewalls {seed}")
    if (walls.random() < _FIREWALLS or firewalls) and kinds is None:
        faults += schedule(walls, seconds, OF_FIREWALLS, seconds / _OF_FIREWALLS, drawn.longest)
    last = random.Random(f"restore {seed}")
    if last.random() < _RESTORED if kinds is None else FaultKind.RESTORE in kinds:
        faults.append(SimulatedFault(seconds, 0.0, FaultKind.RESTORE, last.getrandbits(32)))
    storage = WorldStorage()
    if kinds is None:
        storage = WorldStorage.drawn(random.Random(f"storage {seed}"), always_syncs=diskless)
        faults = [fault for fault in faults if fault.kind not in storage.broken_by]
    lame = random.Random(f"limping {seed}")
    has_limps = (lame.random() < _LIMPING and pace is None and kinds is None) or limping
    if lame.random() < _ONLY_LIMPS and limping:
        faults = []
    loses_records = any(fault.kind in LOSES_RECORDS for fault in faults)
    questioned = any(fault.kind in OF_FIREWALLS for fault in faults)
    if only is not None:
        faults = [fault for number, fault in enumerate(faults) if number in only]
    partitions, latency = rng.randint(1, 4), rng.choice(_LATENCIES)
    records = rng.choice(drawn.records)
    return WorldPlan(
        seed,
        seconds,
        nodes,
        partitions,
        latency,
        drawn,
        records,
        settings,
        tuple(faults),
        tiered=rng.random() < _TIERED,
        diskless=diskless,
        eager=rng.random() < _EAGER,
        grouped=int(rng.random() < _GROUPED),
        fleeting=int(rng.random() < _FLEETING),
        leader_acks=int(rng.random() < _LEADER_ACKS and settings["sprawl.routing"] == "direct"),
        leader_acks_min_isr=2 if loses_records else 1,
        transactional=int(rng.random() < _TRANSACTIONAL),
        late_markers=random.Random(f"late markers {seed}").random() < _LATE_MARKERS,
        jitter=min(_MOST_JITTER, latency * rng.choice(_JITTERS)),
        limits=LowLimits(rng.choice(_LAST_EPOCHS), rng.choice(_SNAPSHOT_BYTES)),
        streams=int(rng.random() < _STREAMS),
        shared=int(rng.random() < _SHARED or queues),
        queue=_queue_settings(random.Random(f"queue {seed}"), ordered=queues),
        timeouts=drawn.timeouts(rng),
        schemas=random.Random(f"schemas {seed}").random() < _SCHEMAS,
        deleting=diskless and own.random() < _DELETING,
        delayed=int(random.Random(f"delays {seed}").random() < _DELAYED or queues),
        undone=int(undelete),
        storage=storage,
        layout=layout,
        limps=draw_limps(lame, seconds) if has_limps else (),
        questioned=questioned,
    )


def _queue_settings(rng: random.Random, *, ordered: bool) -> dict[str, str]:
    """Half of the groups keep the order of keys. Half of the groups have pauses."""
    found = {}
    if rng.random() < _ORDERED or ordered:
        found["share.key.order.mode"] = rng.choice(["strict", "batch"])
    if rng.random() < _PAUSING:
        found |= {"share.release.backoff.mode": "exponential", "share.release.backoff.ms": "500"}
    return found


def simulate(plan: WorldPlan) -> WorldOutcome:
    """Never raises for what is wrong in the simulated world; the outcome says it."""
    outcome = WorldOutcome(plan.seed)
    began = process_time()
    limits, timeouts = plan.limits.applied(), plan.timeouts.applied()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", RuntimeWarning)  # of coroutines that the end of the world left unawaited
        with limits, timeouts, Simulation(plan.seed, strict=False) as world:
            try:
                world.run(_Course(world, plan, outcome).story(), limit=plan.seconds + 4 * _SETTLING + RETURN_SECONDS)
            except Exception as problem:  # noqa: BLE001 - whatever it is, this seed has failed
                outcome.problem = _described(problem)
            outcome.virtual_seconds = world.now
            outcome.events = world.trace.count
            outcome.digest = world.trace.digest()
        gc.collect()  # a world is full of cycles; while one runs nothing of those before it would be found
    outcome.cpu_seconds = process_time() - began
    return outcome


def _described(problem: BaseException) -> str:
    while isinstance(problem, BaseExceptionGroup):
        problem = problem.exceptions[0]
    return f"{type(problem).__name__}: {problem}"


class _Course:
    def __init__(self, world: Simulation, plan: WorldPlan, outcome: WorldOutcome) -> None:
        self._world = world
        self._plan = plan
        self._outcome = outcome
        self._runtime = world.driver.runtime
        self._group_times = GroupTimes(plan.pace.beats)
        world.links.default.latency, world.links.default.jitter = plan.latency, plan.jitter
        self._cluster = SimulatedCluster(
            world,
            plan.nodes,
            plan.settings | streams_settings(self._group_times),
            racks=plan.layout is None,
            settings_of=(lambda _: {}) if plan.layout is None else plan.layout.settings_of,
            tier=SimulatedTier() if plan.tiered or plan.diskless else None,
        )
        self._invariants = Invariants(self._cluster)
        invariants = self._invariants
        self._nemesis = Nemesis(
            world, self._cluster, lambda: not invariants.ailing(), invariants.leaders, invariants.replicas
        )
        self._limping = LimpingDisks(self._cluster, invariants, plan.limps, has_other_faults=bool(plan.faults))
        self._names = [member.name for member in self._cluster.members.values()]
        self._links = ClientLinks(self._runtime, self._names)
        indexes = range(plan.partitions)
        self._seen = [Seen(check_ack=partial(invariants.check_acknowledged, TOPIC, index)) for index in indexes]
        self._ledgers = [Ledger(f"{TOPIC}-{index}") for index in indexes]
        producer = EagerProducer if plan.eager else SimulatedProducer
        keys = _KEYS if plan.shared and "share.key.order.mode" in plan.queue else 0
        self._producers = [
            producer(self._runtime, self._names, index, self._seen[index], topic=TOPIC, pause=plan.pause, keys=keys)
            for index in indexes
        ]
        self._readers = [
            SimulatedReader(
                self._runtime,
                ClientLinks(self._runtime, self._names),
                TOPIC,
                index,
                self._ledgers[index],
                plan.pace.polls,
                rack_of(index),
            )
            for index in indexes
        ]
        self._committers = [
            SimulatedCommitter(
                self._runtime,
                ClientLinks(self._runtime, self._names),
                f"group-{index}",
                TOPIC,
                index,
                plan.pace.commits,
            )
            for index in range(2)
        ]
        self._questions = [
            StaleAnswers(self._runtime, self._names, plan.pace.commits, TOPIC, self._seen, self._committers)
            for _ in range(plan.questioned)
        ]
        self._topic_settings = plan.storage.topic_settings | (TOPIC_SETTINGS if plan.tiered else {})
        if plan.diskless:
            self._topic_settings = DISKLESS_TOPIC_SETTINGS
        self._fleeting = [
            FleetingTopic(self._runtime, self._names, plan.pause, self._topic_settings) for _ in range(plan.fleeting)
        ]
        self._leader_acks = [
            LeaderAcks(
                self._runtime,
                self._names,
                plan.pause,
                self._topic_settings,
                invariants,
                plan.grace,
                min_isr=plan.leader_acks_min_isr,
            )
            for _ in range(plan.leader_acks)
        ]
        late = LateMarkers(self._cluster, random.Random(f"markers {plan.seed}")) if plan.late_markers else None
        self._transfers = [
            Transfers(self._runtime, self._names, plan.pause, self._topic_settings, late)
            for _ in range(plan.transactional)
        ]
        self._share_groups = [
            SimulatedShareGroup(self._runtime, self._names, plan.pace.polls, plan.queue) for _ in range(plan.shared)
        ]
        has_compacted = plan.storage.repeated_keys is not None
        self._compacted = [
            CompactedTopic(self._runtime, self._names, plan.pause, plan.storage) for _ in range(has_compacted)
        ]
        self._schemas = [SchemaClients(self._runtime, self._cluster, plan.pause) for _ in range(plan.schemas)]
        self._deletions = [
            Deletions(self._runtime, self._names, plan.pause, self._topic_settings) for _ in range(plan.deleting)
        ]
        self._wrong_ms = _CLOCKS_DIFFER_MS
        if any(each.kind is FaultKind.CLOCK for each in plan.faults):
            self._wrong_ms += AGREEMENT_MS
        self._delays = [
            SimulatedDelays(self._runtime, self._names, plan.pause, self._topic_settings, self._wrong_ms)
            for _ in range(plan.delayed)
        ]
        may_lose = any(fault.kind in _TAKES_KEPT_LOGS for fault in plan.faults)
        self._undone = [
            UndoneTopic(self._runtime, self._cluster, self._names, plan.pause, self._topic_settings, may_lose=may_lose)
            for _ in range(plan.undone)
        ]
        self._groups: list[SimulatedGroup | SimulatedStreams] = [
            SimulatedGroup(self._runtime, self._names, plan.partitions, self._group_times) for _ in range(plan.grouped)
        ]
        self._groups += [
            SimulatedStreams(self._runtime, self._names, plan.partitions, self._group_times, invariants.agreed_epoch)
            for _ in range(plan.streams)
        ]

    async def story(self) -> None:
        plan = self._plan
        self._cluster.start()
        tasks = [asyncio.create_task(work) for work in (self._watch(), self._keep_running())]
        await _unless_one_ends(tasks, self._begin())
        clients = (*self._producers, *self._readers, *self._committers, *self._groups, *self._questions)
        tasks += [asyncio.create_task(client.run()) for client in clients]
        while_disturbed = (*self._fleeting, *self._leader_acks, *self._transfers, *self._share_groups, *self._schemas)
        while_disturbed += (*self._deletions, *self._delays, *self._undone, *self._compacted, self._limping)
        passing = [asyncio.create_task(work) for work in (self._disturb(), *(each.run() for each in while_disturbed))]
        try:
            await _unless_one_ends([*tasks, *passing], asyncio.sleep(plan.seconds))
            for task in passing:
                task.cancel()
            await asyncio.gather(*passing, return_exceptions=True)
            restoring = self._restoring()
            if restoring is None:
                self._nemesis.heal()
                for group in self._groups:
                    group.stay()
                await _unless_one_ends(tasks, self._until_well())
            elif not await has_backup(self._cluster):
                self._nemesis.heal()
                await _unless_one_ends(tasks, self._until_backed_up())
        finally:
            self._outcome.steps_aside = self._limping.steps_aside
            self._outcome.judged_answers = sum(questions.answers for questions in self._questions)
            self._outcome.fired = self._nemesis.fired
            self._outcome.acknowledged = sum(len(seen.acknowledged) for seen in self._seen)
            self._outcome.by_leader = sum(each.acknowledged for each in self._leader_acks)
            self._outcome.transactions = sum(each.commits for each in self._transfers)
            self._outcome.schemas = sum(each.registered for each in self._schemas)
            self._outcome.topics = sum(topic.lives for topic in self._fleeting)
            self._outcome.undeleted = sum(topic.undeleted for topic in self._undone)
            self._outcome.not_undeleted = sum(topic.refused for topic in self._undone)
            self._outcome.sent_elsewhere = sum(reader.sent_elsewhere for reader in self._readers)
            self._outcome.read = sum(len(ledger.values) for ledger in self._ledgers)
            self._outcome.commits = sum(committer.acknowledged + 1 for committer in self._committers)
            self._outcome.commits += sum(group.commits for group in self._groups)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        if restoring is None:
            await self._judge()
        else:
            await self._restore(restoring)
        self._cluster.stop()

    async def _begin(self) -> None:
        await create(
            self._links,
            partitions=self._plan.partitions,
            replicas=_REPLICAS,
            min_isr=2,
            topic=TOPIC,
            settings=self._topic_settings,
        )
        for group in self._share_groups:
            await group.begin()
        await self._limping.begin(self._links)
        await self._until_whole("at the start")
        if self._plan.layout is not None:
            self._plan.layout.start_the_rest(self._cluster)

    async def _disturb(self) -> None:
        await self._nemesis.run([fault for fault in self._plan.faults if fault.kind not in AT_THE_END])
        await asyncio.Event().wait()

    # -- while it goes on ---------------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        while True:
            self._invariants.look()
            self._limping.look()
            await asyncio.sleep(self._plan.pace.looks if self._nemesis.lately() else _REST)

    async def _keep_running(self) -> None:
        while True:
            await asyncio.sleep(_RESTART_AFTER)
            self._nemesis.attend()
            for member in self._cluster.members.values():
                if member.life is not None and member.life.done() and not member.held:
                    member.life.result()
                    member.restart()

    # -- and then -------------------------------------------------------------------------------------------------

    async def _until_whole(self, when: str) -> None:
        reason = ""
        try:
            async with asyncio.timeout(_SETTLING):
                while reason := self._invariants.ailing():
                    await asyncio.sleep(0.25)
        except TimeoutError:
            endings = {member.name: member.endings[-1] for member in self._cluster.members.values() if member.endings}
            raise AssertionError(f"not well {_SETTLING:g} s {when}: {reason}; {endings or ''}") from None

    async def _until_well(self) -> None:
        await self._limping.until_returned()
        await self._until_whole("after the last fault")
        if self._plan.layout is not None:
            if any(fault.kind in (FaultKind.MOVE, FaultKind.MOVES) for fault in self._plan.faults):
                self._cluster.members[1].restart()  # an operator's placement stays until a node returns
            await until_spread(self._cluster, self._invariants)
        healed = self._runtime.clock.monotonic()
        for _ in range(int(_SETTLING)):
            silent = [index for index, seen in enumerate(self._seen) if seen.last_ack <= healed]
            apart = [group.name for group in self._groups if not group.together]
            if not silent and not apart:
                return
            await asyncio.sleep(1)
        if not silent:
            raise AssertionError(
                f"the members of {apart[0]} have not found together in {_SETTLING:g} s, though all is well"
            )
        raise AssertionError(f"{TOPIC}-{silent[0]}: nothing acknowledged for {_SETTLING:g} s, though all is well")

    def _restoring(self) -> SimulatedFault | None:
        """Returns the fault after which the world ends with a restore from its bucket."""
        found = (fault for fault in self._plan.faults if fault.kind is FaultKind.RESTORE)
        return None if self._cluster.tier is None else next(found, None)

    async def _until_backed_up(self) -> None:
        async with asyncio.timeout(_SETTLING):
            while not await has_backup(self._cluster):
                await asyncio.sleep(0.25)

    async def _restore(self, fault: SimulatedFault) -> None:
        partitions = await lose_all_disks_and_restore(self._cluster, random.Random(fault.salt))
        clock = self._runtime.clock
        ahead = (clock.wall_ms() + self._wrong_ms) / 1000 - clock.monotonic()
        self._nemesis.fired[FaultKind.RESTORE] += 1
        self._names[:] = [next(iter(self._cluster.members.values())).name]
        if self._plan.diskless:
            await self._compare_histories()
            return
        for each in partitions:
            index, whole = each["partition"], each["start"] == 0  # without an uploaded segment, the log is empty
            found = await read_whole(self._links, index, each["next_offset"], topic=TOPIC) if whole else []
            check_restored(each, self._seen[index], found, ahead)

    async def _judge(self) -> None:
        self._outcome.compared = await self._invariants.compare(self._nemesis.damaged)
        await self._compare_histories()
        for committer in self._committers:
            await committer.settle()
        for topic in (
            *self._fleeting,
            *self._leader_acks,
            *self._transfers,
            *self._share_groups,
            *self._schemas,
            *self._deletions,
            *self._delays,
            *self._undone,
            *self._compacted,
        ):
            await topic.settle()
        self._outcome.delayed = sum(each.delivered for each in self._delays)

    async def _compare_histories(self) -> None:
        journals = {f"consumer {number}": reader.journal for number, reader in enumerate(self._readers)}
        found: dict[int, list[tuple[int, int]]] = {}
        for index, seen in enumerate(self._seen):
            journals[f"producer {index}"] = seen.journal
            until = max([*seen.acknowledged.values(), *self._ledgers[index].values], default=-1) + 1
            found[index] = await read_whole(self._links, index, until, topic=TOPIC)
        journals["reader"] = last_reading(self._runtime.clock.monotonic(), found)
        problems = judge(journals).problems
        if problems:
            raise HistoryError("; ".join(problems))


async def _unless_one_ends(tasks: list[asyncio.Task[None]], enough: Coroutine[Any, Any, None]) -> None:
    """Waits for `enough`. A task that ends before that has failed."""
    goal = asyncio.create_task(enough)
    try:
        done, _ = await asyncio.wait([goal, *tasks], return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        goal.cancel()
