"""Formats the rounds of the production benchmark as the rows of a Markdown table."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import Final

from tools.bench.jvm import FINISHED_PART
from tools.bench.production.fleet import FleetLoad, FleetRound
from tools.bench.production.load import BenchmarkUsage, ProductionLoad, ProductionRound

HEADER: Final = (
    "| load | broker | p50, ms | p99, ms | CPU µs per record | cores | MB per broker | note |\n" + "|---" * 8 + "|"
)
FLEET_HEADER: Final = (
    "| scenario | broker | operations/s | p99, ms | probe p99, ms | cores | MB per broker | note |\n" + "|---" * 8 + "|"
)
_SATURATED: Final = 0.85
"""The machine utilization above which latency mostly shows the wait for a core."""


def table_row(load: ProductionLoad, broker: str, rounds: Sequence[ProductionRound]) -> str:
    """Returns the medians of the rounds, with the range of p99 and the highest memory use."""
    usages = [result.usage for result in rounds]
    cells = (
        str(load),
        broker,
        _figure(median(result.p50_ms for result in rounds)),
        _median_with_range([result.p99_ms for result in rounds]),
        _figure(median(result.usage.cpu_seconds / result.records * 1e6 for result in rounds)),
        *_usage_cells(usages),
        ", ".join(_notes(usages)),
    )
    return f"| {' | '.join(cells)} |"


def fleet_row(load: FleetLoad, broker: str, rounds: Sequence[FleetRound]) -> str:
    usages = [result.usage for result in rounds]
    notes = _notes(usages)
    if errors := sum(result.clients.errors + result.clients.expelled_consumers for result in rounds):
        notes.append(f"{errors} client errors")

    cells = (
        str(load),
        broker,
        _figure(median(result.clients.operations / result.usage.seconds for result in rounds)),
        _median_with_range([result.clients.p99_ms for result in rounds]) if load.rate else "",
        _median_with_range([result.clients.probe_p99_ms for result in rounds]),
        *_usage_cells(usages),
        ", ".join(notes),
    )
    return f"| {' | '.join(cells)} |"


def _median_with_range(latencies: Sequence[float | None]) -> str:
    known = [latency for latency in latencies if latency is not None]
    if len(known) < len(latencies):
        return "no progress"
    if len(known) == 1:
        return _figure(known[0])
    return f"{_figure(median(known))} ({_figure(min(known))} to {_figure(max(known))})"


def _usage_cells(rounds: Sequence[BenchmarkUsage]) -> tuple[str, str]:
    cores = median(usage.cores for usage in rounds)
    return f"{cores:.2f}", _figure(max(usage.broker_bytes for usage in rounds) / 1e6)


def _notes(rounds: Sequence[BenchmarkUsage]) -> list[str]:
    notes = []
    if any(result.machine_utilization >= _SATURATED for result in rounds):
        notes.append("saturated")

    jit_share = median(result.jit_share for result in rounds)
    if jit_share >= FINISHED_PART:
        notes.append(f"JIT {jit_share:.0%}")
    return notes


def _figure(value: float) -> str:
    return f"{value:.1f}" if value < 10 else f"{value:,.0f}"
