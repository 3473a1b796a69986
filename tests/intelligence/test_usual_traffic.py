"""A drop of traffic is noticed, and a topic's own rhythm is not."""

from __future__ import annotations

from math import pi, sin
from random import Random

import pytest

from sprawl.intelligence.usual_traffic import TrafficPast, UsualTraffic

DAY = 1440


def daily(minute):
    return 1000 + 900 * sin(2 * pi * minute / DAY)


def reports(traffic, first, minutes, rate):
    """Returns the minutes with a shortfall, counted from `first`."""
    reported = []
    for minute in range(first, first + minutes):
        traffic.observe(minute, traffic.end + int(rate(minute)))
        if traffic.shortfall():
            reported.append(minute - first)
    return reported


@pytest.fixture
def traffic():
    return UsualTraffic(TrafficPast())


def test_a_drop_by_half_is_reported_while_it_lasts_also_after_an_outage_and_a_restart(traffic):
    assert reports(traffic, 0, 6 * DAY, daily) == []
    assert reports(traffic, 6 * DAY, 300, lambda _: 0)[-1] == 299
    assert reports(traffic, 6 * DAY + 300, DAY - 400, daily)[-1] < 15
    restarted = UsualTraffic(traffic.past())
    assert reports(restarted, 7 * DAY, 62, daily) == []
    assert set(reports(restarted, 7 * DAY + 62, 600, lambda minute: daily(minute) / 2)) >= set(range(15, 600))


@pytest.mark.parametrize(
    "rate",
    [
        pytest.param(lambda minute: daily(minute) / (10 if minute // DAY % 7 > 4 else 1), id="weekends"),
        pytest.param(lambda minute: 900 * ((minute + minute // DAY % 3 * 7) % 60 < 5), id="unpunctual hourly job"),
        pytest.param(lambda minute: 900 * (minute % DAY < 30), id="nightly job"),
        pytest.param(lambda minute: Random(minute // 10).uniform(200, 1000), id="noise"),
        pytest.param(lambda minute: 3 if minute < 9 * DAY else 1, id="a trickle"),
    ],
)
def test_a_known_rhythm_is_no_drop(traffic, rate):
    reports(traffic, 0, 8 * DAY, rate)
    assert reports(traffic, 8 * DAY, 7 * DAY, rate) == []
    assert len(traffic.past().counts) < 8200


def test_a_young_topic_that_stops_is_reported_for_a_while(traffic):
    assert reports(traffic, 1, 5, lambda _: 180) == []
    assert reports(traffic, 6, 100, lambda _: 0) == list(range(2, 40))


@pytest.mark.parametrize("jump", [-2 * DAY, -7, 23, 400 * DAY])
def test_a_gap_or_a_corrected_clock_is_no_drop(traffic, jump):
    reports(traffic, 0, 6 * DAY, daily)
    assert reports(traffic, 6 * DAY + jump, 60, daily) == []
