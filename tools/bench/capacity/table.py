"""Collects the rounds of all layouts and rates, and prints their medians."""

from __future__ import annotations

import json
import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise
from statistics import median
from typing import Final

from tools.bench.capacity.layouts import ClusterLayout, NodesEstimate
from tools.bench.versus_kafka.jvm import FINISHED_PART

_FULL_MACHINE: Final = 0.9
"""On a busier machine, clients and brokers wait for real cores, and the latency is not that of the layout."""


@dataclass(frozen=True, slots=True)
class CapacityRound:
    """Rates and times are converted to full speed. A time is infinite if the records did not arrive."""

    layout: ClusterLayout
    rate: int
    consumed_p50: float
    consumed_p99: float
    used: float
    """CPU utilization of the brokers, from 0 to 1."""
    compiling: float = 0.0
    """Fraction of a JVM's CPU time spent on JIT compilation."""
    estimate: NodesEstimate | None = None
    machine_busy: float = 0.0
    """CPU utilization of the benchmark host, from 0 to 1."""

    def __str__(self) -> str:
        times = f"end-to-end latency p50 {self.consumed_p50:.1f} ms, p99 {self.consumed_p99:.1f} ms"
        estimate = "" if self.estimate is None else f"; {_estimate_cell([self])}"
        return f"{self.layout}: {self.rate:,} records/s, {times}; CPU utilization {self.used:.0%}{estimate}"


class CapacityTable:
    def __init__(self, within_ms: float) -> None:
        self._within_ms = within_ms
        self._rounds: defaultdict[ClusterLayout, dict[int, list[CapacityRound]]] = defaultdict(dict)

    def add(self, result: CapacityRound) -> None:
        self._rounds[result.layout].setdefault(result.rate, []).append(result)

    def latency(self, layout: ClusterLayout, rate: int) -> float:
        return median(result.consumed_p50 for result in self._rounds[layout][rate])

    def highest_rate(self, layout: ClusterLayout) -> float | None:
        """Returns the rate at which the median passes the stated latency; None unless rates on both sides have run."""
        for low, high in pairwise(sorted(self._rounds[layout])):
            quick = self.latency(layout, low)
            slow = self.latency(layout, high)
            if quick <= self._within_ms < slow:
                return low * math.pow(high / low, math.log(self._within_ms / quick) / math.log(slow / quick))
        return None

    def markdown(self) -> str:
        highest = [self.highest_rate(layout) for layout in self._rounds]
        cells = ["not reached" if rate is None else f"{round(rate, -2):,.0f}" for rate in highest]
        estimates = []
        if any(result.estimate for result in self._all_rounds()):
            estimates = [
                "\nMedian load that the brokers report, and the capacity that it implies:\n",
                *self._lines(_estimate_cell),
            ]
        return "\n".join(
            [
                "End-to-end latency, p50 in ms (median and range of the rounds):\n",
                *self._lines(_latency_cell),
                _row(f"max records/s with p50 within {self._within_ms:g} ms", cells),
                "\nBroker CPU utilization:\n",
                *self._lines(lambda rounds: f"{median(result.used for result in rounds):.0%}"),
                *estimates,
            ]
        )

    def json(self) -> str:
        return json.dumps([asdict(result) for result in self._all_rounds()])

    def _all_rounds(self) -> list[CapacityRound]:
        return [result for by_rate in self._rounds.values() for results in by_rate.values() for result in results]

    def _lines(self, cell: Callable[[Sequence[CapacityRound]], str]) -> list[str]:
        lines = [_row("records/s", [str(layout) for layout in self._rounds])]
        lines.append("|---" * (1 + len(self._rounds)) + "|")
        for rate in sorted({rate for by_rate in self._rounds.values() for rate in by_rate}):
            cells = [cell(by_rate[rate]) if rate in by_rate else "" for by_rate in self._rounds.values()]
            lines.append(_row(f"{rate:,}", cells))
        return lines


def _latency_cell(rounds: Sequence[CapacityRound]) -> str:
    times = [result.consumed_p50 for result in rounds]
    caveat = ", benchmark host saturated" if median(result.machine_busy for result in rounds) > _FULL_MACHINE else ""
    if math.isinf(median(times)):
        return f"not sustained{caveat}"
    compiling = median(result.compiling for result in rounds)
    caveat += f", JIT still active ({compiling:.0%} of CPU)" if compiling > FINISHED_PART else ""
    return f"{_number(median(times))} ({_number(min(times))} to {_number(max(times))}){caveat}"


def _estimate_cell(rounds: Sequence[CapacityRound]) -> str:
    estimates = [result.estimate for result in rounds if result.estimate is not None]
    known = [full for estimate in estimates for full in estimate.full if full]
    if not known:
        return "unknown"
    full = median(known)
    capacity = round(rounds[0].rate / full, -2)
    alerts = sum(estimate.has_alert for estimate in estimates)
    return f"load {full:.0%}, {capacity:,.0f} records/s; alert in {alerts} of {len(estimates)} rounds"


def _number(milliseconds: float) -> str:
    return f"{milliseconds:.1f}" if milliseconds < 10 else f"{milliseconds:.0f}"


def _row(title: str, cells: Sequence[str]) -> str:
    return f"| {' | '.join([title, *cells])} |"
