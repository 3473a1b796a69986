"""Trains the model that ships with Sprawl, or measures it: `python -m tools.forecast.ship --help`.

The same traces and the same version of LightGBM give the same file. Each row is a window of a series whose older part
is hidden, as in a young cluster. Half of the series are sums of two to four others, because a partition carries the
traffic of many sources. Generated shapes add what these traces lack (`taught_shapes`).
"""

from __future__ import annotations

import argparse
import gzip
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from sprawl.intelligence.forecast import shipped, trees
from sprawl.intelligence.forecast.grid import AHEAD_MINUTES, Array, Integers, forward_filled
from sprawl.intelligence.forecast.online import OnlineForecaster
from sprawl.intelligence.forecast.shipped import GRID, WINDOW, ShapeFeatures
from tools.arguments import UsageError, existing_directory, program_parser, run_program
from tools.forecast import traces
from tools.forecast.taught_shapes import TaughtShapes
from tools.forecast.traces import TraceFamily

LICENSED: Final = ("cloud", "tweets")
"""The families under the MIT licence, which `shipped.LICENSE` names. The model learns from no others."""
AGES: Final = (2, 3, 4, 5, 7, 12, 24, 36, 72, 150, 330, 450, WINDOW, WINDOW, WINDOW, WINDOW, WINDOW)
"""Known steps of a row, drawn evenly."""
_SEED: Final = 1
_ROWS_A_SERIES: Final = 3000
_ROUNDS: Final = 160
_LEAVES: Final = 40
_KEPT_LINES: Final = 0.33
"""The six horizons of a window say much the same, so the trees see only some."""
_GENERATED_WEIGHT: Final = 0.6
_HELD_BACK: Final = 6 * GRID.day
"""Steps at the end of each trace that the model does not learn from, so that they can judge it."""
_AHEAD: Final = max(GRID.horizons)
_MEASURED_AGES: Final = (2, GRID.hour, WINDOW)
_MEASURED_ROWS: Final = 200


def learn(families: Sequence[TraceFamily], rows_a_series: int = _ROWS_A_SERIES, rounds: int = _ROUNDS) -> trees.Trees:
    rng = np.random.default_rng(_SEED)
    series = [_from_midnight(family, row) for family in families for row in range(len(family.series))]
    series = [values[: max(len(values) - _HELD_BACK, 3 * GRID.day)] for values in series]
    series += [_sum_of_some(series, rng) for _ in series]
    tables = []
    for values in series:
        real, ages = _windows(values, rows_a_series, rng), rng.choice(AGES, rows_a_series)
        tables.append(_rows(real, ages, rng, is_real=True))
        tables.append(_rows(TaughtShapes(rng, ages).mixed(real), ages, rng, is_real=False))
    rows = trees.TreeRows(
        np.vstack([table.features for table in tables]),
        np.hstack([table.target for table in tables]),
        np.hstack([table.weight for table in tables]),
    )
    return trees.learn([rows], rounds, _LEAVES)


def _from_midnight(family: TraceFamily, row: int) -> Array:
    """Returns the known part of a series from its first midnight on, as multiples of its mean."""
    known = np.flatnonzero(~np.isnan(family.values[row]))
    first = known[0] + -(family.starts[row] // GRID.step_seconds + known[0]) % GRID.day
    values = forward_filled(family.values[row : row + 1])[0, first : known[-1] + 1]
    return np.asarray(values / values.mean())


def _sum_of_some(series: Sequence[Array], rng: np.random.Generator) -> Array:
    parts = [series[number] for number in rng.integers(len(series), size=rng.integers(2, 5))]
    steps = min(map(len, parts))
    return np.asarray(np.sum([rng.lognormal() * part[:steps] for part in parts], axis=0))


def _windows(values: Array, count: int, rng: np.random.Generator) -> Array:
    """Returns `[row, step]`: `WINDOW` steps of the past, and the steps up to the longest horizon."""
    windows = sliding_window_view(values, WINDOW + _AHEAD)
    return np.array(windows[rng.integers(len(windows), size=count)])


def _rows(windows: Array, ages: Integers, rng: np.random.Generator, *, is_real: bool) -> trees.TreeRows:
    """Rows in which much may change weigh more. In a real series, so do rows with much traffic."""
    hidden = np.arange(WINDOW) < WINDOW - ages[:, None]
    features = ShapeFeatures.of(np.where(hidden, np.nan, windows[:, :WINDOW]))
    target = np.clip(features.in_units(windows[:, WINDOW:].T), -20, 20)
    weight = np.sqrt(features.unit.ravel())
    if is_real:
        change = np.ravel(features.unit * (features.now + features.floor))
        weight = np.minimum(change, 10 * change.mean())
    mean_weight = 1.0 if is_real else _GENERATED_WEIGHT
    kept = rng.random(len(target)) < _KEPT_LINES
    return trees.TreeRows(features.table[kept], target[kept], weight[kept] * mean_weight / weight.mean())


def train(directory: Path) -> None:
    """Train the model on cloud.csv.gz and tweets.csv.gz, and write it into the source tree."""
    families = [family for family in traces.read(directory).families if family.name in LICENSED]
    if len(families) != len(LICENSED):
        raise UsageError(f"{directory} needs the traces {' and '.join(LICENSED)}, in steps of five minutes")
    path = Path(shipped.__file__).with_name(shipped.FILE)
    path.write_bytes(gzip.compress(learn(families).to_text().encode(), mtime=0))
    print(f"{path}: {path.stat().st_size} bytes")


def measure(directory: Path) -> None:
    """Compare a young cluster with the model to one without it, on the traces that the model has not learned from."""
    rng = np.random.default_rng(_SEED)
    series = [
        _from_midnight(family, row)
        for family in traces.read(directory).families
        if family.name not in LICENSED and family.grid == GRID
        for row in range(len(family.series))
    ]
    windows = np.vstack([_windows(values, _MEASURED_ROWS, rng) for values in series])
    came = windows[:, WINDOW - 1 + np.array(GRID.horizons)].T
    print(f"{len(series)} series; horizons of {AHEAD_MINUTES} minutes")
    for age in _MEASURED_AGES:
        errors, covered = [], []
        for model in (shipped.load(), None):
            online = OnlineForecaster(len(windows), GRID, model)
            online.warm(windows[:, WINDOW - age : WINDOW - 1], range(age - 1))
            forecast = online.step(windows[:, WINDOW - 1], 0.0, None)
            errors.append(np.abs(forecast.median - came).reshape(len(came), len(series), -1).mean(axis=2))
            covered.append(np.mean(came <= np.maximum(forecast.upper, forecast.median)))
        print(
            f"{age * GRID.step_seconds // 60} minutes of history: {np.mean(errors[0] / errors[1], axis=1).round(2)} "
            f"of the baselines' error; {covered[0]:.0%} below the upper quantile, {covered[1]:.0%} without the model"
        )


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.forecast.ship", __doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    for command in (train, measure):
        options = commands.add_parser(command.__name__, help=command.__doc__)
        options.add_argument("directory", type=existing_directory, help="Traces: series,timestamp,count.")
        options.set_defaults(command=command)
    return parser


if __name__ == "__main__":
    run_program(lambda command, directory: command(directory), command_line())
