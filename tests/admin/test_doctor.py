"""`cluster doctor` reports each problem once, and none for a healthy cluster."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules
from typing import cast
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands import cluster as commands
from sprawl.admin.commands.cluster import _show
from sprawl.admin.session import Session
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
    SubjectType,
)
from sprawl.base.contract.loads import BackupRisk, ClusterBackup, MissingBucket
from sprawl.base.contract.stores import StoreDescription
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.operations import doctor, listings
from sprawl.operations.access.acl_reasons import Settings
from sprawl.operations.disks import Disk, Held
from sprawl.operations.doctor import examination
from sprawl.operations.doctor.backup import check_backup
from sprawl.operations.doctor.brokers import BROKER_DOWN
from sprawl.operations.doctor.checks import CHECKS, diagnose, is_healthy
from sprawl.operations.doctor.facts import Facts, VoterLag
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.doctor.kinds import ProblemKind
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import Placed
from sprawl.testing import Cluster
from tests.admin.healthy_cluster import GIB, WELL, placed
from tests.node.alerts.staged import alert_of, holding, verdict_of

ALERT = alert_of("SprawlCertificateExpiring", Subject(SubjectType.LISTENER, "SSL"))


def found(facts: Facts, max_lag: int = 100) -> list[Finding]:
    return [each for each in diagnose(facts, max_lag=max_lag) if each.level is not Level.OK]


def test_lost_majority_comes_first() -> None:
    voters = tuple(VoterLag(node, None) for node in (1, 2, 3))
    disks = {3: (replace(WELL.disks[1][0], path="/var/lib/my sprawl/node-3"),)}
    first, *_ = diagnose(replace(WELL, controller=-1, voters=voters, silent=(1, 2), disks=disks))
    assert (first.check, first.level) == ("controller", Level.CRITICAL)
    assert first.command is None, "a recovery can lose data, so it is not the step to run first"
    assert "sprawl recover-quorum --data-dir '/var/lib/my sprawl'" in first.step


def test_wording_promises_no_leader_without_a_majority() -> None:
    first, *others = diagnose(replace(WELL, controller=-1, silent=(1, 2)))
    assert "A majority of the voters does not respond: brokers 1, 2" in first.cause
    assert any("no other leader can be elected" in finding.cause for finding in others)
    assert not any("in a few seconds" in finding.cause for finding in others)


def test_a_healthy_cluster_has_every_check_passed() -> None:
    findings = diagnose(WELL, max_lag=100)
    assert [(each.check, each.level) for each in findings] == [
        (check, Level.OK) for check in CHECKS if check != "backup"
    ]


def test_a_voter_that_has_just_died_puts_the_quorum_at_risk() -> None:
    findings = {finding.check: finding for finding in diagnose(replace(WELL, active=(1, 2), fenced=(3,)))}
    assert findings["controller"].kind == "voters-behind"
    assert findings["controller"].caused_by == (findings["brokers"].id,)


def test_wording_names_the_broker_that_a_passed_check_has_not_seen() -> None:
    findings = {finding.check: finding for finding in diagnose(replace(WELL, fenced=(4,)))}
    assert findings["alerts"].cause.endswith("not checked: broker 4")


def test_wording_offers_to_unregister_only_a_broker_without_replicas() -> None:
    findings = diagnose(replace(WELL, active=(1, 2), fenced=(3, 4)))
    assert [finding.subject for finding in findings if "unregister" in finding.cause] == ["4"]


LATE = VoterLag(2, 60_000)


@pytest.mark.parametrize(
    ("facts", "check", "level", "kind"),
    [
        (replace(WELL, fenced=(4,)), "brokers", Level.CRITICAL, "broker-down"),
        (replace(WELL, placed=(placed(leader=-1),)), "offline", Level.CRITICAL, "leaderless"),
        (replace(WELL, placed=(placed(away=1),)), "under-replicated", Level.CRITICAL, "out-of-sync"),
        (replace(WELL, placed=(placed(away=2),)), "under-replicated", Level.CRITICAL, "under-min-isr"),
        (replace(WELL, damaged=(placed(),)), "damage", Level.CRITICAL, "damaged"),
        (replace(WELL, controller=-1), "controller", Level.CRITICAL, "no-majority"),
        (
            replace(WELL, voters=(VoterLag(1, 0), LATE, VoterLag(3, 0))),
            "controller",
            Level.CRITICAL,
            "voters-behind",
        ),
        (
            replace(WELL, voters=(VoterLag(1, 0), LATE, replace(LATE, node=3))),
            "controller",
            Level.CRITICAL,
            "no-majority",
        ),
        (replace(WELL, voters=(VoterLag(1, 0),)), "controller", Level.WARNING, "few-voters"),
        (replace(WELL, skew_ms=-9000), "clocks", Level.WARNING, "clock-skew"),
        (replace(WELL, skew_ms=-20_850_000), "clocks", Level.WARNING, "clock-skew"),
        (replace(WELL, disks={1: (Disk("/d", 100, 4, False, ()),)}), "disk", Level.CRITICAL, "disk-full"),
        (replace(WELL, disks={1: (Disk("/d", 100, 14, False, ()),)}), "disk", Level.WARNING, "disk-full"),
        (replace(WELL, disks={1: (Disk("/d", 100, 0, False, ()),)}), "disk", Level.CRITICAL, "disk-full"),
        (replace(WELL, disks={1: (Disk("/d", -1, -1, True, ()),)}), "disk", Level.CRITICAL, "disk-failed"),
        (replace(WELL, lags={"billing": 101}), "lag", Level.WARNING, "far-behind"),
        (replace(WELL, placed=(placed(replicas=(1,)),), settings={}), "settings", Level.ADVICE, "one-replica"),
        (replace(WELL, placed=(placed("__t", replicas=(1,)),)), "settings", Level.WARNING, "one-replica"),
        (
            replace(WELL, settings={"t": {"unclean.leader.election.enable": "true"}}),
            "settings",
            Level.ADVICE,
            "unclean-election",
        ),
        (replace(WELL, access=Settings(checked=False, has_logins=True)), "settings", Level.WARNING, "no-authorizer"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "4"}}), "settings", Level.WARNING, "no-spare-replica"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "3"}}), "settings", Level.WARNING, "no-spare-replica"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "1"}}), "settings", Level.ADVICE, "one-copy"),
        (replace(WELL, unknown={DoctorCheck.DISK: "not served"}), "disk", Level.UNKNOWN, "unchecked"),
        (replace(WELL, alerts=(ALERT,)), "alerts", Level.WARNING, "SprawlCertificateExpiring"),
    ],
)
def test_each_ailment_is_found_with_its_remedy_and_page(facts: Facts, check: str, level: Level, kind: str) -> None:
    (finding,) = found(facts)
    assert (finding.check, finding.level) == (check, level)
    assert finding.kind == kind
    assert finding.remedy
    assert finding.docs


FULL = Disk("/d", 100, 0, False, ())
HELD = (Held("orders", 0, 7_000_000, 0), Held("__consumer_offsets", 0, 9_000_000, 0), Held("clicks", 0, 1, 0))


@pytest.mark.parametrize(
    ("facts", "subject", "remedy"),
    [
        (replace(WELL, fenced=(3,)), "3", "start broker 3 with its data directory"),
        (replace(WELL, fenced=(3,), starts={3: "sprawl start"}), "3", "On its host, run: sprawl start"),
        (replace(WELL, fenced=(3,), placed=(placed(leader=-1, replicas=(3,)),)), "t-0", "start broker 3"),
        (replace(WELL, placed=(placed(leader=-1),)), "t-0", "logs of the controller and of brokers 1, 2, 3"),
        (replace(WELL, active=(1,), controller=-1, voters=(VoterLag(1, 0),)), "1", "start broker 1. If it is running"),
        (replace(WELL, fenced=(3,), placed=(placed(away=1),)), "t-0", "start broker 3"),
        (replace(WELL, placed=(placed(away=1),)), "t-0", "check the disk and network of broker 3"),
        (
            replace(WELL, disks={1: (Disk("/d", 100, 0, False, HELD),)}),
            "1: /d",
            "sprawl-admin topic trim orders",
        ),
        (replace(WELL, disks={1: (Disk("/d", 10**10, 0, False, HELD),)}), "1: /d", "delete other files"),
        (
            replace(WELL, placed=(placed(away=1),), disks={3: (FULL,)}),
            "t-0",
            "free up space on the full disk of broker 3",
        ),
        (replace(WELL, placed=(placed(away=2),), disks={3: (FULL,)}), "t-0", "disk and network of brokers 2, 3"),
        (replace(WELL, lags={"a b": 101}), "a b", "sprawl-admin group describe 'a b' --members"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "3"}}), "t", "topic t --set min.insync.replicas=2"),
    ],
    ids=[
        "a lost node",
        "a lost node that has reported its command",
        "a partition without leader on a lost node",
        "a partition without leader on living nodes",
        "a lone voter that is no controller",
        "a replica on a lost node",
        "a replica that lags behind",
        "a full disk",
        "a disk that other files have filled",
        "a replica on a full disk",
        "a replica on a full disk and another",
        "a lagging group",
        "a wrong setting",
    ],
)
def test_wording_names_the_subject_and_the_next_step(facts: Facts, subject: str, remedy: str) -> None:
    findings = [each for each in found(facts) if each.subject == subject]
    assert [each for each in findings if remedy in (each.remedy or "")], findings
    for finding in findings:
        assert ("sprawl" in finding.remedy) is (finding.command is not None)
        assert finding.remedy.endswith(finding.command or "")


@pytest.mark.parametrize("diskless_alerts", [(), ("SprawlStoreNotTakingRecords",)])
def test_outage_of_the_object_store_is_one_incident(diskless_alerts: tuple[str, ...]) -> None:
    alerts = tuple(map(alert_of, ("SprawlBackupOld", "SprawlTierLagging", *diskless_alerts)))
    backup = ClusterBackup(enabled=True, age_seconds=4000.0, overdue=True)
    (incident,) = incidents_of(found(replace(WELL, alerts=alerts, backup=backup)))
    assert incident.level is (Level.CRITICAL if diskless_alerts else Level.WARNING)


def test_the_command_of_an_alert_is_a_field_of_its_finding() -> None:
    alerts = holding("SprawlLinkLagging", {"service.lags()": {"old": 90.0}})
    (finding,) = found(replace(WELL, alerts=alerts))
    assert finding.command == "sprawl-admin link describe old"


def test_a_group_without_members_is_no_problem() -> None:
    """Flink, Kafka Streams and each `kcat` leave such groups."""
    (finding,) = found(replace(WELL, lags={"billing": 5, "left": 101}, deserted={"left"}))
    assert (finding.check, finding.level, finding.subject) == ("lag", Level.ADVICE, "left")


def test_merged_groups_without_members_get_an_inspecting_command() -> None:
    lags = dict.fromkeys(["payroll", *(f"job-{number:012x}" for number in range(9))], 101)
    (finding,) = found(replace(WELL, lags=lags, deserted=set(lags)))
    assert finding.command == "sprawl-admin group describe payroll"
    assert finding.subjects[0].name == "payroll"


def test_merged_alerts_do_not_offer_the_command_of_one_subject() -> None:
    def lost(broker: int):
        return alert_of("SprawlBrokerLost", Subject.broker(broker), command=f"sprawl-admin broker unregister {broker}")

    assert [each.command for each in found(replace(WELL, alerts=(lost(4), lost(5))))] == ["sprawl-admin alert list"]
    assert [each.command for each in found(replace(WELL, alerts=(lost(4),)))] == [lost(4).command]


def test_merged_alerts_name_each_subject() -> None:
    alerts = tuple(alert_of("SprawlTableRowsDoubtful", Subject.topic(name)) for name in ("cust", "items"))
    (finding,) = found(replace(WELL, alerts=alerts))
    assert finding.cause == "cust: a cause; items: a cause"


@pytest.mark.parametrize("replicas", [(1,), (1, 2)])
@pytest.mark.parametrize("fenced", [(), (3,)])
def test_narrow_internal_topic_is_left_to_the_cluster(replicas: tuple[int, ...], fenced: tuple[int, ...]) -> None:
    facts = replace(
        WELL,
        active=(1, 2),
        fenced=fenced,
        machines={1: "a", 2: "b"},
        placed=(placed("__sprawl_events", replicas=replicas),),
        settings={"__sprawl_events": {"min.insync.replicas": "2"}},
    )
    remedies = [each.remedy or "" for each in found(facts) if each.check in ("settings", "machines")]
    assert not [remedy for remedy in remedies if "sprawl-admin" in remedy]
    step = "bring broker 3 back online" if fenced else "add brokers"
    assert [remedy for remedy in remedies if step in remedy and "adds replicas to internal topics" in remedy]


def test_doctor_omits_silenced_alerts_and_only_names_those_that_a_check_explains() -> None:
    lost = alert_of("SprawlBrokerLost", Subject.broker(4))
    facts = replace(WELL, fenced=(4,), alerts=(lost, alert_of(ALERT.kind, silenced_until=1)))
    brokers, alerts = found(facts)
    assert (brokers.check, alerts.check, alerts.level) == ("brokers", "alerts", Level.ADVICE), "it fires, so not ok"
    assert (alerts.kind, alerts.caused_by) == (lost.kind, (brokers.id,))
    assert [each.check for each in found(replace(facts, fenced=()))] == ["alerts"]


def test_only_warnings_make_the_strict_doctor_fail() -> None:
    """Kafka's defaults are one replica and min.insync.replicas=1. An upgrade that waits must not wait for them."""
    chosen = replace(
        WELL, placed=(placed("one", replicas=(1,)), placed()), settings={"t": {"min.insync.replicas": "1"}}
    )
    assert {each.level for each in found(chosen)} == {Level.ADVICE}
    assert is_healthy(diagnose(chosen), {Level.CRITICAL, Level.WARNING})


