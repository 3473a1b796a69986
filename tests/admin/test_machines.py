"""The doctor tells what stops with a machine or a rack, and commands take a machine in place of a broker."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.options import target
from sprawl.admin.session import Session, run
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.deleted_topics import KeptTopic
from sprawl.base.contract.diagnosis import (
    Finding,
    Level,
    Subject,
    SubjectType,
)
from sprawl.base.contract.loads import ForwardedClient, ForwardedTraffic, LoadRow
from sprawl.cluster.metadata.machines import BrokerMachine
from sprawl.operations.doctor.brokers import BROKER_DOWN
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.facts import Facts, VoterLag
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.doctor.machines import judge_stop
from sprawl.operations.doctor.outages import Outages
from sprawl.operations.errors import CONFLICT, NOT_FOUND, UNHEALTHY, USAGE
from sprawl.operations.machines import machine_names
from sprawl.operations.topics.partitions import set_replicas
from sprawl.testing import Cluster
from sprawl.testing.settings import members
from tests.admin.healthy_cluster import WELL, placed

MACHINES = {1: "a", 2: "a", 3: "b", 4: "b", 5: "c", 6: "c"}
SPREAD = replace(
    WELL,
    active=tuple(MACHINES),
    machines=MACHINES,
    voters=tuple(VoterLag(node, 0) for node in (1, 3, 5)),
    placed=(placed(replicas=(2, 4, 6)),),
)


def answers(facts: Facts) -> dict[str, Finding]:
    return {finding.subject: finding for finding in diagnose(facts) if finding.check == "machines"}


def warnings(facts: Facts) -> dict[str, str]:
    return {subject: finding.cause for subject, finding in answers(facts).items() if finding.level is Level.WARNING}


def test_each_machine_and_rack_gets_an_answer() -> None:
    findings = answers(replace(SPREAD, racks={node: machine.upper() for node, machine in MACHINES.items()}))
    assert list(findings) == ["machine a", "machine b", "machine c", "rack A", "rack B", "rack C"]
    assert {finding.level for finding in findings.values()} == {Level.OK}


def test_wording_names_brokers_that_may_be_drained() -> None:
    replicas = (placed(replicas=(1, 2, 3)), placed("other", replicas=(1, 2, 4)))
    assert "on brokers 5, 6: after a drain, run `broker resume`" in str(
        answers(replace(SPREAD, placed=replicas))["machine a"].remedy
    )
    in_use = answers(replace(SPREAD, placed=(*replicas, placed("third", replicas=(1, 5, 6)))))
    assert str(in_use["machine a"].remedy).startswith("wait while")


@pytest.mark.parametrize(
    ("active", "command"),
    [((1, 3, 5), "topic alter t --replicas 3"), ((1, 3), "config alter topic t --set min.insync.replicas=1")],
)
def test_topic_that_needs_both_replicas_gets_a_third_if_there_is_a_broker(active, command) -> None:
    facts = replace(SPREAD, active=active, placed=(placed(replicas=(1, 3)),))
    assert [finding.command for finding in diagnose(facts) if finding.check == "settings"] == [
        f"sprawl-admin {command}"
    ]


def test_two_voters_on_one_machine_are_a_finding() -> None:
    assert list(warnings(replace(SPREAD, voters=WELL.voters))) == ["machine a"]


@pytest.mark.parametrize(
    ("replicas", "settings", "effect"),
    [
        ((1, 2, 3), {"min.insync.replicas": "2"}, (0, 1)),
        ((1, 2, 3), {"min.insync.replicas": "1"}, (0, 0)),
        ((1, 2), {"min.insync.replicas": "1"}, (1, 0)),
        ((1,), {"min.insync.replicas": "2"}, (1, 0)),
        ((1, 2), {"min.insync.replicas": "2", "diskless.enable": "true"}, (0, 0)),
    ],
)
def test_partitions_stop_by_their_replicas_and_min_insync_replicas(
    replicas: tuple[int, ...], settings: dict[str, str], effect: tuple[int, int]
) -> None:
    facts = replace(SPREAD, placed=(placed(replicas=replicas),), settings={"t": settings})
    outage = Outages(facts.placed, facts.settings, MACHINES, (1, 3, 5), only_in_sync=False).without({1, 2})
    assert (len(outage.offline), len(outage.read_only)) == effect
    assert list(warnings(facts)) == (["machine a"] if outage else [])


def test_one_of_two_racks_must_not_fail() -> None:
    findings = answers(replace(SPREAD, racks={node: "x" if node < 5 else "y" for node in MACHINES}))
    assert (findings["rack x"].level, findings["rack y"].level) == (Level.WARNING, Level.OK)


def test_wording_names_what_stops_with_a_rack() -> None:
    racks = {node: "x" if node < 5 else "y" for node in MACHINES}
    finding = answers(replace(SPREAD, racks=racks, placed=(*SPREAD.placed, placed("one", replicas=(1,)))))["rack x"]
    assert finding.cause == (
        "if it fails, the voters lose their majority, so no leaders are elected and no topics are created; "
        "no replica remains of 1 partition (one-0); acks=all is rejected in 1 partition (t-0)"
    )
    assert "add racks until there are three" in finding.step


def test_a_cluster_on_one_machine_has_no_finding_but_says_so() -> None:
    (finding,) = answers(replace(SPREAD, machines=dict.fromkeys(MACHINES, "a"))).values()
    assert (finding.level, finding.subject) == (Level.OK, "machine a")


def test_unknown_machines_are_not_called_well() -> None:
    (finding,) = answers(replace(SPREAD, unknown={"machines": "denied"})).values()
    assert finding.level is Level.UNKNOWN


def test_no_other_machine_may_stop_while_a_broker_is_down() -> None:
    facts = replace(SPREAD, active=(1, 2, 3, 4, 5), fenced=(6,), placed=(placed(replicas=(2, 4, 6), away=1),))
    assert list(warnings(facts)) == ["machine a, machine b"]
    assert [incident.check for incident in incidents_of(diagnose(facts), [])] == ["brokers"]
    refusal = judge_stop(facts, Subject(SubjectType.MACHINE, "a"), frozenset({1, 2}))
    assert (refusal.level, refusal.caused_by) == (Level.CRITICAL, BROKER_DOWN.of_brokers([6]))
    assert judge_stop(facts, Subject(SubjectType.MACHINE, "c"), frozenset({5, 6})).level is Level.OK


def test_a_machine_that_is_away_is_not_called_well() -> None:
    facts = replace(SPREAD, active=(1, 2, 3, 4), fenced=(5, 6), placed=(placed(replicas=(2, 4, 6), away=1),))
    finding = answers(facts)["machine c"]
    assert (finding.level, finding.caused_by) == (Level.WARNING, BROKER_DOWN.of_brokers([5, 6]))
    assert {incident.check for incident in incidents_of(diagnose(facts), [])} == {"brokers"}


def test_no_other_machine_may_stop_while_a_replica_or_a_voter_catches_up() -> None:
    behind = replace(SPREAD, placed=(placed(replicas=(2, 4, 6), away=1),))
    late = replace(SPREAD, voters=(*SPREAD.voters[:2], VoterLag(5, 60_000)))
    levels = [
        judge_stop(facts, Subject(SubjectType.MACHINE, "a"), frozenset({1, 2})).level
        for facts in (SPREAD, behind, late)
    ]
    assert levels == [Level.OK, Level.CRITICAL, Level.CRITICAL]


def test_machines_of_one_name_in_two_racks_are_told_apart() -> None:
    machines = {1: BrokerMachine("x", "m"), 2: BrokerMachine("y", "m"), 3: BrokerMachine("y", "n")}
    assert machine_names(machines) == {1: "x/m", 2: "y/m", 3: "n"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Brokers 1 and 4 are on machine m1, 2 and 5 on m2, and 3 on m0."""

    def on_machines(*arguments: Any) -> list[BrokerConfig]:
        return [BrokerConfig.of({**node.given, "sprawl.host": f"m{node.id % 3}"}) for node in members(*arguments)]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sprawl.testing.cluster.members", on_machines)
        settings = {"sprawl.weight.ramp.step.ms": "1", "min.insync.replicas": "2"}
        with Cluster(5, settings, in_memory=True, timeout=180) as running:
            running.create_topic("orders", partitions=5, replication_factor=3)
            yield running


