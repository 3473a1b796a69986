"""A stalled request shows in the broker's alerts, load and metrics, until the stall has ended."""

import asyncio

import pytest

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.loads import WaitCause
from sprawl.broker.partitions.replica import Replica
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.node.collectors.cluster_watches import watch_brokers
from tests.simulated_cluster import run_cluster
from tools.simulate import clients
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.limping import hang


def stall_alerts(watch):
    return [state.alert for state in watch.alerts.firing if state.alert.kind == "SprawlRequestStalled"]


@pytest.mark.parametrize(
    ("brokers", "reason"), [(1, WaitCause.DISK), pytest.param(3, WaitCause.REPLICATION, marks=pytest.mark.long)]
)
def test_hung_disk_or_stuck_high_watermark_raises_the_alert_until_it_recovers(monkeypatch, brokers, reason):
    watches = watch_brokers(monkeypatch)
    monkeypatch.setattr(clients, "CLIENT_TIMEOUT", 120.0)

    async def scenario(cluster):
        await asyncio.sleep(10)
        links = ClientLinks(cluster.world.driver.runtime, ["n1"], "shop")
        await create(links, partitions=1, replicas=brokers, min_isr=brokers)
        await asyncio.sleep(5)
        leader = (await links.leaders(TOPIC))[0]
        watch = watches[int(leader.removeprefix("n"))]

        if reason is WaitCause.DISK:
            hang(cluster.members[1], 40)
        else:
            bug.setattr(Replica, "_raise_high_watermark", lambda *_: None)
        batch = bytes(build_batch([Record(0, 0, None, b"order")]))
        topics = [TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=batch)])]
        request = ProduceRequest(acks=-1, timeout_ms=45_000, topic_data=topics)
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

        bug.undo()
        await response
        await asyncio.sleep(45)
        assert not any(map(stall_alerts, watches.values()))
        assert f'sprawl_oldest_request_seconds{{waits_for="{reason}"}} 0' in watch._registry.render()

    with pytest.MonkeyPatch.context() as bug:
        run_cluster(scenario, brokers, {"sprawl.forecast.enable": "false"})