def test_damage_of_an_only_replica_comes_with_the_way_out() -> None:
    held = {1: (Disk("/data", 100 * GIB, 50 * GIB, False, (Held("t", 0, 1, 0),)),)}
    (finding, *_) = found(replace(WELL, placed=(placed(replicas=(1,)),), damaged=(placed(replicas=(1,)),), disks=held))
    assert (finding.check, finding.level, finding.subject) == ("damage", Level.CRITICAL, "t-0")
    assert finding.command == "sprawl accept-loss --data-dir /data", "without --yes, it only shows the loss"


def test_damaged_follower_is_reported_until_it_is_repaired():
    place = Placed("t", UUID(int=1), 0, 1, 1, (1, 2, 3), (1, 2), unusable=(3,))
    (finding,) = (finding for finding in found(replace(WELL, placed=(place,))) if finding.check == "damage")
    assert (finding.level, finding.subject) == (Level.WARNING, "t-0")


def test_the_worst_comes_first_and_long_lists_are_cut() -> None:
    many = tuple(Placed("t", UUID(int=1), number, -1, 1, (1, 2, 3), ()) for number in range(8))
    (first, *_) = found(replace(WELL, placed=many, lags={"billing": 1000}))
    assert first.check == "offline"
    assert first.subject.endswith("t-4 and 3 more")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders")
        yield running


