"""A story is what happens to a cluster while workloads run, such as faults, operator actions or a migration."""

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
    """The base class of stories.

    `run.py` calls `begin`, starts the workloads, calls `play`, checks the workloads, and calls `finish`. The progress
    check (`flow/progress.py`) runs from the end of `play` until after `finish`. Each method raises `AssertionError` if
    a guarantee is violated.
    """

    name: ClassVar[str]
    turns: ClassVar[int] = 1
    """The number of seeds that this story gets in each round of a run."""
    variants: ClassVar[int] = 1
    """How often the world is simulated. A later variant can compare itself with the `earlier` one."""
    limit_seconds = 1500.0
    slept_seconds = 0.0
    """Time in which no machine ran."""
    stage: ClientStage

    def __init__(self, simulation: Simulation, choices: WorldChoices, earlier: Self | None) -> None:
        self.simulation = simulation
        self.choices = choices
        self.earlier = earlier
        self.done = Counter[str]()
        """Counts of faults and steps, for the report."""
        self._task_group = asyncio.TaskGroup()
        self._spawned: list[asyncio.Task[None]] = []
        self.stage = self.build()

    @abstractmethod
    def build(self) -> ClientStage:
        """Draws the story's parameters, and prepares its cluster."""

    def clusters(self) -> Collection[SimulatedCluster]:
        return [self.stage.cluster]

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        """Returns the names of the workloads to run if the plan specifies none."""
        return drawn

    def patched(self) -> AbstractContextManager[object]:
        """Returns a context that overrides the broker's limits that have no setting."""
        return nullcontext()

    async def begin(self) -> None:
        self.stage.cluster.start()

    @abstractmethod
    async def play(self, workloads: RunningWorkloads) -> None:
        """Runs the story's faults and steps, after which the cluster must serve clients.

        Before a step that may lose data, call `workloads.stop()`. Add the step's plan to `workloads.losses`.
        """

    async def finish(self) -> None:
        """Checks the story's own guarantees, after the workloads have finished with the cluster."""
        return

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs a background task until the world ends at the latest. An exception in it fails the world at once."""
        self._spawned.append(self._task_group.create_task(work))
        return self._spawned[-1]

    @asynccontextmanager
    async def background(self) -> AsyncIterator[None]:
        async with self._task_group:
            yield
            await cancel_all(self._spawned)
