"""A topic's rate covers only the broker's current leadership."""

from __future__ import annotations

from sprawl.base.reporting.leader_rates import LeaderCounts, LeaderRates


def test_a_rate_is_unknown_after_a_leader_change_and_then_not_diluted() -> None:
    rates = LeaderRates()
    assert rates.rates(0, "orders", LeaderCounts(1)) is None

    rates.record(0, {"orders": LeaderCounts(1)})
    assert rates.rates(30, "orders", LeaderCounts(1)) == (0, 0)
    assert rates.rates(35, "orders", LeaderCounts(2, 500, 5)) is None

    rates.record(40, {"orders": LeaderCounts(2, 1000, 10)})
    assert rates.rates(45, "orders", LeaderCounts(2, 1500, 15)) == (100, 1)

    rates.record(100, {"orders": LeaderCounts(2, 1500, 15)})
    assert rates.rates(105, "orders", LeaderCounts(2, 1500, 15)) == (0, 0)
