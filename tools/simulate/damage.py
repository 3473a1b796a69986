"""Wipes disks or corrupts synced data, on at most one node at a time.

A fault is skipped if the previous damage is not repaired yet. A flipped byte counts as damage until it is overwritten
or its file is deleted.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.storage.files.directories import STRAY
from sprawl_protocol.records import LOG_OVERHEAD
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember
from tools.simulated_runtime.disk import Inode

_POLL_SECONDS: Final = 0.5
_MAX_FLIPS: Final = 3
_WAIT_LIMIT_SECONDS: Final = 30
_DAMAGED: Final = "is damaged"
_UNCHECKSUMMED_BYTES: Final = 17
"""Bytes of a batch that its checksum does not cover: base offset, length, leader epoch, magic."""
_UNCHECKSUMMED_FLIP_RATE: Final = 0.3
"""The fraction of bit flips that hit those bytes."""


@dataclass(frozen=True, slots=True)
class _Flip:
    inode: Inode
    offset: int
    value: int

    @property
    def is_on_disk(self) -> bool:
        data = self.inode.data
        return self.offset < len(data) and data[self.offset] == self.value


class LosingLogs(Protocol):
    """Declares that a broker may lose its logs, or only those in `directory`, while the context is open."""

    def __call__(self, broker: int, directory: str = "") -> AbstractContextManager[None]: ...


def excuse_nothing(broker: int, directory: str = "") -> AbstractContextManager[None]:
    return nullcontext()


class DiskDamage:
    def __init__(
        self, cluster: SimulatedCluster, whole: Callable[[], bool], losing_logs: LosingLogs = excuse_nothing
    ) -> None:
        self._losing_logs = losing_logs
        self._cluster = cluster
        self._is_healthy = whole
        self._flips: list[_Flip] = []
        self._victim: SimulatedMember | None = None
        self._busy = False
        self._has_recovered = False
        """True if the cluster has been healthy at some time since a disk was last wiped or corrupted."""
        self._polls_since_faults: int | None = None
        """The number of calls of `attend` since the last fault ended."""

    async def _reserve_fault(self, wait_limit: float) -> bool:
        """Waits until the cluster can tolerate the loss of a disk, and reserves that fault. Returns False
        on timeout.
        """
        for _ in range(max(1, int(wait_limit / _POLL_SECONDS))):
            if not self._busy and not self._has_unrepaired_flips() and self._is_healthy():
                self._busy = True
                return True
            await asyncio.sleep(_POLL_SECONDS)
        return False

    def has_flipped_bits(self, member: SimulatedMember) -> bool:
        """Returns True if the node has unrepaired bit flips, and therefore must not lose power.

        Past the last checkpoint, recovery from a power failure cannot distinguish a flipped bit from a torn write, and
        truncates the log there.
        """
        return member is self._victim and self._has_unrepaired_flips()

    def _has_unrepaired_flips(self) -> bool:
        """Returns True if a flipped byte is still on disk."""
        if self._flips and self._victim is not None:
            names = self._victim.machine.disk.names
            present = {id(names.get(path)) for path in _segments(self._victim)}
            self._flips = [flip for flip in self._flips if flip.is_on_disk and id(flip.inode) in present]
        return bool(self._flips)

    async def wipe(self, rng: random.Random, length: float) -> bool:
        """Cuts the power of a random machine, and restarts it with an empty, formatted disk.

        This is safe during any other fault: acknowledged records are on a second disk if the previous loss was
        repaired.
        """
        return await self.wipe_one(rng.choice(list(self._cluster.members.values())), rng, length)

    async def wipe_one(self, member: SimulatedMember, rng: random.Random, length: float) -> bool:
        if self._busy or self._has_unrepaired_flips() or not self._has_recovered:
            return False
        self._busy = True
        self._has_recovered = False
        self._victim = member
        member.held = True
        try:
            with self._losing_logs(member.node_id):
                member.crash()
                member.machine.disk.wipe()
                await asyncio.sleep(rng.choice([0.1, length]))
        finally:
            self._format_and_restart(member)
            member.held = False
            self._busy = False
        return True

    def last_fault_over(self) -> None:
        self._polls_since_faults = 0

    def _format_and_restart(self, member: SimulatedMember) -> None:
        member.machine.boot()
        member.machine.disk.failing_syncs = member.machine.disk.failing_appends = 0
        member.machine.disk.capacity = 1 << 40
        self._cluster.prepare(member)
        member.restart()

    def attend(self) -> None:
        """Replaces a damaged disk, as an operator who checks every second would.

        A node gets an empty disk if it cannot start because its metadata log is damaged, or if its damaged replicas are
        still not repaired long after the last fault. Other nodes have all data of the old disk.
        """
        if not self._has_recovered and not self._busy and not self._has_unrepaired_flips():
            self._has_recovered = self._is_healthy()
        if self._polls_since_faults is not None:
            self._polls_since_faults += 1
        member = self._victim
        if member is None or member.held:
            return
        stuck = not member.up and bool(member.endings) and _DAMAGED in member.endings[-1]
        if not stuck and not (
            self._polls_since_faults is not None
            and self._polls_since_faults >= _WAIT_LIMIT_SECONDS
            and self._has_unrepaired_flips()
        ):
            return
        if not stuck and self._is_healthy():
            return
        self._polls_since_faults = None
        self._has_recovered = False
        self._flips.clear()
        member.endings.append("its disk was emptied")
        with self._losing_logs(member.node_id):
            member.crash()
            member.machine.disk.wipe()
        self._format_and_restart(member)

    async def corrupt(self, rng: random.Random, length: float) -> bool:
        """Flips a few bits in a log segment. In half of the cases, the node is down meanwhile."""
        if not await self._reserve_fault(length):
            return False
        self._has_recovered = False
        try:
            member = self._victim = rng.choice(list(self._cluster.members.values()))
            down = rng.random() < 0.5
            if down:
                member.held = True
                member.kill()
            found = [path for path in _segments(member) if len(member.machine.disk.names.get(path).data)]
            if found:
                path = rng.choice(found)
                with self._losing_logs(member.node_id, path.split("/")[-2]):
                    for _ in range(rng.randint(1, _MAX_FLIPS)):
                        self._flip(member, path, rng)
            if down:
                await asyncio.sleep(length / 4)
                member.restart()
            return bool(found)
        finally:
            member.held = False
            self._busy = False

    def _flip(self, member: SimulatedMember, path: str, rng: random.Random) -> None:
        disk = member.machine.disk
        inode = disk.names.get(path)
        offset = rng.randrange(len(inode.data))
        if rng.random() < _UNCHECKSUMMED_FLIP_RATE:
            offset = rng.choice(_batch_positions(inode.data)) + rng.randrange(_UNCHECKSUMMED_BYTES)
        disk.corrupt(path, offset, 1 << rng.randrange(8))
        self._flips.append(_Flip(inode, offset, inode.data[offset]))


def _batch_positions(data: bytearray) -> list[int]:
    """Returns the position of each batch in a segment."""
    found, position = [0], 0
    while position + _UNCHECKSUMMED_BYTES < len(data):
        found.append(position)
        position += LOG_OVERHEAD + max(int.from_bytes(data[position + 8 : position + LOG_OVERHEAD], "big"), 0)
    return found


def _segments(member: SimulatedMember) -> list[str]:
    names = member.machine.disk.names
    return [
        f"{DIRECTORY}/{directory}/{name}"
        for directory in names.entries(DIRECTORY)
        if not directory.endswith(STRAY)
        and names.exists(f"{DIRECTORY}/{directory}/.")
        and _is_directory(member, directory)
        for name in names.entries(f"{DIRECTORY}/{directory}")
        if name.endswith(".log")
    ]


def _is_directory(member: SimulatedMember, name: str) -> bool:
    names = member.machine.disk.names
    try:
        names.entries(f"{DIRECTORY}/{name}")
    except OSError:
        return False
    return True
