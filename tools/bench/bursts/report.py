"""Formats the results as a Markdown table and a summary."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import mean
from typing import Final

from tools.bench.bursts.bursts import Burst
from tools.bench.bursts.bystander import BystanderLatencies

_MIN_SAMPLES: Final = 3000
"""Leaves 30 records above the p99."""
HEADER: Final = (
    "| burst | broker | records | p50 / p90 / p99, ms | heartbeat p99, ms | the burst's own rate | cores |\n"
    "|---|---|---|---|---|---|---|"
)


@dataclass(slots=True)
class BurstResult:
    """All rounds of one burst on one cluster."""

    latencies: BystanderLatencies = field(default_factory=BystanderLatencies)
    rates: list[float] = field(default_factory=list)
    cores: list[float] = field(default_factory=list)

    @property
    def p99_ms(self) -> float:
        return _percentile_ms(self.latencies.records, 99)


def _percentile_ms(seconds: Sequence[float], percent: int) -> float:
    return 1000 * sorted(seconds)[len(seconds) * percent // 100]


def table_row(burst: Burst, name: str, result: BurstResult) -> str:
    records = result.latencies.records
    cells = [
        burst.title,
        name,
        f"{len(records):,}",
        " / ".join(f"{_percentile_ms(records, percent):.1f}" for percent in (50, 90, 99)),
        f"{_percentile_ms(result.latencies.heartbeats, 99):.1f}",
        f"{mean(result.rates):,.0f} {burst.unit}" if burst.unit else "",
        f"{mean(result.cores):.2f}",
    ]
    return f"| {' | '.join(cells)} |"


def summarize(at_rest: BurstResult, results: Mapping[Burst, BurstResult]) -> tuple[str, bool]:
    """Returns a sentence, and whether each p99 has enough samples."""
    parts = [
        f"{burst.title}, {result.p99_ms:.0f} ms ({result.p99_ms / at_rest.p99_ms:.1f} times)"
        for burst, result in results.items()
    ]
    samples = min(len(result.latencies.records) for result in (at_rest, *results.values()))
    summary = f"An unrelated client's p99 is {at_rest.p99_ms:.1f} ms at rest. During bursts: {'; '.join(parts)}."
    needed = "" if samples >= _MIN_SAMPLES else f", but needs {_MIN_SAMPLES:,}: add rounds"
    return f"{summary} Each figure has at least {samples:,} records{needed}.", not needed
