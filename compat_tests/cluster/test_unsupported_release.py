"""A release before the previous one never shares a cluster with this one, and its data survives a full stop."""

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.releases import UNSUPPORTED_COMMIT, until_in_sync
from tools.harness.earlier_version import earlier_version
from tools.harness.load import VerifiedLoad
from tools.harness.sprawl_server import SPRAWL

pytestmark = pytest.mark.needs("history")
PARTITIONS = 6


def rejection(node, program):
    node.program = program
    node.start(wait=False)
    assert node.ended(90) not in (0, None)
    return node.said()


@pytest.mark.timeout(500, func_only=True)
def test_older_release_is_upgraded_only_after_a_full_stop(tmp_path):
    older = earlier_version(UNSUPPORTED_COMMIT, tmp_path / "older")
    with Cluster(tmp_path / "cluster", {"default.replication.factor": "3"}, program=older) as cluster:
        create_topic(cluster.bootstrap, "orders", PARTITIONS)
        with VerifiedLoad(cluster.bootstrap, "orders", PARTITIONS) as load:
            load.until_flowing()
        first = cluster.nodes[0]
        first.stop()
        assert "Upgrade all brokers to 0.10.0 first" in rejection(first, SPRAWL)
        first.program = older
        first.start()
        until_in_sync(cluster)

        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.program = SPRAWL
            node.start(wait=False)
        for node in cluster.nodes:
            node.wait_ready()
        until_in_sync(cluster)
        assert load.check() > 0

        first.stop()
        assert "start a newer version" in rejection(first, older)
