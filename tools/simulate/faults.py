"""Draws a schedule of faults from the seed, and injects them into a simulated cluster.

Each fault has its own random seed (`salt`), so that it behaves the same when shrinking removes other faults.

Faults stay within what the broker guarantees to survive. A disk is wiped or corrupted only while every replica is in
sync and has its data, and the next one only when that is true again. All other faults may occur at any time, on any
number of nodes.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import count, cycle, takewhile
from typing import Final

from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.damage import DiskDamage, LosingLogs, excuse_nothing
from tools.simulate.firewalls import Firewalls
from tools.simulate.machines import MachineFaults
from tools.simulate.membership import VoterMembership
from tools.simulate.rivals import Rivals
from tools.simulate.succession import Succession
from tools.simulate.voters import VoterFaults
from tools.simulate.write_failures import WriteFailures
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.fabric import Link


class FaultKind(Enum):
    KILL = "kill"
    CRASH = "crash"
    BLACKOUT = "blackout"
    DOMINO = "domino"
    RIVALS = "rivals"
    SUCCESSION = "succession"
    VOTERS = "voters"
    PAUSE = "pause"
    STALL = "stall"
    LOSS = "loss"
    DELAY = "delay"
    DUPLICATION = "duplication"
    REORDERING = "reordering"
    RESET = "reset"
    ISOLATION = "isolation"
    SPLIT = "split"
    ONE_WAY = "one-way"
    BRIDGE = "bridge"
    UDP_ONLY = "udp-only"
    TCP_ONLY = "tcp-only"
    SLOW_DISK = "slow-disk"
    FULL_DISK = "full-disk"
    FAILING_SYNC = "failing-sync"
    FAILING_READ = "failing-read"
    FAILING_APPEND = "failing-append"
    CORRUPTION = "corruption"
    WIPE = "wipe"
    CLOCK = "clock"
    JOIN = "join"
    MOVE = "move"
    ELECT = "elect"
    DEMAND = "demand"
    STORE_GONE = "store-gone"
    STORE_BAD = "store-bad"
    STORE_CUT = "store-cut"
    CACHES_LOST = "caches-lost"
    MOVES = "moves"
    MACHINE_CRASH = "machine-crash"
    MACHINE_CUT = "machine-cut"
    MACHINE_RESTART = "machine-restart"
    REJECT = "reject"
    MTU = "mtu"
    LINK = "link"
    COORDINATORS = "coordinators"
    UNENCODABLE = "unencodable"
    FAILING_WRITE = "failing-write"


OF_DISKLESS_TOPICS: Final = frozenset({FaultKind.STORE_CUT, FaultKind.CACHES_LOST, FaultKind.MOVES})
"""Faults that occur only in worlds with diskless topics, or affect only those topics."""
OF_MACHINES: Final = frozenset({FaultKind.MACHINE_CRASH, FaultKind.MACHINE_CUT, FaultKind.MACHINE_RESTART})
"""Faults that affect all nodes of a machine or a rack, in worlds with machines."""
OF_FIREWALLS: Final = frozenset({FaultKind.REJECT, FaultKind.MTU, FaultKind.LINK, FaultKind.COORDINATORS})
"""Faults after which clients can still reach a former leader, in worlds with firewalls."""
OF_WRITES: Final = frozenset({FaultKind.UNENCODABLE, FaultKind.FAILING_WRITE})
"""Faults of the controller's and the coordinators' own writes."""
LOSES_RECORDS: Final = frozenset({FaultKind.WIPE, FaultKind.VOTERS, FaultKind.CORRUPTION})
"""Faults after which a replica, possibly the last one in the ISR, may have lost records."""
_MAX_FAULT_SECONDS: Final = 8.0
_OVERLAP_RATE: Final = 0.3
"""The fraction of faults that start soon after the previous one, so that they overlap."""
_SHORT_GAP_SECONDS: Final = 1.0
_DETECTION_SECONDS: Final = 2.0
_RECOVERY_SECONDS: Final = 5.0
_MIN_FAULT_SECONDS: Final = 0.3
_CLOCK_TOLERANCE_MS: Final = 10_000
"""The largest error of a clock that still counts as correct."""
_MAX_JUMP_EXPONENT: Final = 10.54
"""The base-10 logarithm of the largest clock jump in milliseconds, which is 400 days."""
_LEADER_TARGET_RATE: Final = 0.4
"""The fraction of single-node faults that target a leader."""


@dataclass(frozen=True, slots=True)
class SimulatedFault:
    at: float
    length: float
    kind: FaultKind
    salt: int


def schedule(
    rng: random.Random, seconds: float, kinds: Collection[FaultKind], pause: float, longest: float = _MAX_FAULT_SECONDS
) -> list[SimulatedFault]:
    """Draws faults of `kinds` that are at most `pause` seconds apart on average, and end within `seconds`."""
    known = sorted(kinds, key=lambda kind: kind.value)
    faults: list[SimulatedFault] = []
    at = 0.0
    while known:
        at += rng.expovariate(1.0) * (min(pause, _SHORT_GAP_SECONDS) if rng.random() < _OVERLAP_RATE else pause)
        length = _MIN_FAULT_SECONDS + rng.random() ** 2 * rng.choice([_MAX_FAULT_SECONDS, longest])
        if at >= seconds:
            break
        faults.append(SimulatedFault(at, min(length, seconds - at), rng.choice(known), rng.getrandbits(32)))
    return faults


def in_rhythm(
    rng: random.Random, seconds: float, kinds: Sequence[FaultKind], length: float, period: float
) -> tuple[SimulatedFault, ...]:
    """Returns one fault per period, cycling through `kinds`. A long period lets the cluster recover between them."""
    starts = takewhile(lambda at: at + length < seconds, count(_SHORT_GAP_SECONDS, period))
    return tuple(SimulatedFault(at, length, kind, rng.getrandbits(32)) for at, kind in zip(starts, cycle(kinds)))


class Nemesis:
    """Injects the faults of a schedule. `heal` ends those that are still active."""

    def __init__(
        self,
        world: Simulation,
        cluster: SimulatedCluster,
        whole: Callable[[], bool],
        leaders: Callable[[], list[int]],
        replicas: Callable[[], list[tuple[int, ...]]],
        fired: Counter[str],
        losing_logs: LosingLogs = excuse_nothing,
    ) -> None:
        """Creates a nemesis that counts the injected faults in `fired`.

        `whole` returns True if every replica is in sync, so that any one disk may be lost. `leaders` returns the nodes
        whose failure has the most impact, and `replicas` returns the replicas of each partition.
        """
        self._replicas = replicas
        self._leaders = leaders
        self._active_faults = 0
        self._last_fault_end = 0.0
        self._fired = fired
        self._world = world
        self._cluster = cluster
        self._damage = DiskDamage(cluster, whole, losing_logs)
        self._losing_logs = losing_logs
        self._membership = VoterMembership(world, cluster)
        self._voters = VoterFaults(
            world, cluster, self._damage.wipe_one, lambda member, _, length: self._lose_power([member], length)
        )
        machines = MachineFaults(cluster, self._lose_power, self._cut, self._start)
        firewalls = Firewalls(cluster, self._choose_victim, self._membership.move_coordinators)
        writes = WriteFailures(cluster)
        self._names = [member.name for member in cluster.members.values()]
        """The initial nodes. Faults, including network partitions, also target nodes that join later."""
        self._injectors: dict[FaultKind, Callable[[random.Random, float], Awaitable[bool]]] = {
            FaultKind.KILL: self._kill,
            FaultKind.CRASH: self._crash,
            FaultKind.BLACKOUT: self._blackout,
            FaultKind.DOMINO: self._domino,
            FaultKind.RIVALS: Rivals(cluster, self._start, self._cut).stand,
            FaultKind.SUCCESSION: Succession(cluster, self._cut, self._all_names).strike,
            FaultKind.VOTERS: self._voters.interrupt,
            FaultKind.PAUSE: self._pause,
            FaultKind.STALL: self._stall,
            FaultKind.LOSS: self._loss,
            FaultKind.DELAY: self._delay,
            FaultKind.DUPLICATION: self._duplication,
            FaultKind.REORDERING: self._reordering,
            FaultKind.RESET: self._reset,
            FaultKind.ISOLATION: self._isolation,
            FaultKind.SPLIT: self._split,
            FaultKind.ONE_WAY: self._one_way,
            FaultKind.BRIDGE: self._bridge,
            FaultKind.UDP_ONLY: self._udp_only,
            FaultKind.TCP_ONLY: self._tcp_only,
            FaultKind.SLOW_DISK: self._slow_disk,
            FaultKind.FULL_DISK: self._full_disk,
            FaultKind.FAILING_SYNC: self._failing_sync,
            FaultKind.FAILING_READ: self._failing_read,
            FaultKind.FAILING_APPEND: self._failing_append,
            FaultKind.CORRUPTION: self._damage.corrupt,
            FaultKind.WIPE: self._damage.wipe,
            FaultKind.CLOCK: self._clock,
            FaultKind.JOIN: self._membership.join,
            FaultKind.MOVE: self._membership.move,
            FaultKind.ELECT: self._membership.elect,
            FaultKind.DEMAND: self._membership.demand,
            FaultKind.STORE_GONE: self._store_gone,
            FaultKind.STORE_BAD: self._store_bad,
            FaultKind.STORE_CUT: self._store_cut,
            FaultKind.CACHES_LOST: self._caches_lost,
            FaultKind.MOVES: self._membership.move_often,
            FaultKind.MACHINE_CRASH: machines.crash,
            FaultKind.MACHINE_CUT: machines.isolate,
            FaultKind.MACHINE_RESTART: machines.restart,
            FaultKind.REJECT: firewalls.reject,
            FaultKind.MTU: firewalls.drop_large_packets,
            FaultKind.LINK: firewalls.cut_link,
            FaultKind.COORDINATORS: firewalls.move_coordinators,
            FaultKind.UNENCODABLE: writes.propose_unencodable,
            FaultKind.FAILING_WRITE: writes.fail_write,
        }

    async def run(self, faults: Sequence[SimulatedFault]) -> None:
        clock = self._world.driver.runtime.clock
        begun = clock.monotonic()
        async with asyncio.TaskGroup() as group:
            for fault in sorted(faults, key=lambda each: each.at):
                await asyncio.sleep(max(0.0, begun + fault.at - clock.monotonic()))
                group.create_task(self._inject(fault))

    async def _inject(self, fault: SimulatedFault) -> None:
        self._active_faults += 1
        try:
            if await self._injectors[fault.kind](random.Random(fault.salt), fault.length):
                self._fired[fault.kind.value] += 1
        finally:
            self._active_faults -= 1
            self._last_fault_end = self._world.now

    def lately(self) -> bool:
        """Returns True if a fault is active or has just ended."""
        return self._active_faults > 0 or self._world.now < self._last_fault_end + _RECOVERY_SECONDS

    def damaged(self, member: SimulatedMember) -> bool:
        """Returns True if the node has flipped bits that are not repaired yet."""
        return self._damage.has_flipped_bits(member)

    def attend(self) -> None:
        """Replaces the disk of a node that cannot recover by itself, as an operator would."""
        self._damage.attend()

    def heal(self) -> None:
        self.heal_surroundings()
        for member in self._members():
            if not member.up:
                member.restart()

    def heal_surroundings(self) -> None:
        """Ends all faults, but starts no node."""
        self._last_fault_end = self._world.now
        self._damage.last_fault_over()
        self._world.links.heal()
        if self._cluster.tier is not None:
            self._cluster.tier.heal()
        default = self._world.links.default
        for link in self._world.links.all():
            link.latency, link.jitter = default.latency, default.jitter
        for member in self._members():
            member.machine.resume()
            member.machine.disk.heal()
            member.machine.disk.capacity = _UNLIMITED_BYTES

    def _members(self) -> list[SimulatedMember]:
        return list(self._cluster.members.values())

    def _choose_victim(self, rng: random.Random) -> SimulatedMember:
        if rng.random() < _LEADER_TARGET_RATE and (leaders := self._leaders()):
            return self._cluster.members[rng.choice(leaders)]
        return rng.choice(self._members())

    # -- processes and machines -------------------------------------------------------------------------------------

    async def _kill(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        if not member.up:
            return False
        member.kill()
        await asyncio.sleep(rng.choice([0.05, length]))
        self._start(member)
        return True

    async def _crash(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        return await self._lose_power([member], length)

    async def _blackout(self, rng: random.Random, length: float) -> bool:
        """Cuts the power of several or all machines at once."""
        members = self._members()
        return await self._lose_power(rng.sample(members, rng.randint(2, len(members))), length)

    async def _domino(self, rng: random.Random, length: float) -> bool:
        """Cuts the power of a partition's replicas one after another.

        The first one restarts while the others are down, and lacks the records that they accepted in its absence.
        """
        known = self._replicas()
        if not known:
            return False
        nodes = rng.choice(known)
        first, *others = [self._cluster.members[node] for node in rng.sample(nodes, len(nodes))]
        victims = self._power_off([first])
        await asyncio.sleep(_DETECTION_SECONDS + length / 2)
        gone = self._power_off(others)
        for member in victims:
            self._start(member)
        await asyncio.sleep(length)
        for member in gone:
            self._start(member)
        return bool(victims and gone)

    def _power_off(self, members: Sequence[SimulatedMember]) -> list[SimulatedMember]:
        victims = [
            each for each in members if each.machine.up and not each.held and not self._damage.has_flipped_bits(each)
        ]
        for member in victims:
            member.crash()
        return victims

    async def _lose_power(self, members: Sequence[SimulatedMember], length: float) -> bool:
        victims = self._power_off(members)
        await asyncio.sleep(length)
        for member in victims:
            self._start(member)
        return bool(victims)

    def _start(self, member: SimulatedMember) -> None:
        if not member.up and not member.held:
            member.restart()

    async def _pause(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        if not member.up:
            return False
        process = member.machine.process
        process.loop.pause()
        await asyncio.sleep(length)
        process.loop.resume()
        return True

    async def _stall(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        member.machine.stall(length / 4)
        return True

    async def _clock(self, rng: random.Random, length: float) -> bool:
        """Skews a clock by up to 400 days. First corrects another one if needed, so that most clocks stay correct."""
        clocks = [(abs(each.machine.clock.wall_error_ms), each) for each in self._members()]
        error_ms, worst = max(clocks, key=lambda each: each[0])
        if (
            2 * sum(error > _CLOCK_TOLERANCE_MS for error, _ in clocks) + 2 >= len(clocks)
            and error_ms > _CLOCK_TOLERANCE_MS
        ):
            worst.machine.jump_clock(-worst.machine.clock.wall_error_ms)
        member = self._choose_victim(rng)
        member.machine.jump_clock(rng.choice([-1, 1]) * int(10 ** rng.uniform(1, _MAX_JUMP_EXPONENT)))
        return True

    # -- the network ------------------------------------------------------------------------------------------------

    def _some_links(self, rng: random.Random) -> list[Link]:
        """Returns either all network links, including those of clients, or the links of one node."""
        if rng.random() < 0.5:
            return self._world.links.all()
        name = self._choose_victim(rng).name
        links = self._world.links
        others = [each for each in self._all_names() if each != name]
        return [link for other in others for link in (links.between(name, other), links.between(other, name))]

    def _all_names(self) -> list[str]:
        return [*(member.name for member in self._members()), self._world.driver.name]

    async def _loss(self, rng: random.Random, length: float) -> bool:
        share = rng.choice([0.02, 0.1, 0.3])
        links = self._some_links(rng)
        for link in links:
            link.tcp_loss = link.udp_loss = share
        await asyncio.sleep(length)
        for link in links:
            link.tcp_loss = link.udp_loss = 0.0
        return True

    async def _delay(self, rng: random.Random, length: float) -> bool:
        latency = 10 ** rng.uniform(-3, -0.3)
        links = self._some_links(rng)
        before = [(link.latency, link.jitter) for link in links]
        for link in links:
            link.latency, link.jitter = latency, latency * rng.random()
        await asyncio.sleep(length)
        default = self._world.links.default
        for link, _ in zip(links, before, strict=True):
            link.latency, link.jitter = default.latency, default.jitter
        return True

    async def _duplication(self, rng: random.Random, length: float) -> bool:
        links = self._some_links(rng)
        for link in links:
            link.udp_duplicates = 0.3
        await asyncio.sleep(length)
        for link in links:
            link.udp_duplicates = 0.0
        return True

    async def _reordering(self, rng: random.Random, length: float) -> bool:
        links = self._some_links(rng)
        for link in links:
            link.udp_reordered = 0.3
        await asyncio.sleep(length)
        for link in links:
            link.udp_reordered = 0.0
        return True

    async def _reset(self, rng: random.Random, length: float) -> bool:
        first, second = rng.sample(self._all_names(), 2)
        self._world.network.reset_connections(first, second)
        return True

    async def _cut(
        self, pairs: Sequence[tuple[str, str]], length: float, *, tcp: bool = True, udp: bool = True
    ) -> bool:
        """Blocks the traffic from source to target of each pair for `length` seconds."""
        for source, target in pairs:
            self._world.links.block(source, target, both_ways=False, tcp=tcp, udp=udp)
        await asyncio.sleep(length)
        for source, target in pairs:
            link = self._world.links.between(source, target)
            link.tcp_blocked = link.tcp_blocked and not tcp
            link.udp_blocked = link.udp_blocked and not udp
        return True

    async def _isolation(self, rng: random.Random, length: float) -> bool:
        """Cuts a node off from the others, half the time from clients too."""
        name = self._choose_victim(rng).name
        others = [each for each in self._all_names() if each != name]
        if rng.random() < 0.5:
            others.remove(self._world.driver.name)
        return await self._cut(_both_ways([name], others), length)

    async def _split(self, rng: random.Random, length: float) -> bool:
        names = [member.name for member in self._members()]
        rng.shuffle(names)
        at = rng.randrange(1, len(names))
        return await self._cut(_both_ways(names[:at], names[at:]), length)

    async def _one_way(self, rng: random.Random, length: float) -> bool:
        name = self._choose_victim(rng).name
        others = [member.name for member in self._members() if member.name != name]
        others = rng.sample(others, rng.randint(1, len(others)))
        deaf = rng.random() < 0.5
        return await self._cut([(other, name) if deaf else (name, other) for other in others], length)

    async def _bridge(self, rng: random.Random, length: float) -> bool:
        """Splits the network into two halves, with one node that can reach both."""
        names = [member.name for member in self._members()]
        rng.shuffle(names)
        half = len(names) // 2
        return await self._cut(_both_ways(names[:half], names[half + 1 :]), length)

    async def _udp_only(self, rng: random.Random, length: float) -> bool:
        names = [member.name for member in self._members()]
        some = rng.sample(names, rng.randint(1, len(names)))
        return await self._cut(_both_ways(some, names), length, tcp=False)

    async def _tcp_only(self, rng: random.Random, length: float) -> bool:
        names = [member.name for member in self._members()]
        first, second = rng.sample(names, 2)
        pairs = [(first, second)] if rng.random() < 0.3 else _both_ways([first], [second])
        return await self._cut(pairs, length, udp=False)

    # -- disks ------------------------------------------------------------------------------------------------------

    async def _slow_disk(self, rng: random.Random, length: float) -> bool:
        disk = self._choose_victim(rng).machine.disk
        disk.slowness = 10 ** rng.uniform(0.5, 2.5)
        await asyncio.sleep(length)
        disk.slowness = 1.0
        return True

    async def _full_disk(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        disk = member.machine.disk
        disk.capacity = disk.used + rng.randrange(4000)
        with self._losing_logs(member.node_id):
            await asyncio.sleep(length)
        disk.capacity = _UNLIMITED_BYTES
        return True

    async def _failing_sync(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        disk = member.machine.disk
        disk.failing_syncs = rng.randint(1, 3)
        disk.failing_suffix = rng.choice(["", ".log"])  # or the write-ahead log would take nearly all failures
        with self._losing_logs(member.node_id):
            await asyncio.sleep(length)
        disk.failing_syncs = 0
        return True

    async def _failing_read(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        disk = member.machine.disk
        disk.failing_reads = rng.randint(1, 3)
        with self._losing_logs(member.node_id):
            await asyncio.sleep(length)
        disk.failing_reads = 0
        return True

    async def _failing_append(self, rng: random.Random, length: float) -> bool:
        member = self._choose_victim(rng)
        disk = member.machine.disk
        disk.failing_appends = rng.randint(1, 3)
        with self._losing_logs(member.node_id):
            await asyncio.sleep(length)
        disk.failing_appends = 0
        return True

    # -- the object store of the cloud tier ---------------------------------------------------------------------------

    async def _store_gone(self, rng: random.Random, length: float) -> bool:
        tier = self._cluster.tier
        if tier is None:
            return False
        tier.begin_outage()
        await asyncio.sleep(length)
        tier.end_outage()
        return True

    async def _store_bad(self, rng: random.Random, length: float) -> bool:
        tier = self._cluster.tier
        if tier is None:
            return False
        tier.fail_intermittently(rng)
        await asyncio.sleep(length)
        tier.end_transient_faults()
        return True

    async def _store_cut(self, rng: random.Random, length: float) -> bool:
        """Cuts one node off from the object store."""
        tier = self._cluster.tier
        if tier is None:
            return False
        tier.cut_off(self._choose_victim(rng).name)
        await asyncio.sleep(length)
        tier.end_transient_faults()
        return True

    async def _caches_lost(self, rng: random.Random, length: float) -> bool:
        """Deletes the directories of diskless partitions on all nodes at once."""
        victims = [member for member in self._members() if member.up and not member.held]
        lost = [member.lose_caches() for member in victims]
        await asyncio.sleep(rng.choice([0.05, length]))
        for member in victims:
            self._start(member)
        return any(lost)


_UNLIMITED_BYTES: Final = 1 << 40


def _both_ways(some: Sequence[str], others: Sequence[str]) -> list[tuple[str, str]]:
    return [pair for one in some for other in others if one != other for pair in ((one, other), (other, one))]
