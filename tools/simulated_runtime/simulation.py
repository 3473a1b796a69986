"""A simulation of several hosts. The same seed and the same code produce the same trace in any process.

The test and its clients run on a host of their own, `driver`:

    with Simulation(seed=7) as world:
        a, b = world.node("a"), world.node("b")
        world.run(scenario(world, a, b))
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine
from types import TracebackType
from typing import Any, Final, Self

from tools.simulated_runtime.fabric import Fabric, Links
from tools.simulated_runtime.loop import SimulatedLoop
from tools.simulated_runtime.node import SimulatedNode
from tools.simulated_runtime.scheduler import DeadlockError, Event, Scheduler, TimeLimitError, Trace

DRIVER: Final = "driver"


class UncaughtError(Exception):
    """Raised for errors that reached a loop's exception handler: of a task without an owner, or of a callback."""


class Simulation:
    def __init__(self, seed: int, *, record: bool = False, strict: bool = True) -> None:
        """Creates a simulation. `record` keeps each event in the trace, and `strict` fails on any unhandled error."""
        self.seed = seed
        self.trace = Trace(record=record)
        self._strict = strict
        self._scheduler = Scheduler(seed, self.trace)
        self.network = Fabric(self._scheduler)
        self.nodes: dict[str, SimulatedNode] = {}
        self.driver = self.node(DRIVER)

    @property
    def links(self) -> Links:
        return self.network.links

    @property
    def now(self) -> float:
        """Virtual seconds since the world began."""
        return self._scheduler.now

    def node(self, name: str) -> SimulatedNode:
        """Adds a running host with an empty disk. `name` is also its host name."""
        if name in self.nodes:
            raise ValueError(f"there is a node {name!r} already")
        node = SimulatedNode(name, len(self.nodes), self.network)
        self.nodes[name] = node
        self.network.add_node(node)
        return node

    def at(self, when: float, action: Callable[[], None]) -> None:
        """Schedules `action` at the virtual time `when`."""

        def run(_: None) -> None:
            self.observe(f"act at {when}")
            action()

        self._scheduler.at(when, run)

    def observe(self, text: str) -> None:
        """Adds a text to the trace."""
        self.trace.text(self.now, Event.NOTE, 0, text)

    def run[T](self, main: Coroutine[Any, Any, T], *, on: SimulatedNode | None = None, limit: float = 3600.0) -> T:
        """Runs the simulation until `main` is done, for at most `limit` virtual seconds. Other tasks stay pending."""
        node = self.driver if on is None else on
        hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(firstiter=None, finalizer=_finish_generator)
        try:
            result: T = node.loop.run_for(main, limit)
        except (DeadlockError, TimeLimitError) as error:
            error.add_note(f"seed {self.seed}; waiting:\n{self._waiting()}")
            raise
        except Exception as error:
            error.add_note(f"seed {self.seed}, virtual time {self.now:.6f}")
            raise
        finally:
            sys.set_asyncgen_hooks(*hooks)
        if self._strict:
            self.check_errors()
        return result

    @property
    def errors(self) -> list[tuple[str, dict[str, Any]]]:
        """The host name and asyncio's exception context of each unhandled error."""
        return [(loop.name, error) for loop in self._loops() for error in loop.errors]

    def check_errors(self) -> None:
        errors = self.errors
        if errors:
            lines = "\n".join(f"{name}: {error.get('message')}: {error.get('exception')!r}" for name, error in errors)
            first = next((error["exception"] for _, error in errors if "exception" in error), None)
            raise UncaughtError(f"seed {self.seed}: {lines}") from first

    def close(self) -> None:
        """Ends all processes and their tasks, and ignores the errors of their cleanup code."""
        for loop in self._loops():
            loop.die()
        hook, sys.unraisablehook = sys.unraisablehook, _ignore
        try:
            for loop in self._loops():
                asyncio.set_event_loop(loop)  # tasks that the cleanup starts would otherwise wait in a real loop
                for _, task in sorted(loop.tasks.items()):
                    work = task.get_coro()
                    if work is not None:
                        with contextlib.suppress(BaseException):
                            work.close()
                loop.tasks.clear()
        finally:
            asyncio.set_event_loop(None)
            sys.unraisablehook = hook

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def _loops(self) -> list[SimulatedLoop]:
        return [
            process.loop for node in self.nodes.values() for process in [*node.ended, node.process]
        ]  # fmt: skip

    def _waiting(self) -> str:
        tasks = [task for loop in self._loops() if loop.alive for task in asyncio.all_tasks(loop)]
        return "\n".join(sorted(repr(task) for task in tasks))


def _finish_generator(generator: AsyncGenerator[Any, Any]) -> None:
    """Closes an abandoned asynchronous generator on the running loop, if there is one."""
    loop = asyncio._get_running_loop()
    if loop is not None and not loop.is_closed():
        loop.create_task(generator.aclose())


def _ignore(_: Any) -> None:
    return None
