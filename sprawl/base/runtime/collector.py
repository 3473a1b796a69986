"""Tunes Python's garbage collector for brokers, worker processes and commands."""

from __future__ import annotations

import atexit
import gc
from typing import Final

_THRESHOLDS: Final = (50_000, 20, 50)
_STARTUP_THRESHOLD: Final = 10_000_000
"""The number of allocations that triggers a collection during startup.

A broker's modules have 100,000 objects and 10,000 partitions have a million, and collecting them would take half a
second of CPU time.
"""


def defer_collection() -> None:
    """Defers garbage collection until `freeze_and_tune`, because nearly all objects created at startup survive."""
    gc.set_threshold(_STARTUP_THRESHOLD)


def freeze_and_tune() -> None:
    """Excludes all existing objects, such as modules and metadata, from garbage collection, and sets the thresholds.

    Requests and responses create no cycles, so collections find almost nothing. With Python's default thresholds, they
    took a tenth of the time of a one-record Produce request, and froze the TUI for 100 to 300 ms on a cluster with
    10,000 partitions. There is no final collection, because it would take 50 ms to free a few hundred objects.
    """
    gc.freeze()
    gc.set_threshold(*_THRESHOLDS)


def tune_for_command() -> None:
    """Tunes a process that exits after one command, and saves it the search of all modules for cycles at its exit."""
    freeze_and_tune()
    atexit.register(gc.freeze)


def collect_recent() -> None:
    """Frees recent cycles. Call it after work on large buffers, which the thresholds count as one object each."""
    gc.collect(1)
