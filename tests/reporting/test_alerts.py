"""Alerts fire, and end."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.reporting.alerts import (
    ActiveCondition,
    Alert,
    AlertChange,
    AlertRule,
    Alerts,
    AudibleAlerts,
    ClusterSize,
    Readings,
    Severity,
)
from sprawl.reporting.conditions import (
    DAY,
    CopyLagging,
    DiskFilling,
    built_in,
    certificate_expiring,
    partition_hot,
    quorum_at_risk,
    size_advised,
    transaction_late,
)

GIB = 1024**3

GROWING = ActiveCondition("billing/orders", 90.0, "group billing is 90 s behind; add consumers")


def names(changes: list[AlertChange]) -> list[tuple[str, bool]]:
    return [(each.alert.name, each.firing) for each in changes]


def test_a_condition_is_an_alert_once_it_has_held_and_is_over_when_it_ends() -> None:
    alerts = Alerts(built_in())
    bad = Readings(now=0.0, under_replicated=3)
    assert alerts.evaluate(bad) == []
    assert alerts.evaluate(replace(bad, now=299.0)) == []
    assert names(alerts.evaluate(replace(bad, now=300.0))) == [("SprawlPartitionsUnderReplicated", True)]
    assert alerts.evaluate(replace(bad, now=310.0)) == [], "told once"
    [firing] = alerts.firing
    assert (firing.since, firing.value, firing.severity) == (0.0, 3, Severity.WARNING)
    assert names(alerts.evaluate(Readings(now=320.0))) == [("SprawlPartitionsUnderReplicated", False)]
    assert not alerts.firing


def test_a_condition_that_comes_and_goes_begins_anew() -> None:
    alerts = Alerts(built_in())
    for now in (0.0, 40.0, 80.0):
        assert alerts.evaluate(Readings(now=now, leaderless=1)) == []
        assert alerts.evaluate(Readings(now=now + 20.0)) == []


def test_alerts_are_sorted_by_severity() -> None:
    alerts = Alerts(built_in())
    for now in (0.0, 400.0):
        alerts.evaluate(Readings(now=now, under_replicated=1, under_min_isr=1, leaderless=1))
    assert [each.severity for each in alerts.firing] == [Severity.CRITICAL, Severity.CRITICAL, Severity.WARNING]


def test_another_size_of_the_cluster_is_told_with_its_reason_until_it_has_it() -> None:
    alerts = Alerts(built_in())
    for now in (0.0, 60.0):
        changes = alerts.evaluate(Readings(now, size=ClusterSize(3, 4, "the cpu of 2.8 nodes may be in use")))
    assert [each.alert.text for each in changes] == ["4 nodes are advised, 3 exist: the cpu of 2.8 nodes may be in use"]
    assert names(alerts.evaluate(Readings(70.0, size=ClusterSize(4, 4, "4 nodes are enough")))) == [
        ("SprawlSizeAdvised", False)
    ]


def test_a_quiet_cluster_with_more_nodes_than_it_needs_is_no_alert() -> None:
    assert not list(size_advised(Readings(0.0, size=ClusterSize(5, 3, "3 nodes are enough"))))


@pytest.mark.parametrize(
    ("voters", "margin", "at_risk"), [(1, 0, False), (3, 1, False), (3, 0, True), (3, -1, True), (3, None, False)]
)
def test_a_quorum_is_at_risk_when_no_more_voter_may_fail(voters: int, margin: int | None, at_risk: bool) -> None:
    readings = Readings(0.0, quorum_voters=voters, quorum_margin=margin)
    assert bool(list(quorum_at_risk(readings))) is at_risk


def test_a_partition_that_needs_a_core_for_itself_is_told_of() -> None:
    loads = {("orders", 0): 0.9, ("orders", 1): 0.2}
    [held] = partition_hot(Readings(0.0, partition_cores=loads))
    assert (held.subject, held.value) == ("orders/0", 0.9)
    assert "more partitions" in held.text


def test_a_disk_that_fills_is_told_of_days_before() -> None:
    filling, steady = DiskFilling(3.0), DiskFilling(3.0)
    pace = 100 * GIB / (2 * DAY)
    for minute in range(240):
        now = minute * 60.0
        held = list(filling(Readings(now, free_bytes=int(100 * GIB - pace * now))))
        assert bool(held) is (minute >= 180), "not before there are hours to go by"
        wobble = GIB if minute % 2 else 0
        assert not list(steady(Readings(now, free_bytes=100 * GIB + wobble)))
    assert held[0].value == pytest.approx(2.0, abs=0.2)


@pytest.mark.parametrize("busy", [range(19), range(150, 180)], ids=["a burst that is over", "a burst that begins"])
def test_a_burst_is_no_forecast(busy: range) -> None:
    condition, free = DiskFilling(3.0), 100 * GIB
    for minute in range(181):
        free -= GIB if minute in busy else 0
        held = list(condition(Readings(minute * 60.0, free_bytes=free)))
        assert not held or held[0].value > 0.3, "not at the pace of the burst"
    if 0 in busy:
        assert not held


def test_a_full_disk_is_told_at_once_and_as_long_as_it_is_full() -> None:
    alerts = Alerts(built_in())
    full = Readings(0.0, free_bytes=0, total_bytes=GIB, disk_full=True)
    [change] = alerts.evaluate(full)
    assert (change.alert.name, change.alert.severity) == ("SprawlDiskFull", Severity.CRITICAL)
    assert "writes are refused: trim topics" in change.alert.text
    assert names(alerts.evaluate(replace(full, now=60.0))) == [("SprawlDiskNearlyFull", True)]
    assert {each.name for each in alerts.firing} == {"SprawlDiskFull", "SprawlDiskNearlyFull"}
    alerts.evaluate(replace(full, now=DAY))
    assert "SprawlDiskFull" in {each.name for each in alerts.firing}
    alerts.evaluate(Readings(DAY + 1, free_bytes=GIB // 2, total_bytes=GIB))
    assert not alerts.firing


@pytest.mark.parametrize(
    ("readings", "name", "subject", "cause", "remedy"),
    [
        (Readings(0.0, lost_brokers=(3,)), "SprawlBrokerLost", "broker 3", "has stopped", "start it"),
        (
            Readings(0.0, without_controller=75.0),
            "SprawlNoController",
            "node",
            "no controller for 75 s",
            "start voters",
        ),
        (
            Readings(0.0, without_controller=75.0, quorum_voters=1),
            "SprawlNoController",
            "node",
            "no controller for 75 s",
            "its object store",
        ),
        (
            Readings(0.0, clock_in_doubt=True, clock_ahead_ms=400 * 86_400_000),
            "SprawlClockWrong",
            "node",
            "is 400 days ahead",
            "set the clock",
        ),
        (Readings(0.0, clock_in_doubt=True), "SprawlClockWrong", "node", "without a majority", "set the clock"),
        (
            Readings(0.0, clock_in_doubt=True, clock_ahead_ms=400 * 86_400_000, clock_alone=True),
            "SprawlClockWrong",
            "node",
            "has jumped 400 days ahead",
            "set the clock",
        ),
        (
            Readings(0.0, refused_certificates={"OUT": "it has expired"}),
            "SprawlCertificateRefused",
            "OUT",
            "keeps its certificate",
            "it has expired",
        ),
        (
            Readings(0.0, connections_full="new clients wait"),
            "SprawlConnectionsFull",
            "node",
            "new clients wait",
            "close connections",
        ),
        (Readings(0.0, disk_full=True), "SprawlDiskFull", "node", "the disk is full", "trim topics"),
        (
            Readings(0.0, applications={"SprawlLagGrowing": [GROWING]}),
            "SprawlLagGrowing",
            "billing/orders",
            "90 s behind",
            "add consumers",
        ),
        (
            Readings(0.0, leaderless=2, homes_of_leaderless=(3,)),
            "SprawlPartitionsLeaderless",
            "cluster",
            "no leader",
            "start broker 3",
        ),
        (
            Readings(0.0, too_few_replicas={"orders": (3, 2)}),
            "SprawlTooFewReplicas",
            "orders",
            "min.insync.replicas=3",
            "lower it, or add replicas",
        ),
    ],
)
def test_an_alert_names_cause_and_remedy(readings: Readings, name: str, subject: str, cause: str, remedy: str) -> None:
    alerts = Alerts(built_in())
    for now in (0.0, 1.0, 1000.0):
        alerts.evaluate(replace(readings, now=now))
    [alert] = [each for each in alerts.firing if each.name == name]
    assert alert.subject == subject
    assert cause in alert.text
    assert remedy in alert.text


def test_a_disk_that_empties_is_no_alert() -> None:
    emptying = DiskFilling(3.0)
    for minute in range(60):
        assert not list(emptying(Readings(minute * 60.0, free_bytes=GIB * (1 + minute))))


def test_a_receiver_hears_of_a_silenced_alert_when_the_silence_ends() -> None:
    disk = Alert("SprawlDiskFull", Severity.CRITICAL, "node", 0.0, 1.0, "full")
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


def test_a_tier_that_is_not_caught_up_with_is_told_of() -> None:
    alerts = Alerts([AlertRule("Tier", Severity.WARNING, 20.0, CopyLagging(lambda now: now.tier_lag, "cloud tier"))])
    lags = [None, 0, 50, 40, 40, 45, 45, 0]
    told = [names(alerts.evaluate(Readings(at * 10.0, tier_lag=lag))) for at, lag in enumerate(lags)]
    assert told == [[], [], [], [], [], [], [("Tier", True)], [("Tier", False)]]


def test_rules_have_names_of_their_own() -> None:
    rules = built_in()
    assert len({rule.name for rule in rules}) == len(rules)


def test_a_certificate_that_expires_soon_is_told() -> None:
    condition = certificate_expiring
    found = list(condition(Readings(0.0, certificates={"SSL": 3 * DAY, "NEW": 60 * DAY, "OLD": -1.0})))
    assert [(each.subject, "has expired" in each.text) for each in found] == [("SSL", False), ("OLD", True)]


def test_a_transaction_that_nothing_ends_is_told_by_partition() -> None:
    (found,) = transaction_late(Readings(0.0, late_transactions={("orders", 3): 1500.0}))
    assert found.subject == "orders/3"
    assert "orders-3: a transaction has been open for 25 minutes" in found.text
