"""Virtual time, as a heap of scheduled actions.

Actions run in the order of their times, and then in the order in which they were scheduled. Time stands still while an
action runs, and then jumps to the next one. No real clock is read.
"""

from __future__ import annotations

import gc
import hashlib
import random
import struct
import zlib
from collections.abc import Callable
from enum import IntEnum
from heapq import heapify, heappop, heappush, heappushpop
from typing import Any, Final

_ACTIONS_PER_FULL_GC: Final = 200_000
"""The number of actions between full garbage collections.

Automatic collection is disabled during a run, because its timing depends on the process's history, and finalizers would
make the run nondeterministic.
"""
_ACTIONS_PER_YOUNG_GC: Final = 2_000
"""The number of actions between collections of young objects, whose memory is still in the CPU's caches."""

MAX_CANCELLED_TIMERS: Final = 1000

Action = Callable[[Any], None]


class DeadlockError(Exception):
    """The awaited result is still missing, but no action is scheduled."""


class TimeLimitError(Exception):
    """The run exceeded its limit of virtual time."""


class Scheduler:
    """Runs the scheduled actions. All randomness of a simulation derives from its `rng`."""

    __slots__ = ("_end", "_heap", "_sequence", "_soon", "_stopping", "cancelled", "now", "rng", "trace")

    def __init__(self, seed: int, trace: Trace) -> None:
        self.now = 0.0
        self.rng = random.Random(seed)
        self.trace = trace
        self._heap: list[tuple[float, int, Action, Any]] = []
        self._soon: tuple[float, int, Action, Any] | None = None
        """An action that bypasses the heap, because it is probably the next one."""
        self._sequence = 0
        self.cancelled = 0
        """The number of cancelled timers since the heap was last pruned."""
        self._stopping = False
        self._end = 0.0

    def at(self, when: float, action: Action, argument: Any = None) -> None:
        self._sequence += 1
        heappush(self._heap, (when if when > self.now else self.now, self._sequence, action, argument))

    def after(self, delay: float, action: Action, argument: Any = None) -> None:
        self._sequence += 1
        heappush(self._heap, (self.now + delay, self._sequence, action, argument))

    def soon(self, when: float, action: Action) -> None:
        """Schedules an action like `at`, but more cheaply if it turns out to be the next one."""
        self._sequence += 1
        entry = (when, self._sequence, action, None)
        if self._soon is None:
            self._soon = entry
        else:
            heappush(self._heap, entry)

    def skip_to(self, when: float) -> bool:
        """Advances time to `when`. Returns False instead if another action or the end of the run comes first."""
        if self._stopping or when > self._end or (self._heap and self._heap[0][0] <= when):
            return False
        if self._soon is not None and self._soon[0] <= when:
            return False
        self.now = when
        return True

    def forget_cancelled(self) -> None:
        """Removes cancelled timers from the heap once they outnumber the other entries."""
        if self.cancelled * 2 > len(self._heap):
            self._heap = [entry for entry in self._heap if not (isinstance(entry[3], list) and entry[3][0] is None)]
            heapify(self._heap)
            self.cancelled = 0

    def stop(self) -> None:
        self._stopping = True

    def run(self, limit: float) -> None:
        """Runs actions until `stop` is called. Raises `DeadlockError`, `TimeLimitError`."""
        self._stopping = False
        collecting = gc.isenabled()
        gc.disable()
        gc.freeze()
        try:
            self._run(self.now + limit)
        finally:
            gc.unfreeze()
            if collecting:
                gc.enable()

    def _run(self, end: float) -> None:
        self._end = end
        action_count = 0
        while not self._stopping:
            soon = self._soon
            if soon is not None:
                self._soon = None
                when, _, action, argument = heappushpop(self._heap, soon)
            elif self._heap:
                when, _, action, argument = heappop(self._heap)
            else:
                raise DeadlockError("nothing is left to happen")
            if when > end:
                self.at(when, action, argument)
                raise TimeLimitError(f"not done by virtual time {end:.3f} s")
            self.now = when
            action(argument)
            action_count += 1
            if action_count % _ACTIONS_PER_YOUNG_GC == 0:
                gc.collect(0 if action_count % _ACTIONS_PER_FULL_GC else 2)


_PACK: Final = struct.Struct("<dBqqq").pack
_CHUNK: Final = 2048
"""The number of events per hash update."""


class Event(IntEnum):
    ITEMS_PER_ITERATION = 1  # a node's loop ran its ready callbacks: how many
    SEGMENT = 2  # bytes arrived on a TCP connection: connection, size, checksum
    DATAGRAM = 3  # a datagram arrived: port, size, checksum
    APPEND = 4  # bytes were appended to a file: size, checksum
    SYNC = 5  # a file's sync ended: bytes stable
    NAMES = 6  # a directory changed: checksum of the path
    CRASH = 7  # a node died: how
    FAULT = 8  # the world changed: checksum of the description
    NOTE = 9  # a test or a node had something to say


class Trace:
    """Hashes all events of a simulation in order. Two runs are equal if their digests are.

    Events are small numbers. On request they are also kept as lines, to find the first difference between two runs.
    Names and numbers that differ between processes are never included: no `id()`, no hash of a string, no real time.
    """

    __slots__ = ("_hash", "_pending", "count", "lines")

    def __init__(self, *, record: bool) -> None:
        self._hash = hashlib.blake2b(digest_size=16)
        self._pending = bytearray()
        self.count = 0
        self.lines: list[str] | None = [] if record else None

    def add(self, now: float, event: int, a: int, b: int = 0, c: int = 0) -> None:
        self.count = count = self.count + 1
        self._pending += _PACK(now, event, a, b, c)
        if not count % _CHUNK:
            self._hash.update(self._pending)
            self._pending.clear()
        if self.lines is not None:
            self.lines.append(f"{now:.9f} {Event(event).name.lower()} {a} {b} {c}")

    def text(self, now: float, event: Event, node: int, text: str) -> None:
        self.add(now, event, node, zlib.crc32(text.encode()))
        if self.lines is not None:
            self.lines[-1] += f" {text}"

    def digest(self) -> str:
        self._hash.update(self._pending)
        self._pending.clear()
        return self._hash.hexdigest()
