"""Each rule finds its problem, and one declaration gives the alert, its manual and its rule for Prometheus."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest
import yaml

from sprawl.base.contract.alerts import ALERTS
from sprawl.base.contract.client_facts import ClientFact, ClientFactKind, CountedFact
from sprawl.base.contract.diagnosis import DoctorCheck, Level
from sprawl.base.contract.link_findings import FindingKind, LinkFinding
from sprawl.base.contract.tiers import KeptObjects
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.broker.share.dead_letter_queue import RecentLetters
from sprawl.features.tables.node_tables import TableStop
from sprawl.node import alerts
from sprawl.node.alerts import catalog
from sprawl.node.alerts.tiers import TierLagging
from tests.node.alerts.staged import FULL_DISK, alert_of, holding, node_with, verdict_of
from tests.server.api.asked import asked
from tools.docs.alerts import RULES, prometheus_rule, section

DAY = 86_400
LINKS = "service"
STALLED = SimpleNamespace(is_stalled=True, node_id=2, commit_delay=12.0)


def quorum(voters, margin=None, seconds=None):
    return {
        "services.quorum.voters": range(voters),
        "cluster.margin()": margin,
        "services.records.lifecycle.seconds_without_controller": seconds,
    }


def clock(ahead_ms, memory=None, has_plausible_jump=False):
    return {
        "services.runtime.clock": SimpleNamespace(
            in_doubt=True, has_plausible_jump=has_plausible_jump, ahead_ms=ahead_ms, memory=memory
        )
    }


def size(nodes, advised, offline=0):
    advice = SimpleNamespace(nodes=advised, reason="cpu", headline=f"CPU forecast needs {advised} brokers")
    return {"scaling": SimpleNamespace(nodes=nodes, offline_nodes=offline, advice=advice)}


def expired_locks(group, count, first_seconds_ago, last_seconds_ago):
    return CountedFact(
        ClientFact(ClientFactKind.LOCK_EXPIRED, None, group, "t"), count, first_seconds_ago, last_seconds_ago
    )


def filling(days, *, has_lasted):
    return SimpleNamespace(days_left=lambda: days, has_shrunk_for_an_hour=lambda _: has_lasted)


def kept(*rows):
    return {
        "services.tier_store": None,
        "services.config.sprawl_tier_replica_url": "s3://second",
        "services.tiers.service.former": {"s3://bucket": SimpleNamespace(listed=rows)},
    }


LEADERLESS = {"cluster.leaderless()": [SimpleNamespace(replicas=(3,))] * 2, "cluster.lost()": (3, 4)}
STOPPED = {f"{LINKS}.stopped()": {"orders": ("old", "it was deleted: at the source")}}


@pytest.mark.parametrize(
    ("name", "values", "expected"),
    [
        ("PartitionsLeaderless", LEADERLESS, {"cluster": 2}),
        ("PartitionsUnderMinIsr", {"ailments.under_min_isr": 2}, {"node": 2}),
        ("PartitionsUnderReplicated", {"ailments.under_replicated": 3}, {"node": 3}),
        ("ReplicasOffline", {"ailments.offline": 1}, {"node": 1}),
        ("TooFewReplicas", {"cluster.too_few_replicas()": {"orders": (3, 2)}}, {"orders": 3}),
        ("TransactionLate", {"transactions.late()": {("orders", 0): 1500.0}}, {"orders/0": 1500}),
        ("BrokerLost", {"cluster.lost()": (3,)}, {"broker 3": 3}),
        ("FormerObjectsKept", kept(KeptObjects("topics/7/0/", "orders-0", 2, 900)), {"node": 2}),
        ("FormerObjectsKept", kept(), {}),
        ("ConnectorFailed", {"failures": {"shop": ["task 0 failed", "task 1 failed"]}}, {"shop": 2}),
        ("ConnectUnreachable", {"problem": "connection refused"}, {"cluster": 1}),
        ("ConnectUnreachable", {"problem": ""}, {}),
        ("FormerTableKept", {"former": {"orders": "s3://lake/topics/orders"}}, {"orders": 1}),
        ("TableStopped", {"service.stopped": {"orders": TableStop("it is ahead", "accept the loss")}}, {"orders": 1}),
        ("QuorumAtRisk", quorum(1, 0), {}),
        ("QuorumAtRisk", quorum(3, 1), {}),
        ("QuorumAtRisk", quorum(3, None), {}),
        ("QuorumAtRisk", quorum(3, 0), {"cluster": 0}),
        ("QuorumAtRisk", quorum(3, -1), {"cluster": -1}),
        ("NoController", quorum(3, seconds=5.0), {}),
        ("NoController", quorum(3, seconds=75.0), {"node": 75}),
        ("ControllerStalled", {"services.quorum": SimpleNamespace(is_stalled=False)}, {}),
        ("ControllerStalled", {"services.quorum": STALLED}, {"broker 2": 12}),
        ("ClockWrong", clock(90_000), {"node": 90}),
        ("ClockWrong", clock(90_000, has_plausible_jump=True), {}),
        ("DiskFull", FULL_DISK, {"node": 0}),
        ("DiskNearlyFull", FULL_DISK | {"free_bytes()": 4, "total_bytes()": 100}, {"node": 0.04}),
        ("DiskNearlyFull", {"free_bytes()": 50, "total_bytes()": 100}, {}),
        ("DiskFilling", {"filling": filling(2.0, has_lasted=True)}, {"node": 2}),
        ("DiskFilling", {"filling": filling(2.0, has_lasted=False)}, {}),
        ("DiskFilling", {"filling": filling(0.125, has_lasted=False)}, {"node": 0.125}),
        ("DiskFilling", {"filling.days_left()": 4.0}, {}),
        ("SyncsSlow", {"services.disks.sync_ms": 400, "services.disks.is_slow": False}, {"node": 0.4}),
        ("SyncsSlow", {"services.disks.sync_ms": 400, "services.disks.is_slow": True}, {}),
        ("LoopLate", {"loop_use()": SimpleNamespace(longest_lag=0.5)}, {"node": 0.5}),
        ("PartitionHot", {"hottest_partitions()": {("orders", 0): 0.9, ("orders", 1): 0.2}}, {"orders/0": 0.9}),
        ("SizeAdvised", size(3, 4), {"cluster": 4}),
        ("SizeAdvised", size(4, 4), {}),
        ("SizeAdvised", size(2, 3, offline=1), {}),
        ("SizeAdvised", size(5, 3), {}),
        (
            "CertificateExpiring",
            {"earliest_expiring_cas()": {}, "certificates()": {"A": 3 * DAY, "B": 60 * DAY, "C": -DAY}},
            {"A": 3, "C": -1},
        ),
        ("SecretChangeUnfinished", {"services.secret": SimpleNamespace(problem="", is_rotating=True)}, {"node": 1}),
        ("CertificateRefused", {"refused_certificates()": {"OUT": "it has expired"}}, {"OUT": 1}),
        ("ConnectionsFull", {"services.listeners.admission.full": "new clients wait"}, {"node": 1}),
        ("ClientThrottled", {"quotas.throttled": {"quota of shop": 9.0}}, {"quota of shop": 9}),
        ("DeadLettersBlocked", {"services.shares.dead_letters.blocked()": [("jobs", 2, "offline")]}, {"jobs": 2}),
        (
            "NewDeadLetters",
            {"services.shares.dead_letters.recent()": [RecentLetters("jobs", "dlq", 2, 0)]},
            {"jobs": 2},
        ),
        (
            "LocksExpiring",
            {
                "services.metadata.client_counters.facts()": [
                    expired_locks("slow", 5, 120, 10),
                    expired_locks("crashed once", 500, 40, 10),
                    expired_locks("repaired", 5, 900, 400),
                ],
                "services.shares.partitions.settings": lambda _: SimpleNamespace(
                    delivery=SimpleNamespace(lock_ms=30_000)
                ),
            },
            {"slow/t": 5},
        ),
        ("ShareGroupStuck", {"services.shares.partitions.stuck()": {("g", "t", 0): "7"}}, {"group g, t-0": 1}),
        (
            "ShareGroupStateLost",
            {"services.groups.service.coordinator.share_state_losses()": [("g", "t", 0), ("old", "t", DAY * 1000)]},
            {"g/t": 1},
        ),
        ("StoreNotTakingRecords", {"services.tiers.service.diskless.writer.waiting_seconds": 11}, {"node": 11}),
        ("TableLate", {"node_id": 1, "service.lags()": {"a": (700, 60), "b": (500, 60)}}, {"a": 700}),
        ("LinkLagging", {f"{LINKS}.lags()": {"old": 90.0, "new": 1.0}}, {"old": 90}),
        ("LinkStopped", STOPPED, {"orders": 1}),
        ("LinkLeftBehind", {f"{LINKS}.left_behind()": {("t", 0): ("old", "of a producer")}}, {"t-0": 1}),
        (
            "LinkDiffers",
            {
                "lasting_findings()": {
                    "old": [LinkFinding.of(FindingKind.PAUSED, "link old", "is paused")],
                    "new": [],
                }
            },
            {"old": 1},
        ),
        ("LagGrowing", {"health.warnings()": [verdict_of(VerdictKind.HOT_KEY)]}, {"billing/orders": 0}),
        ("ConsumerStuck", {"health.warnings()": [verdict_of(VerdictKind.HOT_KEY)]}, {}),
    ],
)
def test_rule_finds_its_subjects_and_values(name, values, expected):
    assert {alert.subject: alert.value for alert in holding(f"Sprawl{name}", values)} == expected


@pytest.mark.parametrize(
    ("name", "values", "words"),
    [
        ("PartitionsLeaderless", LEADERLESS, "Fix: start broker 3, or restart it"),
        ("DiskFull", FULL_DISK | {"services.runtime.clock.in_doubt": True}, "Retention by age is suspended"),
        ("NoController", quorum(3, seconds=75.0), "start voters"),
        ("NoController", quorum(1, seconds=75.0), "its object store"),
        ("ClockWrong", clock(400_000 * DAY), "is 400 days ahead"),
        ("ClockWrong", clock(400_000 * DAY, memory=object()), "has jumped 400 days ahead"),
        ("ClockWrong", clock(None), "clocks disagree"),
        ("CertificateExpiring", {"certificates()": {"SSL": -1}, "earliest_expiring_cas()": {}}, "has expired"),
        ("CertificateExpiring", {"certificates()": {"SSL": 1}, "earliest_expiring_cas()": {"SSL": "CN=A"}}, "CN=A"),
        ("SizeAdvised", size(3, 4), "CPU forecast needs 4 brokers: the cluster has 3 brokers; cpu"),
        ("BrokerLost", {"cluster.lost()": (3,)}, "unregister it (`sprawl-admin broker unregister 3`)"),
    ],
)
def test_wording_fits_the_case(name, values, words):
    (alert,) = holding(f"Sprawl{name}", values)
    assert words in alert.text


def test_wording_of_new_dead_letters_stays_true_after_a_redrive():
    recent = {"services.shares.dead_letters.recent()": [RecentLetters("jobs", "dlq", 2, 0)]}
    [alert] = holding("SprawlNewDeadLetters", recent)
    assert "not redriven yet" in alert.step


def test_reason_of_a_stopped_link_is_its_cause_and_not_its_step():
    (alert,) = holding("SprawlLinkStopped", STOPPED)
    assert ("at the source" in alert.cause, "at the source" in alert.step) == (True, False)
    assert alert.command == "sprawl-admin link verify old --topics orders --quick"


def test_tier_lags_while_its_waiting_bytes_do_not_decrease():
    condition = TierLagging.new_condition()
    holds = [bool(list(condition(node_with({"tiers.lag_bytes()": lag})))) for lag in (None, 0, 50, 40, 40, 45, 0)]
    assert holds == [False, False, True, False, True, True, False]


def test_alert_of_a_later_release_is_read():
    later = msgspec.to_builtins(alert_of("SprawlDiskFull")) | {"name": "New", "subjects": [{"type": "x", "name": "y"}]}
    (alert,) = ALERTS.parse_answer([later])
    assert (alert.kind, alert.id.name) == ("New", "y")


NEW_FILE = '''
from sprawl.node.alerts.rule import AlertKind
from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition

@AlertKind("SprawlTopicExists", Level.WARNING)
def topic_exists(watch):
    """Delete the topic."""
    if "orders" in watch.services.image().topics:
        yield ActiveCondition(Subject.topic("orders"), 1, "it: exists", "delete; it")
'''


async def test_new_alert_is_one_file(tmp_path, monkeypatch):
    (tmp_path / "invented.py").write_text(NEW_FILE)
    monkeypatch.setattr(alerts, "__path__", [*alerts.__path__, str(tmp_path)])
    rule = catalog.all_rules([])["SprawlTopicExists"]
    monkeypatch.setitem(catalog.CORE_RULES, rule.kind.name, rule)
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.watch.measure()
        (finding,) = (row for row in await api.get("/v1/doctor") if row["kind"] == rule.kind.name)
        assert (finding["level"], finding["subject"], finding["remedy"]) == (Level.WARNING, "orders", "delete; it")
        assert (await api.ask("POST", "/v1/alerts/silence", {"name": rule.kind.name, "minutes": 1}))[0] == 200
        assert api.world.values()['sprawl_alerts_firing{alertname="SprawlTopicExists",severity="warning"}'] == 1
    assert section(rule) == "\n### SprawlTopicExists\n\n*Warning.* Delete the topic.\n"
    (exported,) = yaml.safe_load(prometheus_rule(rule.kind))
    assert exported["expr"] == 'sprawl_alerts_firing{alertname="SprawlTopicExists"} > 0'


def test_every_alert_has_a_short_headline():
    """The alerts of groups take theirs from the lag diagnosis."""
    kinds = [rule.kind for rule in RULES.values() if rule.kind.check is not DoctorCheck.LAG]
    assert [kind.name for kind in kinds if not 0 < len(kind.headline) <= 60] == []
