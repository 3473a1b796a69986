"""The sentences about hotspots, which the command, the screens and the console share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.contract.balancer import BalancerState, MoveRow
from sprawl.contract.hotspots import HotspotReason, HotspotSource, LoadCourse, LoadMeasure, LoadRise, NodePeak
from sprawl.intelligence.lasting_traffic import BUSY_MINUTES

DISABLED: Final = "no forecast: sprawl.forecast.enable is false"
FIRST_MINUTES: Final = 12
"""Longest time from the first traffic to the first forecast: two steps, and the delays of reports."""
SOURCES: Final = {
    HotspotSource.SHIPPED: "LightGBM (shipped model)",
    HotspotSource.TRAINED: "LightGBM (trained on this cluster)",
    HotspotSource.BLEND: "LightGBM with a regression (trained on this cluster)",
    HotspotSource.REGRESSION: "a regression (trained on this cluster)",
    HotspotSource.BASELINE: "a simple baseline",
}
_REASONS: Final = {
    HotspotReason.HOURLY: "as in each of the last three hours",
    HotspotReason.YESTERDAY: "as yesterday at this time",
    HotspotReason.LAST_WEEK: "as a week ago at this time",
    HotspotReason.RISING: "its load is rising",
    HotspotReason.UNSTEADY: "its load varies that much",
}
_ROOMY: Final = 0.85
"""A leader below this fullness needs no move."""
_RECENT_MS: Final = 30 * 60_000


def no_forecast(busy_minutes: int, problem: str) -> str:
    """`problem` is the forecaster's, or empty."""
    if problem:
        return f"no forecast: {problem}"
    if not busy_minutes:
        return f"no forecast yet: no traffic is reported; the first one takes up to {FIRST_MINUTES} minutes of traffic"
    if busy_minutes < BUSY_MINUTES:
        return f"no forecast yet: the first one needs up to {FIRST_MINUTES - busy_minutes} more minutes of traffic"
    left = FIRST_MINUTES - BUSY_MINUTES
    return f"no forecast yet: the forecaster waits for two steps with traffic, for up to {left} minutes"


def calm(source: HotspotSource) -> str:
    return f"no hotspot is expected within 30 minutes, by {SOURCES[source]}"


def hotspot_line(name: str, course: LoadCourse, rise: LoadRise, now_ms: int) -> str:
    change = f"from {_rate(rise.usual, course.measure)} to {_rate(rise.peak, course.measure)}"
    if rise.chance is None or rise.reason is None:
        return f"{name} is hot now: {change}; its forecast is by {SOURCES[course.source]}"
    minutes = round((rise.at - now_ms) / 60_000)
    when = "at any moment" if minutes < 1 else f"in about {minutes} min"
    why = f"{_REASONS[rise.reason]}, by {SOURCES[course.source]}"
    return f"{name} gets hot {when} ({rise.chance:.0%} sure): {change}, {why}"


def proposal(
    name: str, leader: int, peak: NodePeak, balancer: BalancerState | None, made: Sequence[MoveRow], now_ms: int
) -> str:
    """`balancer` is None on a single node. `made` are earlier moves, oldest first."""
    if leader < 0:
        return "it has no leader"
    load = f"node {leader}'s load " + ("is unknown" if peak.full is None else f"will be {peak.full:.0%}")
    if peak.network is not None:
        load += f", its use of the network {peak.network:.0%}"
    planned = [] if balancer is None or balancer.plan is None else balancer.plan.moves
    for move in sorted(planned, key=lambda move: move.place != name):
        if move.place == name or move.source == leader:
            return f"{load}; proposed: move {_move(move)} (`sprawl-admin balancer apply`)"
    for move in reversed(made):
        if now_ms - move.time < _RECENT_MS and (move.place == name or move.source == leader):
            return f"{load}; the balancer has moved {_move(move)}"
    if max(peak.full or 0.0, peak.network or 0.0) < _ROOMY:
        return f"{load}; no move is {'proposed' if peak.full is None else 'needed'}"
    if balancer is None:
        return f"{load}; add a node, because a single node can move nothing"
    if balancer.mode == "off":
        return f"{load}; the balancer is off"
    return f"{load}; no move is proposed: {balancer.held}" if balancer.held else f"{load}; no move is proposed yet"


def _move(move: MoveRow) -> str:
    what = "the leader" if move.what == "leader" else "a replica"
    return f"{what} of {move.place} from node {move.source} to {move.target}"


def _rate(per_second: float, measure: LoadMeasure) -> str:
    if measure is LoadMeasure.BATCHES:
        return f"{per_second:,.0f} batches/s"
    return f"{per_second / 1e6:,.1f} MB/s" if per_second >= 1e6 else f"{per_second / 1e3:.0f} KB/s"
