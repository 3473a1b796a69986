"""Measures how well the countdown of `retention.bytes` foresees arrivals, against a straight line.

    python -m tools.forecast.countdown DIRECTORY

At each hour of each series, both tell when the records of the next 3 or 12 hours will have arrived.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from pathlib import Path

import numpy as np

from sprawl.broker.groups.health.arrivals import HOUR, ExpectedArrivals, HourlyEnds
from tools.forecast.traces import TraceFamily, read

HORIZONS = (3, 12)


def errors_of(family: TraceFamily) -> dict[tuple[int, str], list[float]]:
    """Returns relative errors by hours and method."""
    errors: defaultdict[tuple[int, str], list[float]] = defaultdict(list)
    steps = round(HOUR / family.grid.step_seconds)
    for series in family.values:
        counts = np.nan_to_num(series[: len(series) // steps * steps]).reshape(-1, steps).sum(axis=1)
        ends, history = np.cumsum(counts).astype(int).tolist(), HourlyEnds()
        for hour, end in enumerate(ends[: -max(HORIZONS)]):
            history.observe(hour * HOUR, end)
            rate = float(counts[hour]) / HOUR
            methods = {"straight line": ExpectedArrivals((rate,)), "countdown": history.arrivals(hour * HOUR, rate)}
            for hours in HORIZONS if hour > 24 else ():
                for name, arrivals in methods.items() if ends[hour + hours] > end else ():
                    foreseen = min(arrivals.seconds_for(ends[hour + hours] - end) / HOUR, 96)
                    errors[hours, name].append(abs(foreseen - hours) / hours)
    return errors


def main() -> None:
    for family in read(Path(sys.argv[1])).families:
        for (hours, name), errors in errors_of(family).items():
            median, high = np.percentile(errors, [50, 90])
            print(f"{family.name}, {hours} hours, {name}: median error {median:.0%}, one in ten above {high:.0%}")


if __name__ == "__main__":
    main()
