"""Throughput from log ends alone."""

from __future__ import annotations

import pytest

from sprawl.admin.tui.survey import Rates
from sprawl.admin.tui.views.messages import SeekPosition, place_of
from sprawl.operations.offsets import EARLIEST


def test_rates_are_what_logs_grew_by_in_a_second() -> None:
    rates = Rates()
    rates.record(10.0, {("a", 0): 100, ("a", 1): 0})
    assert (rates.total(), rates.latest(("a", 0))) == ((), None)
    rates.record(12.0, {("a", 0): 300, ("a", 1): 10, ("b", 0): 5_000})
    assert rates.busiest() == [(("a", 0), 100.0), (("a", 1), 5.0)], "what is new has not grown yet"
    rates.record(13.0, {("a", 0): 300, ("a", 1): 4, ("b", 0): 5_001})
    assert rates.busiest() == [(("b", 0), 1.0)]
    assert (rates.busiest(without={"b"}), rates.total(without={"b"})[-1]) == ([], 0)
    assert rates.busiest(samples=2)[0] == (("a", 0), 50.0)
    assert rates.total() == (105.0, 1.0)
    assert rates.of_partition(("a", 0)) == (100.0, 0.0)


def test_places_are_said_in_many_ways() -> None:
    assert place_of("earliest") == SeekPosition("--to-earliest", timestamp=EARLIEST)
    assert place_of("17").offset == 17
    assert place_of("-100").by == -100
    assert place_of("2026-01-31T12:00:00Z").timestamp == 1769860800000
    with pytest.raises(ValueError, match="yesterday"):
        place_of("yesterday")


def test_a_rate_is_unknown_until_a_leader_has_responded_twice() -> None:
    rates = Rates()
    part = "a", 0
    for now, ends in enumerate([{part: 0}, {}, {part: 20}, {part: 30}]):
        assert rates.latest(part) is None
        rates.record(now, ends, [part])
    assert rates.of_topic("a") == rates.of_partition(part) == (None, None, 10)