def test_a_running_cluster_is_examined_in_every_respect(cluster: Cluster) -> None:
    words = ["cluster", "doctor", "-b", cluster.bootstrap_servers, "--timeout", "60"]
    done = CliRunner().invoke(cli.app, words)
    rows = json.loads(done.stdout)
    assert {row["check"] for row in rows} == {*CHECKS} - {"alerts", "load", "backup"}, (
        "only nodes with HTTP have alerts"
    )
    assert not [row for row in rows if row["level"] == "unknown"], "everything is served"
    critical = [row for row in rows if row["level"] == "critical" and row["check"] != "disk"]
    assert not critical


def test_the_doctor_waits_until_all_is_well(monkeypatch: pytest.MonkeyPatch) -> None:
    sick = replace(WELL, fenced=(3,))
    answers: list[Facts | ClusterRefusedError] = [sick, ClusterRefusedError("restarting"), sick, WELL]

    async def facts_of(_: object, **__: object) -> Facts:
        answer = answers.pop(0)
        if isinstance(answer, ClusterRefusedError):
            raise answer
        return answer

    monkeypatch.setattr(examination, "facts_of", facts_of)
    monkeypatch.setattr(examination, "_AGAIN_SECONDS", 0)
    bad = {Level.CRITICAL}

    def examined(seconds: float) -> list[Finding]:
        return asyncio.run(examination.examine(cast(Session, None), 100, bad, seconds))

    assert not is_healthy(examined(0), bad), "without --wait it looks once"
    assert is_healthy(examined(60), bad)
    assert not answers


