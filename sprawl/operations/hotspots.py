"""Presents hotspots as text, for commands and screens."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.contract.hotspots import CourseOfPartition, HotspotRecord
from sprawl.operations.events import time_text

HOTSPOTS_ROUTE: Final = "/v1/hotspots"
_BLOCKS: Final = "▁▂▃▄▅▆▇█"


def record_text(record: HotspotRecord) -> str:
    since = time_text(record.since)[:16].replace("T", " ")
    counts = f"{record.foreseen} foreseen, {record.missed} missed, {record.false} false, {record.open} open"
    return f"{counts} since {since} UTC"


def course_chart(partition: CourseOfPartition) -> list[str]:
    """Returns a title, and up to four lines of blocks on one scale. A block is a step of the past, or a horizon."""
    course = partition.course
    lines = {"actual": course.actual, "was forecast": course.said, "expected": course.median, "at most": course.upper}
    most = max((value for values in lines.values() for value in values if value is not None), default=0.0)
    past = len(course.times) - 3
    title = f"{partition.topic}-{partition.partition}, up to {most:,.0f} {course.measure}/s"
    return [
        f"{title}: the last 3 hours | in 5, 15 and 30 minutes",
        *(
            f"{name:>12} {_blocks(values[:past] if name in ('actual', 'was forecast') else [None] * past, most)}"
            f"|{_blocks(values[past:], most)}".rstrip()
            for name, values in lines.items()
            if any(value is not None for value in values)
        ),
    ]


def _blocks(values: Sequence[float | None], most: float) -> str:
    top = len(_BLOCKS) - 1
    return "".join(" " if value is None else _BLOCKS[round(value / most * top) if most else 0] for value in values)
