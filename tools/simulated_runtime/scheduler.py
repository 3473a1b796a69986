"""Virtual time: a heap of what will happen when.

In: acts with their time. Out: they happen, in order of time and, at one time, in the order they were asked for. Time
stands still while an act runs and jumps to the next. Never looks at a real clock.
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

_COLLECT_EVERY: Final = 200_000
"""Acts between two garbage collections. Python's own times depend on what the process did before, and finalizers run
then: so collection is off during a run, and done at counts that are the same in every run."""
_COLLECT_YOUNG_EVERY: Final = 2_000
"""The same for objects made since the last collection. Memory that is used again is in the processor's caches."""

MOST_CANCELLED: Final = 1000

Act = Callable[[Any], None]


class DeadlockError(Exception):
    """Nothing is left to happen, and what was waited for has not."""


class TimeLimitError(Exception):
    """The run took more virtual time than it was given."""


class Scheduler:
    """`rng` is the one source of chance in the world: every draw from it is part of the trace's cause."""

    __slots__ = ("_end", "_heap", "_sequence", "_soon", "_stopping", "cancelled", "now", "rng", "trace")

    def __init__(self, seed: int, trace: Trace) -> None:
        self.now = 0.0
        self.rng = random.Random(seed)
        self.trace = trace
        self._heap: list[tuple[float, int, Act, Any]] = []
        self._soon: tuple[float, int, Act, Any] | None = None
        """One act that is not in the heap, because it is most likely the next."""
        self._sequence = 0
        self.cancelled = 0
        """Timers that were cancelled since they were last taken out of the heap."""
        self._stopping = False
        self._end = 0.0

    def at(self, when: float, act: Act, argument: Any = None) -> None:
        self._sequence += 1
        heappush(self._heap, (when if when > self.now else self.now, self._sequence, act, argument))

    def after(self, delay: float, act: Act, argument: Any = None) -> None:
        self._sequence += 1
        heappush(self._heap, (self.now + delay, self._sequence, act, argument))

    def soon(self, when: float, act: Act) -> None:
        """Does the same as `at`, and costs less if nothing else happens before."""
        self._sequence += 1
        entry = (when, self._sequence, act, None)
        if self._soon is None:
            self._soon = entry
        else:
            heappush(self._heap, entry)

    def skip_to(self, when: float) -> bool:
        """Lets time jump to `when`, as if an act were due then. Returns False if another act or the end comes first."""
        if self._stopping or when > self._end or (self._heap and self._heap[0][0] <= when):
            return False
        if self._soon is not None and self._soon[0] <= when:
            return False
        self.now = when
        return True

    def forget_cancelled(self) -> None:
        """Cancelled timers stay in the heap until due, but must not outnumber the rest."""
        if self.cancelled * 2 > len(self._heap):
            self._heap = [entry for entry in self._heap if not (isinstance(entry[3], list) and entry[3][0] is None)]
            heapify(self._heap)
            self.cancelled = 0

    def stop(self) -> None:
        self._stopping = True

    def run(self, limit: float) -> None:
        """Let things happen until `stop` is called. Raises `DeadlockError`, `TimeLimitError`."""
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
        acts = 0
        while not self._stopping:
            soon = self._soon
            if soon is not None:
                self._soon = None
                when, _, act, argument = heappushpop(self._heap, soon)
            elif self._heap:
                when, _, act, argument = heappop(self._heap)
            else:
                raise DeadlockError("nothing is left to happen")
            if when > end:
                self.at(when, act, argument)
                raise TimeLimitError(f"not done by virtual time {end:.3f} s")
            self.now = when
            act(argument)
            acts += 1
            if acts % _COLLECT_YOUNG_EVERY == 0:
                gc.collect(0 if acts % _COLLECT_EVERY else 2)


_PACK: Final = struct.Struct("<dBqqq").pack
_CHUNK: Final = 2048
"""Events that are hashed together."""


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
