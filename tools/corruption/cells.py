"""One kind of file, damaged in one way: what the cluster makes of it.

In: a kind, a damage, a seed. Out: an `Outcome`. A file on a node's disk is damaged while the node is down; then it is
started again, and clients write and read on. An object in the bucket is damaged while all nodes run. Repaired means:
without an operator, within a minute, all replicas are in sync and whole, and everything can be read, also from the
node that was struck.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from sprawl.base.config.identity import COPY_FILE, STATE_FILE
from sprawl.broker.tiers.catalog.segments import LOG, MANIFEST
from tools.corruption.damage import FileDamage, damaged
from tools.corruption.world import VICTIM, CorruptedWorld
from tools.simulate.cluster import DIRECTORY
from tools.simulated_runtime import Simulation

_METADATA: Final = f"{DIRECTORY}/__cluster_metadata-0"
_REPLICA: Final = f"{DIRECTORY}/orders-0"


class FileKind(Enum):
    CLOSED_SEGMENT = "closed segment"
    ACTIVE_SEGMENT = "active segment"
    INDEX = "index.rocksdb"
    PARTITION_METADATA = "partition.metadata"
    STATE = "node.sqlite: identity, vote"
    STATE_COPY = "node.sqlite.copy"
    METADATA_LOG = "metadata log"
    METADATA_SNAPSHOT = "metadata snapshot"
    UPLOADED_SEGMENT = "uploaded segment, also on a disk"
    MANIFEST = "uploaded manifest"
    LONE_SEGMENT = "uploaded segment, in the bucket only"


IN_BUCKET: Final = frozenset({FileKind.UPLOADED_SEGMENT, FileKind.MANIFEST, FileKind.LONE_SEGMENT})
BEYOND_REPAIR: Final = frozenset({FileKind.LONE_SEGMENT})
"""There is no other copy: what can be asked for is that nothing wrong is served, and the rest is."""
_STATES: Final = {FileKind.STATE: STATE_FILE, FileKind.STATE_COPY: COPY_FILE}
_OPAQUE: Final = frozenset({FileKind.INDEX, *_STATES})
"""Files without bytes of their own in the simulation. Damaged ones fail to open."""


@dataclass(frozen=True, slots=True)
class StrikeOutcome:
    kind: FileKind
    damage: FileDamage
    wrong: str
    """Wrong data that clients received; empty if none."""
    repaired: bool
    message: str
    """Error of the refusal, if the file was not repaired."""
    applies: bool = True
    """False where the damage changes nothing: there was no earlier version, say."""


def strike(kind: FileKind, damage: FileDamage, seed: int) -> StrikeOutcome:
    with Simulation(seed, strict=False) as simulation:
        return simulation.run(_strike(CorruptedWorld(simulation), kind, damage, random.Random(seed)), limit=1000)


async def _strike(world: CorruptedWorld, kind: FileKind, damage: FileDamage, rng: random.Random) -> StrikeOutcome:
    await world.start()
    await world.produced(175)
    earlier, state = _versions(world), world.state_of_victim(_STATES.get(kind, STATE_FILE))
    if damage is FileDamage.STALE and kind in {FileKind.METADATA_LOG, *_STATES}:
        await world.elect_controller()
    await world.produced(170)
    earlier = _versions(world) | earlier
    await world.produced(10)
    await world.until(world.uploaded)
    await asyncio.sleep(5)
    if kind not in IN_BUCKET:
        world.victim.kill()
    promised = world.state_of_victim()
    if kind in _STATES and damage is FileDamage.STALE:
        changed = world.put_back(state, _STATES[kind])
    else:
        changed = _damage(world, kind, damage, earlier, rng)
    if not changed:
        world.cluster.stop()
        return StrikeOutcome(kind, damage, "", repaired=True, message="", applies=False)
    if kind not in IN_BUCKET:
        world.victim.restart()
    await world.produced(30)
    well = await world.until(lambda: not world.unwell())
    wrong, refusal = await world.read()
    if well and not wrong:
        await world.elect_victim()
        wrong, again = await world.read()
        refusal = refusal or again
    await world.until(lambda: not world.unwell(), wait_limit=10)
    if kind in IN_BUCKET - BEYOND_REPAIR:
        await world.until(lambda: not _left(world))
    message = world.unwell() or refusal or (_left(world) if kind in IN_BUCKET else _not_led(world))
    if kind in _STATES:
        message = message or world.forgotten(promised)
    world.cluster.stop()
    return StrikeOutcome(kind, damage, wrong, repaired=not (wrong or message), message=message)


def _left(world: CorruptedWorld) -> str:
    """Returns damage in the bucket that no reader has found."""
    spoilt = [key for key in world.tiered_objects() if not world.bucket.is_sound(key)]
    return f"not noticed: {spoilt[0]}" if spoilt else ""


def _not_led(world: CorruptedWorld) -> str:
    """Only what is read from the node that was struck tells that it is whole."""
    struck = world.partition(VICTIM)
    return "" if struck is not None and struck.leading else "the node that was struck does not lead again"


def _paths(world: CorruptedWorld, kind: FileKind) -> list[str]:
    """Returns the files of that kind, oldest first."""
    if kind in IN_BUCKET:
        if kind is FileKind.MANIFEST:
            return world.tiered_objects(MANIFEST)
        return world.tiered_objects(LOG, on_disk=kind is FileKind.UPLOADED_SEGMENT)
    if kind is FileKind.INDEX:
        return [f"{DIRECTORY}/index.rocksdb/CURRENT"]
    if kind in _STATES:
        return [f"{DIRECTORY}/{_STATES[kind]}"]
    if kind is FileKind.PARTITION_METADATA:
        return [f"{_REPLICA}/partition.metadata"]
    names, within = world.victim.machine.disk.names, _METADATA
    if kind in (FileKind.CLOSED_SEGMENT, FileKind.ACTIVE_SEGMENT):
        within = _REPLICA
    ending = ".checkpoint" if kind is FileKind.METADATA_SNAPSHOT else ".log"
    found = [f"{within}/{name}" for name in names.entries(within) if name.endswith(ending)]
    if kind is FileKind.METADATA_LOG:  # a snapshot begins a new segment, which may be empty yet
        return [path for path in found if names.get(path).data][-1:]
    return found[:-1] if kind is FileKind.CLOSED_SEGMENT else found[-1:]


def _versions(world: CorruptedWorld) -> dict[str, bytes]:
    """Returns the present contents of the victim's record files."""
    names = world.victim.machine.disk.names
    paths = [f"{within}/{name}" for within in (_REPLICA, _METADATA) for name in names.entries(within)]
    return {path: bytes(names.get(path).data) for path in paths}


