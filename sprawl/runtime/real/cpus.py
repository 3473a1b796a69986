"""Divides the CPUs between the event loop and its worker processes. Does nothing on other systems than Linux.

Each worker stays on one CPU, and one CPU has no workers. Otherwise Linux moves a worker to the loop's CPU now and then:
one in a hundred requests took 2 ms longer.

On a machine with two CPUs, the loop often finds no idle CPU and wakes on that of the workers. The kernel's threads that
finish its writes run there too, and wait up to 4 ms for the worker. Beside queries, that delayed 2% of all produce
requests by more than 1.5 ms, and 0.1% once the loop stayed `apart`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from threading import get_native_id
from typing import Final


class _Cpus:
    def __init__(self) -> None:
        self._workers = count()
        self._apart = 0
        """Number of callers that keep the loop on its own CPU."""
        self._allowed: list[int] = []
        """CPUs of this process, first the one without workers. Not read anew while the loop has only that one."""
        self._unaffected: set[int] = set()
        """Threads that have kept their CPUs. New threads and processes inherit those of the loop."""

    def place_worker(self, pid: int) -> None:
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


def _threads() -> set[int]:
    return set(map(int, os.listdir("/proc/self/task")))  # noqa: PTH208 - paths take several times as long


def _bind(thread: int, cpus: set[int]) -> None:
    with suppress(OSError):  # the thread has ended, or a sandbox forbids the call: Linux chooses the CPU then
        os.sched_setaffinity(thread, cpus)


CPUS: Final = _Cpus()
