"""Timeouts of requests with much data."""

from __future__ import annotations

from sprawl.tiers.objects.store import AdaptiveTimeout


def test_adaptive_timeout_doubles_once_for_concurrent_timeouts() -> None:
    allowed = AdaptiveTimeout(20, 100)
    for expected in (40, 80, 100, 100):
        given = allowed.seconds
        for _ in range(4):
            allowed.missed(given)
        assert allowed.seconds == expected


def test_adaptive_timeout_shrinks_only_after_fast_requests() -> None:
    allowed = AdaptiveTimeout(20, 100)
    allowed.missed(40)
    allowed.kept(30)
    assert allowed.seconds == 80
    for expected in (40, 20, 20):
        allowed.kept(1)
        assert allowed.seconds == expected
