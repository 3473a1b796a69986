"""The hotspot descriptions that the CLI, the TUI and the console share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.balancer import BalancerState, MoveRow
from sprawl.base.contract.diagnosis import Diagnosis, Level, Subject
from sprawl.base.contract.hotspot_labels import REASONS, SOURCES, clock_text, has_subsided, is_hot_now, rate_text
from sprawl.base.contract.hotspots import Hotspot, HotspotSource
from sprawl.base.reporting.load_causes import evidence_of
from sprawl.base.reporting.node_load import RELIEVED
from sprawl.intelligence.hotspots.hotspot_loads import harm, has_spare_capacity

DISABLED: Final = "no forecast: sprawl.forecast.enable is false"
BUSY_MINUTES: Final = 5
"""Minutes with traffic after which the forecaster starts."""
FIRST_FORECAST_MINUTES: Final = 12
"""Longest time from the first traffic to the first forecast: two steps, and the delays of reports."""
_RECENT_MS: Final = 30 * 60_000


def no_forecast(busy_minutes: int, problem: str | None) -> str:
    """Explains why there is no forecast. `problem` is the forecaster's error, if any."""
    if problem:
        return f"no forecast: {problem}"
    if not busy_minutes:
        return f"no forecast yet: the first one takes up to {FIRST_FORECAST_MINUTES} minutes of traffic"
    minutes = FIRST_FORECAST_MINUTES - min(busy_minutes, BUSY_MINUTES)
    return f"first forecast within {minutes} minutes, if traffic continues"


def none_predicted(source: HotspotSource) -> str:
    return f"no hotspot predicted within 30 minutes, according to {SOURCES[source]}"


def hotspot_line(hotspot: Hotspot, now_ms: int) -> str:
    course, rise, step = hotspot.course, hotspot.rise, hotspot.course.peak
    change = f"from {rate_text(rise.usual, course.measure)} to {rate_text(rise.peak, course.measure)}"
    if rise.chance is not None and rise.reason is not None:
        minutes = round((rise.at - now_ms) / 60_000)
        when = "at any moment" if minutes < 1 else f"in about {minutes} min"
        peak = "" if hotspot.peak_at is None else f" at {clock_text(hotspot.peak_at)}"
        reason = f"{REASONS[rise.reason]}, according to {SOURCES[course.source]}"
        state = "is hot now, and predicted to rise" if is_hot_now(hotspot) else "is predicted to be hot"
        return f"{hotspot.name} {state} {when} ({rise.chance:.0%} probability): {change}{peak}, {reason}"
    rate = change if rise.peak > 1.1 * rise.usual else rate_text(rise.peak, course.measure)
    line = f"{hotspot.name} {'was hot' if has_subsided(hotspot) else 'is hot now'}: {rate} in+out"
    if hotspot.traffic != rise.peak:
        line += f" in the five minutes from {clock_text(rise.at)}"
        if hotspot.traffic is not None:
            line += f", and {rate_text(hotspot.traffic, course.measure)} in the last reported minute"
    if hotspot.topic_share is not None:
        line += f", {hotspot.topic_share:.0%} of its topic's traffic"
    if hotspot.fills_leader and hotspot.load_share is not None:
        line += f", {hotspot.load_share:.0%} of its leader's load"
    if step is None or hotspot.fills_leader:
        return line
    if hotspot.peak_at is None:
        return f"{line}; no further rise predicted by {SOURCES[course.source]}"
    peak = f"{rate_text(step.median, course.measure)} predicted at {clock_text(step.at)}"
    return f"{line}; {peak} by {SOURCES[step.source]}"


def diagnosis_of(hotspot: Hotspot, now_ms: int) -> Diagnosis:
    """Returns a hotspot's diagnosis, without keys, which are user data. A harmless hotspot has no fix."""
    level, causes = harm(hotspot), [] if hotspot.cause is None else hotspot.cause.causes
    advice = None if hotspot.cause is None else hotspot.cause.advice
    state = "is hot" if is_hot_now(hotspot) else f"is predicted to be hot at {clock_text(hotspot.rise.at)}"
    if has_subsided(hotspot):
        state = "was hot recently"
    return Diagnosis(
        kind="hotspot" if is_hot_now(hotspot) else "predicted-hotspot",
        level=level,
        subjects=(Subject.partition(hotspot.topic, hotspot.partition),),
        headline=f"Partition {hotspot.name} {state}{', but harmless' if level is Level.OK else ''}",
        cause=". ".join([f"{hotspot_line(hotspot, now_ms)}; {hotspot.proposal}", *evidence_of(causes)]),
        step=None if level is Level.OK else causes[0].step if causes else advice,
        command=causes[0].command if causes else None,
    )


def proposal(hotspot: Hotspot, balancer: BalancerState | None, past_moves: Sequence[MoveRow], now_ms: int) -> str:
    """Describes the leader's load and the balancer's response.

    `balancer` is None on a single broker. `past_moves` are ordered oldest first.
    """
    name, leader, peak = hotspot.name, hotspot.leader, hotspot.leader_peak
    if leader < 0:
        return "the partition is offline"
    load = _leader_load(hotspot)
    planned = [] if balancer is None or balancer.plan is None else balancer.plan.moves
    for move in sorted(planned, key=lambda move: move.place != name):
        if move.place == name or move.source == leader:
            return f"{load}; proposed: move {_describe_move(move)} (`sprawl-admin balancer apply`)"
    for move in reversed(past_moves):
        if now_ms - move.time < _RECENT_MS and (move.place == name or move.source == leader):
            return f"{load}; the balancer has moved {_describe_move(move)}"
    if harm(hotspot) is Level.OK:
        return f"{load}{', because of other traffic' if (hotspot.leader_load or 0.0) >= RELIEVED else ''}"
    if balancer is None:
        return f"{load}; there is no other broker to move partitions to"
    if balancer.mode == "off":
        return f"{load}; the balancer is off"
    if balancer.held and not has_spare_capacity(peak):
        return f"{load}; no move is proposed: {balancer.held}"
    return f"{load}; no move is proposed yet"


def _leader_load(hotspot: Hotspot) -> str:
    broker, peak, now = f"broker {hotspot.leader}", hotspot.leader_peak, hotspot.leader_load
    if now is None:
        text = f"the peak load of {broker} is " + ("unknown" if peak.full is None else f"predicted at {peak.full:.0%}")
    else:
        text = f"{broker} is at {now:.0%} load"
        if peak.full is not None and peak.full >= now + 0.05:
            text += f", with a predicted peak of {peak.full:.0%}"
    if peak.network is not None:
        text += f", and its network peaks at {peak.network:.0%}"
    if peak.full_at is not None:
        text += f"; at this growth rate, it reaches capacity at about {clock_text(peak.full_at)}"
    return text


def _describe_move(move: MoveRow) -> str:
    what = "the leader" if move.what == "leader" else "a replica"
    return f"{what} of {move.place} from broker {move.source} to {move.target}"
