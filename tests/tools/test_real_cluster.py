"""The cluster harness places real brokers on hosts, in racks and in network namespaces."""

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tools.chaos import isolation
from tools.chaos.network import Namespaces
from tools.harness.cluster import RealCluster
from tools.harness.load import VerifiedLoad
from tools.harness.needs import UNSHARE
from tools.harness.waiting import until

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.long


def test_initial_and_joining_nodes_get_their_hosts_and_racks(tmp_path):
    with RealCluster(tmp_path, nodes=2, separate_hosts=True, racks=["a", "b"]) as cluster:
        cluster.join("late", brokers=2, rack="c").wait_ready()
        cluster.until_active()
        brokers = json.loads(cluster.admin("broker", "list"))
    places = sorted((broker["rack"], broker["machine"]) for broker in brokers)
    assert places == [("a", "node-1"), ("b", "node-2"), ("c", "late"), ("c", "late")]


def serve_in_namespaces(directory):
    with closing(Namespaces([1, 2], seed=1)) as network, RealCluster(directory, nodes=2, network=network) as cluster:
        own_network = Path("/proc/self/ns/net").readlink()
        assert len({own_network, *(Path(f"/proc/{node.pid}/ns/net").readlink() for node in cluster.nodes)}) == 3
        until("there is a controller", lambda: cluster.node(2).get("/v1/cluster")["controller"] in (1, 2))
        cluster.admin("topic", "create", "orders", "--partitions=2", "--replicas=2")
        with VerifiedLoad(cluster.bootstrap, "orders", 2) as load:
            load.until_flowing()
        assert load.check() > 0


@pytest.mark.needs("namespaces")
def test_each_node_can_have_its_own_network_namespace(tmp_path):
    if obstacle := isolation.obstacle():
        pytest.skip(obstacle)
    subprocess.run([*UNSHARE, sys.executable, "-m", "tests.tools.test_real_cluster", tmp_path], check=True, cwd=ROOT)


if __name__ == "__main__":
    serve_in_namespaces(Path(sys.argv[1]))
