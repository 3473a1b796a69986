"""Formats durations. The console's `duration` uses the same units."""

from __future__ import annotations


def duration_text(seconds: float) -> str:
    """Formats a duration, such as `350 ms`, `45 s` or `9 days`."""
    for unit, name in ((86_400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:,.0f} {name}"
    return f"{seconds * 1000:.0f} ms" if 0 < seconds < 0.9995 else f"{seconds:.0f} s"


def exact_duration_text(ms: int) -> str:
    """Formats a configured duration without rounding, such as `2.5 days` or `3 ms`."""
    for unit, name in ((86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")):
        if ms >= unit and ms * 10 % unit == 0:
            return f"{ms / unit:,.15g} {name}{'' if ms == unit else 's'}"
    return f"{ms:,} ms"
