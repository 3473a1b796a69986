"""In a year with all features, nothing grows but the records."""

from __future__ import annotations

import pytest

from tools.simulate.census import Census, growing
from tools.simulate.year import live_a_year


@pytest.mark.timeout(900)
def test_nothing_grows_but_the_records() -> None:
    outcome = live_a_year(visits=16)
    assert outcome.leaks == {}
    assert "disk bytes: transfers-N" in growing(outcome.censuses), "the census sees growth"


def test_a_steady_rise_is_growth_and_a_limit_a_step_or_a_sawtooth_is_none() -> None:
    censuses = [
        Census(
            {"leak": 10 + 2 * visit, "cache": min(20 * visit, 100), "step": visit // 9 * 50, "log": 50 * (visit % 5)}
        )
        for visit in range(16)
    ]
    assert list(growing(censuses)) == ["leak"]