def _contents(world: CorruptedWorld, kind: FileKind) -> dict[str, bytes]:
    names = world.victim.machine.disk.names
    if kind in IN_BUCKET:
        return {path: world.bucket.objects[path][0] for path in _paths(world, kind)}
    return {path: bytes(names.get(path).data) for path in _paths(world, kind)}


def _damage(
    world: CorruptedWorld, kind: FileKind, damage: FileDamage, earlier: dict[str, bytes], rng: random.Random
) -> bool:
    """False if it changes nothing."""
    disk = world.victim.machine.disk
    paths = _paths(world, kind)
    if damage is FileDamage.STALE:
        there = _contents(world, kind) if kind not in _OPAQUE else {}
        paths = [path for path in paths if path in earlier and earlier[path] != there.get(path)]
    if not paths:
        return False
    path = rng.choice(paths)
    if kind in _OPAQUE:
        if damage is FileDamage.MISSING:
            disk.names.remove(path)
            return True
        if damage is FileDamage.STALE:
            return False
        disk.corrupt(path, 0)
        return True
    now = _contents(world, kind)[path]
    then = damaged(damage, now, earlier.get(path), rng)
    if then == now:
        return False
    if kind in IN_BUCKET:
        there = world.bucket.objects
        info = there.pop(path)[1]
        if then is not None:
            there[path] = (then, replace(info, size=len(then)))
    elif then is None:
        disk.names.remove(path)
    else:
        disk.names.get(path).replace(then)
    return True
