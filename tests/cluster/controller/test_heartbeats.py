"""Brokers are fenced after the session timeout, or soon after their process dies."""

from __future__ import annotations

import pytest

from sprawl.cluster.controller.cluster_control import Heartbeats, HeartbeatTimes

TIMES = HeartbeatTimes(interval=0.4, session=9.0)
LOOK = 0.1
ME = 7


class Controller:
    """Looks at its heartbeats as often as a real one does."""

    def __init__(self, now: float) -> None:
        self.heartbeats = Heartbeats(TIMES, ME, LOOK)
        self.heartbeats.begin([1, 2, ME], now, 0)
        self.now = now

    def until(self, now: float) -> list[int]:
        """The brokers that were to be fenced by then."""
        fenced: set[int] = set()
        while self.now < now:
            self.now = min(now, self.now + LOOK)
            fenced.update(broker for broker, _ in self.heartbeats.stale(self.now))
        return sorted(fenced)

    def sleep_until(self, now: float) -> None:
        self.now = now


@pytest.fixture
def controller() -> Controller:
    return Controller(100.0)


def test_broker_is_fenced_after_the_session_timeout(controller: Controller) -> None:
    assert controller.until(105.0) == []
    controller.heartbeats.touch(2, 105.0)
    assert controller.until(108.9) == []
    assert controller.until(109.1) == [1]


def test_a_dead_process_is_fenced_soon_after_its_last_heartbeat(controller: Controller) -> None:
    assert controller.until(103.0) == []
    controller.heartbeats.touch(1, 103.0)
    controller.heartbeats.mark_dead(1)
    assert controller.until(103.0 + TIMES.failover_delay - 0.01) == []
    assert controller.until(103.0 + TIMES.failover_delay + 0.01) == [1]
    assert TIMES.failover_delay <= 1.0


def test_heartbeat_cancels_a_process_death_report(controller: Controller) -> None:
    controller.heartbeats.mark_dead(1)
    controller.heartbeats.touch(1, 100.1)
    assert controller.until(108.0) == []


def test_controller_pause_does_not_count_toward_session_timeouts(controller: Controller) -> None:
    assert controller.until(105.0) == []
    controller.sleep_until(125.0)
    assert controller.until(128.9) == []
    assert controller.until(129.3) == [1, 2]


def test_a_pause_of_the_controller_does_not_make_later_sessions_longer(controller: Controller) -> None:
    controller.sleep_until(120.0)
    assert controller.until(121.0) == []
    controller.heartbeats.touch(1, 121.0)
    assert controller.until(129.9) == [2]
    assert controller.until(130.1) == [1, 2]


def test_a_controller_never_fences_its_own_broker(controller: Controller) -> None:
    controller.heartbeats.mark_dead(ME)
    assert controller.until(200.0) == [1, 2]


def test_new_controller_term_clears_process_death_reports(
    controller: Controller,
) -> None:
    controller.heartbeats.mark_dead(1)
    controller.heartbeats.mark_dead(2)
    controller.heartbeats.forget(1)
    controller.heartbeats.begin([1, 2], 100.0, 0)
    assert controller.until(108.0) == []


@pytest.mark.parametrize("interval", [0.01, 0.4, 2.0, 30.0])
@pytest.mark.parametrize("session", [0.1, 2.0, 9.0])
def test_broker_lease_expires_before_the_controller_can_fence_it(interval: float, session: float) -> None:
    times = HeartbeatTimes(interval, session)
    assert 1.2 * times.lease <= min(times.failover_delay, session)


def test_deposed_leader_is_caught_up_only_after_reading_the_leader_change(controller: Controller) -> None:
    controller.heartbeats.require_offset(1, 50)
    assert not controller.heartbeats.may_renew_lease(1, 49)
    assert controller.heartbeats.may_renew_lease(1, 50)
    assert controller.heartbeats.may_renew_lease(2, 0)
