"""Writes durations for the sentences of alerts, findings and errors. The console's `duration` has the same steps."""

from __future__ import annotations


def duration_text(seconds: float) -> str:
    """Returns `45 s`, `12 minutes`, `5 hours` or `9 days`: the largest unit that fits twice."""
    for unit, name in ((86_400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:,.0f} {name}"
    return f"{seconds:.0f} s"
