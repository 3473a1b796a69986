"""Upgrades and downgrades a cluster behind one address under load. New and old nodes forward to each other."""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.proxy import Proxy
from compat_tests.cluster.releases import PREVIOUS_COMMIT
from sprawl.admin.session import Target, run
from sprawl.operations.layout import layout
from tools.harness.earlier_version import earlier_version
from tools.harness.load import VerifiedLoad, Witness
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("history")

PARTITIONS = 6


def is_in_sync(address: str) -> bool:
    """Metadata shows only one broker, so the test asks as operators do."""
    partitions = run(Target((address,), 30.0), lambda cluster: layout(cluster, "orders"))
    return all(len(placed.in_sync) == 3 for placed in partitions)


@pytest.mark.timeout(600)
def test_a_cluster_behind_one_address_is_upgraded_under_load(tmp_path: Path) -> None:
    released = earlier_version(PREVIOUS_COMMIT, tmp_path / "released")
    with Proxy() as proxy:
        settings = {
            "default.replication.factor": "3",
            "min.insync.replicas": "2",
            "sprawl.routing": "any",
            "advertised.listeners": f"PLAINTEXT://{proxy.address}",
        }
        with Cluster(tmp_path / "cluster", settings, program=released) as cluster:
            proxy.targets = [("127.0.0.1", node.port) for node in cluster.nodes]
            create_topic(proxy.address, "orders", PARTITIONS)
            with (
                Witness(proxy.address, "orders", PARTITIONS) as witness,
                VerifiedLoad(proxy.address, "orders", PARTITIONS, pause=0.002) as load,
            ):
                for program, node in product((SPRAWL, released), cluster.nodes):
                    load.until_flowing()
                    node.stop()
                    node.program = program
                    node.start()
                    until("all in sync", lambda: is_in_sync(proxy.address), 60, pause=0.2)
                load.until_flowing()
            assert load.check(witness) > 100
