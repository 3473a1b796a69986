"""Traces as the evaluation wants them: families of series on one grid of equal steps, NaN where nothing was counted.

In: a directory with *.csv or *.csv.gz of `series,timestamp,count`, of whatever resolution, in whatever order, with gaps
and with lines that are no such thing. Times are seconds since 1970 or thousandths, millionths, billionths of them, a
spreadsheet's days, or dates (`trace_form`); without a zone they are UTC. Out: a `Family` a file (one for each length of
step, if a file has several), and notes on what had to be left out, and why.
"""

from __future__ import annotations

import csv
import gzip
import io
import json
import math
import zlib
from array import array
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, cast

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Grid, Integers
from tools.forecast.trace_form import FormError, TraceForm, form_of

FINEST: Final = 300
"""Seconds a step: what is finer is averaged."""
COARSEST: Final = 3600
MOST_STEPS: Final = 12_500
"""Limit of steps per series: six weeks at five minutes. Earlier steps are dropped."""
MIN_STEPS: Final = 200
_DAY: Final = 86_400
_ENDINGS: Final = (".csv", ".csv.gz")
_BROKEN: Final = (csv.Error, EOFError, OSError, UnicodeError, zlib.error)
"""A file that was cut off or is damaged."""
_LATEST: Final = 1e11
"""A timestamp beyond is in thousandths of a second, or in thousandths of these."""


@dataclass(frozen=True, slots=True)
class TraceFamily:
    name: str
    grid: Grid
    starts: Integers
    """[series]: UTC seconds of the first step."""
    series: tuple[str, ...]
    values: Array
    """[series, step]: the mean of what was counted within each step."""
    bad_lines: int = 0
    real: bool = True


@dataclass(frozen=True, slots=True)
class Traces:
    families: tuple[TraceFamily, ...]
    notes: tuple[str, ...]


def read(directory: Path) -> Traces:
    files = sorted(each for each in directory.rglob("*") if each.name.lower().endswith(_ENDINGS) and each.is_file())
    families: list[TraceFamily] = []
    notes: list[str] = [] if files else [f"no *.csv or *.csv.gz in {directory}"]
    for file in files:
        name = file.relative_to(directory).as_posix()
        try:
            with closing(_lines(file)) as lines:
                form = form_of(_until_broken(lines))
        except (csv.Error, FormError) as problem:
            notes.append(f"{name}: left out: {problem}")
            continue
        rows, bad, why = _rows(file, form)
        if bad:
            notes.append(f"{name}: {bad} lines are no series,timestamp,count and were left out")
        if any("\\x" in series for series in rows):
            notes.append(f"{name}: is not UTF-8: letters that cannot be told are written as \\x..")
        if why:
            notes.append(f"{name}: breaks off ({why}); what came before it counts")
        families += _families(name.rpartition(".csv")[0] or name, rows, bad, notes)
    return Traces(tuple(families), tuple(notes))


def _rows(file: Path, form: TraceForm) -> tuple[dict[str, Array], int, str]:
    """Per series its (timestamp, count) rows, in order of time; how many lines were no such thing; why it broke off."""
    points: dict[str, array[float]] = defaultdict(lambda: array("d"))
    bad, why = 0, ""
    with closing(_lines(file)) as lines:
        try:
            for number, row in enumerate(csv.reader(lines, delimiter=form.separator)):
                if number < form.header or not any(row):
                    continue
                try:
                    series, at, counted = form.point(row)
                except ValueError, IndexError:
                    bad += 1
                    continue
                if not (0 <= at < math.inf and 0 <= counted < math.inf):
                    bad += 1
                    continue
                while at > _LATEST:
                    at /= 1000
                points[series].extend((at, counted))
        except _BROKEN as error:
            why = str(error) or type(error).__name__
    return _in_order(points), bad, why


