"""Formats the rounds of the production benchmark as the rows of a Markdown table."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import Final

from tools.bench.production.load import ProductionLoad, ProductionRound
from tools.bench.versus_kafka.jvm import FINISHED_PART

HEADER: Final = (
    "| load | broker | p50, ms | p99, ms | CPU µs per record | cores | MB per broker | note |\n" + "|---" * 8 + "|"
)
_SATURATED: Final = 0.85
"""The machine utilization above which latency mostly shows the wait for a core."""


def table_row(load: ProductionLoad, broker: str, rounds: Sequence[ProductionRound]) -> str:
    """Returns the medians of the rounds, with the range of p99 and the highest memory use."""
    p99s = [result.p99_ms for result in rounds]
    cells = (
        str(load),
        broker,
        _figure(median(result.p50_ms for result in rounds)),
        f"{_figure(median(p99s))} ({_figure(min(p99s))} to {_figure(max(p99s))})",
        _figure(median(result.cpu_seconds / result.records * 1e6 for result in rounds)),
        f"{median(result.cpu_seconds / result.seconds for result in rounds):.2f}",
        _figure(max(result.broker_bytes for result in rounds) / 1e6),
        ", ".join(_notes(rounds)),
    )
    return f"| {' | '.join(cells)} |"


def _notes(rounds: Sequence[ProductionRound]) -> list[str]:
    notes = []
    if any(result.machine_utilization >= _SATURATED for result in rounds):
        notes.append("saturated")

    jit_share = median(result.jit_share for result in rounds)
    if jit_share >= FINISHED_PART:
        notes.append(f"JIT {jit_share:.0%}")
    return notes


def _figure(value: float) -> str:
    return f"{value:.1f}" if value < 10 else f"{value:,.0f}"
