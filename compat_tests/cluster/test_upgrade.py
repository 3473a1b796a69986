"""A rolling upgrade from the previous release under load, and its rollback."""

from __future__ import annotations

from pathlib import Path

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.releases import PAUSE, PREVIOUS_COMMIT, PREVIOUS_VERSION, until_in_sync
from sprawl import __version__
from sprawl.admin.session import Target, run
from sprawl.operations.listings import list_broker_versions
from tools.harness.coordinator_history import check_history, write_history
from tools.harness.earlier_version import earlier_version
from tools.harness.load import VerifiedLoad, Witness
from tools.harness.sprawl_server import SPRAWL

pytestmark = pytest.mark.needs("history")

PARTITIONS = 6


def versions(cluster: Cluster) -> list[str]:
    brokers = run(Target(tuple(cluster.bootstrap.split(",")), 30.0), list_broker_versions)
    return [broker.version for broker in brokers]


def replace_nodes(cluster: Cluster, load: VerifiedLoad, program: Path) -> None:
    for node in cluster.nodes:
        load.until_flowing()
        node.stop()
        node.program = program
        node.start()
        until_in_sync(cluster)
        expected = [__version__ if other.program == SPRAWL else PREVIOUS_VERSION for other in cluster.nodes]
        assert versions(cluster) == expected


def test_a_cluster_is_upgraded_node_by_node_under_load(tmp_path: Path) -> None:
    released = earlier_version(PREVIOUS_COMMIT, tmp_path / "released")
    settings = {"default.replication.factor": "3", "min.insync.replicas": "2"}
    with Cluster(tmp_path / "cluster", settings, program=released) as cluster:
        create_topic(cluster.bootstrap, "orders", PARTITIONS)
        write_history(cluster.bootstrap)
        with (
            Witness(cluster.bootstrap, "orders", PARTITIONS) as witness,
            VerifiedLoad(cluster.bootstrap, "orders", PARTITIONS, pause=PAUSE) as load,
        ):
            replace_nodes(cluster, load, SPRAWL)
            crashed = cluster.nodes[0]
            crashed.kill()  # what its recovery writes must suit the earlier version, too
            crashed.start()
            until_in_sync(cluster)
            replace_nodes(cluster, load, released)
            load.until_flowing()
        assert load.check(witness) > 100
        check_history(cluster.bootstrap)
