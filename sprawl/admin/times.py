"""Formats and parses times and offset changes. Tables use UTC, while the TUI and options use local time."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final

from sprawl.base.contract.deliveries import DeliveryCount
from sprawl.base.contract.groups import Rebalance, RebalanceMember, RebalanceOutcome
from sprawl.base.contract.units import moment, timestamp_text
from sprawl.base.runtime.durations import duration_text

_MINUTE: Final = 60
_HOUR: Final = 3600
_DAY: Final = 86_400


def typed_ms(text: str) -> int:
    """Parses a time in ISO 8601. It is local unless it names a zone.

    Times before 1970 count as 1970, because negative numbers have other meanings in Kafka's protocol. Raises
    `ValueError`.
    """
    return max(0, round(datetime.fromisoformat(text).timestamp() * 1000))


def typed_seconds(text: str) -> int:
    """Parses a duration such as `90s`, `30m`, `1h30m` or `2d`. Raises `ValueError`."""
    parts = re.fullmatch(r"(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m(?:in)?)?(?:(\d+)s)?", text.replace(" ", "").lower())
    if parts is None or not any(map(int, parts.groups("0"))):
        raise ValueError(f"{text!r} is not a positive duration, such as 90s, 30m, 1h30m or 2d")
    return sum(int(number) * unit for number, unit in zip(parts.groups("0"), (_DAY, _HOUR, _MINUTE, 1), strict=True))


def utc(ms: int | None) -> str:
    return "-" if ms is None or ms < 0 else timestamp_text(ms)


def local(ms: int) -> str:
    return moment(ms).astimezone().strftime("%m-%d %H:%M:%S")


MINUTES: Final = 60
"""Length of the history."""
_SLOTS: Final = 30


def change(rebalance: Rebalance) -> str:
    """Formats a membership change, such as `+orders-1@10.0.0.7 -orders-2@10.0.0.8 and 3 more`, or `as before`."""
    names = [f"+{_name(who)}" for who in rebalance.who_joined] + [f"-{_name(who)}" for who in rebalance.who_left]
    unnamed = rebalance.joined + rebalance.left - len(names)
    return " ".join(names) + (f" and {unnamed} more" if unnamed else "") or "as before"


def stood_still(rebalances: Sequence[Rebalance], now_ms: int) -> list[float]:
    """Returns the milliseconds without consumption in each part of the last hour, the latest last."""
    slot = MINUTES * 60_000 / _SLOTS
    first = now_ms - MINUTES * 60_000
    pauses = [0.0] * _SLOTS
    for rebalance in rebalances:
        began = rebalance.began_ms
        ended = now_ms if rebalance.outcome is RebalanceOutcome.UNDER_WAY else began + (rebalance.took_ms or 0)
        for at in range(_SLOTS):
            begins = first + at * slot
            pauses[at] += max(0.0, min(ended, begins + slot) - max(began, begins))
    return pauses


def summary(rebalances: Sequence[Rebalance], now_ms: int) -> str:
    """Summarizes the number of rebalances, their total time, and the last one."""
    if not rebalances:
        return "none recorded"
    last = rebalances[-1]
    recent = sum(rebalance.began_ms >= now_ms - MINUTES * 60_000 for rebalance in rebalances)
    took = "" if last.took_ms is None else f", {duration_text(last.took_ms / 1000)}"
    what = "in progress since" if last.outcome is RebalanceOutcome.UNDER_WAY else "last"
    return f"{recent} in the last hour; {what} {local(last.began_ms)}{took}: {change(last)}"


def _name(member: RebalanceMember) -> str:
    return f"{member.client_id}@{member.host.lstrip('/')}"


def counts_text(deliveries: Iterable[DeliveryCount]) -> str:
    """Returns `10 x 1, 2 x 3`: ten records were delivered once, two of them three times."""
    return ", ".join(f"{delivery.records} x {delivery.count}" for delivery in deliveries)


def age_text(lock_seconds: float | None) -> str | None:
    """Returns the age of a lock, or None if no record is locked."""
    return None if lock_seconds is None else duration_text(lock_seconds)