def ask(cluster: Cluster, *words: str, code: int = 0) -> str:
    done = CliRunner().invoke(cli.app, [*words, "--bootstrap", cluster.bootstrap_servers, "--timeout", "60"])
    assert done.exit_code == code, done.output
    return done.output


def replicas_by_broker(cluster: Cluster) -> dict[int, int]:
    return {row["id"]: row["replicas"] for row in json.loads(ask(cluster, "broker", "list"))}


@pytest.mark.long
def test_brokers_are_listed_by_machine(cluster: Cluster) -> None:
    rows = json.loads(ask(cluster, "broker", "list"))
    assert [(row["id"], row["machine"]) for row in rows] == [(1, "m1"), (2, "m2"), (3, "m0"), (4, "m1"), (5, "m2")]
    lines = [line.split()[:2] for line in ask(cluster, "broker", "list", "-o", "table").splitlines()]
    assert [line for line in lines if line and line[0].isdecimal()] == [
        ["3", "m0"],
        ["1", "m1"],
        ["4", "m1"],
        ["2", "m2"],
        ["5", "m2"],
    ]


def test_a_broker_or_a_machine_must_be_named(cluster: Cluster) -> None:
    ask(cluster, "broker", "drain", code=USAGE)
    ask(cluster, "broker", "drain", "1", "--machine", "m1", code=USAGE)
    assert "existing: m0, m1, m2" in ask(cluster, "broker", "drain", "--machine", "m9", code=NOT_FOUND)
    assert "existing: m0, m1, m2" in ask(cluster, "cluster", "doctor", "--machine", "m9", "--wait", code=NOT_FOUND)
    assert "broker 1 is still active" in ask(cluster, "broker", "unregister", "--machine", "m1", code=CONFLICT)


