"""The doctor names a bad link instead of blaming a running broker, and says whose view it shows."""

from __future__ import annotations

import json
from dataclasses import replace
from socket import socket

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.network import NetworkHealth, NetworkLink, NetworkLinkState
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.testing import Cluster
from sprawl.testing.settings import members
from tests.admin.healthy_cluster import WELL
from tools.harness.waiting import until

DOWN, UNSTABLE = NetworkLinkState.DOWN, NetworkLinkState.UNSTABLE


def network(state, *pairs, unreported=()):
    links = [NetworkLink(source, target, f"h{source}", f"h{target}", state, 9.0, 0) for source, target in pairs]
    return NetworkHealth(1, links, [], list(unreported), 0)


def kinds(facts):
    return {finding.kind: finding for finding in diagnose(facts) if finding.level is not Level.OK}


def test_fenced_broker_with_a_broken_link_is_not_blamed():
    facts = replace(WELL, active=(1, 2), fenced=(3,), hung=(3,))
    assert "broker-silent" in kinds(facts)
    facts = replace(facts, network=network(DOWN, (3, 1)))
    (incident,) = (incident for incident in incidents_of(diagnose(facts)) if incident.level is Level.CRITICAL)
    assert incident.kind == "network-impaired"
    assert [subject.name for subject in incident.subjects] == ["1", "3"]
    assert "broker-silent" not in kinds(facts)


def test_host_that_explains_several_links_is_the_only_subject():
    finding = kinds(replace(WELL, network=network(UNSTABLE, (1, 2), (3, 2))))["network-impaired"]
    assert (finding.level, finding.subject) == (Level.WARNING, "2")


def test_broker_that_has_stopped_is_reported_despite_its_unstable_links():
    facts = replace(WELL, active=(1, 2), fenced=(3,), network=network(UNSTABLE, (1, 3), unreported=[3]))
    assert "broker-down" in kinds(facts)


def test_demotion_explains_missing_replicas_after_the_links_have_recovered():
    placed = [replace(place, leader=1, replicas=(1, 2, 3), in_sync=(1, 2)) for place in WELL.placed]
    facts = replace(WELL, placed=placed, network=NetworkHealth(1, [], [3], [], 0))
    (incident,) = (incident for incident in incidents_of(diagnose(facts)) if incident.level is Level.CRITICAL)
    assert incident.kind == "network-probation"
    assert "rejoins by itself" in kinds(facts)["out-of-sync"].step


def doctor(*addresses):
    result = CliRunner().invoke(cli.app, ["cluster", "doctor", "-o", "json", "-b", ",".join(addresses)])
    return {row["kind"]: row for row in json.loads(result.stdout) if row["level"] != "ok"}


@pytest.mark.long
def test_doctor_leaves_an_isolated_broker_for_one_that_has_a_controller():
    with Cluster(3, {"broker.session.timeout.ms": "3000"}, in_memory=True, console=True, timeout=120) as cluster:
        cluster.create_topic("orders", partitions=3, replication_factor=3)
        isolated, other, _ = cluster.nodes
        isolated.cut_off()
        until("a fenced broker", lambda: "broker-isolated" in doctor(other.address), 120)

        findings = doctor(isolated.address)
        assert findings["broker-isolated"]["subject"] == str(isolated.id)
        assert findings["other-view"]["subject"] != str(isolated.id)
        assert not [row for row in findings.values() if row["check"] == "offline" or row["kind"] == "no-majority"]

        listed = CliRunner().invoke(cli.app, ["broker", "network", "-o", "json", "-b", isolated.address])
        assert json.loads(listed.stdout)["node"] != isolated.id


@pytest.mark.long
def test_doctor_reports_an_advertised_address_that_only_the_cluster_reaches(monkeypatch):
    def hide_the_last(*arguments):
        *others, last = members(*arguments)
        advertised = f"PLAINTEXT://127.0.0.1:{refusing.getsockname()[1]}"
        return [*others, BrokerConfig.of({**last.given, "advertised.listeners": advertised})]

    with socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        monkeypatch.setattr("sprawl.testing.cluster.members", hide_the_last)
        with Cluster(3, in_memory=True, timeout=120) as cluster:
            finding = doctor(cluster.nodes[0].address)["address-unreachable"]
            assert (finding["level"], finding["subject"]) == ("warning", str(cluster.nodes[2].id))
