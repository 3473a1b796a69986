"""In a year with all features, nothing grows but the records."""

from __future__ import annotations

import pytest

from tools.simulate.census import Census, growing
from tools.simulate.run import simulate
from tools.simulate.world import WorldPlan


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_nothing_grows_but_the_records() -> None:
    outcome = simulate(WorldPlan("year", 1, options={"visits": 16, "nodes_differ": False}))
    assert not outcome.problem
    assert (outcome.done["restart"], outcome.done["restore"]) == (3, 1)
    assert outcome.done["page"] > 5


def test_a_steady_rise_is_growth_and_a_limit_a_step_or_a_sawtooth_is_none() -> None:
    censuses = [
        Census(
            {"leak": 10 + 2 * visit, "cache": min(20 * visit, 100), "step": visit // 9 * 50, "log": 50 * (visit % 5)}
        )
        for visit in range(16)
    ]
    assert list(growing(censuses)) == ["leak"]
