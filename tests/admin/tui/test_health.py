"""The health state is the worst thing known, and stale data is marked as such."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.admin.operations.layout import Placed
from sprawl.admin.tui.cells import BLANK
from sprawl.admin.tui.health import ClusterHealth, alert_levels, replication_health
from sprawl.base.contract.diagnosis import Level
from sprawl.testing import Cluster
from sprawl_protocol.messages import DescribeClusterBroker
from tests.admin.tui.pilot import screens
from tests.node.alerts.staged import alert_of

ORDERS = Placed("orders", UUID(int=1), 0, 1, 0, (1, 2), (1, 2))


@pytest.mark.parametrize(
    ("listed", "fenced", "silent", "problem", "online"),
    [
        ((1, 2, 3), (3,), (), "Broker 3 is offline", "2/3"),  # it has no replicas
        ((1, 2, 3), (), (2,), "Broker 2 is not responding", "2/3"),
        ((1, 2, 3), (3,), (3,), "Broker 3 is offline", "2/3"),
        ((1,), (), (), "Broker 2 is offline", "1/2"),  # older Kafka versions do not list fenced brokers
    ],
)
def test_wording_of_unavailable_brokers(listed, fenced, silent, problem, online) -> None:
    brokers = [DescribeClusterBroker(broker_id=node, is_fenced=node in fenced) for node in listed]
    problems, facts = replication_health([ORDERS], 1, brokers, silent)
    assert problems == [(Level.CRITICAL, problem)]
    assert facts[0].text == f"{online} brokers"


@pytest.mark.parametrize(("silenced_until", "level"), [(None, Level.CRITICAL), (1, Level.WARNING)])
def test_critical_alert_rules_out_green_even_if_silenced(silenced_until, level) -> None:
    alerts = [alert_of("SprawlDiskFull", silenced_until=silenced_until)]
    assert ClusterHealth((), (), BLANK, alert_levels(alerts)).level is level


@pytest.mark.long
async def test_offline_broker_shows_in_header_gossip_and_doctor() -> None:
    async with Cluster(3, in_memory=True, console=True) as cluster:
        cluster.create_topic("orders", partitions=3)
        async with screens(cluster.bootstrap_servers, (120, 36), first="brokers") as hands:
            await hands.shows("3/3 brokers", "alive 2/2", "controller", "voter", "actual / fair share")
            cluster.node(3).kill()
            await hands.shows("✖ Critical", "2/3 brokers", "✖ offline", "dead 2/2")
            await hands.press("1")
            await hands.shows("✖  Broker 3 is offline")
            await hands.press("enter")
            await hands.until(lambda: hands.keys and hands.keys[0].startswith("brokers"), "Enter opens the doctor")
            await hands.shows("Fix", "tart broker 3")


@pytest.mark.long
async def test_rows_stay_with_their_age_while_the_cluster_is_unreachable() -> None:
    with Cluster(1, in_memory=True) as cluster:
        cluster.create_topic("orders")
        async with screens(cluster.bootstrap_servers, first="topics") as hands:
            await hands.shows("● Healthy", "orders")
            cluster.node(1).kill()
            await hands.shows("✖ Unreachable", "? stale:", " s old", "no broker could be reached", "orders")
            assert hands.app.frame.panes[0].table.rich_style.dim
            cluster.node(1).start()
            await hands.until(lambda: "● Healthy" in hands.text and "stale" not in hands.text, "it reconnects")
