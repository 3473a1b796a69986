"""The hotspot descriptions that the CLI, the TUI and the console share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.balancer import BalancerState, MoveRow
from sprawl.base.contract.diagnosis import Diagnosis, Level, Subject
from sprawl.base.contract.hotspot_labels import REASONS, SOURCES, clock_text, has_subsided, rate_text
from sprawl.base.contract.hotspots import Hotspot, HotspotCause, HotspotSource, LoadMeasure, NodePeak

DISABLED: Final = "no forecast: sprawl.forecast.enable is false"
BUSY_MINUTES: Final = 5
"""Minutes with traffic after which the forecaster starts."""
FIRST_MINUTES: Final = 12
"""Longest time from the first traffic to the first forecast: two steps, and the delays of reports."""
_ROOMY: Final = 0.85
"""A leader below this load needs no move."""
_HOT_KEY_SHARE: Final = 0.5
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


def hotspot_line(hotspot: Hotspot, now_ms: int) -> str:
    course, rise, step = hotspot.course, hotspot.rise, hotspot.course.peak
    change = f"from {rate_text(rise.usual, course.measure)} to {rate_text(rise.peak, course.measure)}"
    if rise.chance is not None and rise.reason is not None:
        minutes = round((rise.at - now_ms) / 60_000)
        when = "at any moment" if minutes < 1 else f"in about {minutes} min"
        peak = "" if hotspot.peak_at is None else f" at {clock_text(hotspot.peak_at)}"
        why = f"{REASONS[rise.reason]}, by {SOURCES[course.source]}"
        return f"{hotspot.name} gets hot {when} ({rise.chance:.0%} sure): {change}{peak}, {why}"
    rate = change if rise.peak > 1.1 * rise.usual else rate_text(rise.peak, course.measure)
    line = f"{hotspot.name} {'was hot' if has_subsided(hotspot) else 'is hot now'}: {rate} in+out"
    if hotspot.traffic == rise.peak:
        line += " in the last reported minute"
    else:
        line += f" in the five minutes from {clock_text(rise.at)}"
        if hotspot.traffic is not None:
            line += f", and {rate_text(hotspot.traffic, course.measure)} in the last reported minute"
    if hotspot.topic_share is not None:
        line += f", {hotspot.topic_share:.0%} of its topic"
    if step is None:
        return line
    if hotspot.peak_at is None:
        return f"{line}; no further rise is expected, by {SOURCES[course.source]}"
    peak = f"{rate_text(step.median, course.measure)} are expected at {clock_text(step.at)}"
    return f"{line}; {peak}, by {SOURCES[step.source]}"


def diagnosis_of(hotspot: Hotspot, now_ms: int) -> Diagnosis:
    """Leaves out keys, which are users' data. A hotspot is only a warning if its leader is short of capacity."""
    is_hot_now = hotspot.rise.chance is None or hotspot.topic_share is not None
    state = "is hot" if is_hot_now else f"is predicted to be hot at {clock_text(hotspot.rise.at)}"
    if has_subsided(hotspot):
        state = "was hot recently"
    return Diagnosis(
        kind="hotspot" if is_hot_now else "predicted-hotspot",
        level=Level.ADVICE if has_room(hotspot.leader_peak) else Level.WARNING,
        subjects=(Subject.partition(hotspot.topic, hotspot.partition),),
        headline=f"Partition {hotspot.name} {state}",
        cause=f"{hotspot_line(hotspot, now_ms)}; {hotspot.proposal}",
        step=None if hotspot.cause is None else hotspot.cause.advice,
    )


def advice(hotspot: Hotspot, cause: HotspotCause) -> str:
    has_hot_key = bool(cause.keys) and cause.keys[0].share >= _HOT_KEY_SHARE
    if cause.made_by is None:
        return f"no client wrote or read in the {cause.seconds:.0f} s of the sample: ask again in half a minute"
    if cause.made_by == "reads":
        reads = "consumers read more than is written: let them catch up, or give the largest a quota"
        return reads + ("; one key has most of the writes: split it" if has_hot_key and cause.written else "")
    if has_hot_key:
        return (
            "split the top key in the producers. Reassigning or adding partitions does not help with a single hot key"
        )
    if hotspot.course.measure is LoadMeasure.BATCHES:
        return "the batches are small: raise linger.ms in the producers"
    if hotspot.topic_share is not None:
        return "no key has half of the writes: check how the producers choose partitions"
    return "no key has half of the writes: more partitions spread them, and a quota limits a producer"


def has_room(peak: NodePeak) -> bool:
    return max(peak.full or 0.0, peak.network or 0.0) < _ROOMY


def proposal(
    name: str, leader: int, peak: NodePeak, balancer: BalancerState | None, made: Sequence[MoveRow], now_ms: int
) -> str:
    """`balancer` is None on a single node. `made` are earlier moves, oldest first."""
    if leader < 0:
        return "it has no leader"
    load = f"node {leader}'s load " + ("is unknown" if peak.full is None else f"will be {peak.full:.0%}")
    if peak.network is not None:
        load += f", its use of the network {peak.network:.0%}"
    if peak.full_at is not None:
        load += f"; if this goes on, node {leader} is full at about {clock_text(peak.full_at)}"
    planned = [] if balancer is None or balancer.plan is None else balancer.plan.moves
    for move in sorted(planned, key=lambda move: move.place != name):
        if move.place == name or move.source == leader:
            return f"{load}; proposed: move {_move(move)} (`sprawl-admin balancer apply`)"
    for move in reversed(made):
        if now_ms - move.time < _RECENT_MS and (move.place == name or move.source == leader):
            return f"{load}; the balancer has moved {_move(move)}"
    if has_room(peak):
        return f"{load}; no move is {'proposed' if peak.full is None or peak.full_at else 'needed'}"
    if balancer is None:
        return f"{load}; add a node, because a single node can move nothing"
    if balancer.mode == "off":
        return f"{load}; the balancer is off"
    return f"{load}; no move is proposed: {balancer.held}" if balancer.held else f"{load}; no move is proposed yet"


def _move(move: MoveRow) -> str:
    what = "the leader" if move.what == "leader" else "a replica"
    return f"{what} of {move.place} from node {move.source} to {move.target}"
