"""`RealRuntime`, which combines the parts of the production runtime and owns their thread pools.

There are small separate pools for fsync, for reads that miss the page cache, and for CPU-heavy work. No thread runs
code that touches a broker's state.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import time
from asyncio.subprocess import PIPE
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.interface import LONG_REQUEST_THREADS, KeyValueStore, SmallState, Worker
from sprawl.base.runtime.real.directories import RealFileSystem
from sprawl.base.runtime.real.freeing import FileFreer
from sprawl.base.runtime.real.kernel_syncs import KernelSyncs
from sprawl.base.runtime.real.network import RealNetwork
from sprawl.base.runtime.real.threads import WorkThreads
from sprawl.base.runtime.real.worker import WorkerProcess

if TYPE_CHECKING:
    from sprawl.base.runtime.real.keyvalue import StoreMemory


_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"


class RealRuntime:
    """The production runtime. Its threads start on demand, and end with `close` or with the process.

    Databases and processes are imported when first used, because `sprawl-admin` needs neither.
    """

    def __init__(self) -> None:
        self._kernel = KernelSyncs()
        self._syncers = WorkThreads(4, "sprawl-sync")
        self._readers = WorkThreads(4, "sprawl-read")
        self._workers = WorkThreads(2, "sprawl-work")
        self._disk_workers = WorkThreads(32, "sprawl-disk")
        self._freers = WorkThreads(1, "sprawl-free")
        self._long_request_workers = WorkThreads(LONG_REQUEST_THREADS, "sprawl-long")

        self._stores: StoreMemory | None = None
        self.clock = RealClock()
        self.rng = random.Random()  # noqa: S311 - jitter and choices
        self.network = RealNetwork()
        self.files = RealFileSystem(self._readers, self._syncers, self._kernel, FileFreer(self._freers))

    @property
    def boot_id(self) -> str:
        try:
            return self.files.read_bytes(_BOOT_ID).decode().strip()
        except OSError:
            return ""  # no Linux

    def token_bytes(self, size: int) -> bytes:
        return secrets.token_bytes(size)

    def open_kv(self, path: str) -> KeyValueStore:
        from sprawl.base.runtime.real.keyvalue import RocksStore, StoreMemory

        if self._stores is None:
            self._stores = StoreMemory()
        return RocksStore(path, self._stores)

    def open_state(self, path: str) -> SmallState:
        from sprawl.base.runtime.real.keyvalue import SqliteState

        return SqliteState(path)

    async def in_thread[R](self, work: Callable[[], R]) -> R:
        return await self._workers.run(work)

    async def in_disk_thread[R](self, work: Callable[[], R]) -> R:
        return await self._disk_workers.run(work)

    async def in_long_request_thread[R](self, work: Callable[[], R]) -> R:
        return await self._long_request_workers.run(work)

    async def run_command(self, arguments: Sequence[str], stdin: bytes, timeout: float) -> int:
        """Runs an operator's command without a shell, and with a timeout.

        It inherits the broker's standard output, so background processes that it leaves running block nothing.
        """
        child = await asyncio.create_subprocess_exec(*arguments, stdin=PIPE)
        assert child.stdin is not None, "piped"

        try:
            async with asyncio.timeout(timeout):
                with contextlib.suppress(ConnectionError):  # it may ignore its input
                    child.stdin.write(stdin)
                    await child.stdin.drain()
                child.stdin.close()
                return await child.wait()
        finally:
            if child.returncode is None:
                child.kill()
                await child.wait()

    async def start_worker(self, function: str, memory_bytes: int, resident_bytes: int | None = None) -> Worker:
        return await WorkerProcess.start(function, memory_bytes, resident_bytes=resident_bytes)

    def close(self) -> None:
        """Waits for running jobs, and stops the threads."""
        self._long_request_workers.close()
        for pool in (self._workers, self._disk_workers, self._readers, self._syncers, self._kernel, self._freers):
            pool.close()


class RealClock(Clock):
    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(time.monotonic)
    cpu_seconds = staticmethod(time.thread_time)

    def suspended_ms(self) -> int:
        if not hasattr(time, "CLOCK_BOOTTIME"):
            return 0
        return (time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.monotonic_ns()) // 1_000_000


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Runs `main` to its end on a fresh loop. SIGINT cancels it, as under `asyncio.run`."""
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(main)


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    import uvloop  # not every user of the runtime needs an event loop

    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory
