"""Repeatedly damages one broker's files, also during power failures, and checks that no record is lost.

The option `rounds` lists pairs of a `DamageOutage` and a `FileLoss`, by their values.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace
from enum import Enum
from typing import Final

from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl_protocol.records import headers
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.tier import TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import RECORDS, SETTLING, ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

log = logging.getLogger(__name__)

_SETTINGS: Final = {
    "min.insync.replicas": "2",
    "sprawl.scrub.interval.ms": "3000",
    "log.retention.check.interval.ms": "2000",
    "log.cleaner.backoff.ms": "1000",
    "leader.imbalance.check.interval.seconds": "2",
}
_RECORDING_SECONDS: Final = 7.0
"""Time after which a log's recorded end includes a record."""
_SCRUB_SECONDS: Final = 7.0


class DamageOutage(Enum):
    NONE = "running"
    KILL = "kill"
    POWER_LOSS = "power loss"
    BLACKOUT = "blackout"
    FULL_STOP = "full stop"
    """All brokers stop cleanly and their hosts reboot. The damaged one stops last and starts first."""


class FileLoss(Enum):
    OLDEST_SEGMENTS = "oldest segments"
    NEWEST_SEGMENTS = "newest segments"
    SHORT_SEGMENT = "short segment"
    BIT_FLIP = "bit flip"
    BAD_SECTOR = "bad sector"
    FOLDER = "folder"
    SMALL_FILES = "small files"
    ROLLBACK = "rollback"
    """The newest records are lost together with all evidence of them, which only the followers can detect."""


