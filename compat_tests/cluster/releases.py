"""The released versions from which rolling upgrades are tested."""

from __future__ import annotations

import pytest

from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import in_sync
from tools.harness.waiting import until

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
    "958c971": "0.9.0",
    "38e04df": "0.10.0",
}
RELEASED = ("f347bed", "ccb1db8", "aab9c99", "f82b4e6", *VERSIONS)


def from_each_release(oldest: str = RELEASED[0]) -> pytest.MarkDecorator:
    """CI upgrades from the oldest and the newest release, and `make test-release` also from those in between."""
    first, *between, last = RELEASED[RELEASED.index(oldest) :]
    releases = [first, *(pytest.param(commit, marks=pytest.mark.release) for commit in between), last]
    return pytest.mark.parametrize("commit", releases)


def until_in_sync(cluster: Cluster) -> None:
    until("all in sync", lambda: in_sync(cluster.bootstrap, "orders", 3), 60, pause=0.2)
