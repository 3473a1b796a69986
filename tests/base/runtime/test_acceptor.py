"""The pace at which a node accepts connections."""

from __future__ import annotations

import pytest

from sprawl.base.runtime.real.network import BURST, MIN_PER_SECOND, PER_SECOND, AcceptRateLimiter


def test_a_burst_is_accepted_at_once_and_a_flood_at_a_limited_rate() -> None:
    pace, now = AcceptRateLimiter(), 1000.0
    assert pace.take(BURST, now) == 0
    accepted = 0
    while now < 1010.0:
        now += pace.take(5, now)
        accepted += 5
    assert 10 * PER_SECOND <= accepted <= 10 * PER_SECOND + 10
    assert pace.take(BURST, now + BURST / PER_SECOND + 1) == 0


@pytest.mark.parametrize("iteration_seconds", [0.001, 0.05, 0.4])
def test_busy_event_loop_keeps_accepting_connections(iteration_seconds: float) -> None:
    limiter = AcceptRateLimiter()
    now = 1000.0
    assert limiter.batch_size(now) == 5, "an idle period must not lead to a large batch"

    accepted = 0
    while now < 1010.0:
        batch_size = limiter.batch_size(now)
        accepted += batch_size
        now += max(iteration_seconds, limiter.take(batch_size, now))
    assert 9 * MIN_PER_SECOND <= accepted <= BURST + 11 * PER_SECOND
