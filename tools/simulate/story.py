"""A story is what happens to a cluster while workloads run: faults, an operator, a routing, a link, a year."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import AsyncIterator, Collection, Coroutine
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from typing import Any, ClassVar, Self

from sprawl.base.runtime.tasks import cancel_all
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.world import WorldChoices
from tools.simulated_runtime import Simulation


class Story(ABC):
    """`run.py` calls `begin`, starts the workloads, calls `play`, checks the workloads, and calls `finish`.

    The progress check (`flow/progress.py`) runs from the end of `play` until after `finish`.
    Each method raises `AssertionError` for a broken promise.
    """

    name: ClassVar[str]
    turns: ClassVar[int] = 1
    """Worlds of this story in each round of a run."""
    variants: ClassVar[int] = 1
    """Times that the world is simulated. A later variant can compare itself with the `earlier` one."""
    limit_seconds = 1500.0
    slept_seconds = 0.0
    """Time in which no machine ran."""
    stage: ClientStage

    def __init__(self, simulation: Simulation, choices: WorldChoices, earlier: Self | None) -> None:
        self.simulation = simulation
        self.choices = choices
        self.earlier = earlier
        self.done = Counter[str]()
        """Things that happened, for the report."""
        self._task_group = asyncio.TaskGroup()
        self._spawned: list[asyncio.Task[None]] = []
        self.stage = self.build()

    @abstractmethod
    def build(self) -> ClientStage:
        """Draws the story, and prepares its cluster."""

    def clusters(self) -> Collection[SimulatedCluster]:
        return [self.stage.cluster]

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        """Returns the names of the workloads if the plan has none."""
        return drawn

    def patched(self) -> AbstractContextManager[object]:
        """Changes limits of the program that have no setting."""
        return nullcontext()

    async def begin(self) -> None:
        self.stage.cluster.start()

    @abstractmethod
    async def play(self, workloads: RunningWorkloads) -> None:
        """Leaves a cluster that serves clients.

        Before a step that may lose something, call `workloads.stop()`. Add the step's plan to `workloads.losses`.
        """

    async def finish(self) -> None:
        """Checks the story's own promises. No workload needs the cluster any more."""
        return

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs work beside all steps, at most until the end of the world. Its error fails the world at once."""
        self._spawned.append(self._task_group.create_task(work))
        return self._spawned[-1]

    @asynccontextmanager
    async def background(self) -> AsyncIterator[None]:
        async with self._task_group:
            yield
            await cancel_all(self._spawned)
