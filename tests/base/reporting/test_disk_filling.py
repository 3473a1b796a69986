"""The forecast of a disk follows the recent rate and retention."""

from __future__ import annotations

import math
from collections.abc import Callable

import pytest

from sprawl.base.reporting.disk_filling import DAY, HOUR, DiskFilling, LimitedLog

GB = 10**9


def after(minutes: int, free: Callable[[int], float]) -> DiskFilling:
    filling = DiskFilling()
    for minute in range(minutes + 1):
        filling.observe(minute * 60.0, int(free(minute)))
    return filling


def with_log(retention_seconds: float = math.inf, retention_bytes: float = math.inf, other: int = 0) -> DiskFilling:
    """A new log grows by 1 GB a minute, and other files by `other` bytes. 100 GB are free after ten minutes."""
    filling = DiskFilling()
    for minute in range(11):
        log = LimitedLog(minute * GB, retention_seconds, retention_bytes, DAY, GB, minute * 60.0)
        filling.observe(minute * 60.0, 100 * GB + (10 - minute) * (GB + other), {"orders-0": log})
    return filling


def test_forecast_begins_after_ten_minutes() -> None:
    assert after(9, lambda minute: (70 - minute) * GB).days_left() is None
    assert after(10, lambda minute: (70 - minute) * GB).seconds_left() == pytest.approx(HOUR)


def test_hours_of_calm_do_not_hide_the_recent_rate() -> None:
    assert after(310, lambda minute: (70 - max(0, minute - 300)) * GB).seconds_left() == pytest.approx(HOUR)


@pytest.mark.parametrize(
    "free",
    [
        lambda minute: (100 + minute % 2) * GB,
        lambda minute: (1 + minute) * GB,
        lambda minute: (100 - min(minute, 50)) * GB,
        lambda minute: (100 - max(0, minute - 56)) * GB,
    ],
    ids=["steady", "emptying", "burst is over", "burst has just begun"],
)
def test_disk_without_lasting_growth_does_not_fill(free: Callable[[int], float]) -> None:
    filling = after(60, free)
    assert filling.days_left() == math.inf
    assert filling.seconds_left() is None


def test_space_that_another_node_frees_regularly_counts() -> None:
    assert after(200, lambda minute: (100 - minute % 30) * GB).seconds_left() > 10 * HOUR


def test_log_that_retention_stops_in_time_does_not_fill_the_disk() -> None:
    assert with_log(retention_seconds=HOUR).days_left() == math.inf
    assert with_log(retention_bytes=50 * GB).days_left() == math.inf


def test_log_whose_retention_is_too_long_fills_the_disk() -> None:
    assert with_log(retention_seconds=7 * DAY).seconds_left() == pytest.approx(100 * 60)


def test_other_files_fill_the_space_that_a_limited_log_leaves() -> None:
    assert with_log(retention_bytes=49 * GB, other=GB // 10).seconds_left() == pytest.approx(600 * 60)


def test_log_grows_until_its_oldest_segment_expires() -> None:
    imported = LimitedLog(500 * GB, DAY, math.inf, DAY, GB, oldest_seconds=HOUR)
    assert imported.room(1000.0) == 23 * HOUR * 1000


def test_rate_has_lasted_once_both_halves_of_an_hour_show_it() -> None:
    assert not after(59, lambda minute: (1000 - minute) * GB).has_shrunk_for_an_hour(3)
    assert after(60, lambda minute: (1000 - minute) * GB).has_shrunk_for_an_hour(3)
    assert not after(90, lambda minute: (1000 - max(0, minute - 70)) * GB).has_shrunk_for_an_hour(3)
