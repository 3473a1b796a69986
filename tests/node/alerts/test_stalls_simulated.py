"""A stalled request shows in the broker's alerts, load and metrics, until the stall has ended."""

import asyncio

import pytest

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.loads import WaitCause
from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.watch import Watch
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tools.simulate import clients
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import OpenNode, SimulatedCluster
from tools.simulate.limping import hang
from tools.simulated_runtime import Simulation


@pytest.fixture
def watches(monkeypatch):
    started = {}
    start = OpenNode.start

    async def start_watched(node):
        watch = Watch(node.metrics, node._runtime, NodeConditions())
        node.on_built(watch.installed)
        await start(node)
        started[f"n{node.services.identity.node_id}"] = watch
        watch.start()

    monkeypatch.setattr(OpenNode, "start", start_watched)
    monkeypatch.setattr(clients, "CLIENT_TIMEOUT", 120.0)
    return started


def stall_alerts(watch):
    return [state.alert for state in watch.alerts.firing if state.alert.kind == "SprawlRequestStalled"]


@pytest.mark.parametrize(
    ("brokers", "reason"), [(1, WaitCause.DISK), pytest.param(3, WaitCause.REPLICATION, marks=pytest.mark.long)]
)
def test_hung_disk_or_unreachable_follower_raises_the_alert_until_it_recovers(watches, brokers, reason):
    async def story():
        cluster.start()
        links = ClientLinks(world.driver.runtime, ["n1"], "shop")
        await create(links, partitions=brokers, replicas=brokers, min_isr=brokers)
        await asyncio.sleep(5)
        if reason is WaitCause.DISK:
            leader = "n1"
            hang(cluster.members[1], 40)
        else:
            leader, follower = (name for name, watch in watches.items() if not watch.services.quorum.leading)
            world.links.block(leader, follower, udp=False)
        watch = watches[leader]

        index = next(index for index, name in (await links.leaders(TOPIC)).items() if name == leader)
        batch = bytes(build_batch([Record(0, 0, None, b"order")]))
        topics = [TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=index, records=batch)])]
        request = ProduceRequest(acks=-1, timeout_ms=100_000, topic_data=topics)
        response = asyncio.create_task((await links.to(leader)).request(request, version=8, expect=ProduceResponse))

        await asyncio.sleep(19)
        assert not stall_alerts(watch)
        assert watch.services.listeners.waits.seconds_by_reason()[reason] == pytest.approx(18.5, abs=0.6)

        await asyncio.sleep(14)
        (alert,) = stall_alerts(watch)
        assert alert.level is Level.CRITICAL
        assert "shop" in alert.cause
        oldest = watch.load.latest.oldest_request
        assert (oldest.api, oldest.waits_for, oldest.client_id) == ("Produce", reason, "shop")

        world.links.heal()
        await response
        await asyncio.sleep(45)
        assert not any(map(stall_alerts, watches.values()))
        assert f'sprawl_oldest_request_seconds{{waits_for="{reason}"}} 0' in watch._registry.render()
        cluster.stop()

    with Simulation(1, strict=False) as world:
        cluster = SimulatedCluster(
            world, brokers, {"sprawl.forecast.enable": "false", "replica.lag.time.max.ms": "60000"}
        )
        world.run(story())
