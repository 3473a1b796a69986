"""Turns the rounds of keyed loads into tables in Markdown: p50s with ranges, and ratios to Kafka with their aims."""

from __future__ import annotations

import json
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from itertools import product
from statistics import median
from typing import Final

from tools.bench.chart import Point, log_charts
from tools.bench.jvm import FINISHED_PART
from tools.keyed.load import KeyedLoad, KeyedResult

SPRAWL: Final = "Sprawl"
BESIDE: Final = "the other version"
CONSUMED_WITHIN_MS: Final = 50
_COLUMNS: Final = {
    "acknowledged_p50": "produce p50, ms",
    "acknowledged_p99": "p99",
    "consumed_p50": "end-to-end p50, ms",
    "consumed_p99": "p99",
    "cores": "cores",
    "cpu_per_record": "CPU µs per record",
}
_FIGURES: Final = _COLUMNS | {"memory_mb": "MB", "client_cores": "clients' cores", "compiling_percent": "JIT, %"}
_LATENCIES: Final = {"consumed_p50": "p50", "consumed_p99": "p99"}
_SHARED_AIMS: Final = dict.fromkeys(_LATENCIES, 1.0)
_FIRST_CPU_AIM: Final = {"cpu_per_record": 0.6}
_CPU_AIM: Final = {"cpu_per_record": 0.75}
"""Highest ratios to Kafka."""
_TOLERANCE: Final = 1.1
"""Two cores are noisy: a figure within a tenth of its aim meets it."""


class KeyedReport:
    def __init__(self) -> None:
        self.notes: list[str] = []
        self._rounds: dict[KeyedLoad, dict[str, list[KeyedResult]]] = defaultdict(lambda: defaultdict(list))
        self._highest: dict[str, list[float]] = defaultdict(list)

    def add(self, load: KeyedLoad, broker: str, result: KeyedResult) -> None:
        self._rounds[load][broker].append(result)

    def add_highest(self, load: KeyedLoad, broker: str, rate: int) -> None:
        self._highest[f"{broker}: {load_title(replace(load, rate=0))}"].append(rate)

    @staticmethod
    def line(load: KeyedLoad, broker: str, result: KeyedResult) -> str:
        return (
            f"{load_title(load)}, {broker}: "
            f"produce p50/p99 {result.acknowledged_p50:.1f}/{result.acknowledged_p99:.1f} ms, "
            f"end-to-end {result.consumed_p50:.1f}/{result.consumed_p99:.1f} ms, {result.cores:.2f} cores, "
            f"{result.cpu_per_record:.0f} µs per record, clients {result.client_cores:.2f} cores, "
            f"JIT {result.compiling_percent:.0f}%, {result.memory_mb:.1f} MB"
        )

    def markdown(self) -> str:
        tables = (
            _table(["load", "broker", *_FIGURES.values()], self._figure_rows()),
            _table(["ratio of Sprawl to", *_COLUMNS.values()], self._ratio_rows()),
            _table(
                ["broker", f"highest records/s with an end-to-end p99 below {CONSUMED_WITHIN_MS} ms"],
                ([broker, _with_range(rates)] for broker, rates in self._highest.items()),
            ),
        )
        return "\n\n".join(filter(None, (*tables, *self.notes)))

    def json(self) -> str:
        rounds = [
            {"load": asdict(load), "broker": broker, "rounds": [asdict(result) for result in results]}
            for load, brokers in self._rounds.items()
            for broker, results in brokers.items()
        ]
        return json.dumps({"loads": rounds, "highest": self._highest, "notes": self.notes}, indent=2)

    def chart(self) -> str:
        """Draws the end-to-end latency for each load with several rates. A line ends where its broker falls behind."""
        charts: dict[str, dict[str, list[Point]]] = defaultdict(lambda: defaultdict(list))
        for load in sorted(self._rounds, key=lambda load: load.rate):
            title = load_title(replace(load, rate=0))
            for (name, figure), broker in product(_LATENCIES.items(), sorted(self._rounds[load], reverse=True)):
                if broker != BESIDE:
                    line = charts[f"{title}: {figure}"][broker]
                    if (latency := median(_column(self._rounds[load][broker], name))) < math.inf:
                        line.append((load.rate, latency))
        curves = {title: lines for title, lines in charts.items() if any(len(line) > 1 for line in lines.values())}
        return log_charts("End-to-end latency in ms", "records/s", curves)

    def _figure_rows(self) -> Iterator[list[str]]:
        for load, brokers in self._rounds.items():
            for place, (broker, results) in enumerate(brokers.items()):
                cells = [_with_range(_column(results, name)) for name in _FIGURES]
                yield ["" if place else load_title(load), broker, *cells]

    def _ratio_rows(self) -> Iterator[list[str]]:
        for load, brokers in self._rounds.items():
            for broker, results in brokers.items():
                if broker != SPRAWL and SPRAWL in brokers:
                    aims = {} if broker == BESIDE else _aims(load)
                    ratios = (_ratio(brokers[SPRAWL], results, name, aims) for name in _COLUMNS)
                    compiles = median(_column(results, "compiling_percent")) > 100 * FINISHED_PART
                    yield [f"{broker}{' **(JIT active)**' if compiles else ''}: {load_title(load)}", *ratios]


def _aims(load: KeyedLoad) -> Mapping[str, float]:
    if load == KeyedLoad(load.rate, load.client):
        return _SHARED_AIMS | (_FIRST_CPU_AIM if load == KeyedLoad() else _CPU_AIM)
    return _SHARED_AIMS | (_CPU_AIM if load.partitions >= 1000 else {})


def load_title(load: KeyedLoad) -> str:
    usual = KeyedLoad()
    parts = [load.client, f"{load.rate:,} records/s"] if load.rate else [load.client]
    counts = {name: getattr(load, name) for name in ("partitions", "producers")}
    parts += [f"{count:,} {name}" for name, count in counts.items() if count != getattr(usual, name)]
    if load.codec != usual.codec:
        parts.append(load.codec.upper())
    return ", ".join(parts)


def _column(results: Sequence[KeyedResult], name: str) -> list[float]:
    return [getattr(result, name) for result in results]


def _ratio(sprawl: Sequence[KeyedResult], other: Sequence[KeyedResult], name: str, aims: Mapping[str, float]) -> str:
    divisor = median(_column(other, name))
    if not 0 < divisor < math.inf:
        return "unknown"
    ratio = median(_column(sprawl, name)) / divisor
    missed = f" **misses {aims[name]}**" if ratio > aims.get(name, math.inf) * _TOLERANCE else ""
    return f"{ratio:.2f}{missed}"


def _with_range(figures: Sequence[float]) -> str:
    spread = f" ({_figure(min(figures))} to {_figure(max(figures))})" if len(figures) > 1 else ""
    return _figure(median(figures)) + spread


def _figure(figure: float) -> str:
    if math.isinf(figure):
        return "falls behind"
    decimals = 0 if figure >= 20 else 1 if figure >= 3 else 2
    return f"{figure:,.{decimals}f}"


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns an empty text if there are no rows."""
    lines = [f"| {' | '.join(row)} |" for row in rows]
    return "\n".join([f"| {' | '.join(titles)} |", "|---" * len(titles) + "|", *lines]) if lines else ""
