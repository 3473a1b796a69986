"""Formats the results as a Markdown table and a summary, and compares them with the targets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import mean
from typing import Final

from tools.bench.bursts.bursts import Burst
from tools.bench.bursts.bystander import BystanderLatencies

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


def summarize(results: Mapping[Burst, tuple[BurstResult, BurstResult]], baseline: str) -> tuple[str, bool]:
    """Returns a sentence, and whether all targets are met. `results` has this checkout's result and the baseline's."""
    parts = []
    is_met = True
    for burst, (new, old) in results.items():
        if burst.max_p99_ratio is None:
            continue
        ratio = new.p99_ms / old.p99_ms
        is_met &= ratio <= burst.max_p99_ratio
        part = f"{burst.title}, {new.p99_ms:.0f} ms ({ratio:.2f}, target {burst.max_p99_ratio})"
        if burst.min_rate_ratio is not None:
            rate_ratio = mean(new.rates) / mean(old.rates)
            is_met &= rate_ratio >= burst.min_rate_ratio
            part += f" at {rate_ratio:.0%} of the throughput (target {burst.min_rate_ratio:.0%})"
        parts.append(part)
    return (
        f"An unrelated client's p99, with its ratio to {baseline}: {'; '.join(parts) or 'no burst has a target'}.",
        is_met,
    )
