"""Makes disks slow (a limp) or hang for many seconds, and checks the demotion of their brokers.

In every world:

- A demotion never shrinks an ISR below two replicas, or below min.insync.replicas.
- A demotion lasts at least the first probation period, and ends within the longest one once all faults are over.

In worlds whose only faults are limps, one at a time:

- Only a broker whose own disk is slow is demoted. If all disks are slow, none is.
- Within 20 s, the broker is not the controller, leads nothing that others could, and is in sync only where needed.
- The broker joins no ISR that is large enough without it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.gossip.probation import FIRST_PROBATION, LONGEST_PROBATION
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl.cluster.metadata.own_settings import topic_settings
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.invariants import InvariantError, Invariants
from tools.simulate.workload import RECORDS

MIN_SECONDS: Final = 45.0
"""The minimum duration of a world with slow disks."""
RETURN_SECONDS: Final = LONGEST_PROBATION + 60.0
_DEMOTION_SECONDS: Final = 20.0
_REPORT_DELAY_SECONDS: Final = 15.0
"""Seconds after a limp during which it may still cause a demotion."""
_PROPAGATION_SECONDS: Final = 3.0
"""The time within which all leaders learn that a broker is demoted."""
_MIN_ISR: Final = 2
_PAIRS: Final = "pairs"
"""A topic with two replicas, of which min.insync.replicas requires only one."""
_CHECKED_TOPICS: Final = (_PAIRS, RECORDS)


class LimpKind(Enum):
    SLOW = "slow"
    HANG = "hang"
    SHARED = "shared"
    FITFUL = "fitful"
    """Alternates between slow and healthy every few seconds."""


@dataclass(frozen=True, slots=True)
class Limp:
    at: float
    length: float
    kind: LimpKind
    sync_seconds: float
    strikes_controller: bool
    salt: int


def draw_limps(rng: random.Random, seconds: float) -> tuple[Limp, ...]:
    """Draws periods of slow or hanging disks that do not overlap, and that end within `seconds`."""
    limps: list[Limp] = []
    at = rng.uniform(1.0, 10.0)
    while at < seconds - _DEMOTION_SECONDS:
        length = min(rng.uniform(10.0, 60.0), seconds - at)
        kind, sync_seconds = rng.choice(list(LimpKind)), rng.choice([0.2, 0.4, 0.4, 1.5])
        limps.append(Limp(at, length, kind, sync_seconds, rng.random() < 0.5, rng.getrandbits(32)))
        at += length + rng.uniform(_REPORT_DELAY_SECONDS, 90.0)
    return tuple(limps)


def slow_down(member: SimulatedMember, sync_seconds: float) -> None:
    """Adds `sync_seconds` to each fsync. 0 restores the normal speed."""
    member.machine.disk.limp = lambda: sync_seconds


def hang(member: SimulatedMember, seconds: float) -> None:
    """Blocks all fsyncs for `seconds`."""
    clock = member.machine.clock
    end = clock.monotonic() + seconds
    member.machine.disk.limp = lambda: max(end - clock.monotonic(), 0.0)


class LimpingDisks:
    def __init__(
        self, cluster: SimulatedCluster, invariants: Invariants, limps: Sequence[Limp], *, has_other_faults: bool
    ) -> None:
        self._cluster = cluster
        self._invariants = invariants
        self._limps = limps
        self._has_other_faults = has_other_faults
        self._image: MetadataImage | None = None
        self._demoted_since: dict[int, float] = {}
        self._limps_until: dict[int, float] = {}
        """By node, the end of the last limp that affected only that node."""
        self._problems: list[str] = []
        self.steps_aside = 0
        earlier = cluster.on_image

        def on_image(image: MetadataImage) -> None:
            earlier(image)
            self._observe(image)

        cluster.on_image = on_image

    async def begin(self, links: ClientLinks, *, loses_disks: bool) -> None:
        """Creates a topic with two replicas. With a minimum ISR of 1, a lost disk could hold its only copy."""
        if self._limps:
            min_isr = 2 if loses_disks else 1
            await create(links, partitions=len(self._cluster.members), replicas=2, min_isr=min_isr, topic=_PAIRS)

    async def run(self) -> None:
        """Injects the disk slowdowns one after another. Raises `InvariantError`."""
        began = self._cluster.world.now
        for limp in self._limps:
            await asyncio.sleep(max(began + limp.at - self._cluster.world.now, 0.0))
            try:
                await self._inject(limp, random.Random(limp.salt))
            finally:
                for member in self._cluster.members.values():
                    slow_down(member, 0.0)

    def poll(self) -> None:
        """Raises `InvariantError` if a metadata change has violated an invariant."""
        if self._problems:
            raise InvariantError(self._problems[0])

    async def until_returned(self) -> None:
        """Waits until no broker is demoted. Raises `InvariantError` on timeout."""
        deadline = self._cluster.world.now + RETURN_SECONDS
        while self._demoted_since:
            if self._cluster.world.now > deadline:
                raise InvariantError(
                    f"nodes {sorted(self._demoted_since)} are aside {RETURN_SECONDS:g} s after the faults"
                )
            await asyncio.sleep(1.0)

    # -- faults -----------------------------------------------------------------------------------------------------

    async def _inject(self, limp: Limp, rng: random.Random) -> None:
        members = list(self._cluster.members.values())
        if limp.kind is LimpKind.SHARED:
            for member in members:
                slow_down(member, limp.sync_seconds)
            await asyncio.sleep(limp.length)
            return
        controllers = [member for member in members if limp.strikes_controller and _is_controller(member)]
        victim = rng.choice(controllers or members)
        end = self._limps_until[victim.node_id] = self._cluster.world.now + limp.length
        if limp.kind is LimpKind.FITFUL:
            while True:
                for sync_seconds in (limp.sync_seconds, 0.0):
                    slow_down(victim, sync_seconds)
                    await asyncio.sleep(min(rng.uniform(2.0, 15.0), end - self._cluster.world.now))
                    if self._cluster.world.now >= end:
                        return
        if limp.kind is LimpKind.HANG:
            hang(victim, limp.length)
        else:
            slow_down(victim, limp.sync_seconds)
        await asyncio.sleep(min(limp.length, _DEMOTION_SECONDS))
        while self._cluster.world.now < end:
            if not self._has_other_faults:
                self._check_demoted(victim)
            await asyncio.sleep(min(1.0, end - self._cluster.world.now))

    # -- checks -----------------------------------------------------------------------------------------------------

    def _check_demoted(self, victim: SimulatedMember) -> None:
        image, node = self._invariants.newest_image(), victim.node_id
        assert image is not None, "the cluster has begun"
        late = f"node {node} has limped for over {_DEMOTION_SECONDS:g} s"
        if image.controller_id == node:
            raise InvariantError(f"{late}, and is the controller")
        for name in filter(image.topics.__contains__, _CHECKED_TOPICS):
            for partition in () if topic_settings(image, name).is_diskless else image.topics[name].partitions:
                if partition.leader == node and len(partition.isr) > 1:
                    raise InvariantError(f"{late}, and leads {name}-{partition.index}")
                if node in partition.isr and len(partition.isr) > _MIN_ISR and node not in partition.adding_replicas:
                    raise InvariantError(f"{late}, and {name}-{partition.index} waits for it")

    def _observe(self, image: MetadataImage) -> None:
        before = self._image
        if before is not None and image.offset <= before.offset:
            return
        self._image = image
        aside, now = demoted_brokers(image), self._cluster.world.now
        for node in aside - self._demoted_since.keys():
            self._demoted_since[node] = now
            self.steps_aside += 1
            if (
                not self._has_other_faults
                and now > self._limps_until.get(node, -_REPORT_DELAY_SECONDS) + _REPORT_DELAY_SECONDS
            ):
                self._problems.append(f"node {node} stepped aside, but its disk is no slower than the others")
        for node in self._demoted_since.keys() - aside:
            seconds = now - self._demoted_since.pop(node)
            if seconds < FIRST_PROBATION:
                self._problems.append(f"node {node} flaps: it returned after {seconds:.0f} s")
        pairs = image.topics.get(_PAIRS)
        if before is not None and pairs is not None:
            for partition in pairs.partitions:
                self._check_min_isr(image, before.partition(pairs.id, partition.index), partition)
        records = image.topics.get(RECORDS)
        if (
            before is not None
            and records is not None
            and not (self._has_other_faults or topic_settings(image, RECORDS).is_diskless)
        ):
            for partition in records.partitions:
                self._check_joins(before.partition(records.id, partition.index), partition)

    def _check_joins(self, before: PartitionImage | None, after: PartitionImage) -> None:
        if before is None or before.adding_replicas or len(before.isr) < _MIN_ISR:
            return
        for node in self._demoted_since.keys() & set(after.isr).difference(before.isr):
            if self._cluster.world.now - self._demoted_since[node] > _PROPAGATION_SECONDS:
                self._problems.append(f"node {node} is aside, and joins {before.isr} in {RECORDS}-{after.index}")

    def _check_min_isr(self, image: MetadataImage, before: PartitionImage | None, after: PartitionImage) -> None:
        """Checks that replacing a slow leader does not shrink the ISR below two replicas.

        It considers only single changes, because a follower may also leave the ISR for lagging.
        """
        if before is None or after.partition_epoch != before.partition_epoch + 1:
            return
        former = image.brokers.get(before.leader)
        if former is None or not former.active or former.id not in self._demoted_since or former.id == after.leader:
            return
        has_same_replicas = (before.directories, before.replicas) == (after.directories, after.replicas)
        if has_same_replicas and len(after.isr) < min(_MIN_ISR, len(before.isr)):
            self._problems.append(f"node {former.id} stepped aside, and left {after.isr} in {_PAIRS}-{after.index}")


def _is_controller(member: SimulatedMember) -> bool:
    return member.node is not None and member.node.services is not None and member.node.services.quorum.leading
