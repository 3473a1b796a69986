"""Formats hotspots as text, for the commands and the TUI."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.diagnosis import Level, brokers_named
from sprawl.base.contract.hotspot_labels import REASONS, SOURCES, clock_text, has_subsided, is_hot_now, rate_text
from sprawl.base.contract.hotspots import ClusterHotspots, CourseOfPartition, HotClient, HotKey, Hotspot, HotspotRecord
from sprawl.base.contract.units import time_text

HOTSPOTS_ROUTE: Final = "/v1/hotspots"
_BLOCKS: Final = "▁▂▃▄▅▆▇█"
_ENDINGS: Final = {"passed": "the predicted time has passed", "withdrawn": "a newer forecast no longer predicts it"}


def record_text(record: HotspotRecord) -> str:
    since = time_text(record.since)[:16].replace("T", " ")
    counts = f"{record.foreseen} predicted, {record.missed} missed, {record.false} false alarms, {record.open} open"
    return f"{counts} since {since} UTC"


def when_text(hotspot: Hotspot) -> str:
    rise = hotspot.rise
    if has_subsided(hotspot):
        return "recently"
    return "now" if is_hot_now(hotspot) else f"at {clock_text(rise.at)} ({rise.chance:.0%})"


def level_of(hotspot: Hotspot) -> Level:
    return Level.WARNING if hotspot.diagnosis is None else hotspot.diagnosis.level


def impact_text(hotspot: Hotspot) -> str | None:
    if hotspot.fills_leader and hotspot.load_share is not None:
        return f"{hotspot.load_share:.{int(hotspot.load_share < 0.01)}%} of broker {hotspot.leader}"
    return "harmless" if level_of(hotspot) is Level.OK else None


def hotspot_cells(hotspot: Hotspot) -> dict[str, str | None]:
    course, cause, step = hotspot.course, hotspot.cause, hotspot.course.peak
    makers = [client for client in cause.clients if client.writes == (cause.made_by == "writes")] if cause else []
    return {
        "partition": hotspot.name,
        "hot": when_text(hotspot),
        "traffic": None if hotspot.traffic is None else rate_text(hotspot.traffic, course.measure),
        "peak": f"{rate_text(step.median, course.measure)} at {clock_text(step.at)}"
        if step and hotspot.peak_at
        else None,
        "key": _key_text(cause.keys[0]) if cause and cause.keys else None,
        "client": f"{makers[0].client_id} {makers[0].share:.0%}" if makers else None,
        "made by": cause.made_by if cause else None,
        "impact": impact_text(hotspot),
    }


def cause_notes(hotspot: Hotspot) -> list[tuple[str, str]]:
    """Returns titles and texts for all that is not in `hotspot_cells`."""
    cause, reason = hotspot.cause, hotspot.rise.reason
    clients = cause.clients if cause else []
    source = f"according to {SOURCES[hotspot.course.source]}" if any(hotspot.course.median) else "none yet"
    notes = {
        "share": ""
        if hotspot.topic_share is None
        else f"{hotspot.topic_share:.0%} of its topic's {hotspot.course.measure}",
        "forecast": source if reason is None else f"{REASONS[reason]}, {source}",
        "keys": ", ".join(map(_key_text, cause.keys))
        if cause
        else hotspot.no_cause and f"not sampled: {hotspot.no_cause}",
        "producers": ", ".join(_client_text(client) for client in clients if client.writes),
        "consumers": ", ".join(_client_text(client) for client in clients if not client.writes),
        "fix": cause.advice if cause else "",
        "leader": hotspot.proposal,
    }
    return [(title, text) for title, text in notes.items() if text]


def closing_notes(answer: ClusterHotspots) -> list[tuple[str, str]]:
    ended = (f"{row.topic}-{row.partition} at {clock_text(row.due)}: {_ENDINGS[row.why]}" for row in answer.ended)
    notes = {
        "incomplete": f"no response from {brokers_named(answer.silent_brokers)}" if answer.silent_brokers else "",
        "not listed": f"at least {answer.unlisted} less severe hotspots" if answer.unlisted else "",
        "ended warnings": "; ".join(ended),
        "record": "" if answer.record is None else record_text(answer.record),
        "note": answer.note,
    }
    return [(title, text) for title, text in notes.items() if text]


def _key_text(key: HotKey) -> str:
    return f"{'(hidden)' if key.key is None else key.key or '(empty)'} {key.share:.0%}"


def _client_text(client: HotClient) -> str:
    return f"{client.client_id} ({client.principal} at {client.host}) {client.share:.0%}"


def course_chart(partition: CourseOfPartition) -> list[str]:
    """Returns a title, and up to four lines of blocks on one scale; nothing without a forecast. A block is a step."""
    course = partition.course
    past = len(course.times) - 3
    if past < 1:
        return []
    lines = {
        "actual": course.actual[:past],
        "was forecast": course.said[:past],
        "predicted": [*[None] * past, *([step.median for step in course.ahead] or course.median[past:])],
        "p90": [*[None] * past, *([step.upper for step in course.ahead] or course.upper[past:])],
    }
    maximum = max((value for values in lines.values() for value in values if value is not None), default=0.0)
    return [
        f"{partition.name}, up to {maximum:,.0f} {course.measure}/s: the last 3 hours | the next 30 minutes",
        *(
            f"{name:>12} {_blocks(values[:past], maximum)}|{_blocks(values[past:], maximum)}"
            for name, values in lines.items()
            if any(value is not None for value in values)
        ),
    ]


def _blocks(values: Sequence[float | None], maximum: float) -> str:
    top = len(_BLOCKS) - 1
    return "".join(
        " " if value is None else _BLOCKS[round(value / maximum * top) if maximum else 0] for value in values
    )
