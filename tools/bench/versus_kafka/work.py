"""Describes one load: its topic, its size, and its end."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Work:
    """Each load reads the fields that concern it."""

    topic: str
    partitions: int
    size: int
    """Bytes of a record's value."""
    count: int
    seconds: float = math.inf
    """A load ends after this time, even if it has not reached `count`."""
    connections: int = 24
    groups: int = 1


def turns(count: int, seconds: float) -> Iterator[int]:
    """Yields numbers from 0 until there are `count`, or until the time is over; at least one."""
    end = time.perf_counter() + seconds
    for number in range(count):
        yield number
        if time.perf_counter() > end:
            return
