"""Divides the CPUs between the event loop and its worker processes. Other systems than Linux get only priorities.

Each worker stays on one CPU, and one CPU has no workers. Otherwise Linux moves a worker to the loop's CPU now and then:
one in a hundred requests took 2 ms longer.

On a machine with two CPUs, the loop often finds no idle CPU and wakes on that of the workers. The kernel's threads that
finish its writes run there too, and wait up to 4 ms for the worker. Beside queries, that delayed 2% of all produce
requests by more than 1.5 ms, and 0.1 to 0.4% once the loop stayed `apart`.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from threading import get_native_id
from typing import Final

_LOWEST: Final = 19
_SCHED_SETATTR: Final = {"x86_64": 314, "aarch64": 274}
_SCHED_ATTR: Final = struct.Struct("IIQiIQQQ")
"""Size, policy, flags, nice, priority, slice, deadline, period."""
_SLICE_NS: Final = 4_000_000


class _Cpus:
    def __init__(self) -> None:
        self._workers = count()
        self._apart = 0
        """Number of callers that keep the loop on its own CPU."""
        self._allowed: list[int] = []
        """CPUs of this process, first the one without workers. Not read anew while the loop has only that one."""
        self._unaffected: set[int] = set()
        """Threads that have kept their CPUs. New threads and processes inherit those of the loop."""

    def place_worker(self, pid: int, nice: int) -> None:
        """Lowers the priority of a new process before it starts threads, and before its imports."""
        nice = min(os.getpriority(os.PRIO_PROCESS, 0) + nice, _LOWEST)
        with suppress(ProcessLookupError):  # the first question finds that it has ended
            os.setpriority(os.PRIO_PROCESS, pid, nice)
        _let_others_interrupt(pid, nice)
        if sys.platform == "linux" and (others := self._read()[1:]):
            _bind(pid, {others[next(self._workers) % len(others)]})

    def place_child(self, pid: int) -> None:
        """Gives a new process all CPUs, also if the loop has only one at present."""
        if self._apart:
            _bind(pid, set(self._allowed))

    @contextmanager
    def apart(self) -> Iterator[None]:
        """Keeps the calling thread off the workers' CPU, if there is just one other."""
        if sys.platform != "linux" or len(self._read()) != 2:
            yield
            return
        if not self._apart:
            self._unaffected = _threads() - {get_native_id()}
            _bind(0, {self._allowed[0]})
        self._apart += 1
        try:
            yield
        finally:
            self._apart -= 1
            if not self._apart:
                for thread in _threads() - self._unaffected:
                    _bind(thread, set(self._allowed))

    def _read(self) -> list[int]:
        if not self._apart:
            cpus = sorted(os.sched_getaffinity(0))
            own = os.getpid() % len(cpus)  # nodes of one machine choose different ones
            self._allowed = cpus[own:] + cpus[:own]
        return self._allowed


def _let_others_interrupt(pid: int, nice: int) -> None:
    """Asks for a time slice above the usual one. From Linux 6.12 on, a thread that wakes with a shorter one need not
    wait for the end of this slice: beside queries, a producer's 90th percentile fell from 3.5 to 1.2 ms. With the
    policy for batch work, the process interrupts no thread when it wakes.

    Python has no function for this call. If the system refuses it, the process runs as before."""
    if sys.platform == "linux" and (call := _SCHED_SETATTR.get(os.uname().machine)):
        wanted = _SCHED_ATTR.pack(_SCHED_ATTR.size, os.SCHED_BATCH, 0, nice, 0, _SLICE_NS, 0, 0)
        ctypes.CDLL(None).syscall(call, pid, wanted, 0)


def _threads() -> set[int]:
    return set(map(int, os.listdir("/proc/self/task")))  # noqa: PTH208 - paths take several times as long


def _bind(thread: int, cpus: set[int]) -> None:
    with suppress(OSError):  # the thread has ended, or a sandbox forbids the call: Linux chooses the CPU then
        os.sched_setaffinity(thread, cpus)


CPUS: Final = _Cpus()