def _in_order(points: dict[str, array[float]]) -> dict[str, Array]:
    pairs = {_printable(name): np.array(each).reshape(-1, 2) for name, each in sorted(points.items())}
    return {name: each[np.argsort(each[:, 0], kind="stable")] for name, each in pairs.items()}


def _printable(name: str) -> str:
    """Shows bytes that are not UTF-8 in hexadecimal, so that different names stay different."""
    return name.encode(errors="surrogateescape").decode(errors="backslashreplace")


def _until_broken(lines: Iterator[str]) -> Iterator[str]:
    with suppress(*_BROKEN):
        yield from lines


def _lines(file: Path) -> Iterator[str]:
    with file.open("rb") as raw, _unpacked(raw, file) as plain:
        encoding = json.detect_encoding(plain.peek(4))
        with io.TextIOWrapper(plain, encoding, errors="surrogateescape") as text:
            yield from (line.replace("\0", "") for line in text)


def _unpacked(raw: io.BufferedReader, file: Path) -> io.BufferedReader:
    return cast("io.BufferedReader", gzip.GzipFile(fileobj=raw)) if file.suffix.lower() == ".gz" else raw


def _families(name: str, rows: dict[str, Array], bad: int, notes: list[str]) -> list[TraceFamily]:
    by_step: dict[int, dict[str, Array]] = defaultdict(dict)
    left_out: dict[str, list[str]] = defaultdict(list)
    for series, points in rows.items():
        steps = np.diff(points[:, 0])
        native = float(np.median(steps[steps > 0])) if (steps > 0).any() else 0.0
        step = FINEST if native <= FINEST * 1.2 else int(-(-native // FINEST) * FINEST)
        if not native or (points[-1, 0] - points[0, 0]) / step < MIN_STEPS:
            left_out[f"shorter than {MIN_STEPS} steps of {max(step, FINEST) // 60} minutes"].append(series)
        elif step > COARSEST:
            left_out[f"one value in {native / 3600:.1f} hours is too few to foresee half an hour"].append(series)
        else:
            by_step[step][series] = points
    families = []
    for step, each in sorted(by_step.items()):
        family = _on_grid(name if len(by_step) == 1 else f"{name}@{step // 60}m", Grid(step), each, bad)
        kept = set(family.series) if family is not None else set()
        left_out[f"fewer than {MIN_STEPS} steps have a value"] += [series for series in each if series not in kept]
        if family is not None:
            families.append(family)
    for why, names in left_out.items():
        if names:
            some = ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
            notes.append(f"{name}: left out {some}: {why}")
    return families


def _on_grid(name: str, grid: Grid, rows: dict[str, Array], bad: int) -> TraceFamily | None:
    step = grid.step_seconds
    first = min(points[0, 0] for points in rows.values())
    last = max(points[-1, 0] for points in rows.values())
    moved = dict.fromkeys(rows, 0)
    if (last - first) // step > MOST_STEPS:
        # Too long, or not of one time: the last weeks of each, moved by whole days so that all end on one day.
        moved = {series: int((last - points[-1, 0]) // _DAY) * _DAY for series, points in rows.items()}
        first = max(last - MOST_STEPS * step, min(rows[series][0, 0] + moved[series] for series in rows))
    start = int(first // step) * step
    values = np.full((len(rows), int((last - start) // step) + 1), np.nan)
    for row, (series, points) in enumerate(rows.items()):
        places = ((points[:, 0] + moved[series] - start) // step).astype(np.int64)
        kept = places >= 0
        counts = np.bincount(places[kept], minlength=values.shape[1])
        sums = np.bincount(places[kept], weights=points[kept, 1], minlength=values.shape[1])
        values[row] = np.where(counts > 0, sums / np.maximum(counts, 1), np.nan)
    enough = (~np.isnan(values)).sum(axis=1) >= MIN_STEPS
    if not enough.any():
        return None
    names = tuple(series for series, kept in zip(rows, enough, strict=True) if kept)
    starts = np.array([start - moved[series] for series in names])
    return TraceFamily(name, grid, starts, names, values[enough], bad)
