"""kafka-cluster, kafka-metadata-quorum, kafka-reassign-partitions and others that operators call."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from compat_tests.conftest import MakeTopic
from compat_tests.java_tools.tools import Tool, call
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until


@pytest.mark.feature("admin: cluster")
def test_the_cluster_and_its_quorum_are_described(bootstrap: str) -> None:
    told = call("cluster", "cluster-id", "--bootstrap-server", bootstrap)
    assert re.fullmatch(r"Cluster ID: [\w-]{22}\s*", told)
    told = call("cluster", "list-endpoints", "--bootstrap-server", bootstrap)
    assert re.search(r"^1\s+127\.0\.0\.1\s", told, re.MULTILINE)
    told = call("metadata-quorum", "--bootstrap-server", bootstrap, "describe", "--status")
    assert re.search(r"LeaderId:\s+1\n", told)
    told = call("features", "--bootstrap-server", bootstrap, "describe")
    assert re.search(r"Feature: metadata\.version\s.*FinalizedVersionLevel: 4\.", told)


@pytest.mark.feature("admin: cluster")
def test_a_cluster_begins_with_the_features_of_an_older_release_and_is_upgraded(tmp_path: Path) -> None:
    server = SprawlServer(tmp_path)
    where = ("--data-dir", str(server.data_directory))
    subprocess.run([server.command()[0], "format", *where, "--release-version", "3.9"], check=True)
    with server:
        features = ("features", "--bootstrap-server", server.bootstrap)
        assert re.search(r"metadata\.version\s.*FinalizedVersionLevel: 3\.9-IV0", call(*features, "describe"))
        told = call(*features, "upgrade", "--release-version", "4.2")
        assert "group.version was upgraded to 1." in told and "metadata.version was upgraded to 29." in told
        told = call(*features, "downgrade", "--feature", "metadata.version=27", "--feature", "share.version=0")
        assert "metadata.version was downgraded to 27." in told and "share.version was downgraded to 0." in told


@pytest.mark.feature("admin: cluster")
def test_tools_talk_to_the_controller_listener(tmp_path: Path) -> None:
    server = SprawlServer(tmp_path)
    at = f"127.0.0.1:{leased_port()}"
    server.settings = {
        "listeners": f"PLAINTEXT://{server.bootstrap},CONTROLLER://{at}",
        "controller.listener.names": "CONTROLLER",
    }
    with server:
        to = ("--bootstrap-controller", at)
        assert re.search(
            rf"^1\s+127\.0\.0\.1\s+{at.rpartition(':')[2]}\s", call("cluster", "list-endpoints", *to), re.M
        )
        assert re.search(r"LeaderId:\s+1\n", call("metadata-quorum", *to, "describe", "--status"))
        assert "group.version can be downgraded to 0." in call(
            "features", *to, "downgrade", "--feature", "group.version=0", "--dry-run"
        )
        broker = ("configs", *to, "--entity-type", "brokers", "--entity-name", "1")
        call(*broker, "--alter", "--add-config", "log.cleaner.threads=2")
        assert "log.cleaner.threads=2" in call(*broker, "--describe")


@pytest.mark.feature("admin: partitions")
def test_partitions_are_moved_and_leaders_elected(new_topic: MakeTopic, tool: Tool, tmp_path: Path) -> None:
    topic = new_topic(partitions=2)
    wanted = tmp_path / "topics.json"
    wanted.write_text(json.dumps({"version": 1, "topics": [{"topic": topic}]}))
    told = tool("reassign-partitions", "--generate", "--topics-to-move-json-file", str(wanted), "--broker-list", "1")
    plan = tmp_path / "plan.json"
    plan.write_text(told.split("Proposed partition reassignment configuration")[1])
    of = ("--reassignment-json-file", str(plan))
    assert "Successfully started" in tool("reassign-partitions", "--execute", "--throttle", "1000000", *of)
    until("the end of the moves", lambda: "No partition reassignments found." in tool("reassign-partitions", "--list"))
    told = tool("reassign-partitions", "--verify", *of)
    assert f"Reassignment of partition {topic}-1 is completed." in told
    of = ("--election-type", "preferred", "--topic", topic, "--partition", "0")
    assert f"Valid replica already elected for partitions {topic}-0" in tool("leader-election", *of)


@pytest.mark.feature("admin: configs")
def test_settings_of_all_brokers_are_altered(tool: Tool) -> None:
    everywhere = ("--entity-type", "brokers", "--entity-default")
    tool("configs", *everywhere, "--alter", "--add-config", "log.retention.ms=100000000")
    assert "log.retention.ms=100000000" in tool("configs", *everywhere, "--describe")
    tool("configs", *everywhere, "--alter", "--delete-config", "log.retention.ms")
    assert "log.retention.ms" not in tool("configs", *everywhere, "--describe")


@pytest.mark.feature("groups: join and leave")
def test_verifiable_consumer_consumes_and_commits_all_records(topic: str, group: str, tool: Tool) -> None:
    tool("verifiable-producer", "--topic", topic, "--max-messages", "100")
    told = tool(
        "verifiable-consumer", "--topic", topic, "--group-id", group, "--max-messages", "100",
        "--reset-policy", "earliest",
    )  # fmt: skip
    events = [json.loads(line) for line in told.splitlines() if line.startswith("{")]
    assert [event["name"] for event in events][:2] == ["startup_complete", "partitions_assigned"]
    assert sum(event["count"] for event in events if event["name"] == "records_consumed") == 100
    assert all(event["success"] for event in events if event["name"] == "offsets_committed")


@pytest.mark.feature("idempotence")
def test_describe_producers_lists_active_producer_of_partition(topic: str, tool: Tool) -> None:
    tool("console-producer", "--topic", topic, given="one\ntwo\n")
    told = tool("transactions", "describe-producers", "--topic", topic, "--partition", "0")
    columns, writer = told.splitlines()
    assert columns.split()[:4] == ["ProducerId", "ProducerEpoch", "LatestCoordinatorEpoch", "LastSequence"]
    assert writer.split()[1:4] == ["0", "-1", "1"], told
