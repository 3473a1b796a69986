"""Tunes Python's garbage collector for processes with many long-lived objects: brokers, and the TUI."""

from __future__ import annotations

import gc
from typing import Final

_THRESHOLDS: Final = (50_000, 20, 50)
_WHILE_STARTING: Final = 10_000_000
"""Number of new objects before a starting process collects. The modules of a node have 100,000, and 10,000 partitions a
million, which would take half a second of CPU time."""


def expect_growth() -> None:
    """Collects hardly ever until `calm`, because a starting process keeps nearly all that it creates."""
    gc.set_threshold(_WHILE_STARTING)


def calm() -> None:
    """Excludes all present objects from garbage collection: modules, classes, metadata.

    Requests and responses leave no cycles behind, so collections find almost nothing. With Python's own thresholds
    they took a tenth of the time of a one-record produce request, and stopped the screens of a cluster of 10,000
    partitions for 100 to 300 ms at a time. A last collection would find some hundred objects, and take 50 ms.
    """
    gc.freeze()
    gc.set_threshold(*_THRESHOLDS)
