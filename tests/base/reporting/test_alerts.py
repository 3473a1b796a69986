"""Alerts fire, and end."""

from __future__ import annotations

from sprawl.base.reporting.alerts import Alerts, AlertState, AudibleAlerts
from tests.node.alerts.staged import alert_of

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
