"""The `Runtime` of a simulated process. It has no threads, so `in_thread` runs its work inline after a short delay."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Final

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.interface import Buffer, KeyValueStore, SmallState, Worker
from tools.simulated_runtime.fabric import Fabric
from tools.simulated_runtime.files import SimulatedFileSystem
from tools.simulated_runtime.keyvalue import SimulatedState, open_store
from tools.simulated_runtime.network import SimulatedNetwork
from tools.simulated_runtime.scheduler import Scheduler

if TYPE_CHECKING:
    from tools.simulated_runtime.node import Process


_MIN_THREAD_SECONDS: Final = 50e-6
_THREAD_JITTER_SECONDS: Final = 2e-3


class SimulatedRuntime:
    def __init__(self, process: Process, fabric: Fabric, rng: random.Random) -> None:
        self._process = process
        self._secrets = random.Random(rng.getrandbits(64))
        self.clock = process.clock
        self.rng = rng
        self.network = SimulatedNetwork(fabric, process)
        self.files = SimulatedFileSystem(process)

    @property
    def boot_id(self) -> str:
        return f"{self._process.node.name}-{self._process.node.power_failures}"

    def token_bytes(self, size: int) -> bytes:
        return self._secrets.randbytes(size)

    def open_kv(self, path: str) -> KeyValueStore:
        self._process.check()
        return open_store(self._process, path)

    def open_state(self, path: str) -> SmallState:
        return SimulatedState(self._process, path)

    async def in_thread[R](self, work: Callable[[], R]) -> R:
        self._process.check()
        disk, sync_delays = self._process.node.disk, list[float]()

        def in_own_thread() -> R:
            disk.thread_sync_delays = sync_delays
            try:
                return work()
            finally:
                disk.thread_sync_delays = None

        result = await self._process.later(
            _MIN_THREAD_SECONDS + self.rng.random() * _THREAD_JITTER_SECONDS, in_own_thread
        )
        if any(sync_delays):
            await self._process.later(sum(sync_delays), lambda: None)
        return result

    async def in_disk_thread[R](self, work: Callable[[], R]) -> R:
        return await self.in_thread(work)

    async def in_long_request_thread[R](self, work: Callable[[], R]) -> R:
        return await self.in_thread(work)

    async def run_command(self, arguments: Sequence[str], stdin: bytes, timeout: float) -> int:
        self._process.check()
        self._process.node.on_command_start()
        return await self._process.later(self.rng.random(), lambda: self._process.node.commands(arguments, stdin))

    async def start_worker(self, function: str, memory_bytes: int, resident_bytes: int | None = None) -> Worker:
        self._process.check()
        return SimulatedWorker(self._process, self.rng, function)


class SimulatedWorker:
    """Stands in for a worker process. It answers after a short delay, and dies with its host's process."""

    def __init__(self, process: Process, rng: random.Random, function: str) -> None:
        module, _, name = function.partition(":")
        self._process = process
        self._rng = rng
        self._answer: Callable[[bytes], bytes] | None = getattr(import_module(module), name)()
        self._free_at = 0.0
        """The time at which the latest request is finished, even if its caller has left."""

    async def ask(self, *message: Buffer) -> bytes:
        self.check()
        answer = self._answer
        assert answer is not None, "checked"
        now = self._process.clock.monotonic()
        self._free_at = max(now, self._free_at) + _MIN_THREAD_SECONDS + self._rng.random() * _THREAD_JITTER_SECONDS
        return await self._process.later(self._free_at - now, lambda: answer(b"".join(message)))

    def check(self) -> None:
        if self._answer is None:
            raise OSError("the worker was stopped")

    async def stop(self) -> None:
        self._answer = None


_EPOCH_MS: Final = 1_750_000_000_000


class SimulatedClock(Clock):
    """A host's view of virtual time. Its wall clock has its own error, and its monotonic clock its own origin.

    `jump` changes only the wall clock, as an operator or NTP would.
    """

    def __init__(self, scheduler: Scheduler, offset: float, wall_error_ms: int) -> None:
        self._scheduler = scheduler
        self.offset = offset
        self.wall_error_ms = wall_error_ms
        self.computed_until = 0.0
        """Virtual time that the running iteration has reached through `SimulatedNode.compute`."""

    def wall_ms(self) -> int:
        return _EPOCH_MS + self.wall_error_ms + int(self._scheduler.now * 1000)

    def monotonic(self) -> float:
        now = self._scheduler.now
        return (now if now > self.computed_until else self.computed_until) + self.offset

    def jump(self, milliseconds: int) -> None:
        self.wall_error_ms += milliseconds
