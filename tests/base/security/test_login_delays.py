"""Delays after failed logins."""

from __future__ import annotations

from sprawl.base.security.logins import FREE_FAILURES, LONGEST_DELAY, LoginDelays


def test_the_delay_grows_with_failures_from_one_address() -> None:
    delays = LoginDelays(0.1)
    assert [delays.after_failure("10.0.0.1", 0) for _ in range(FREE_FAILURES)] == [0.1] * FREE_FAILURES
    assert [delays.after_failure("10.0.0.1", now) for now in range(4)] == [0.2, 0.4, 0.8, 1.6]
    assert delays.after_failure("10.0.0.2", 4) == 0.1
    assert [delays.after_failure("10.0.0.1", 5) for _ in range(40)][-1] == LONGEST_DELAY
    assert delays.after_failure("10.0.0.1", 100) == 0.1


def test_the_setting_may_be_zero_or_longer_than_the_limit() -> None:
    none, long = LoginDelays(0), LoginDelays(30)
    assert [none.after_failure("a", 0) for _ in range(40)] == [0] * 40
    assert [long.after_failure("a", 0) for _ in range(3)] == [30, 30, 30]


def test_many_addresses_take_limited_memory() -> None:
    delays = LoginDelays(0.1)
    for number in range(10_000):
        for _ in range(FREE_FAILURES):
            delays.after_failure(str(number), 0)
    assert delays.after_failure("0", 0) == 0.1
    assert delays.after_failure("9999", 0) == 0.2