def test_between_two_restarts_only_brokers_replicas_and_the_quorum_count(monkeypatch: pytest.MonkeyPatch) -> None:
    facts = replace(WELL, alerts=(ALERT,), lags={"billing": 200_000})

    def exit_code(*options: str) -> int:
        return CliRunner().invoke(cli.app, ["cluster", "doctor", "--strict", "-b", "127.0.0.1:1", *options]).exit_code

    def run(_: object, __: object, **___: object) -> list[Finding]:
        return diagnose(facts)

    monkeypatch.setattr(commands, "run", run)
    assert exit_code() == 7
    assert exit_code("--wait") == 0
    facts = replace(facts, silent=(2,))
    assert exit_code("--wait") == 7
    facts = replace(WELL, unknown={"controller": "no answer"})
    assert (exit_code(), exit_code("--wait")) == (0, 7), "an unknown quorum is no reason to go on"


def test_one_certificate_is_one_finding_with_its_step() -> None:
    alerts = [
        alert_of(ALERT.kind, Subject(SubjectType.LISTENER, name), f"certificate of listener {name} expires", node=node)
        for node in (1, 2, 3)
        for name in ("SSL", "REPLICATION")
    ]
    (finding,) = found(replace(WELL, alerts=alerts))
    assert (finding.subject, finding.remedy) == ("SSL, REPLICATION", ALERT.step)
    assert finding.cause == (
        "certificate of listener SSL expires (brokers 1, 2, 3); "
        "certificate of listener REPLICATION expires (brokers 1, 2, 3)"
    )


