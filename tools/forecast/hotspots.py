"""Evaluates the node's warnings of hotspots (`sprawl.intelligence.forecast.hotspots`) on a trace.

Recall counts the hotspots that matter most: new and lasting ones. A hotspot is new if the partition was not among the
busiest in the hour before, and lasts if it stays there for a quarter of an hour. It is recalled if there was a warning
between 30 and 5 minutes before it. A warning, the first of an hour, is precise if the partition becomes a hotspot
within 45 minutes. The first third of the trace is left out, as in the replay. The node's own record is stricter,
because it counts each short hotspot.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from sprawl.base.contract.hotspots import HotspotRecord
from sprawl.intelligence.forecast.grid import Array, Grid, Mask
from sprawl.intelligence.forecast.hotspots import (
    WARNING_CHANCE,
    WarningLedger,
    chance_soon,
    chances,
    hot_now,
    top_count,
)


@dataclass(frozen=True, slots=True)
class Hotspots:
    top: int
    events: int
    alarms: int
    recall: float
    precision: float
    record: HotspotRecord
    """The counts that a node would show."""


def judge(load: Array, median: Array, upper: Array, grid: Grid) -> Hotspots | None:
    """`load` is `[partition, step]`. The forecasts are `[horizon, partition, step]`, made at the step."""
    partitions, steps = load.shape
    if partitions < 10 or steps < 2 * grid.day:
        return None
    first, hour, step_ms = steps // 3, grid.hour, grid.step_seconds * 1000
    hot = np.zeros(load.shape, dtype=np.bool_)
    warned = hot.copy()
    ledger = WarningLedger(first * step_ms)
    for step in range(first - hour, steps):
        past = load[:, step - hour : step + 1]
        hot[:, step] = hot_now(past, grid)
        chance = chance_soon(chances(past, median[..., step], upper[..., step], grid))
        warned[:, step] = ~hot[:, step] & (chance >= WARNING_CHANCE)
        if step >= first:
            ledger.step(step * step_ms, set(np.flatnonzero(hot[:, step])), set(np.flatnonzero(warned[:, step])))
    top = top_count(partitions)
    events = (hot & _new_and_lasting(load >= np.sort(load, axis=0)[-top], grid))[:, first:]
    recalled = events & _within_past(warned, max(1, hour // 2))[:, first:]
    alarms = (warned & ~_within_past(warned, hour))[:, first:]
    precise = alarms & _within_future(hot, max(1, 3 * hour // 4))[:, first:]
    return Hotspots(
        top,
        int(events.sum()),
        int(alarms.sum()),
        float(recalled.sum() / max(events.sum(), 1)),
        float(precise.sum() / max(alarms.sum(), 1)),
        ledger.record,
    )


def _new_and_lasting(is_busiest: Mask, grid: Grid) -> Mask:
    events = is_busiest & ~_within_past(is_busiest, grid.hour)
    for later in range(1, max(1, grid.hour // 4)):
        events[:, :-later] &= is_busiest[:, later:]
        events[:, -later:] = False
    return events


def _within_past(what: Mask, steps: int) -> Mask:
    """Returns True where any of the preceding steps was True."""
    sums = np.cumsum(np.pad(what, ((0, 0), (steps + 1, 0))), axis=1)
    return np.asarray(sums[:, steps:-1] - sums[:, : -steps - 1] > 0)


def _within_future(what: Mask, steps: int) -> Mask:
    return _within_past(what[:, ::-1], steps)[:, ::-1]
