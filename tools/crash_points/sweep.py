"""Tries each crash point of one operation, and each crash point of the recovery from it.

    logs with a past -> the operation, and a few more batches -> CRASH -> a start -> CRASH -> a start -> comparison

The same seed gives the same steps, so the k-th run crashes before the k-th change of the disk. The last run crashes
behind all of them. Each crash of a recovery begins with a copy of the disk that the first crash has left.
"""

from __future__ import annotations

import gc
import itertools
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final
from uuid import UUID

from sprawl_protocol.errors import ApiError
from tools.crash_points.model import LogModel
from tools.crash_points.operations import OPERATIONS
from tools.crash_points.stage import StorageStage, StorageVariant
from tools.simulated_runtime import NodeDownError, Simulation
from tools.simulated_runtime.disk import SimulatedDisk
from tools.simulated_runtime.tripwire import Tripwire

_NEVER: Final = -1
_COLLECT_EVERY: Final = 50
"""Short worlds between two garbage collections. Worlds put these off, and dead tasks slow down asyncio's set of all."""


class CrashKind(Enum):
    KILL = "kill"
    POWER_FAILURE = "power failure"


@dataclass(frozen=True, slots=True)
class CrashPoint:
    crashes: tuple[str, ...]
    """The crash in the operation, and that in the recovery if there is one."""
    problem: str
    """Empty if the logs equal their models."""

    def __str__(self) -> str:
        return f"{', then '.join(self.crashes)}: {self.problem or 'clean'}"


def sweep(operation: str, seed: int, kind: CrashKind, *, again: bool = True) -> Iterator[CrashPoint]:
    """Yields the result of each crash point. `again`: crash in each recovery, too."""
    for step in itertools.count():
        if again or step % _COLLECT_EVERY == 0:
            gc.collect()
        with Simulation(seed) as world:
            machine = _CrashingMachine(world, operation, StorageVariant.draw(seed))
            wire = machine.operate(step, kind)
            first = _described(kind, step, wire)
            after_crash = machine.copy()
            yield CrashPoint((first,), _problem_of(machine.recover_and_go_on))
            if again:
                yield from _crash_again(machine, after_crash, first, step)
        if not wire.tripped:
            return


def _crash_again(machine: _CrashingMachine, after_crash: _MachineCopy, first: str, number: int) -> Iterator[CrashPoint]:
    """Kills and power failures take turns, so that neighbouring points of the operation get both."""
    for step in itertools.count():
        kind = list(CrashKind)[(number + step) % len(CrashKind)]
        machine.restore(after_crash)
        wire = machine.start_until(step, kind)
        if not wire.tripped:
            return
        yield CrashPoint((first, _described(kind, step, wire)), _problem_of(machine.recover))


def _described(kind: CrashKind, step: int, wire: Tripwire) -> str:
    return f"{kind.value} before step {step} ({wire.tripped_by})" if wire.tripped else f"{kind.value} at the end"


def _problem_of(check: Callable[[], None]) -> str:
    try:
        check()
    except (AssertionError, ApiError, OSError, TimeoutError) as problem:
        return str(problem) or repr(problem)
    return ""


@dataclass(frozen=True, slots=True)
class _MachineCopy:
    disk: SimulatedDisk
    power_failures: int
    recovered_boot: str
    models: dict[UUID, LogModel]


class _CrashingMachine:
    """A machine whose processes run one after the other. Each ends with a crash."""

    def __init__(self, world: Simulation, operation: str, variant: StorageVariant) -> None:
        self._world = world
        self._node = world.node("broker")
        self._operation = OPERATIONS[operation]
        self._variant = variant
        self._models = variant.models(self._operation.settings)
        self._recovered_boot = self._node.runtime.boot_id
        """Boot in which all logs were last opened. A node stores it to notice power failures."""

    def copy(self) -> _MachineCopy:
        return _MachineCopy(
            self._node.disk.copy(), self._node.power_failures, self._recovered_boot, _copied(self._models)
        )

    def restore(self, copy: _MachineCopy) -> None:
        node = self._node
        node.kill()
        node.disk = copy.disk.copy()
        node.power_failures = copy.power_failures
        node.boot()
        self._recovered_boot = copy.recovered_boot
        self._models = _copied(copy.models)

    def operate(self, step: int, kind: CrashKind) -> Tripwire:
        async def script(stage: StorageStage, wire: Tripwire) -> None:
            await stage.start()
            await stage.fill()
            await self._operation.prepare(stage, self._node.disk)
            wire.armed = True
            await self._operation.run(stage, self._node.disk)
            await stage.write(2)

        return self._live(script, step, kind)

    def start_until(self, step: int, kind: CrashKind) -> Tripwire:
        async def script(stage: StorageStage, wire: Tripwire) -> None:
            wire.armed = True
            await stage.start()

        return self._live(script, step, kind)

    def recover(self) -> None:
        """Raises `AssertionError` if the logs differ from their models."""
        self._live(self._compare, _NEVER, CrashKind.KILL)

    def recover_and_go_on(self) -> None:
        """Also checks that the recovered logs take records, and keep all through a power failure."""

        async def script(stage: StorageStage, wire: Tripwire) -> None:
            await self._compare(stage, wire)
            await stage.write(2)

        self._live(script, _NEVER, CrashKind.POWER_FAILURE)
        self.recover()

    @property
    def _power_failed(self) -> bool:
        return self._recovered_boot != self._node.runtime.boot_id

    async def _compare(self, stage: StorageStage, wire: Tripwire) -> None:
        await stage.start()
        await stage.compare(power_failed=self._power_failed)
        self._recovered_boot = self._node.runtime.boot_id

    def _live(
        self, script: Callable[[StorageStage, Tripwire], Awaitable[None]], step: int, kind: CrashKind
    ) -> Tripwire:
        """Runs a process until it crashes before `step`, or at the end of the script. Then boots the machine."""
        node = self._node

        def crash() -> None:
            self._models = _copied(self._models)  # the dead process may still finish its turn, with its own models
            (node.kill if kind is CrashKind.KILL else node.crash)()

        async def process() -> None:
            stage = StorageStage(
                wire.runtime(node.runtime), self._variant, self._models, power_failed=self._power_failed
            )
            await script(stage, wire)

        async def until_it_ends() -> None:
            with suppress(NodeDownError):
                await node.run(process())

        wire = Tripwire(step, crash, power=kind is CrashKind.POWER_FAILURE)
        try:
            self._world.run(until_it_ends())
        finally:
            if not wire.tripped:
                crash()
            node.disk.heal()
            node.boot()
        return wire


def _copied(models: dict[UUID, LogModel]) -> dict[UUID, LogModel]:
    return {topic_id: replace(model) for topic_id, model in models.items()}
