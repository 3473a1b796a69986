"""Breaks a cluster of a released version with one request, and recovers it as docs/upgrade-notes.md says."""

import json
import socket

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from sprawl.admin.session import Target, run
from sprawl.operations.cluster.quorum import describe_quorum
from tools.harness.cluster import in_sync
from tools.harness.earlier_version import earlier_version
from tools.harness.load import VerifiedLoad
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("history")
PARTITIONS = 6


def voters(cluster):
    """Returns the IDs of the voters, beginning with the controller."""
    quorum = run(Target(tuple(cluster.bootstrap.split(",")), 30.0), describe_quorum)
    return [quorum.leader, *(replica.node for replica in quorum.replicas if replica.role == "voter")]


def send_unencodable_topic(port):
    """Does not wait for the response, because the controller never sends one."""
    topic = {"name": "lost", "partitions": 3, "configs": {"sprawl.retention.wait.groups": "team \ud83d"}}
    body = json.dumps(topic)
    head = (
        f"POST /v1/topics HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    )
    connection = socket.create_connection(("127.0.0.1", port))
    connection.sendall(f"{head}\r\n\r\n{body}".encode())
    return connection


@pytest.mark.parametrize("commit", ["48fbe8b", pytest.param("dbaf6f0", marks=pytest.mark.release)])
def test_upgrade_recovers_a_cluster_that_cannot_replay_its_metadata(commit, tmp_path):
    released = earlier_version(commit, tmp_path / "released")
    cluster = Cluster(tmp_path / "cluster", {"default.replication.factor": "3"}, program=released)
    with cluster:
        create_topic(cluster.bootstrap, "orders", PARTITIONS)
        until("three voters", lambda: len(voters(cluster)) == 3, 60, pause=0.2)
        with VerifiedLoad(cluster.bootstrap, "orders", PARTITIONS) as load:
            load.until_flowing()
        controller = cluster.node(voters(cluster)[0])
        with send_unencodable_topic(controller.http_port):
            controller.until_said("UnicodeEncodeError")
        failing, survivor = cluster.others(controller.number)
        failing.kill()
        survivor.until_said("there is no topic with id")
        for node in cluster.nodes:
            node.kill()
        survivor.start(wait=False)
        assert survivor.ended(60) not in (0, None), "the released version cannot start again"

        for node in cluster.nodes:
            node.program = SPRAWL
            node.start(wait=False)
        for node in cluster.nodes:
            node.wait_ready()
        assert "metadata log: skipped" in survivor.said()
        until("all in sync", lambda: in_sync(cluster.bootstrap, "orders", 3), 60, pause=0.2)
        create_topic(cluster.bootstrap, "lost", 1)
        assert load.check() > 0
