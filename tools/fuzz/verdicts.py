"""Runs a parser on one input, and tells a refusal from a finding.

A finding is an exception that the parser may not raise, more than a second of CPU time, or memory out of proportion to
the input.
"""

from __future__ import annotations

import gc
import signal
import tracemalloc
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from types import FrameType, TracebackType
from typing import Final
from zlib import crc32

MOST_SECONDS: Final = 1.0
FREE_BYTES: Final = 8 << 20
"""Memory that any input may take. A message may become 4 MiB of objects, whatever its size."""
BYTES_PER_BYTE: Final = 64
"""Memory for each byte of input beyond that."""
_MEASURED: Final = 32
"""One input of so many is parsed once more to measure its memory, because that takes several times as long."""


@dataclass(frozen=True, slots=True)
class FuzzTarget:
    name: str
    read: Callable[[bytes], object]
    """Parses an input. Returns if it is valid."""
    refusals: tuple[type[Exception], ...]
    """The exceptions by which the parser refuses an input."""
    sample: Callable[[Random], bytes]
    """Returns a random valid input, made by the encoders of the project."""

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class FuzzOutcome:
    place: str
    """Exception and line that refused the input; empty if it is valid."""

    @property
    def valid(self) -> bool:
        return not self.place


class FuzzFinding(Exception):
    def __init__(self, target: FuzzTarget, data: bytes, place: str) -> None:
        super().__init__(f"{target.name}: {place}: input {data[:200]!r}")
        self.target = target
        self.data = data
        self.place = place


class _OutOfTime(BaseException):
    """Passes through `except Exception` in a parser."""


def examine(target: FuzzTarget, data: bytes) -> FuzzOutcome:
    """Raises `FuzzFinding`."""
    try:
        # The first try may pay for an import, or for CPU time that the host of a virtual machine took.
        if not (_read_in_time(target, data) or _read_in_time(target, data)):
            raise _OutOfTime
        outcome = FuzzOutcome("")
    except target.refusals as refusal:
        outcome = FuzzOutcome(_place_of(refusal))
    except _OutOfTime:
        raise FuzzFinding(target, data, f"more than {MOST_SECONDS:g} s") from None
    except Exception as error:
        raise FuzzFinding(target, data, _place_of(error)) from error
    if crc32(data) % _MEASURED == 0:
        _measure(target, data)
    return outcome


def _measure(target: FuzzTarget, data: bytes) -> None:
    """Runs behind a first parse, so that parsers which are compiled when first needed do not count."""
    maximum = FREE_BYTES + BYTES_PER_BYTE * len(data)
    tracemalloc.start()
    try:
        target.read(data)
    except target.refusals:
        pass
    finally:
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    if peak > maximum:
        raise FuzzFinding(target, data, f"more than {FREE_BYTES >> 20} MiB and {BYTES_PER_BYTE} times the input")


def _read_in_time(target: FuzzTarget, data: bytes) -> bool:
    """Returns False if the parser needs too much CPU time. Raises the parser's exceptions.

    The garbage collector rests meanwhile, because its time depends on the whole process and not on the input. The
    signal is repeated, because Python drops an exception that strikes a finalizer or the callback of a weak reference.
    """
    reading = True
    in_time = True

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal in_time
        if reading:
            in_time = False
            raise _OutOfTime

    was_collecting = gc.isenabled()
    gc.disable()
    before = signal.signal(signal.SIGPROF, interrupt)
    try:
        signal.setitimer(signal.ITIMER_PROF, MOST_SECONDS, MOST_SECONDS / 10)
        target.read(data)
    except (_OutOfTime, *target.refusals):
        if in_time:
            raise
    finally:
        reading = False
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)
        if was_collecting:
            gc.enable()
    return in_time


def _place_of(error: BaseException) -> str:
    """Names the exception and the line that raised it."""
    last: TracebackType | None = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    if last is None:
        return type(error).__name__
    module = last.tb_frame.f_globals.get("__name__", "?")
    return f"{type(error).__name__} in {module}.{last.tb_frame.f_code.co_name}:{last.tb_lineno}"
