"""Formats durations and timestamps for alerts and errors. The console's `duration` uses the same units."""

from __future__ import annotations

from datetime import UTC, datetime


def duration_text(seconds: float) -> str:
    """Formats a duration, such as `45 s` or `9 days`, in the largest unit that gives a value of at least 2."""
    for unit, name in ((86_400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:,.0f} {name}"
    return f"{seconds:.0f} s"


def timestamp_text(time_ms: int) -> str:
    """Returns a time such as `2026-01-31T08:00:00+00:00`."""
    return datetime.fromtimestamp(time_ms // 1000, UTC).isoformat()


def exact_duration_text(ms: int) -> str:
    """Formats a configured duration without rounding, such as `2.5 days` or `3 ms`."""
    for unit, name in ((86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")):
        if ms >= unit and ms * 10 % unit == 0:
            return f"{ms / unit:,.15g} {name}{'' if ms == unit else 's'}"
    return f"{ms:,} ms"