class DamageStory(Story):
    name = "damage"

    def build(self) -> ClientStage:
        choices = self.choices
        rng = self._rng = choices.rng("damage")
        losses = rng.sample(list(FileLoss), 2)
        drawn = [
            (DamageOutage.FULL_STOP if loss is FileLoss.ROLLBACK else rng.choice(list(DamageOutage)), loss)
            for loss in losses
        ]
        self._rounds = [(DamageOutage(outage), FileLoss(loss)) for outage, loss in choices.option("rounds", drawn)]
        self._loses_index = choices.chance("loses_index", 0.3)
        self._victim: SimulatedMember | None = None
        self._expects_disputes = False

        is_tiered = choices.chance("tiered", 0.4)
        pace = replace(ClientPace.drawn(choices.rng("pace")), records=0.5)
        cluster = SimulatedCluster(
            self.simulation,
            3,
            _SETTINGS | streams_settings(pace),
            tier=SimulatedTier() if is_tiered else None,
            settings_of=lambda node_id: choices.start_settings(node_id, fixed=_SETTINGS),
        )
        settings = {"segment.ms": "1500", **(TOPIC_SETTINGS | {"local.retention.bytes": "400"} if is_tiered else {})}
        return ClientStage(cluster, names_of(cluster), pace, choices, lambda _: settings, loses_replicas=True)

    async def begin(self) -> None:
        self.stage.cluster.start()
        await self._until_healthy()

    async def play(self, workloads: RunningWorkloads) -> None:
        watching = self.spawn(self._watch())
        await asyncio.sleep(2)
        await self._until_healthy()

        for outage, loss in self._rounds:
            await self._play_round(outage, loss)
            self.done[f"{loss.value} lost"] += 1
        await workloads.calm_down()
        await self._until_healthy()
        watching.cancel()

    async def finish(self) -> None:
        self.done["compared batch"] += await self.stage.invariants.compare(lambda _: False)

    async def _play_round(self, outage: DamageOutage, loss: FileLoss) -> None:
        members = self.stage.cluster.members
        preferred_leader = self.stage.invariants.newest_image().topics[RECORDS].partitions[0].replicas[0]
        victim = self._victim = members[preferred_leader]
        others = [member for member in members.values() if member is not victim]
        self._expects_disputes = loss is FileLoss.ROLLBACK

        # If all replicas lose power, damage to records that are newer than the recorded end cannot be detected.
        recorded_sizes = _segment_sizes(victim)
        await asyncio.sleep(_RECORDING_SECONDS)
        log.info("damage: %s, %s on %s", outage.value, loss.value, victim.name)
        await _begin_outage(outage, victim, others)
        self.stage.record_lost_logs(victim.node_id)
        for folder, current in _segment_sizes(victim).items():
            limits = recorded_sizes.get(folder, {}) if outage is DamageOutage.BLACKOUT else current
            sizes = {path: min(size, limits[path]) for path, size in current.items() if path in limits}
            is_drawn = loss is not FileLoss.ROLLBACK and self._rng.random() < 0.5
            if sizes and (is_drawn or folder.endswith(f"/{RECORDS}-0")):
                self._damage(victim, loss, folder, sizes)

        if loss is FileLoss.ROLLBACK:
            victim.machine.disk.delete(f"{DIRECTORY}/{BOUNDS_DIRECTORY}")
        if self._loses_index or loss is FileLoss.ROLLBACK:
            victim.machine.disk.fail_store_reads(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        if loss is FileLoss.ROLLBACK:
            others.reverse()  # the follower that stopped first may lack the same records, and would confirm the loss
        for member in (victim, *others):
            if not member.up:
                member.restart()
                await asyncio.sleep(1)

        await self._until_healthy()
        await asyncio.sleep(_SCRUB_SECONDS)
        await self._until_healthy()

    def _damage(self, victim: SimulatedMember, loss: FileLoss, folder: str, sizes: dict[str, int]) -> None:
        disk = victim.machine.disk
        files = [f"{folder}/{name}" for name in disk.names.entries(folder)]
        segments = [path for path in files if path.endswith(".log")]
        chosen = self._rng.choice(list(sizes))
        position = self._rng.randrange(sizes[chosen])
        deleted = []
        match loss:
            case FileLoss.OLDEST_SEGMENTS:
                deleted = [path for path in segments[:-1] if path <= chosen]
            case FileLoss.NEWEST_SEGMENTS:
                deleted = [path for path in segments if path >= chosen]
            case FileLoss.SHORT_SEGMENT:
                disk.truncate(chosen, position)
            case FileLoss.BIT_FLIP:
                disk.corrupt(chosen, position, 1 << self._rng.randrange(8))
            case FileLoss.BAD_SECTOR:
                disk.make_unreadable(chosen, position)
            case FileLoss.FOLDER:
                deleted = [folder]
            case FileLoss.SMALL_FILES:
                deleted = [path for path in files if "/log-start" in path or path.endswith(".metadata")]
            case FileLoss.ROLLBACK:
                first = next(iter(sizes))
                disk.truncate(first, headers(bytes(disk.names.get(first).data))[0][1].size)
                deleted = [path for path in segments if path > first]
        for path in deleted:
            disk.delete(path)

    async def _watch(self) -> None:
        """Checks the healthy brokers, and restarts a victim that has stopped itself, as a service manager does."""
        while True:
            await asyncio.sleep(0.05)
            for member in self.stage.cluster.members.values():
                if member is not self._victim:
                    self.stage.invariants.check_undamaged(member, allows_disputes=self._expects_disputes)
                elif member.life is not None and member.life.done():
                    await asyncio.sleep(1)
                    member.restart()

    async def _until_healthy(self) -> None:
        deadline = self.simulation.now + SETTLING
        while reason := self.stage.invariants.unhealthy_reason():
            assert self.simulation.now < deadline, f"not healthy after {SETTLING:g} s: {reason}"
            await asyncio.sleep(0.25)


async def _begin_outage(outage: DamageOutage, victim: SimulatedMember, others: list[SimulatedMember]) -> None:
    if outage is DamageOutage.KILL:
        victim.kill()
    elif outage is DamageOutage.POWER_LOSS:
        victim.crash()
    elif outage is not DamageOutage.NONE:
        for member in (*others, victim):
            if outage is DamageOutage.FULL_STOP:
                await member.stop()
            member.crash()


def _segment_sizes(member: SimulatedMember) -> dict[str, dict[str, int]]:
    """Returns the sizes of the segment files that have records, by partition folder and path."""
    names = member.machine.disk.names
    sizes: dict[str, dict[str, int]] = {}
    for name in names.entries(DIRECTORY):
        folder = f"{DIRECTORY}/{name}"
        if name.rpartition("-")[2].isdigit() and not name.startswith("__cluster_metadata"):
            paths = (f"{folder}/{file}" for file in names.entries(folder) if file.endswith(".log"))
            sizes[folder] = {path: size for path in paths if (size := len(names.get(path).data))}
    return sizes
