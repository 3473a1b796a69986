"""`cluster doctor` reports each problem once, and none for a healthy cluster."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import cast
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from typer.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands import cluster as commands
from sprawl.admin.commands.cluster import _show
from sprawl.admin.session import Session
from sprawl.operations import doctor, doctor_facts, listings
from sprawl.operations.disks import Disk, Held
from sprawl.operations.doctor import CHECKS, PAGES, Facts, Finding, Level, VoterLag, diagnose, is_well
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.incidents import incidents_of
from sprawl.operations.layout import Placed
from sprawl.reporting.alerts import Alerts, Readings
from sprawl.reporting.conditions import built_in
from sprawl.testing import Cluster

GIB = 1 << 30


def placed(topic: str = "t", leader: int = 1, replicas: tuple[int, ...] = (1, 2, 3), away: int = 0) -> Placed:
    in_sync = replicas[: len(replicas) - away]
    return Placed(topic, UUID(int=1), 0, leader, 1, replicas, in_sync, internal=topic.startswith("__"))


WELL = Facts(
    active=(1, 2, 3),
    fenced=(),
    placed=(placed(), placed("__consumer_offsets")),
    controller=1,
    voters=tuple(VoterLag(node, 0) for node in (1, 2, 3)),
    skew_ms=10,
    disks={1: (Disk("/data", 100 * GIB, 50 * GIB, False, ()),)},
    lags={"billing": 5},
    settings={"t": {"min.insync.replicas": "2", "unclean.leader.election.enable": "false"}},
)


ALERT = {
    "node": 2,
    "name": "SprawlCertificateExpiring",
    "severity": "warning",
    "subject": "SSL",
    "text": "certificate of listener SSL expires in 3.0 days",
    "docs": PAGES["alerts"],
    "silenced_until": None,
}


def found(facts: Facts, most_lag: int = 100) -> list[Finding]:
    return [each for each in diagnose(facts, most_lag=most_lag) if each.level is not Level.OK]


def test_lost_majority_comes_first_and_no_leader_is_promised() -> None:
    voters = tuple(VoterLag(node, None) for node in (1, 2, 3))
    disks = {3: (replace(WELL.disks[1][0], path="/var/lib/my sprawl/node-3"),)}
    first, *others = diagnose(replace(WELL, controller=-1, voters=voters, silent=(1, 2), disks=disks))
    assert (first.check, first.level) == ("controller", Level.CRITICAL)
    assert "A majority of the voters does not answer: brokers 1, 2" in first.message
    assert first.command == "sprawl recover-quorum --data-dir '/var/lib/my sprawl'"
    assert any("no other leader can be elected" in finding.message for finding in others)
    assert not any("in some seconds" in finding.message for finding in others)


def test_a_healthy_cluster_has_every_check_passed() -> None:
    findings = diagnose(WELL, most_lag=100)
    assert [(each.check, each.level) for each in findings] == [
        (check, Level.OK) for check in CHECKS if check != "backup"
    ]


LATE = VoterLag(2, 60_000)


@pytest.mark.parametrize(
    ("facts", "check", "level", "says"),
    [
        (replace(WELL, fenced=(4,)), "brokers", Level.CRITICAL, "not active"),
        (replace(WELL, placed=(placed(leader=-1),)), "offline", Level.CRITICAL, "1 partition without a leader"),
        (replace(WELL, placed=(placed(away=1),)), "under-replicated", Level.CRITICAL, "not in sync"),
        (replace(WELL, placed=(placed(away=2),)), "under-replicated", Level.CRITICAL, "fewer than min.insync"),
        (replace(WELL, damaged=(placed(),)), "damage", Level.CRITICAL, "only the records before the damage"),
        (replace(WELL, controller=-1), "controller", Level.CRITICAL, "no controller"),
        (
            replace(WELL, voters=(VoterLag(1, 0), LATE, VoterLag(3, 0))),
            "controller",
            Level.CRITICAL,
            "If one more voter fails, the cluster cannot elect leaders",
        ),
        (
            replace(WELL, voters=(VoterLag(1, 0), LATE, replace(LATE, node=3))),
            "controller",
            Level.CRITICAL,
            "no majority",
        ),
        (replace(WELL, voters=(VoterLag(1, 0),)), "controller", Level.WARNING, "1 voters among 3"),
        (replace(WELL, skew_ms=-9000), "clocks", Level.WARNING, "9 s behind"),
        (replace(WELL, skew_ms=-20_850_000), "clocks", Level.WARNING, "6 hours behind"),
        (replace(WELL, disks={1: (Disk("/d", 100, 4, False, ()),)}), "disk", Level.CRITICAL, "4.0 % free"),
        (replace(WELL, disks={1: (Disk("/d", 100, 14, False, ()),)}), "disk", Level.WARNING, "14.0 % free"),
        (replace(WELL, disks={1: (Disk("/d", 100, 0, False, ()),)}), "disk", Level.CRITICAL, "writes are refused"),
        (replace(WELL, disks={1: (Disk("/d", -1, -1, True, ()),)}), "disk", Level.CRITICAL, "failed"),
        (replace(WELL, lags={"billing": 101}), "lag", Level.WARNING, "101 records behind"),
        (replace(WELL, placed=(placed(replicas=(1,)),), settings={}), "settings", Level.ADVICE, "only one replica"),
        (replace(WELL, placed=(placed("__t", replicas=(1,)),)), "settings", Level.WARNING, "only one replica"),
        (
            replace(WELL, settings={"t": {"unclean.leader.election.enable": "true"}}),
            "settings",
            Level.ADVICE,
            "may lack",
        ),
        (replace(WELL, settings={"t": {"min.insync.replicas": "4"}}), "settings", Level.WARNING, "one broker is down"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "3"}}), "settings", Level.WARNING, "one broker is down"),
        (replace(WELL, settings={"t": {"min.insync.replicas": "1"}}), "settings", Level.ADVICE, "only one copy"),
        (replace(WELL, unknown={"disk": "not served"}), "disk", Level.UNKNOWN, "not served"),
        (replace(WELL, alerts=(ALERT,)), "alerts", Level.WARNING, "expires in 3.0 days"),
    ],
)
def test_each_ailment_is_found_with_its_remedy_and_page(facts: Facts, check: str, level: Level, says: str) -> None:
    (finding,) = found(facts)
    assert (finding.check, finding.level) == (check, level)
    assert says in finding.message
    assert finding.remedy
    assert finding.docs in PAGES.values()


FULL = Disk("/d", 100, 0, False, ())
HELD = (Held("orders", 0, 7_000_000, 0), Held("__consumer_offsets", 0, 9_000_000, 0), Held("clicks", 0, 1, 0))


@pytest.mark.parametrize(
    ("facts", "subject", "remedy"),
    [
        (replace(WELL, fenced=(3,)), "3", "start broker 3 with its data directory"),
        (replace(WELL, fenced=(3,), starts={3: "sprawl start"}), "3", "On its machine, run: sprawl start"),
        (replace(WELL, fenced=(3,), placed=(placed(leader=-1),)), "t-0", "start broker 3"),
        (replace(WELL, placed=(placed(leader=-1),)), "t-0", "read the log of brokers 1, 2, 3"),
        (replace(WELL, active=(1,), controller=-1, voters=(VoterLag(1, 0),)), "1", "start broker 1. If it runs"),
        (replace(WELL, fenced=(3,), placed=(placed(away=1),)), "t-0", "start broker 3"),
        (replace(WELL, placed=(placed(away=1),)), "t-0", "look at disk and network of broker 3"),
        (
            replace(WELL, disks={1: (Disk("/d", 100, 0, False, HELD),)}),
            "1: /d",
            "sprawl-admin topic trim orders",
        ),
        (replace(WELL, placed=(placed(away=1),), disks={3: (FULL,)}), "t-0", "make room on the full disk of broker 3"),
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
        "a replica on a full disk",
        "a replica on a full disk and another",
        "a lagging group",
        "a wrong setting",
    ],
)
def test_a_finding_names_its_subject_and_the_next_step(facts: Facts, subject: str, remedy: str) -> None:
    findings = [each for each in found(facts) if each.subject == subject]
    assert [each for each in findings if remedy in (each.remedy or "")], findings
    for finding in findings:
        assert ("sprawl" in finding.remedy) is (finding.command is not None)
        assert finding.remedy.endswith(finding.command or "")


def test_the_command_of_an_alert_is_a_field_of_its_finding() -> None:
    alerts = Alerts(built_in())
    alerts.evaluate(Readings(0.0, link_lags={"old": 90.0}))
    alerts.evaluate(Readings(60.0, link_lags={"old": 90.0}))
    (finding,) = found(replace(WELL, alerts=[{**ALERT, **asdict(alert)} for alert in alerts.firing]))
    assert finding.command == "sprawl-admin link describe old"


def test_a_group_without_members_is_no_problem() -> None:
    """Flink, Kafka Streams and each `kcat` leave such groups."""
    (finding,) = found(replace(WELL, lags={"billing": 5, "left": 101}, deserted={"left"}))
    assert (finding.check, finding.level, finding.subject) == ("lag", Level.ADVICE, "left")


def test_doctor_omits_silenced_alerts_and_only_names_those_that_a_check_explains() -> None:
    lost = {**ALERT, "name": "SprawlBrokerLost", "severity": "critical", "subject": "broker 4"}
    facts = replace(WELL, fenced=(4,), alerts=(lost, {**ALERT, "silenced_until": 1}))
    brokers, alerts = found(facts)
    assert (brokers.check, alerts.check, alerts.level) == ("brokers", "alerts", Level.ADVICE), "it fires, so not ok"
    assert "SprawlBrokerLost" in str(alerts)
    assert ALERT["name"] not in str(alerts)
    assert [each.check for each in found(replace(facts, fenced=()))] == ["alerts"]


def test_only_warnings_make_the_strict_doctor_fail() -> None:
    """Kafka's defaults are one replica and min.insync.replicas=1. An upgrade that waits must not wait for them."""
    chosen = replace(
        WELL, placed=(placed("one", replicas=(1,)), placed()), settings={"t": {"min.insync.replicas": "1"}}
    )
    assert {each.level for each in found(chosen)} == {Level.ADVICE}
    assert is_well(diagnose(chosen), {Level.CRITICAL, Level.WARNING})


