"""Releases before 0.2.0 cannot replay the write-ahead log and must reject a directory where it may have records."""

import subprocess

import pytest

from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.releases import RELEASED
from sprawl.storage.log.write_ahead import GUARD_FILE
from tools.harness.earlier_version import earlier_version
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("history")


def test_earlier_releases_reject_the_data_directory_until_a_clean_shutdown(tmp_path):
    programs = [earlier_version(commit, tmp_path / commit) for commit in RELEASED[: RELEASED.index("c6626e3")]]
    with Cluster(tmp_path / "cluster", nodes=1) as cluster:
        (node,) = cluster.nodes
        guard = node.data_directory / GUARD_FILE
        until("the write-ahead log exists", guard.exists, 30)
        node.kill()
        for node.program in programs:
            refused = subprocess.run(node.command(), capture_output=True, text=True, timeout=60)
            assert refused.returncode
            assert GUARD_FILE in refused.stderr + refused.stdout
        node.program = SPRAWL
        node.start()
        node.stop()
        assert not guard.exists()
        node.program = programs[-1]
        node.start()
