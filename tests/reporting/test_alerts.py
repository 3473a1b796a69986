"""Alerts fire, and end."""

from __future__ import annotations

import math

import pytest

from sprawl.reporting.alerts import Alerts, AlertState, AudibleAlerts
from sprawl.reporting.disk_filling import DAY, DiskFilling
from tests.alerts.staged import alert_of

GIB = 1024**3

THIN = alert_of("SprawlPartitionsUnderReplicated")
FULL = alert_of("SprawlDiskFull")


def test_a_condition_is_an_alert_once_it_has_held_and_is_over_when_it_ends() -> None:
    alerts = Alerts()
    changes = [alerts.evaluate(now, [(THIN, 300)]) for now in (0.0, 299.0, 300.0, 310.0)]
    assert changes == [[], [], [AlertState(THIN, 0.0)], []]
    assert alerts.firing == [AlertState(THIN, 0.0)]
    assert alerts.evaluate(320.0, []) == [AlertState(THIN, 0.0, firing=False)]
    assert not alerts.firing


def test_a_condition_that_comes_and_goes_begins_anew() -> None:
    alerts = Alerts()
    for now in (0.0, 40.0, 80.0):
        assert alerts.evaluate(now, [(THIN, 30)]) == []
        assert alerts.evaluate(now + 20.0, []) == []


def test_alerts_without_a_delay_fire_at_once_and_critical_ones_come_first() -> None:
    alerts = Alerts()
    alerts.evaluate(0.0, [(THIN, 0), (FULL, 0)])
    assert [state.alert for state in alerts.firing] == [FULL, THIN]


def test_a_disk_that_fills_is_told_of_days_before() -> None:
    filling, steady, emptying = DiskFilling(), DiskFilling(), DiskFilling()
    for minute in range(240):
        now = minute * 60.0
        filling.note(now, int(100 * GIB * (1 - now / (2 * DAY))))
        steady.note(now, (100 + minute % 2) * GIB)
        emptying.note(now, (1 + minute) * GIB)
        assert (filling.days_left() is None) is (minute < 180), "not before there are hours to go by"
        assert minute < 180 or steady.days_left() > 3
    assert (filling.days_left(), emptying.days_left()) == (pytest.approx(2.0, abs=0.2), math.inf)


@pytest.mark.parametrize(("busy", "days"), [(range(19), 3), (range(150, 180), 0.3)], ids=["is over", "begins"])
def test_a_burst_is_no_forecast(busy: range, days: float) -> None:
    filling, free = DiskFilling(), 100 * GIB
    for minute in range(181):
        free -= GIB if minute in busy else 0
        filling.note(minute * 60.0, free)
    assert filling.days_left() > days


def test_a_receiver_hears_of_a_silenced_alert_when_the_silence_ends() -> None:
    disk = AlertState(FULL, 0.0)
    audible = AudibleAlerts()
    steps = [
        ([disk], True, []),
        ([disk], False, [True]),
        ([disk], True, []),
        ([], True, [False]),
        ([disk], True, []),
        ([], True, []),
    ]
    for firing, silenced, told in steps:
        assert [each.firing for each in audible.changes(firing, lambda _, now=silenced: now)] == told