def test_damage_of_an_only_replica_comes_with_the_way_out() -> None:
    held = {1: (Disk("/data", 100 * GIB, 50 * GIB, False, (Held("t", 0, 1, 0),)),)}
    (finding, *_) = found(replace(WELL, placed=(placed(replicas=(1,)),), damaged=(placed(replicas=(1,)),), disks=held))
    assert (finding.check, finding.level, finding.subject) == ("damage", Level.CRITICAL, "t-0")
    assert finding.command == "sprawl accept-loss --data-dir /data", "without --yes, it only shows the loss"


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

    async def facts_of(_: object) -> Facts:
        answer = answers.pop(0)
        if isinstance(answer, ClusterRefusedError):
            raise answer
        return answer

    monkeypatch.setattr(doctor_facts, "facts_of", facts_of)
    monkeypatch.setattr(doctor_facts, "_AGAIN_SECONDS", 0)
    bad = {Level.CRITICAL}

    def examined(seconds: float) -> list[Finding]:
        return asyncio.run(doctor_facts.examine(cast(Session, None), 100, bad, seconds))

    assert not is_well(examined(0), bad), "without --wait it looks once"
    assert is_well(examined(60), bad)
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
        {**ALERT, "node": node, "subject": name, "text": f"certificate of listener {name} expires: replace its file"}
        for node in (1, 2, 3)
        for name in ("SSL", "REPLICATION")
    ]
    (finding,) = found(replace(WELL, alerts=alerts))
    assert (finding.subject, finding.remedy) == ("SSL, REPLICATION", "replace its file")
    assert finding.message == (
        "certificate of listener SSL expires (brokers 1, 2, 3); "
        "certificate of listener REPLICATION expires (brokers 1, 2, 3)"
    )


