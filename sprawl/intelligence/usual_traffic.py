"""Learns one topic's normal traffic from its log end offsets, and detects a drop. It has no I/O and no clock.

The last ten minutes are compared with the median of the same time on the last seven days. The threshold is derived from
each day's lowest such ratio, so a noisy topic gets a low one. A topic without a threshold is only checked for a
complete stop. `python -m tools.forecast.drops` evaluates both rules on real traces.
"""

from __future__ import annotations

from array import array
from dataclasses import dataclass
from math import isnan, nan
from statistics import median_low
from typing import Final

from msgspec import Struct, field

_DAY_MINUTES: Final = 1440
_DAYS: Final = 7
_SLOT_MINUTES: Final = 5
_DAY_SLOTS: Final = _DAY_MINUTES // _SLOT_MINUTES
_WINDOW_SLOTS: Final = 2
_WINDOW_MINUTES: Final = _WINDOW_SLOTS * _SLOT_MINUTES
_KEPT_SLOTS: Final = _DAYS * _DAY_SLOTS + _WINDOW_SLOTS
_MIN_DAYS: Final = 2
"""Days of history that the median needs. The threshold needs as many further days."""
_MIN_RECORDS: Final = 50
"""Minimum number of expected records for a drop to be statistically meaningful."""
_MARGIN: Final = 0.75
"""The threshold, as a fraction of a typical day's lowest ratio."""
_RECOVERY: Final = 1.2
"""Multiple of the threshold at which a drop ends."""
_STOP_MINUTES: Final = 3
_STOP_REPORT_FACTOR: Final = 10
"""A complete stop is reported for at most this multiple of the time for which traffic had lasted, because a one-time
import also stops."""


@dataclass(frozen=True, slots=True)
class TrafficShortfall:
    minutes: int
    records: float
    usual: float
    """Records that were expected in these minutes."""
    limit: float | None
    """The threshold as a fraction of the usual records; None for a complete stop of a topic without a threshold."""


class TrafficPast(Struct):
    """The stored part of `UsualTraffic`. Minutes, slots and days count from 1970."""

    slot: int = 0
    """The index of the five-minute slot that follows the last one in `counts`."""
    counts: bytes = b""
    """Records in each slot, as floats of four bytes; NaN: unknown."""
    lowest_ratios: dict[int, float] = field(default_factory=dict)
    longest_pauses: dict[int, int] = field(default_factory=dict)
    """The longest run of minutes without a record, by the day on which it ended."""


class UsualTraffic:
    def __init__(self, past: TrafficPast) -> None:
        """Restores the stored traffic history. Raises `ValueError` for damaged counts."""
        self._slot = past.slot
        self._counts = array("f", past.counts)
        self._lowest_ratios = past.lowest_ratios
        self._longest_pauses = past.longest_pauses
        self.end = 0
        self._minute = -1
        self._end_at_slot: int | None = None
        self._run_minutes = 0
        """Length of the latest run of minutes with records."""
        self._run_records = 0
        self._pause_minutes = 0
        self._threshold = 0.0
        self._shortfall: TrafficShortfall | None = None

    def past(self) -> TrafficPast:
        return TrafficPast(self._slot, self._counts.tobytes(), self._lowest_ratios, self._longest_pauses)

    def observe(self, minute: int, end: int) -> None:
        """Records the sum of the topic's log end offsets at the start of a minute.

        A minute without a call counts as unknown, not as idle.
        """
        if end < self.end or minute < self._minute:  # lost records, or a corrected clock
            self._end_at_slot = None
        elif minute == self._minute + 1:
            self._observe_minute(minute // _DAY_MINUTES, end - self.end)
        self._minute, self.end = minute, end
        if minute % _SLOT_MINUTES == 0:
            self._close_slot(minute // _SLOT_MINUTES)
            self._compare(minute // _DAY_MINUTES)

    def shortfall(self) -> TrafficShortfall | None:
        if self._threshold:
            return self._shortfall
        pause = self._pause_minutes
        max_pause = min(_STOP_REPORT_FACTOR * self._run_minutes, _DAY_MINUTES)
        if min(pause, self._run_minutes) < _STOP_MINUTES or pause > max_pause:
            return None
        usual = pause * self._run_records / self._run_minutes
        is_unusual = usual >= _MIN_RECORDS and pause > 2 * max(self._longest_pauses.values(), default=0)
        return TrafficShortfall(pause, 0, usual, None) if is_unusual else None

    def _observe_minute(self, day: int, records: int) -> None:
        if not records:
            self._pause_minutes += 1
            return
        if self._pause_minutes:
            if self._run_minutes:
                self._longest_pauses[day] = max(self._longest_pauses.get(day, 0), self._pause_minutes)
            self._pause_minutes = self._run_minutes = self._run_records = 0
        self._run_minutes += 1
        self._run_records += records

    def _close_slot(self, slot: int) -> None:
        elapsed_slots = slot - self._slot
        if elapsed_slots == 1 and self._end_at_slot is not None:
            self._counts.append(self.end - self._end_at_slot)
        elif elapsed_slots < 0:
            del self._counts[elapsed_slots:]
        elif self._counts:
            self._counts.extend([nan] * min(elapsed_slots, _KEPT_SLOTS))
        del self._counts[:-_KEPT_SLOTS]
        self._slot, self._end_at_slot = slot, self.end

    def _window(self, days_ago: int) -> float:
        end = len(self._counts) - days_ago * _DAY_SLOTS
        return sum(self._counts[end - _WINDOW_SLOTS : end]) if end >= _WINDOW_SLOTS else nan

    def _expected_records(self) -> float:
        """Returns the usual number of records at this time of day, or 0 if it is unknown.

        That is the median of the last days, or the number one week ago if it is lower, as on a weekend.
        """
        windows = [self._window(days_ago) for days_ago in range(1, _DAYS + 1)]
        known = [records for records in windows if not isnan(records)]
        median = median_low(known) if len(known) >= _MIN_DAYS else 0.0
        return median if isnan(windows[-1]) else min(median, windows[-1])

    def _compare(self, today: int) -> None:
        week = range(today - _DAYS, today + 1)
        self._lowest_ratios = {day: ratio for day, ratio in self._lowest_ratios.items() if day in week}
        self._longest_pauses = {day: pause for day, pause in self._longest_pauses.items() if day in week}
        # The median, because one outage must not hide the next.
        earlier = [ratio for day, ratio in self._lowest_ratios.items() if day < today]
        self._threshold = _MARGIN * median_low(earlier) if len(earlier) >= _MIN_DAYS else 0.0
        records, usual = self._window(0), self._expected_records()
        if isnan(records):
            return
        if usual < _MIN_RECORDS:
            self._shortfall = None
            return
        ratio = records / usual
        self._lowest_ratios[today] = min(self._lowest_ratios.get(today, 1.0), ratio)
        is_low = ratio < (self._threshold if self._shortfall is None else self._threshold * _RECOVERY)
        self._shortfall = TrafficShortfall(_WINDOW_MINUTES, records, usual, self._threshold) if is_low else None
