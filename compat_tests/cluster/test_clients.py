"""Every client on a cluster of three nodes, by way of the nodes' own addresses and behind a single one."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from confluent_kafka.admin import AdminClient

from compat_tests.cluster.journeys import CLIENTS, journey_of
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.proxy import Proxy

pytestmark = pytest.mark.long


def each_client(feature: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(
        "client", [pytest.param(each, marks=pytest.mark.feature(feature, client=each)) for each in CLIENTS]
    )


@each_client("a cluster with direct routing")
def test_a_client_writes_and_reads_replicated_topics(
    cluster: Cluster, client: str, new_name: Callable[[], str]
) -> None:
    journey_of(client)(cluster.nodes[0].bootstrap, new_name())


@each_client("a cluster behind one address")
def test_client_works_through_a_single_proxy_address(proxy: Proxy, client: str, new_name: Callable[[], str]) -> None:
    journey_of(client)(proxy.address, new_name())


def test_metadata_advertises_only_the_proxy_and_connections_reach_every_node(proxy: Proxy) -> None:
    for _ in range(6):
        told = AdminClient({"bootstrap.servers": proxy.address}).list_topics(timeout=20)
        assert {f"{each.host}:{each.port}" for each in told.brokers.values()} == {proxy.address}
        assert len(told.brokers) == 1, "clients that keep one broker per address would look for the others"
    assert set(proxy.carried) == set(proxy.targets), "connections were not spread over all nodes"
