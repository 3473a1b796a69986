"""Two of three machines are lost under load. An operator follows docs/disaster-recovery.md."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import in_sync
from tools.harness.load import VerifiedLoad
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.long


def run(program: str, *arguments: object) -> tuple[int, str]:
    command = [str(SPRAWL.with_name(program)), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    return done.returncode, done.stdout + done.stderr


def test_recover_quorum_rebuilds_the_cluster_from_the_last_node(tmp_path: Path, new_name: Callable[[], str]) -> None:
    topic = new_name()
    with Cluster(tmp_path) as cluster:
        first, second, last = cluster.nodes
        command = ("recover-quorum", "--data-dir", last.data_directory)
        create_topic(cluster.bootstrap, topic, 3, {"min.insync.replicas": "2"})
        group = {"bootstrap.servers": last.bootstrap, "group.id": "billing"}
        consumer = Consumer(group)
        consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
        consumer.close()
        assert run("sprawl-admin", "-b", last.bootstrap, "cluster", "doctor", "--wait")[0] == 0

        with VerifiedLoad(cluster.bootstrap, topic, 3) as load:
            load.until_flowing()
            first.kill()
            second.kill()
            _, findings = run("sprawl-admin", "-b", last.bootstrap, "cluster", "doctor", "-o", "json")
            worst = json.JSONDecoder().raw_decode(findings)[0][0]
            assert worst["command"] is None
            assert f"`sprawl {' '.join(map(str, command))}`" in json.dumps(worst)
            assert "in a few seconds" not in findings
            assert "a-node-hangs" not in findings
            assert "a running broker is using" in run("sprawl", *command, "--yes")[1]
            last.stop()
            code, plan = run("sprawl", *command)
            assert code == 0, plan
            assert "no surviving replica was in sync: none" in plan
            assert "removed permanently: 1, 2" in plan
            assert "The surviving brokers now form the cluster" in run("sprawl", *command, "--yes")[1]
            assert "Nothing to recover" in run("sprawl", *command, "--yes")[1]
            last.start()
            load.until_flowing()
            _, findings = run("sprawl-admin", "-b", last.bootstrap, "cluster", "doctor", "-o", "json")
            assert "add hosts until there are 3" in findings

            for _ in range(2):  # the cluster refuses the first start, and the node itself the second
                first.start(wait=False)
                assert first.ended() == 78
            assert "broker 3 removed this broker" in first.said()
            for node in (first, second):
                node.wipe()
                node.format(cluster.cluster_id, cluster.secret)
                node.start(wait=False)
            until("three replicas in sync", lambda: in_sync(last.bootstrap, topic, 3), 90, pause=0.2)
        assert load.check() > 0
        consumer = Consumer(group)
        assert consumer.committed([TopicPartition(topic, 0)], 60)[0].offset == 1
        consumer.close()


def test_recover_quorum_fails_while_other_brokers_are_running(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        last = cluster.node(3)
        assert run("sprawl-admin", "-b", last.bootstrap, "cluster", "doctor", "--strict", "--wait")[0] == 0
        last.stop()
        code, refusal = run("sprawl", "recover-quorum", "--data-dir", last.data_directory, "--yes")
        assert code == 1
        assert "these brokers are still running: 1, 2" in refusal
        last.start()
