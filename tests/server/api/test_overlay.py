"""The routes for gossip states, DHT shares and records per tier, on real brokers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from sprawl.testing import Cluster
from tools.harness.server import call
from tools.harness.waiting import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3, in_memory=True, console=True) as running:
        running.create_topic("orders", partitions=6, replication_factor=2)
        yield running


def get(cluster: Cluster, path: str) -> Any:
    return call(int(cluster.http_url.rpartition(":")[2]), "GET", path)


def test_peers_report_each_other_and_shares_add_up(cluster: Cluster) -> None:
    expected = [{"alive": [2, 3]}, {"alive": [1, 3]}, {"alive": [1, 2]}]
    until("gossip has converged", lambda: [peer["gossip"] for peer in get(cluster, "/v1/peers")] == expected)
    peers = get(cluster, "/v1/peers")
    assert all(peer["voter"] for peer in peers)
    for count in ("replicas", "leaders"):
        third = sum(peer[count] for peer in peers) / 3
        assert [peer[f"dht_{count}"] for peer in peers] == pytest.approx([third] * 3, abs=0.1)


def test_ranking_orders_all_brokers_for_each_partition(cluster: Cluster) -> None:
    rankings = get(cluster, "/v1/topics/orders/ranking")
    assert [(row["partition"], sorted(row["brokers"])) for row in rankings] == [
        (index, [1, 2, 3]) for index in range(6)
    ]


def test_new_records_count_in_memory_and_on_disk(cluster: Cluster) -> None:
    cluster.produce("orders", b"value")
    (topic,) = get(cluster, "/v1/topic-activity?name=orders")
    assert (topic["records"], topic["disk_records"], topic["memory_records"]) == (1, 1, 1)
