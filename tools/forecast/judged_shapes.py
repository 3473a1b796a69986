"""Judges a young cluster's forecasts and warnings, by shape of traffic: `python -m tools.forecast.judged_shapes [DIR]`.

The shapes share no code with `taught_shapes`: they are functions of minutes, with other curves, and with noise that
drifts and has outliers. The model has never seen a sawtooth or stairs. In each cluster, two of ten partitions have the
shape. For real traces, a cluster is a day of a family's series, from the last days that the model has not learned from.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np

from sprawl.base.contract.hotspots import HotspotRecord
from sprawl.intelligence.forecast import hotspots, shipped
from sprawl.intelligence.forecast.grid import Array, forward_filled
from sprawl.intelligence.forecast.online import OnlineForecaster
from sprawl.intelligence.forecast.shipped import GRID
from tools.arguments import existing_directory, program_parser, run_program
from tools.forecast import traces

_PARTITIONS: Final = 10
_SHAPED: Final = 2
_JUDGED_STEPS: Final = 2 * GRID.hour
_AHEAD: Final = GRID.horizons[-1]
_REAL_DAYS: Final = 5
Draw = Callable[[float, float], float]

SHAPES: Final[dict[str, Callable[[Array, Draw], Array]]] = {
    "even traffic": lambda minute, draw: 0 * minute,
    "steady growth": lambda minute, draw: (minute.clip(0, draw(60, 240)) / draw(10, 60)) ** draw(0.9, 1.2),
    "doubling": lambda minute, draw: 2 ** (minute.clip(0, draw(40, 120)) / draw(8, 30)) - 1,
    "launch": lambda minute, draw: draw(3, 20) / (1 + np.exp((60 - minute).clip(max=600) / draw(6, 15))),
    "step": lambda minute, draw: draw(1, 8) * (minute > 0),
    "burst": lambda minute, draw: draw(3, 20) * np.exp(-(((minute - 20) / draw(2, 8)) ** 2)),
    "backfill": lambda minute, draw: draw(5, 40) * ((minute > 0) & (minute < draw(20, 90))),
    "job, each 25 to 110 minutes": lambda minute, draw: draw(3, 20) * (minute % round(draw(25, 110)) < draw(3, 10)),
    "daily job": lambda minute, draw: draw(3, 20) * ((minute - 30) % 1440 < draw(3, 30)),
    "sawtooth": lambda minute, draw: draw(2, 6) * (minute / draw(45, 120) % 1),
    "stairs": lambda minute, draw: draw(0.5, 2) * (minute.clip(0) // draw(10, 25)),
}
"""Traffic above the usual, as a multiple of it. Events begin at minute 0."""


@dataclass(frozen=True, slots=True)
class ShapeScore:
    record: HotspotRecord
    held: float
    """Part of the values that were not above their upper quantile."""
    error: float
    """As a part of the error of "stays as it is": the mean of the partitions."""


def of_shape(name: str, clusters: int, seed: int) -> ShapeScore:
    rng = np.random.default_rng(seed)
    past = shipped.WINDOW if name == "daily job" else 6 * GRID.hour
    minutes = np.arange(-5.0 * past, 5 * (_JUDGED_STEPS + _AHEAD))
    traffic = np.ones((clusters, _PARTITIONS, len(minutes)))
    for cluster, partition in np.ndindex(clusters, _SHAPED):
        traffic[cluster, partition] += SHAPES[name](minutes - rng.uniform(5, 25), rng.uniform)
    noise = rng.standard_t(5, traffic.shape) * rng.uniform(0.01, 0.06, (clusters, 1, 1))
    for minute in range(1, len(minutes)):
        noise[..., minute] += 0.6 * noise[..., minute - 1]
    traffic *= np.exp(noise) * rng.lognormal(10, 0.3, (clusters, _PARTITIONS, 1))
    return score(traffic.reshape(clusters, _PARTITIONS, -1, 5).mean(axis=3), past, _SHAPED)


def of_family(family: traces.TraceFamily) -> ShapeScore:
    steps = shipped.WINDOW + GRID.day + _AHEAD
    series = [
        row[: np.flatnonzero(~np.isnan(raw))[-1]]
        for row, raw in zip(forward_filled(family.values), family.values, strict=True)
    ]
    days = [
        [row[: len(row) - day * GRID.day][-steps:] / np.nanmean(row) for row in series] for day in range(_REAL_DAYS)
    ]
    return score(np.array(days), shipped.WINDOW, len(series))


def score(traffic: Array, past: int, scored: int) -> ShapeScore:
    """`traffic` is `[cluster, partition, step]`. Errors and bounds count for the first `scored` partitions."""
    clusters, partitions, steps = traffic.shape
    rows = traffic.reshape(-1, steps)
    online, ledger = OnlineForecaster(len(rows), GRID, shipped.load()), hotspots.WarningLedger(0)
    online.warm(rows[:, :past], range(past))
    held, errors, naive = [], [], []
    for step in range(past, steps - _AHEAD):
        forecast = online.step(rows[:, step], 0.0, None)
        median = forecast.median.reshape(-1, clusters, partitions)
        upper = np.maximum(forecast.upper.reshape(median.shape), median)
        came = np.moveaxis(traffic[..., step + np.array(GRID.horizons)], 2, 0)
        held.append(came <= upper)
        errors.append(np.abs(came - median))
        naive.append(np.abs(came - traffic[..., step]))
        hot, warned = [], []
        for cluster, known in enumerate(traffic[..., : step + 1]):
            chances = hotspots.chances(known, median[:, cluster], upper[:, cluster], GRID)
            hot.append(hotspots.hot_now(known, GRID))
            warned.append(hotspots.chance_soon(chances) >= hotspots.WARNING_CHANCE)
        ledger.step((step - past) * GRID.step_seconds * 1000, set(np.flatnonzero(hot)), set(np.flatnonzero(warned)))
    ratios = np.sum(errors, axis=(0, 1)) / np.maximum(np.sum(naive, axis=(0, 1)), 1e-9)
    return ShapeScore(ledger.record, float(np.array(held)[..., :scored].mean()), float(ratios[:, :scored].mean()))


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.forecast.judged_shapes", __doc__)
    parser.add_argument("directory", nargs="?", type=existing_directory, help="Traces of nine days or more.")
    parser.add_argument("--clusters", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    return parser


def main(*, directory: Path | None, clusters: int, seed: int) -> None:
    """Print the table of the manual."""
    scores = {name: of_shape(name, clusters, seed) for name in SHAPES}
    for family in () if directory is None else traces.read(directory).families:
        if family.grid == GRID:
            scores[f"real: `{family.name}`"] = of_family(family)
    print("| traffic | foreseen | missed | false | bound held | error |\n|---|---|---|---|---|---|")
    for name, row in scores.items():
        counts = f"{row.record.foreseen} | {row.record.missed} | {row.record.false}"
        print(f"| {name} | {counts} | {row.held:.0%} | {row.error:.2f} |")


if __name__ == "__main__":
    run_program(main, command_line())
