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
    """Part of the brokers' cores."""
    compiling: float = 0.0
    """Part of a JVM's CPU time."""
    estimate: NodesEstimate | None = None
    machine_busy: float = 0.0
    """Part of this machine's real cores that all processes have used."""

    def __str__(self) -> str:
        times = f"consumed after {self.consumed_p50:.1f} ms, 99% after {self.consumed_p99:.1f}"
        estimate = "" if self.estimate is None else f"; {_estimate_cell([self])}"
        return f"{self.layout}: {self.rate:,} a second, {times}; {self.used:.0%} of the cores{estimate}"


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
                "\nThe median node's own estimate, and the highest rate by it:\n",
                *self._lines(_estimate_cell),
            ]
        return "\n".join(
            [
                "Milliseconds until consumed, as the median of the rounds with their range:\n",
                *self._lines(_latency_cell),
                _row(f"highest rate within {self._within_ms:g} ms", cells),
                "\nUsed part of the brokers' cores:\n",
                *self._lines(lambda rounds: f"{median(result.used for result in rounds):.2f}"),
                *estimates,
            ]
        )

    def json(self) -> str:
        return json.dumps([asdict(result) for result in self._all_rounds()])

    def _all_rounds(self) -> list[CapacityRound]:
        return [result for by_rate in self._rounds.values() for results in by_rate.values() for result in results]

    def _lines(self, cell: Callable[[Sequence[CapacityRound]], str]) -> list[str]:
        lines = [_row("records a second", [str(layout) for layout in self._rounds])]
        lines.append("|---" * (1 + len(self._rounds)) + "|")
        for rate in sorted({rate for by_rate in self._rounds.values() for rate in by_rate}):
            cells = [cell(by_rate[rate]) if rate in by_rate else "" for by_rate in self._rounds.values()]
            lines.append(_row(f"{rate:,}", cells))
        return lines


def _latency_cell(rounds: Sequence[CapacityRound]) -> str:
    times = [result.consumed_p50 for result in rounds]
    caveat = ", machine was full" if median(result.machine_busy for result in rounds) > _FULL_MACHINE else ""
    if math.isinf(median(times)):
        return f"falls behind{caveat}"
    compiling = median(result.compiling for result in rounds)
    caveat += f", JVM still compiles ({compiling:.0%})" if compiling > FINISHED_PART else ""
    return f"{_number(median(times))} ({_number(min(times))} to {_number(max(times))}){caveat}"


def _estimate_cell(rounds: Sequence[CapacityRound]) -> str:
    estimates = [result.estimate for result in rounds if result.estimate is not None]
    known = [full for estimate in estimates for full in estimate.full if full]
    if not known:
        return "unknown"
    full = median(known)
    alerts = sum(estimate.has_alert for estimate in estimates)
    return f"{full:.0%} full, {round(rounds[0].rate / full, -2):,.0f}; alert in {alerts} of {len(estimates)} rounds"


def _number(milliseconds: float) -> str:
    return f"{milliseconds:.1f}" if milliseconds < 10 else f"{milliseconds:.0f}"


def _row(title: str, cells: Sequence[str]) -> str:
    return f"| {' | '.join([title, *cells])} |"
