"""Estimates the time since an offset was the newest one."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.node.collectors.groups import NOTES, Timeline


def timeline(*notes: tuple[float, int]) -> Timeline:
    made = Timeline()
    for now, end in notes:
        made.observe(now, end)
    return made


def test_lag_timeline_interpolates_between_samples() -> None:
    seen = timeline((100, 0), (110, 10), (120, 110))
    assert seen.passed(5) == pytest.approx(105)
    assert seen.passed(60) == pytest.approx(115)


def test_lag_timeline_has_no_time_for_future_offsets() -> None:
    assert Timeline().passed(0) is None
    assert timeline((100, 10)).passed(10) is None


def test_lag_timeline_returns_oldest_time_for_older_offsets() -> None:
    assert timeline((100, 50), (110, 60)).passed(3) == 100


def test_lag_timeline_does_not_interpolate_over_idle_time() -> None:
    seen = timeline((100, 10), (110, 10), (120, 10), (130, 10), (131, 20))
    assert seen.passed(10) == pytest.approx(130), "not stretched over the pause"


def test_lag_timeline_restarts_after_truncation() -> None:
    seen = timeline((100, 10), (110, 20), (120, 5), (130, 8))
    assert seen.passed(6) == pytest.approx(120 + 10 / 3)
    assert seen.passed(15) is None


@pytest.mark.long
@given(st.lists(st.integers(0, 20), min_size=1, max_size=600))
def test_lag_timeline_is_bounded_and_monotonic(steps: list[int]) -> None:
    seen, end = Timeline(), 0
    for now, step in enumerate(steps):
        end += step
        seen.observe(now, end)
    assert len(seen._times) <= NOTES
    times = [seen.passed(offset) for offset in range(end)]
    known = [time for time in times if time is not None]
    assert len(known) == end
    assert known == sorted(known)
