"""Rolling upgrades from released versions under load, and downgrades to the latest releases."""

from __future__ import annotations

from pathlib import Path

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.load import Load, Witness, in_sync
from compat_tests.cluster.nodes import SPRAWL, Cluster
from sprawl import __version__
from sprawl.admin.operations.listings import list_broker_versions
from sprawl.admin.session import Target, run
from tools.earlier_version import earlier_version
from tools.harness.coordinator_history import check_history, write_history
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("history")

PARTITIONS = 6
PAUSE = 0.002
"""Seconds between records: each stop meets requests in flight."""
VERSIONS = {
    "c6626e3": "0.2.0",
    "7940ad0": "0.3.0",
    "5dfda9c": "0.4.0",
    "dbaf6f0": "0.5.0",
    "48fbe8b": "0.6.0",
    "1b0a9b9": "0.7.0",
    "143da06": "0.8.0",
}
RELEASED = ("f347bed", "ccb1db8", "aab9c99", "f82b4e6", *VERSIONS)


def from_each_release(oldest: str = RELEASED[0]) -> pytest.MarkDecorator:
    """CI upgrades from the oldest and the newest release, and `make test-release` also from those in between."""
    first, *between, last = RELEASED[RELEASED.index(oldest) :]
    releases = [first, *(pytest.param(commit, marks=pytest.mark.release) for commit in between), last]
    return pytest.mark.parametrize("commit", releases)


def versions(cluster: Cluster) -> list[str]:
    brokers = run(Target(tuple(cluster.bootstrap.split(",")), 30.0), list_broker_versions)
    return [broker.version for broker in brokers]


def until_in_sync(cluster: Cluster) -> None:
    until("all in sync", lambda: in_sync(cluster.bootstrap, "orders", 3), 60, pause=0.2)


def replace_nodes(cluster: Cluster, load: Load, program: Path, released_version: str) -> None:
    for node in cluster.nodes:
        load.flows()
        node.stop()
        node.program = program
        node.start()
        until_in_sync(cluster)
        expected = [__version__ if other.program == SPRAWL else released_version for other in cluster.nodes]
        assert versions(cluster) == expected


@from_each_release()
def test_a_cluster_is_upgraded_node_by_node_under_load(commit: str, tmp_path: Path) -> None:
    released = earlier_version(commit, tmp_path / "released")
    version = VERSIONS.get(commit, "0.1.0")
    settings = {"default.replication.factor": "3", "min.insync.replicas": "2"}
    with Cluster(tmp_path / "cluster", settings, program=released) as cluster:
        create_topic(cluster.bootstrap, "orders", PARTITIONS)
        has_history = commit == RELEASED[-1]
        if has_history:
            write_history(cluster.bootstrap)
        with (
            Witness(cluster.bootstrap, "orders", PARTITIONS) as witness,
            Load(cluster.bootstrap, "orders", PARTITIONS, pause=PAUSE) as load,
        ):
            replace_nodes(cluster, load, SPRAWL, version)
            if commit in VERSIONS:
                crashed = cluster.nodes[0]
                crashed.kill()  # what its recovery writes must suit the earlier version, too
                crashed.start()
                until_in_sync(cluster)
                replace_nodes(cluster, load, released, version)
            load.flows()
        assert load.check(witness) > 100
        if has_history:
            check_history(cluster.bootstrap)