def test_further_replicas_go_to_other_machines(cluster: Cluster) -> None:
    cluster.create_topic("grows", partitions=5, replication_factor=1)
    where = target(cluster.bootstrap_servers, 60.0)
    rows = run(where, lambda session: set_replicas(session, "grows", 3, execute=True))
    assert [len({broker % 3 for broker in row.target}) for row in rows] == [3] * 5


@pytest.mark.long
def test_a_machine_is_drained_and_gets_its_replicas_back(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def deleted_topics(*_: Any, answer: type) -> list[KeptTopic]:
        return [
            KeptTopic(name, UUID(int=1), 2, 0, left_ms=1, disk_bytes=1, tier_bytes=0, copies=copies, problem="")
            for name, copies in (("safe", [[1, 2], [3]]), ("last", [[2, 3], [1, 4]]))
        ]

    may_stop = ("cluster", "doctor", "--machine", "m2", "-o", "table")
    assert "machine m2: if it fails, the cluster stays available" in ask(cluster, *may_stop, "--wait")
    output = ask(cluster, "broker", "drain", "--machine", "m1")
    assert "not check whether it holds the last copy of deleted topics" in output, "test clusters serve no HTTP API"
    assert "machine m1 is empty" in output
    assert [broker for broker, count in replicas_by_broker(cluster).items() if not count] == [1, 4]
    assert "acks=all is rejected" in ask(cluster, *may_stop, code=UNHEALTHY)

    client = ForwardedClient(client_id="checkout", host="10.0.0.5", batches_per_second=50)
    forwarding = [LoadRow(1, forwarded=ForwardedTraffic(batches_per_second=50, clients=[client]))]
    released = [LoadRow(1, forwarded=ForwardedTraffic(batches_per_second=0, clients=[]))]
    assert "forwarded producers were not checked" in ask(cluster, "cluster", "doctor", "--machine", "m1", "--wait")
    with monkeypatch.context() as patch:
        patch.setattr(Session, "loads", AsyncMock(side_effect=[forwarding, forwarding, released]))
        (result,) = json.loads(ask(cluster, "cluster", "doctor", "--machine", "m1", code=UNHEALTHY))
        assert result["kind"] == "still-forwarding"
        assert "'checkout' at 10.0.0.5" in ask(cluster, "broker", "drain", "1")
        assert Session.loads.await_count == 3

    with monkeypatch.context() as patch:
        patch.setattr(Session, "http", deleted_topics)
        output = ask(cluster, "broker", "drain", "1", code=CONFLICT)  # broker 4 has a copy, but is drained too
    assert "the last copy of deleted topics: last." in output
    assert "is empty" not in output

    ask(cluster, "broker", "resume", "--machine", "m1")
    ask(cluster, *may_stop, "--wait")
    assert all(replicas_by_broker(cluster).values())


def test_one_replica_is_right_for_one_node_and_gets_one_command_on_several_machines() -> None:
    narrow = replace(SPREAD, placed=(placed(replicas=(1,)),))
    assert "sprawl-admin topic grow --yes" in [finding.command for finding in diagnose(narrow)]
    assert "sprawl-admin topic grow --yes" in str(answers(narrow)["machine a"].remedy)
    alone = replace(narrow, active=(1,), machines={1: "a"})
    assert [finding.level for finding in diagnose(alone) if finding.check == "settings"] == [Level.OK]
