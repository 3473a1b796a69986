"""Formats sizes and times for people. The console uses the same units."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

_LAST_MS: Final = 253_402_128_000_000
"""30 December 9999, the last day that `datetime` supports in all time zones. Records exceed it if their producer counts
microseconds."""


def scaled(value: float, units: Sequence[str]) -> tuple[str, str]:
    """Returns at most three significant digits, and their unit. Each unit is 1,000 of the previous one."""
    step = 0
    while value >= 999.5 and step < len(units) - 1:
        value, step = value / 1000, step + 1
    return f"{value:.{1 if value < 99.95 else 0}f}".removesuffix(".0"), units[step]


def size_text(size: float) -> str:
    """Formats bytes in decimal units, such as `512 B` or `1.2 GB`."""
    return " ".join(scaled(size, ("B", "KB", "MB", "GB", "TB", "PB")))


def byte_rate_text(per_second: float) -> str:
    return f"{size_text(per_second)}/s"


def moment(ms: int) -> datetime:
    """Returns a time in UTC, capped at the latest that `datetime` supports."""
    return datetime.fromtimestamp(min(ms, _LAST_MS) / 1000, UTC)


def timestamp_text(time_ms: int) -> str:
    """Returns a time such as `2026-01-31T08:00:00+00:00`."""
    return moment(time_ms).isoformat(timespec="seconds")


def time_text(time_ms: int) -> str:
    """Returns a time such as `2026-01-31T08:00:00.000Z`."""
    return moment(time_ms).isoformat(timespec="milliseconds").replace("+00:00", "Z")
