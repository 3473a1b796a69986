"""Computes medians, ranges and ratios from samples: Sprawl beside Kafka, and beside the bare sink."""

from __future__ import annotations

import json
import os
import statistics
from collections import defaultdict
from dataclasses import dataclass

from rich.console import Console
from rich.table import Table

FLOOR = "floor"


@dataclass(frozen=True, slots=True)
class ReportLine:
    measure: str
    figures: dict[str, float]
    ratio: float | None
    to_floor: float | None
    ranges: dict[str, tuple[float, float]]


class Figures:
    """Collects figures by measure and broker."""

    def __init__(self) -> None:
        self._figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    def add(self, measure: str, broker: str, figure: float) -> None:
        self._figures[measure][broker].append(figure)

    def lines(self) -> list[ReportLine]:
        return [self._line(measure, found) for measure, found in self._figures.items()]

    def _line(self, measure: str, found: dict[str, list[float]]) -> ReportLine:
        medians = {broker: statistics.median(figures) for broker, figures in found.items()}
        own = medians.get("Sprawl")
        kafka = next((median for broker, median in medians.items() if broker not in ("Sprawl", FLOOR)), None)
        ratio, to_floor = _ratio(own, kafka), _ratio(own, medians.get(FLOOR))
        ranges = {broker: (min(figures), max(figures)) for broker, figures in found.items()}
        return ReportLine(measure, medians, ratio, to_floor, ranges)

    def table(self, rounds: int) -> Table:
        lines = self.lines()
        brokers = sorted({broker for line in lines for broker in line.figures})
        table = Table(title=f"Medians of {rounds} rounds on {os.cpu_count()} cores", title_justify="left")
        table.add_column("measure")
        for broker in brokers:
            table.add_column(broker, justify="right")
        other = next((broker for broker in brokers if broker not in ("Sprawl", FLOOR)), "Kafka")
        table.add_column(f"Sprawl / {other}", justify="right")
        table.add_column("Sprawl / floor", justify="right")
        for line in lines:
            ratio = "" if line.ratio is None else f"{line.ratio:.2f}"
            figures = (_with_range(line, broker) for broker in brokers)
            to_floor = "" if line.to_floor is None else f"{line.to_floor:.2f}"
            table.add_row(line.measure, *figures, ratio, to_floor)
        return table

    def show(self, rounds: int) -> None:
        Console(width=180).print(self.table(rounds))

    def json(self) -> str:
        measures = {
            line.measure: {
                "medians": line.figures,
                "ratio": line.ratio,
                "to_floor": line.to_floor,
                "ranges": line.ranges,
            }
            for line in self.lines()
        }
        return json.dumps(measures, indent=2)


def _with_range(line: ReportLine, broker: str) -> str:
    if broker not in line.figures:
        return ""
    minimum, maximum = line.ranges[broker]
    return f"{short(line.figures[broker])} ({short(minimum)} to {short(maximum)})"


def _ratio(own: float | None, other: float | None) -> float | None:
    return own / other if own is not None and other else None


def short(figure: float) -> str:
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"
