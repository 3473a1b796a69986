"""Recent traffic and lag, as charts show them."""

from __future__ import annotations

import pytest

from sprawl.base.reporting.history import SAMPLES, NodeHistory, Series


def test_rates_lie_between_samples() -> None:
    history = NodeHistory()
    for at in range(5):
        history.record_traffic(10.0 * at, {"orders": (100.0 * at, 0.0, at), "mails": (100.0 * at, 0.0, 0.0)})
    assert history.rates(None, [-10, 0, 5, 25]) == [None, (20.0, 0.0, 0.1), (20.0, 0.0, 0.1)]
    assert history.rates("orders", [0, 40, 45]) == [(10.0, 0.0, 0.1), (10.0, 0.0, 0.1)]
    assert history.rates("unknown", [0, 40]) == [None]


def test_a_topic_made_again_begins_anew_and_the_total_goes_on() -> None:
    history = NodeHistory()
    for at, count in enumerate((0, 100, 20, 40)):
        history.record_traffic(at, {"orders": (count, 0, 0)})
    assert history.rates(None, [0, 1, 2, 3]) == [(100, 0, 0), (20, 0, 0), (20, 0, 0)]
    assert history.rates("orders", [1, 2, 3]) == [None, (20, 0, 0)]


def test_series_stay_small_and_reach_back() -> None:
    series = Series(1)
    for at in range(10 * SAMPLES):
        series.add(at, [2 * at])
    assert len(series.times) <= SAMPLES
    assert series.times[0] == 0
    assert series.at(600.5) == pytest.approx((1201.0,))
    series.add(5, [1])
    assert list(series.times) == [5]


def test_lag_of_a_group_is_the_sum_of_records_and_the_oldest_age() -> None:
    history = NodeHistory()
    history.observe_lags(
        1000, [("billing", "a", 0, 3, 1.5), ("billing", "a", 1, 4, 0.5), ("mails", "a", 0, 0, 0.0)], {}
    )
    history.observe_lags(2000, [("billing", "a", 0, 1, 0.2)], {})
    assert history.lag_of("billing") == [(1000, 7, 1.5), (2000, 1, 0.2)]
    assert (list(history.lags), history.lag_of("mails")) == (["billing"], [])
    assert history.lag_seconds == {"billing": {("a", 0): 0.2}}