def test_a_broker_that_does_not_answer_explains_what_is_unknown() -> None:
    facts = replace(WELL, silent=(2,), unknown={"disk": "broker 2: no answer", "lag": "broker 2: no answer"})
    critical, *others = diagnose(facts)
    assert (critical.check, critical.subject, critical.level) == ("brokers", "2", Level.CRITICAL)
    assert all("DESCRIBE" not in (each.remedy or "") for each in others)
    (incident,) = incidents_of(diagnose(facts), [])
    assert incident.effects == ["not checked meanwhile: disk, lag"]
    denied = replace(WELL, unknown={"disk": "no right"}, denied={"disk"})
    assert "DESCRIBE" in (diagnose(denied)[0].remedy or "")


def test_a_new_cluster_of_three_is_well_by_the_strictest_measure(monkeypatch: pytest.MonkeyPatch) -> None:
    """Scripts for upgrades wait for this between two nodes."""
    monkeypatch.setattr(doctor, "_FILLING", 0.0)  # the disk of this machine is no part of the cluster
    with Cluster(3, in_memory=True, timeout=120) as running:
        running.create_topic("orders")
        words = ["cluster", "doctor", "--strict", "--wait", "-b", running.bootstrap_servers, "--timeout", "60"]
        done = CliRunner().invoke(cli.app, words)
    assert done.exit_code == 0, done.output


