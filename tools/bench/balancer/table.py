"""Formats the results as one Markdown table, with one value per round in each cell."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final

from tools.bench.balancer.cluster import BROKERS
from tools.bench.balancer.scenarios import BalancerVariant
from tools.bench.balancer.trial import BalancerRunResult

_MAX_STALL_MS: Final = 100.0


def markdown(results: Mapping[tuple[str, BalancerVariant], Sequence[BalancerRunResult]]) -> str:
    """Returns the table. `results` has the rounds of each scenario title and variant."""
    lines = [
        (
            "| scenario | balancer | p50, ms | p99, ms | p99 vs. off | moves | predicted load, % | measured load, % "
            "| quiet topic's p99, ms |"
        ),
        "|---|---|---|---|---|---|---|---|---|",
    ]
    for (title, variant), rounds in results.items():
        is_off = variant is BalancerVariant.OFF
        pairs = zip(rounds, results[title, BalancerVariant.OFF], strict=True)
        cells = [
            [title] if is_off else [],
            [variant.value],
            [_milliseconds(result.p50_ms) for result in rounds],
            [_milliseconds(result.p99_ms) for result in rounds],
            [] if is_off else [_ratio(result.p99_ms, off.p99_ms) for result, off in pairs],
            [] if is_off else [_moves(result.move_seconds) for result in rounds],
            [] if is_off else [_loads(result.predicted) for result in rounds],
            [_loads(result.loads) for result in rounds],
            [_milliseconds(result.quiet_p99_ms) for result in rounds],
        ]
        lines.append(f"| {' | '.join('; '.join(cell) for cell in cells)} |")
    stall_ms = max(result.client_stall_ms for rounds in results.values() for result in rounds)
    if stall_ms > _MAX_STALL_MS:
        lines += ["", f"Warning: the host stalled the clients for up to {stall_ms:,.0f} ms, which distorts latencies."]
    return "\n".join(lines)


def _milliseconds(value: float) -> str:
    return "undelivered" if math.isinf(value) else f"{value:,.0f}"


def _ratio(value: float, baseline: float) -> str:
    return "-" if math.isinf(value) or math.isinf(baseline) else f"{value / baseline:.2f}"


def _moves(seconds: Sequence[float]) -> str:
    return f"{len(seconds)}, first at {min(seconds):+.0f} s" if seconds else "none"


def _loads(loads: Mapping[int, float]) -> str:
    return "/".join(f"{100 * loads[broker]:.0f}" if broker in loads else "-" for broker in BROKERS) if loads else "-"
