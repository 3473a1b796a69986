"""`sprawl-admin broker`: on nodes that run in this process."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch
from uuid import UUID

import pytest
from click.testing import CliRunner
from msgspec import structs

from sprawl.admin import cli
from sprawl.admin.options import target
from sprawl.admin.session import Session, run
from sprawl.base.contract.loads import LoadAttribution, LoadLimit, LoadRow, NodeLoad
from sprawl.base.contract.partitions import RunningMove
from sprawl.operations.cluster.brokers import check_drain
from sprawl.operations.cluster.drain_obstacles import obstacle_of
from sprawl.operations.cluster.loads import load_row, load_sentence
from sprawl.operations.errors import NOT_FOUND, REFUSED
from sprawl.operations.layout import Placed, layout
from sprawl.testing import Cluster

HOSTS = {"sprawl.weight.ramp.step.ms": "1"}


@pytest.fixture(scope="module")
def cluster(routing: str) -> Iterator[Cluster]:
    with Cluster(4, HOSTS, in_memory=True, sprawl_routing=routing) as running:
        yield running


def ask(cluster: Cluster, *words: str) -> tuple[int, str]:
    done = CliRunner().invoke(cli.app, [*words, "--bootstrap", cluster.bootstrap_servers])
    return done.exit_code, done.output


def brokers(cluster: Cluster) -> dict[int, dict[str, Any]]:
    code, said = ask(cluster, "broker", "list", "-o", "json")
    assert code == 0, said
    return {row["id"]: row for row in json.loads(said)}


def test_brokers_are_listed_with_what_they_lead_and_hold(cluster: Cluster) -> None:
    cluster.create_topic("listed", partitions=4, replication_factor=3)
    found = brokers(cluster)
    assert sorted(found) == [1, 2, 3, 4]
    assert {row["state"] for row in found.values()} == {"active"}
    assert sum(row["replicas"] for row in found.values()) >= 12
    assert sum(row["leaders"] for row in found.values()) >= 4


def test_a_broker_that_stops_while_it_is_listed_is_fenced(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def without_the_last(session: Session, broker: int) -> tuple[str, int]:
        return await address(session, 9 if broker == 4 else broker)

    address = Session.address
    monkeypatch.setattr(Session, "address", without_the_last)
    assert [(row["state"], bool(row["version"])) for row in brokers(cluster).values()] == [
        *[("active", True)] * 3,
        ("fenced", False),
    ]


def test_a_broker_is_drained_and_resumes(cluster: Cluster) -> None:
    cluster.create_topic("drained", partitions=4, replication_factor=3)
    code, said = ask(cluster, "broker", "drain", "2")
    assert code == 0, said
    assert "broker 2 is empty" in said
    found = brokers(cluster)
    assert (found[2]["leaders"], found[2]["replicas"]) == (0, 0)
    assert sum(row["replicas"] for row in found.values()) >= 12
    assert [row["drained"] for row in found.values()] == [False, True, False, False]
    code, said = ask(cluster, "broker", "resume", "2")
    assert (code, "drain canceled" in said) == (0, True), said
    code, said = ask(cluster, "broker", "resume", "3")
    assert (code, "was not drained" in said) == (0, True), said


def test_a_drain_that_could_not_end_is_refused(routing: str) -> None:
    """The name sorts before internal topics, which have four replicas too while they move."""
    with Cluster(4, HOSTS, in_memory=True, sprawl_routing=routing) as cluster:  # the topic would block other drains
        cluster.create_topic("Everywhere", partitions=1, replication_factor=4)
        code, said = ask(cluster, "broker", "drain", "3")
    assert code == REFUSED
    assert "Everywhere-0 has 4 replicas, but only 3 active brokers remain without broker 3" in said


def test_the_brokers_tell_why_a_drain_would_wait() -> None:
    async def why(session: Session) -> str:
        return await obstacle_of(session, 3, await layout(session, "wide"))

    with Cluster(4, HOSTS, in_memory=True) as cluster:  # in the shared one, replicas may be moving
        cluster.create_topic("wide", partitions=1, replication_factor=4)
        told = run(target(cluster.bootstrap_servers, 10.0), why)
    assert told == "wide-0 has 4 replicas, and no other active broker can take one: add a broker"


def test_a_broker_that_is_not_there_cannot_be_drained(cluster: Cluster) -> None:
    code, said = ask(cluster, "broker", "drain", "9")
    assert code == NOT_FOUND
    assert "broker 9 does not exist; existing: 1, 2, 3, 4" in said


def test_broker_load_names_a_broker_that_has_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    async def loads(session: Session) -> list[LoadRow]:
        return [load_row(1, NodeLoad()), load_row(2, "is not active")]

    monkeypatch.setattr(Session, "loads", loads)  # test clusters serve no HTTP API
    with Cluster(1, in_memory=True) as cluster:
        code, said = ask(cluster, "broker", "load", "-o", "table")
    assert code == 0, said
    assert "incomplete: broker 2 is not active" in said


def test_few_batches_are_not_rounded_to_none() -> None:
    assert "0.4 batches/s" in load_sentence(NodeLoad(batches_per_second=0.4))


def test_latencies_of_an_overloaded_node_name_the_wait_that_they_lack() -> None:
    calm = NodeLoad(busy=0.5, produce_p50_ms=40.0, produce_p99_ms=96.0)
    assert "produce latency after the queue p50 40.0 ms" in load_sentence(calm)
    assert "clients see higher latencies" not in load_sentence(calm)
    assert "clients see higher latencies" in load_sentence(structs.replace(calm, busy=0.99, full=1.1))


def test_a_drain_counts_the_replicas_after_a_move_under_way(cluster: Cluster) -> None:
    where = target(cluster.bootstrap_servers, 60.0)
    wide = Placed("wide", UUID(int=7), 0, 1, 0, (1, 2, 4, 3), (1, 2, 3))
    with patch("sprawl.operations.cluster.brokers.layout", return_value=[wide]):
        assert "wide-0 has 4 replicas" in ask(cluster, "broker", "drain", "3", "--no-wait")[1]
        with patch(
            "sprawl.operations.cluster.brokers.moves",
            return_value=[RunningMove("wide", 0, [1, 2, 4, 3], [4], [3])],
        ):
            assert run(where, lambda session: check_drain(session, [3])) == [wide]


@pytest.mark.parametrize(
    ("replication", "text"), [(0.2, "capacity about 3 records/s"), (0.9, "replication causes 90%")]
)
def test_capacity_is_not_estimated_for_a_broker_that_mostly_follows(replication: float, text: str) -> None:
    attribution = LoadAttribution(
        limit=LoadLimit.CPU, topics=[], partitions=[], clients=[], replication=replication, unattributed=0
    )
    assert text in load_sentence(NodeLoad(highest_records_per_second=3, within_ms=100, attribution=attribution))
