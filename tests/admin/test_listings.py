"""Partitions, brokers and events are listed and described; lists are shown again and again with `--watch`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner, Result

from sprawl.admin import cli
from sprawl.operations.cluster.events import parsed_event
from sprawl.operations.errors import NOT_FOUND
from sprawl.testing import Cluster


@pytest.fixture(scope="module")
def cluster(routing: str) -> Iterator[Cluster]:
    with Cluster(2, in_memory=True, sprawl_routing=routing) as running:
        running.create_topic("orders", partitions=2, replication_factor=1)
        yield running


def run(cluster: Cluster, *words: str) -> Result:
    return CliRunner().invoke(cli.app, [*words, "-b", cluster.bootstrap_servers, "--timeout", "60"])


def ask(cluster: Cluster, *words: str) -> Any:
    done = run(cluster, *words)
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


def test_partitions_are_listed_and_picked_out(cluster: Cluster) -> None:
    rows = ask(cluster, "partition", "list", "orders")
    assert [(row["id"], row["state"]) for row in rows] == [("orders-0", "ok"), ("orders-1", "ok")]
    assert ask(cluster, "partition", "list", "orders", "--offline") == []
    assert ask(cluster, "partition", "list", "orders", "--under-replicated") == []
    home = rows[0]["replicas"][0]
    assert "orders-0" in [row["id"] for row in ask(cluster, "partition", "list", "--broker", str(home))]


def test_a_partition_is_described_with_each_replica(cluster: Cluster) -> None:
    run(cluster, "topic", "produce", "orders", "--partition", "1", "--value", "x")
    found = ask(cluster, "partition", "describe", "orders", "1")
    assert (found["start"], found["end"]) == (0, 1)
    (replica,) = found["replicas"]
    assert replica["leader"]
    assert replica["in_sync"]
    assert replica["directory"] is not None, "its own broker was asked"
    assert run(cluster, "partition", "describe", "orders", "7").exit_code == NOT_FOUND


def test_a_move_is_a_plan_until_told_to(cluster: Cluster) -> None:
    cluster.create_topic("moved", partitions=1, replication_factor=1)  # the move outlasts this test
    (home,) = ask(cluster, "partition", "list", "moved")[0]["replicas"]
    other = next(row["id"] for row in ask(cluster, "broker", "list") if row["id"] != home)
    (plan,) = ask(cluster, "partition", "move", "moved", "0", "--to", str(other))
    assert (plan["replicas"], plan["adding"], plan["removing"]) == ([home], [other], [home])
    assert ask(cluster, "partition", "list", "moved")[0]["replicas"] == [home]
    assert run(cluster, "partition", "move", "moved", "0", "--to", "99").exit_code == NOT_FOUND
    assert run(cluster, "partition", "move", "moved", "0", "--to", str(other), "--yes").exit_code == 0


def test_a_broker_is_described_with_its_directories(cluster: Cluster) -> None:
    broker = ask(cluster, "broker", "list")[0]["id"]
    found = ask(cluster, "broker", "describe", str(broker))
    assert (found["id"], found["state"]) == (broker, "active")
    assert found["directories"]
    assert run(cluster, "broker", "describe", "99").exit_code == NOT_FOUND


@pytest.mark.parametrize(
    "words", [["topic", "list"], ["broker", "list"], ["group", "list"], ["partition", "list"], ["partition", "moves"]]
)
def test_a_list_is_shown_again_until_interrupted(
    cluster: Cluster, words: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    shown = 0

    async def interrupted(seconds: float) -> None:
        nonlocal shown
        assert seconds == 7
        shown += 1
        if shown == 3:
            raise KeyboardInterrupt

    monkeypatch.setattr("sprawl.admin.options.pause", interrupted)
    once = run(cluster, *words, "-o", "name").stdout
    done = run(cluster, *words, "-o", "name", "--watch", "7")
    assert done.exit_code == 0
    if words[0] in ("topic", "broker"):
        assert done.stdout == once * 3


def test_a_new_cluster_has_no_events_and_later_ones_are_read_from_their_topic() -> None:
    with Cluster(
        1, in_memory=True, broker_session_timeout_ms=600_000
    ) as alone:  # on a busy machine it has none, either
        assert ask(alone, "event", "list") == []
        alone.create_topic("__sprawl_events", partitions=1)
        for weight in ("0", "1"):
            assert run(alone, "config", "alter", "broker", "1", "--set", f"sprawl.weight={weight}").exit_code == 0
        done = run(alone, "event", "watch", "--tail", "1", "--kind", "drain-ended", "--count", "1")
        assert json.loads(done.stdout)["kind"] == "drain-ended"
        (row,) = ask(alone, "event", "list", "--kind", "drain-ended")
        assert (row["subject"], row["reason"]) == ("node 1", "weight is no longer 0")
        assert "broker 1" in run(alone, "event", "list", "--kind", "drain-ended", "-o", "table").stdout


@pytest.mark.parametrize("value", [b"", b"{}", b"[]", b'{"time": "x"}'])
def test_a_record_that_is_no_event_is_passed_over(value: bytes) -> None:
    assert parsed_event(value) is None