def test_a_broker_that_does_not_answer_explains_what_is_unknown() -> None:
    facts = replace(WELL, silent=(2,), unknown={DoctorCheck.DISK: "broker 2: no answer", "lag": "broker 2: no answer"})
    critical, *others = diagnose(facts)
    assert (critical.check, critical.subject, critical.level) == ("brokers", "2", Level.CRITICAL)
    assert [finding.caused_by for finding in others[:3]] == [(critical.id,)] * 3
    (incident,) = incidents_of(diagnose(facts), [])
    assert [finding.check for finding in incident.explained] == ["controller", "disk", "lag"]
    assert len(incidents_of(diagnose(replace(facts, denied={"disk"})))) == 2


def test_wording_names_the_missing_right() -> None:
    denied = replace(WELL, unknown={DoctorCheck.DISK: "no right"}, denied={"disk"})
    assert "DESCRIBE" in (diagnose(denied)[0].remedy or "")


def test_a_new_cluster_of_three_is_well_by_the_strictest_measure(monkeypatch: pytest.MonkeyPatch) -> None:
    """Scripts for upgrades wait for this between two nodes."""
    monkeypatch.setattr(
        "sprawl.operations.doctor.disks._FILLING", 0.0
    )  # the disk of this machine is no part of the cluster
    with Cluster(3, in_memory=True, timeout=120) as running:
        running.create_topic("orders")
        words = ["cluster", "doctor", "--strict", "--wait", "-b", running.bootstrap_servers, "--timeout", "60"]
        done = CliRunner().invoke(cli.app, words)
    assert done.exit_code == 0, done.output


