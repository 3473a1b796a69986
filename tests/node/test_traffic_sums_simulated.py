"""Past traffic stays in the charts when nodes die and restart."""

from __future__ import annotations

import pytest

from sprawl.base.contract.loads import TrafficQuery
from sprawl.node.wiring.monitoring_feature import MonitoringFeature
from tests.scenarios.cluster_state import is_ready, quorum_of
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of


def monitoring_of(member: SimulatedMember) -> MonitoringFeature:
    return services_of(member).monitoring


@pytest.mark.long
@pytest.mark.parametrize("topic", [None, TOPIC])
def test_past_traffic_outlives_each_node_in_turn(topic: str | None) -> None:
    async def story(cluster: SimulatedCluster) -> None:
        members = list(cluster.members.values())
        cluster.start()
        await eventually(lambda: all(map(is_ready, members)) and len(quorum_of(members[0]).voters) == 3)
        await create(ClientLinks(cluster.world.driver.runtime, ["n1"]), partitions=1, replicas=3, min_isr=2)
        await eventually(lambda: all(TOPIC in quorum_of(member).image.topics for member in members))
        end = monitoring_of(members[0]).traffic_sums.sampled_until()
        for member in members:
            monitoring_of(member).history.record_traffic(end - 60_000, {TOPIC: (0, 0, 0)})
            monitoring_of(member).history.record_traffic(end, {TOPIC: (60_000 * member.node_id, 0, 60_000)})
        query = TrafficQuery(topic, [end - 120_000, end - 60_000, end])
        expected = [None, pytest.approx((6, 0, 3))]
        for dying, asked in zip(members, (members[2], *members[:2]), strict=True):
            sums = monitoring_of(asked).traffic_sums
            sums.mark_shown(TOPIC)
            await asked.machine.run(sums.keep())
            dying.kill()
            assert await asked.machine.run(sums.rates(query, None)) == (expected, [dying.node_id])
            dying.restart()
            await eventually(lambda: all(map(is_ready, members)))
            rates, _ = await dying.machine.run(monitoring_of(dying).traffic_sums.rates(query, None))
            assert rates == expected

    run_cluster(story, 3, limit=400, start=False)
