"""A simulated host and the process that runs on it.

The disk, the address and the clock belong to the host, and outlive its processes. The event loop, open files and
connections belong to the process, which dies without running any cleanup code.
"""

from __future__ import annotations

import asyncio
import errno
import random
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from tools.simulated_runtime.disk import SimulatedDisk
from tools.simulated_runtime.fabric import Fabric
from tools.simulated_runtime.loop import SimulatedLoop
from tools.simulated_runtime.runtime import SimulatedClock, SimulatedRuntime
from tools.simulated_runtime.scheduler import Event

if TYPE_CHECKING:
    from tools.simulated_runtime.connections import SimulatedTransport
    from tools.simulated_runtime.keyvalue import StoreContents


_FIRST_EPHEMERAL_PORT: Final = 32768


class NodeDownError(Exception):
    """The process died before it returned the awaited result."""


class Process:
    """One process on a host, from its start until it is killed."""

    def __init__(self, node: SimulatedNode, fabric: Fabric, rng: random.Random) -> None:
        self.node = node
        self.clock = node.clock
        self.loop = SimulatedLoop(  # type: ignore[abstract]  # sockets and subprocesses are not for simulated code
            fabric.scheduler, node.index, node.name, node.clock.offset
        )
        self.endpoints: dict[SimulatedTransport, None] = {}
        self.stores: list[StoreContents] = []
        self.locks: list[str] = []
        self.callers: dict[asyncio.Future[Any], None] = {}
        self._fabric = fabric
        self.runtime = SimulatedRuntime(self, fabric, rng)

    @property
    def alive(self) -> bool:
        return self.loop.alive

    def check(self) -> None:
        if not self.loop.alive:
            raise OSError(errno.ESHUTDOWN, f"the process on {self.node.name} is dead")

    def trace(self, event: Event, a: int, b: int) -> None:
        self._fabric.trace(event, self.node.index, a, b)

    def later[T](self, seconds: float, work: Callable[[], T]) -> asyncio.Future[T]:
        """Runs `work` after a delay, like a thread: even if its caller is cancelled, but not if the process dies."""
        future: asyncio.Future[T] = self.loop.create_future()

        def finish(_: None) -> None:
            if not self.loop.alive:
                return
            try:
                result = work()
            except Exception as error:  # noqa: BLE001 - it belongs to whoever waits
                if not future.done():
                    future.set_exception(error)
            else:
                if not future.done():
                    future.set_result(result)

        self._fabric.scheduler.after(seconds, finish)
        return future

    def end(self, *, power_lost: bool) -> None:
        if not self.alive:
            return
        self.loop.die()
        rng = self._fabric.scheduler.rng
        for endpoint in list(self.endpoints):
            endpoint.process_ended(power_lost=power_lost)
        self.endpoints.clear()
        self._fabric.process_ended(self)
        for store in self.stores:
            if store.opened:
                store.process_died(rng, power_lost=power_lost)
        for key in self.locks:
            self.node.disk.locks.pop(key, None)
        for future in list(self.callers):
            if not future.done():
                future.set_exception(NodeDownError(f"{self.node.name} died"))
        self.callers.clear()


def _no_command(arguments: Sequence[str], _: bytes) -> int:
    raise FileNotFoundError(errno.ENOENT, "there is no such program on a simulated machine", arguments[0])


class SimulatedNode:
    """A host, which starts with a running process. `runtime` and `loop` belong to the current process."""

    def __init__(self, name: str, index: int, fabric: Fabric) -> None:
        rng = fabric.scheduler.rng
        self.name = name
        self.index = index
        self.address = f"10.0.{index // 250}.{index % 250 + 1}"
        self.clock = SimulatedClock(fabric.scheduler, 1000.0 + rng.random() * 1e5, rng.randrange(-500, 501))
        self.disk = SimulatedDisk(rng)
        self.next_port = _FIRST_EPHEMERAL_PORT
        self.up = True
        self.power_failures = 0
        self.ended: list[Process] = []
        self.commands: Callable[[Sequence[str], bytes], int] = _no_command
        """Simulates an external program, given its arguments and standard input. Returns its exit code."""
        self.on_command_start: Callable[[], None] = lambda: None
        """Called up to a second before `commands`."""
        self._fabric = fabric
        self.process = self._new_process()

    @property
    def runtime(self) -> SimulatedRuntime:
        return self.process.runtime

    @property
    def loop(self) -> SimulatedLoop:
        return self.process.loop

    def run[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Runs `work` on this host, for a caller on any loop. The future raises `NodeDownError` if the process dies."""
        self.process.check()
        caller = asyncio.get_running_loop()
        result: asyncio.Future[T] = caller.create_future()
        task = self.process.loop.create_task(work)
        callers = self.process.callers
        callers[result] = None

        def finish(done: asyncio.Task[T]) -> None:
            callers.pop(result, None)
            if result.done():
                return
            if done.cancelled():
                result.cancel()
            elif (error := done.exception()) is not None:
                result.set_exception(error)
            else:
                result.set_result(done.result())

        def cancel_task(result: asyncio.Future[T]) -> None:
            if result.cancelled() and not task.done():
                task.cancel()

        task.add_done_callback(finish)
        result.add_done_callback(cancel_task)
        return result

    def kill(self) -> None:
        """Kills the process, as SIGKILL does. The kernel closes its sockets, and keeps the page cache."""
        self._trace("kill")
        self.process.end(power_lost=False)

    def crash(self) -> None:
        """Cuts the power until `boot`. Unsynced writes may be lost, and peers are not notified."""
        self._trace("crash")
        self.process.end(power_lost=True)
        if self.up:
            self.up = False
            self.power_failures += 1
            self.disk.lose_power()

    def boot(self) -> SimulatedRuntime:
        """Starts a new, idle process after `kill` or `crash`."""
        assert not self.process.alive, f"{self.name} is running"
        self._trace("boot")
        self.up = True
        self.ended.append(self.process)
        self.process = self._new_process()
        return self.process.runtime

    def pause(self) -> None:
        """Suspends the process, as SIGSTOP does. The kernel still accepts connections and data."""
        self._trace("pause")
        self.process.loop.pause()

    def resume(self) -> None:
        self._trace("resume")
        self.process.loop.resume()

    def stall(self, seconds: float) -> None:
        """Blocks the event loop for this long."""
        self._trace(f"stall {seconds}")
        self.process.loop.charge(seconds)

    def compute(self, seconds: float) -> None:
        """Spends CPU time in the running callback. Unlike a stall, the callback can measure it on its clock."""
        self.clock.computed_until = self.process.loop.compute(seconds)

    def jump_clock(self, milliseconds: int) -> None:
        self._trace(f"clock {milliseconds:+}")
        self.clock.jump(milliseconds)

    def _new_process(self) -> Process:
        seed = self._fabric.scheduler.rng.getrandbits(64)
        return Process(self, self._fabric, random.Random(seed))

    def _trace(self, text: str) -> None:
        scheduler = self._fabric.scheduler
        scheduler.trace.text(scheduler.now, Event.FAULT, self.index, text)