def test_a_terminal_shows_an_effect_once_below_its_cause(capsys: pytest.CaptureFixture[str]) -> None:
    broker, thin, voter, *_ = findings = diagnose(replace(WELL, fenced=(3,), placed=(placed(away=1),)))
    _show(findings)
    summary, paragraph, *_ = capsys.readouterr().out.split("\n\n")
    assert summary.startswith("Unhealthy: 1 critical problem; ")
    assert paragraph.splitlines() == [
        "CRITICAL  Broker 3 is offline",
        f"          {broker.evidence}",
        f"          - {thin.cause} (t-0)",
        f"          - {voter.cause} (broker 3)",
        f"          Fix: {broker.step}",
        "          See: docs/operations.md#a-broker-is-down",
    ]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (WELL, "Healthy: all 12 checks passed."),
        (
            replace(WELL, settings={"t": {"min.insync.replicas": "1"}}),
            "Healthy: all 12 checks passed, with 1 suggestion.",
        ),
        (replace(WELL, lags={"billing": 10**6}), "Degraded: 1 warning; 11 of 12 checks passed."),
        (replace(WELL, unknown={DoctorCheck.DISK: "denied"}), "Incomplete: 11 of 12 checks passed, and"),
        (replace(WELL, skipped=(DoctorCheck.LOAD, DoctorCheck.ALERTS)), "Incomplete: 10 of 13 checks passed, and"),
    ],
)
def test_first_line_says_healthy_only_if_every_check_ran_and_passed(facts, expected, capsys):
    _show(diagnose(facts))
    assert capsys.readouterr().out.startswith(expected)


def test_identical_problems_of_several_brokers_are_one_incident():
    (incident,) = incidents_of(diagnose(replace(WELL, disks={1: (FULL,), 3: (FULL,)})))
    assert (incident.headline, incident.subject) == ("Disk is full on brokers 1, 3", "1, 3")


def test_every_kind_of_problem_has_a_headline():
    modules = [import_module(module.name) for module in iter_modules(doctor.__path__, f"{doctor.__name__}.")]
    kinds = [kind for module in modules for kind in vars(module).values() if isinstance(kind, ProblemKind)]
    assert len(kinds) > 30
    assert [kind.name for kind in kinds if not kind.headline] == []


