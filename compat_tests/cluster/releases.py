"""The release from which rolling upgrades are tested."""

from __future__ import annotations

from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import in_sync
from tools.harness.waiting import until

PAUSE = 0.002
"""Seconds between records: each stop meets requests in flight."""
PREVIOUS_COMMIT = "38e04df"
PREVIOUS_VERSION = "0.10.0"
UNSUPPORTED_COMMIT = "958c971"
"""The release before it, which must not share a cluster with this one."""


def until_in_sync(cluster: Cluster) -> None:
    until("all in sync", lambda: in_sync(cluster.bootstrap, "orders", 3), 60, pause=0.2)
