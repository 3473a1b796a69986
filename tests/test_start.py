"""`sprawl start` as a user runs it: a child process on free ports, until it is told to stop."""

from __future__ import annotations

import json
import signal
import socket
import subprocess

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from tests.installed import Start, run
from tools.harness.sprawl_server import SprawlServer


def admin(process: SprawlServer, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of `sprawl-admin` in this process, because each process more takes a second."""
    done = CliRunner().invoke(cli.app, [*arguments, "--bootstrap", f"127.0.0.1:{process.port}"])
    return subprocess.CompletedProcess(arguments, done.exit_code, done.stdout, done.stderr)


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_node_starts_tells_that_it_is_ready_and_stops_cleanly(start_sprawl: Start, number: signal.Signals) -> None:
    node = start_sprawl()
    node.wait_ready()
    status = run("sprawl", "status", "--http", f"127.0.0.1:{node.http_port}")
    assert (status.returncode, status.stdout) == (0, f"127.0.0.1:{node.http_port}: ready\n")
    assert node.stop(number) == 0, node.said()
    assert node.said().rstrip().endswith("stopped")
    assert run("sprawl", "status", "--http", f"127.0.0.1:{node.http_port}").returncode == 5


@pytest.mark.long
def test_topics_can_be_administered_and_outlive_a_restart(start_sprawl: Start) -> None:
    node = start_sprawl()
    node.wait_ready()
    made = admin(node, "topic", "create", "words", "--partitions", "3", "--set", "retention.ms=60000", "-o", "json")
    assert made.returncode == 0, made.stderr
    topic_id = json.loads(made.stdout)["id"]
    again = admin(node, "topic", "create", "words")
    assert again.returncode == 6
    assert "TOPIC_ALREADY_EXISTS" in again.stderr
    wrong = admin(node, "topic", "create", "other", "--set", "retention.ms=-5")
    assert wrong.returncode == 1
    assert "retention.ms" in wrong.stderr
    cluster = json.loads(admin(node, "cluster", "describe", "-o", "json").stdout)
    assert [broker["port"] for broker in cluster["brokers"]] == [node.port]
    assert node.stop() == 0

    node = start_sprawl()
    node.wait_ready()
    found = json.loads(admin(node, "topic", "describe", "words", "-o", "json").stdout)
    assert found["id"] == topic_id
    assert found["settings"] == {"retention.ms": "60000"}
    assert len(found["partitions"]) == 3
    assert json.loads(admin(node, "cluster", "describe", "-o", "json").stdout)["cluster_id"] == cluster["cluster_id"]
    deleted = admin(node, "topic", "delete", "words", "--yes")
    assert deleted.returncode == 0, deleted.stderr
    assert json.loads(admin(node, "topic", "list", "-o", "json").stdout) == []
    assert "UNKNOWN_TOPIC_OR_PARTITION" in admin(node, "topic", "describe", "words").stderr


@pytest.mark.long
def test_metrics_are_served(start_sprawl: Start) -> None:
    import http.client

    node = start_sprawl()
    node.wait_ready()
    connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=5)
    connection.request("GET", "/metrics")
    body = connection.getresponse().read().decode()
    connection.close()
    assert "process_resident_memory_bytes" in body
    assert "sprawl_build_info" in body


@pytest.mark.long
def test_a_second_node_on_the_same_directory_is_refused(start_sprawl: Start) -> None:
    first = start_sprawl()
    first.wait_ready()
    second = start_sprawl()
    assert second.ended() == 1
    assert "cannot start" in second.said()
    assert first.stop() == 0


@pytest.mark.long
def test_a_port_in_use_is_told(start_sprawl: Start) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        node = start_sprawl(port=taken.getsockname()[1])
        assert node.ended() == 1
        assert "cannot start" in node.said()
        assert str(taken.getsockname()[1]) in node.said()
        assert "--listeners" in node.said()


@pytest.mark.long
def test_another_nodes_directory_is_refused(start_sprawl: Start) -> None:
    first = start_sprawl("--node-id", "4")
    first.wait_ready()
    assert first.stop() == 0
    second = start_sprawl("--node-id", "5")
    assert second.ended() == 1
    assert "belongs to broker 4" in second.said()


def test_wrong_settings_are_code_2(start_sprawl: Start) -> None:
    node = start_sprawl("--set", "num.partitions=0")
    assert node.ended() == 2
    assert "num.partitions=0 (from --set): must be at least 1." in node.said()


@pytest.mark.long
def test_a_node_that_was_killed_starts_again(start_sprawl: Start) -> None:
    node = start_sprawl()
    node.wait_ready()
    assert admin(node, "topic", "create", "kept").returncode == 0
    node.kill()
    node = start_sprawl()
    node.wait_ready()
    assert [topic["name"] for topic in json.loads(admin(node, "topic", "list", "-o", "json").stdout)] == ["kept"]
    assert node.stop() == 0
