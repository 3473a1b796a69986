"""A node cannot join with a wrong cluster ID, a wrong cluster secret or a duplicate node ID."""

from __future__ import annotations

from pathlib import Path

import pytest

from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import RealNode, sprawl
from tools.harness.waiting import until

pytestmark = pytest.mark.long


def said_by(node: RealNode, words: str) -> None:
    until(f"{words!r} in the log of node {node.number}", lambda: words in node.said(), 60)


def ask_only(seed: RealNode, node: RealNode) -> None:
    """A node logs one refused login a minute for each address, so each test has a node of the cluster for itself."""
    node.seeds = seed.bootstrap


def discard(cluster: Cluster, node: RealNode) -> None:
    node.kill()
    node.wipe()
    cluster.nodes.remove(node)


def test_a_node_with_another_secret_is_rejected_and_both_sides_log_the_reason(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster.new_node(9)
    try:
        other = tmp_path / "other.secret"
        sprawl("format", "-d", tmp_path / "elsewhere", "--node-id", 1)
        other.write_bytes((tmp_path / "elsewhere" / "cluster.secret").read_bytes())
        other.chmod(0o600)
        node.format(cluster.cluster_id, other)
        ask_only(cluster.node(1), node)
        node.start(wait=False)
        said_by(node, "secret")
        until("a word of it", lambda: any("secret" in each.said() for each in cluster.nodes if each is not node), 60)
        assert not node.ready()
    finally:
        discard(cluster, node)


def test_a_node_of_another_cluster_is_rejected_and_both_sides_log_the_reason(cluster: Cluster) -> None:
    node = cluster.new_node(9)
    try:
        node.format("AAAAAAAAAAAAAAAAAAAAAA", cluster.secret)
        ask_only(cluster.node(2), node)
        node.start(wait=False)
        said_by(node, "AAAAAAAAAAAAAAAAAAAAAA")
        until(
            "a word of it",
            lambda: any("AAAAAAAAAAAAAAAAAAAAAA" in each.said() for each in cluster.nodes if each is not node),
            60,
        )
        assert not node.ready()
    finally:
        discard(cluster, node)


def test_node_with_a_duplicate_id_fails_to_start(cluster: Cluster) -> None:
    node = cluster.new_node(2)
    try:
        node.format(cluster.cluster_id, cluster.secret)
        node.start(wait=False)
        assert node.ended() not in (None, 0), "it goes on"
        assert "2" in node.said()
        assert all(each.ready() for each in cluster.nodes if each is not node)
    finally:
        discard(cluster, node)