def test_a_terminal_shows_whole_commands_and_pages(capsys: pytest.CaptureFixture[str]) -> None:
    _show(diagnose(replace(WELL, fenced=(3,))))
    shown = capsys.readouterr().out.splitlines()
    assert shown[0] == "critical: broker 3"  # "3" for programs
    assert shown[2].startswith("  next: start broker 3 with its data directory")
    assert shown[3] == "  page: docs/operations.md#a-node-died"
    assert shown[-1].startswith("ok: offline, under-replicated")


def test_a_bad_finding_is_exit_code_7(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def facts_of(_: object) -> Facts:
        return replace(WELL, lags={"billing": 200_000})

    monkeypatch.setattr(doctor_facts, "facts_of", facts_of)
    words = ["cluster", "doctor", "-b", cluster.bootstrap_servers, "--timeout", "60"]
    assert CliRunner().invoke(cli.app, words).exit_code == 0
    assert CliRunner().invoke(cli.app, [*words, "--strict"]).exit_code == 7


@pytest.mark.parametrize(("limit", "subjects"), [(None, ["unjudged"]), (100, ["catching-up", "unjudged"])])
def test_a_large_lag_is_a_warning_only_without_a_verdict_or_with_a_limit(limit: int | None, subjects: list) -> None:
    well = {"group": "catching-up", "topic": "t", "kind": "catching-up", "level": "ok"}
    facts = replace(WELL, lags={"catching-up": 200_000, "unjudged": 200_000}, verdicts=[well])
    assert [finding.subject for finding in found(facts, limit)] == subjects


def test_a_verdict_whose_alert_is_silenced_is_only_advice() -> None:
    verdict = {"group": "g", "topic": "t", "kind": "lost", "level": "warning", "message": "m", "remedy": "r"}
    facts = replace(WELL, verdicts=[{**verdict, "command": None}])
    alert = {**ALERT, "name": "SprawlUnreadRecordsLost", "subject": "g/t", "silenced_until": 1}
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
        unknown={"disk": "brokers 2, 3: no answer"},
    )
    findings = {(finding.check, finding.subject): finding for finding in found(facts)}
    assert findings["controller", "1, 2, 3"].command == (
        "sprawl recover-quorum --data-dir /data --secret-file '/etc/my secret'"
    )
    assert findings["brokers", "2"].docs == PAGES["brokers"]
    assert findings["offline", "t-0"].remedy == "start brokers 2, 3"
    assert findings["machines", "machine b"].message == "is away: none of its brokers answers"
    assert findings["disk", "-"].remedy == "start brokers 2, 3, and check again"
    assert "disk" not in [incident.cause.check for incident in incidents_of(findings.values(), [])]


def test_partitions_of_an_isolated_node_are_not_called_broken() -> None:
    _, offline = found(replace(WELL, controller=-1, placed=(placed(leader=-1),)))
    assert offline.remedy.startswith("bring back a controller first")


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


@pytest.mark.parametrize(("machines", "step"), [("aaa", "add machines until there are 3"), ("abc", "wait while")])
def test_topics_that_wait_for_their_former_replicas_are_one_finding(machines: str, step: str) -> None:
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
