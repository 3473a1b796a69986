"""Measures how well "traffic has dropped" works on real traces.

    python -m tools.forecast.drops DIRECTORY

After a week of each series, counts the reports on the unchanged trace. About every seven hours, a copy loses half or
all of its traffic for 15 minutes.
"""

from __future__ import annotations

import sys
from collections import Counter
from copy import deepcopy
from math import isnan
from pathlib import Path

import numpy as np

from sprawl.intelligence.usual_traffic import TrafficPast, UsualTraffic
from tools.forecast.traces import read

WEEK = 7 * 1440
DROP_MINUTES = 15
TRIAL_MINUTES = 421


def notices(traffic: UsualTraffic, first_minute: int, counts: list[float]) -> bool:
    end = float(traffic.end)
    for minute, count in enumerate(counts, first_minute):
        end += count
        traffic.observe(minute, int(end))
        if traffic.shortfall():
            return True
    return False


def score(counts: list[float]) -> Counter[str]:
    """Takes the records of each minute."""
    totals: Counter[str] = Counter()
    traffic = UsualTraffic(TrafficPast())
    end = 0.0
    for minute, count in enumerate(counts):
        if isnan(count):
            traffic = UsualTraffic(traffic.past())  # a gap in the trace counts as a restart
            continue
        was_reported = traffic.shortfall() is not None
        if minute >= WEEK and minute % TRIAL_MINUTES == 0 and not was_reported:
            coming = counts[minute : minute + DROP_MINUTES]
            if len(coming) == DROP_MINUTES and sum(coming) > 0:
                totals["trials"] += 1
                totals["half"] += notices(deepcopy(traffic), minute, [records / 2 for records in coming])
                totals["stop"] += notices(deepcopy(traffic), minute, [0.0] * DROP_MINUTES)
        end += count
        traffic.observe(minute, int(end))
        if minute >= WEEK:
            totals["minutes"] += 1
            totals["reports"] += traffic.shortfall() is not None and not was_reported
    return totals


def main() -> None:
    for family in read(Path(sys.argv[1])).families:
        minutes = max(round(family.grid.step_seconds / 60), 1)
        totals = sum((score(np.repeat(series / minutes, minutes).tolist()) for series in family.values), Counter[str]())
        if trials := totals["trials"]:
            print(
                f"{family.name}, {len(family.series)} series, {trials} trials: {totals['half'] / trials:.0%} of drops "
                f"by half, {totals['stop'] / trials:.0%} of stops, "
                f"{totals['reports'] / totals['minutes'] * WEEK:.2f} other reports a week"
            )


if __name__ == "__main__":
    main()
