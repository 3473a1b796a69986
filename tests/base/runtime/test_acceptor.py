"""The pace at which a node accepts connections."""

from __future__ import annotations

from sprawl.base.runtime.real.network import BURST, PER_SECOND, AcceptRateLimiter


def test_a_burst_is_accepted_at_once_and_a_flood_at_a_limited_rate() -> None:
    pace, now = AcceptRateLimiter(), 1000.0
    assert pace.take(BURST, now) == 0
    accepted = 0
    while now < 1010.0:
        now += pace.take(5, now)
        accepted += 5
    assert 10 * PER_SECOND <= accepted <= 10 * PER_SECOND + 10
    assert pace.take(BURST, now + BURST / PER_SECOND + 1) == 0