def test_a_bad_finding_is_exit_code_7(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def facts_of(_: object, **__: object) -> Facts:
        return replace(WELL, lags={"billing": 200_000})

    monkeypatch.setattr(examination, "facts_of", facts_of)
    words = ["cluster", "doctor", "-b", cluster.bootstrap_servers, "--timeout", "60"]
    assert CliRunner().invoke(cli.app, words).exit_code == 0
    assert CliRunner().invoke(cli.app, [*words, "--strict"]).exit_code == 7


@pytest.mark.parametrize(("limit", "subjects"), [(None, ["unjudged"]), (100, ["catching-up", "unjudged"])])
def test_a_large_lag_is_a_warning_only_without_a_verdict_or_with_a_limit(limit: int | None, subjects: list) -> None:
    well = verdict_of(VerdictKind.CATCHING_UP, group="catching-up", level=Level.OK)
    facts = replace(WELL, lags={"catching-up": 200_000, "unjudged": 200_000}, verdicts=[well])
    assert [finding.subject for finding in found(facts, limit)] == subjects


def test_a_verdict_whose_alert_is_silenced_is_only_advice() -> None:
    facts = replace(WELL, verdicts=[verdict_of(VerdictKind.LOST)])
    alert = alert_of("SprawlUnreadRecordsLost", Subject.group("billing", "orders"), silenced_until=1)
    assert [finding.level for finding in found(facts)] == [Level.WARNING]
    assert [finding.level for finding in found(replace(facts, alerts=[alert]))] == [Level.ADVICE]


def test_machines_that_were_killed_are_called_stopped_in_every_finding() -> None:
    facts = replace(
        WELL,
        controller=-1,
        silent=(2, 3),
        stopped=(2, 3),
        placed=(placed(leader=-1), placed("one", leader=2, replicas=(2,))),
        machines={1: "a", 2: "b", 3: "c"},
        secret_files={1: "/etc/my secret"},
        unknown={DoctorCheck.DISK: "brokers 2, 3: no answer"},
    )
    findings = {(finding.check, finding.subject): finding for finding in found(facts)}
    recovery = "sprawl recover-quorum --data-dir /data --secret-file '/etc/my secret'"
    assert recovery in findings["controller", "1, 2, 3"].step
    assert findings["brokers", "2"].kind == BROKER_DOWN.name
    assert findings["offline", "t-0"].caused_by == BROKER_DOWN.of_brokers([2, 3])
    assert findings["machines", "machine b"].kind == "place-away"
    assert findings["disk", "-"].caused_by == BROKER_DOWN.of_brokers([2, 3])
    assert "disk" not in [incident.check for incident in incidents_of(findings.values(), [])]


def test_wording_does_not_call_partitions_of_an_isolated_node_broken() -> None:
    _, offline = found(replace(WELL, controller=-1, placed=(placed(leader=-1),)))
    assert offline.remedy.startswith("restore the controller first")


@pytest.mark.parametrize(
    ("settings", "path"),
    [
        ({"sprawl.cluster.secret.file": "s", "sprawl.start.command": "cd '/my dir' && sprawl start"}, "/my dir/s"),
        ({"sprawl.cluster.secret.file": "/s", "sprawl.start.command": "cd /srv && sprawl start"}, "/s"),
        ({"sprawl.cluster.secret.file": "/s", "sprawl.start.command": "systemctl start sprawl"}, "/s"),
        ({"sprawl.cluster.secret.file": "", "sprawl.start.command": "cd /srv && sprawl start"}, ""),
    ],
)
def test_the_secrets_file_is_found_from_any_directory(
    monkeypatch: pytest.MonkeyPatch, settings: dict[str, str], path: str
) -> None:
    monkeypatch.setattr(listings, "_broker_settings", AsyncMock(return_value=settings))
    assert asyncio.run(listings.secret_file(cast(Session, None), 1)) == path


@pytest.mark.parametrize(("machines", "step"), [("aaa", "add hosts until there are 3"), ("abc", "wait while")])
def test_wording_joins_topics_that_wait_for_their_former_replicas(machines: str, step: str) -> None:
    waiting = {"min.insync.replicas": "2", "sprawl.former.replicas": "3"}
    facts = replace(
        WELL,
        placed=(placed(replicas=(1,)), placed("u", replicas=(1,)), placed("__consumer_offsets", replicas=(1, 2))),
        settings={"t": waiting, "u": waiting, "__consumer_offsets": {"min.insync.replicas": "2"}},
        machines=dict(enumerate(machines, 1)),
    )
    (finding,) = [finding for finding in found(facts) if finding.check == "settings"]
    assert (finding.level, finding.subject) == (Level.WARNING, "t, u")
    assert finding.remedy.startswith(step)
    assert not [finding for finding in found(facts) if "min.insync.replicas" in finding.remedy]


def test_wording_advises_no_more_replicas_for_a_topic_whose_minimum_is_all_three() -> None:
    facts = replace(WELL, settings={"t": {"min.insync.replicas": "3"}}, machines=dict(enumerate("abc", 1)))
    remedies = [finding.remedy for finding in found(facts) if finding.check == "machines"]
    assert set(remedies) == {"set min.insync.replicas below the number of replicas for t"}


def test_wording_names_the_diskless_topics_of_a_broker_without_its_bucket() -> None:
    row = MissingBucket(2, "restored", "reclaim", taken_by_restore=True)
    backup = ClusterBackup(enabled=True, age_seconds=1.0, without_bucket=[row])
    (finding,) = check_backup(replace(WELL, backup=backup, settings={"t": {"diskless.enable": "true"}, "u": {}}))
    assert finding.cause.endswith("cannot serve the diskless topics: t")


def test_the_backup_is_unknown_without_http(tmp_path: Path) -> None:
    tier = {"remote.log.storage.system.enable": "true", "sprawl.tier.url": f"file://{tmp_path}"}
    with Cluster(1, tier, timeout=120) as running:
        running.create_topic("orders", config={"remote.storage.enable": "true"})

        def backup_rows() -> list[dict[str, str]]:
            done = CliRunner().invoke(
                cli.app, ["cluster", "doctor", "-b", running.bootstrap_servers, "--timeout", "60"]
            )
            return [row for row in json.loads(done.stdout) if row["check"] == "backup"]

        deadline = time.monotonic() + 60
        while not (rows := backup_rows()) and time.monotonic() < deadline:  # the node creates __sprawl_tier soon
            time.sleep(0.2)
    (row,) = rows
    assert (row["level"], row["command"]) == ("unknown", "sprawl-admin tier verify")
    assert "no broker serves HTTP" in row["message"]


@pytest.mark.parametrize("brokers", [2, 3, 4])
@pytest.mark.parametrize("minimum", [1, 2, 3])
def test_advised_replicas_leave_one_to_spare(brokers: int, minimum: int) -> None:
    active = tuple(range(1, brokers + 1))
    facts = replace(
        WELL,
        active=active,
        machines=dict.fromkeys(active, "one"),
        placed=(placed(replicas=(1,)),),
        settings={"t": {"min.insync.replicas": str(minimum)}},
    )
    (finding,) = [finding for finding in found(facts) if finding.kind == "one-replica"]
    assert (finding.command is not None) is (brokers > minimum)
    if finding.command is not None:
        followed = replace(facts, placed=(placed(replicas=active[: int(finding.command.split()[-1])]),))
        assert not {"one-replica", "no-spare-replica"} & {finding.kind for finding in found(followed)}


def test_a_diskless_topic_needs_no_second_replica():
    place = placed(replicas=(1,))
    own = {"diskless.enable": "true", "min.insync.replicas": "2"}
    facts = replace(WELL, placed=(place,), settings={place.topic: own})
    assert not [finding for finding in found(facts) if finding.check == "settings" and finding.level is not Level.OK]


def test_stalled_controller_fails_the_controller_check():
    stall, alert = found(replace(WELL, alerts=(alert_of("SprawlControllerStalled", Subject.broker(1)),)))
    assert (stall.check, stall.level, stall.kind) == ("controller", Level.CRITICAL, "controller-stalled")
    assert alert.caused_by == (stall.id,)


def backup_findings(**fields) -> list:
    return list(check_backup(replace(WELL, backup=ClusterBackup(enabled=True, **{"age_seconds": 1.0} | fields))))


def test_each_risk_of_the_backup_keeps_its_own_next_step() -> None:
    risks = (BackupRisk("archived", "move it back"), BackupRisk("denied", "grant it"), BackupRisk("403", "grant it"))
    findings = backup_findings(problems=tuple(map(str, risks)), risks=risks)
    assert [(row.cause, row.step) for row in findings] == [("archived", "move it back"), ("denied; 403", "grant it")]


def test_a_bucket_that_a_restore_has_taken_is_not_reported_as_missing() -> None:
    rows = [MissingBucket(1, "is empty", "mount it"), MissingBucket(2, "restored", "reclaim", taken_by_restore=True)]
    (finding,) = backup_findings(without_bucket=rows)
    assert (finding.kind, finding.step) == ("bucket-taken", "reclaim")


@pytest.mark.parametrize(
    ("store", "advice"),
    [
        (StoreDescription(versioning=True, soft_delete=False, object_lock=False), None),
        (StoreDescription(versioning=True, soft_delete=False, object_lock=True), "object lock"),
        (StoreDescription(versioning=False, soft_delete=True, object_lock=False), "soft delete"),
        (StoreDescription(soft_delete=False, unknown_reason="denied"), "versioning unknown"),
    ],
)
def test_the_doctor_reports_the_settings_of_the_bucket(store: StoreDescription, advice: str | None) -> None:
    age, *others = backup_findings(store=store)
    assert store.summary in age.cause
    assert [(row.level, advice in row.cause) for row in others] == ([(Level.ADVICE, True)] if advice else [])
