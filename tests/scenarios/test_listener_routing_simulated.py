"""One cluster with two listeners: clients go direct through one, and use one address through the other."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.cluster import ReplicaSelector
from sprawl.base.config.definitions import ConfigError
from sprawl.base.wire.client import KafkaClient
from sprawl.cluster.metadata.addresses import host_label, peer_address
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    MetadataRequest,
    MetadataResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster

PORTS = {"plaintext": 9092, "outside": 9094}


def two_listeners(node: int) -> dict[str, str]:
    return {
        "listeners": f"PLAINTEXT://n{node}:9092,OUTSIDE://n{node}:9094",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
    }


async def produce(client: KafkaClient) -> int:
    data = PartitionProduceData(index=0, records=build_batch([Record(0, 0, None, b"value")]))
    request = ProduceRequest(acks=-1, timeout_ms=5000, topic_data=[TopicProduceData(name=TOPIC, partition_data=[data])])
    answer = await client.request(request, 12, expect=ProduceResponse)
    return answer.responses[0].partition_responses[0].error_code


async def fetch(client: KafkaClient) -> tuple[bool, int]:
    """Returns whether a consumer in the rack of node 2 gets records, and the replica that it is sent to."""
    topics = [FetchTopic(topic=TOPIC, partitions=[FetchPartition(partition_max_bytes=1 << 20)])]
    request = FetchRequest(max_wait_ms=500, min_bytes=1, session_epoch=-1, topics=topics, rack_id="second")
    row = (await client.request(request, 12, expect=FetchResponse)).responses[0].partitions[0]
    return bool(row.records), row.preferred_read_replica


@pytest.mark.parametrize(
    ("settings", "direct", "any_node"),
    [
        ({"listener.name.outside.sprawl.routing": "any"}, "plaintext", "outside"),
        ({"sprawl.routing": "any", "listener.name.outside.sprawl.routing": "direct"}, "outside", "plaintext"),
    ],
)
def test_each_listener_has_its_own_routing(settings: dict[str, str], direct: str, any_node: str) -> None:

    async def brokers(client: KafkaClient) -> set[tuple[str, int]]:
        answer = await client.request(MetadataRequest(topics=[]), expect=MetadataResponse)
        return {(broker.host, broker.port) for broker in answer.brokers}

    by_rack = {"replica.selector.class": ReplicaSelector.RACK_AWARE.value}

    async def scenario(cluster: SimulatedCluster) -> None:
        async def connect(name: str, listener: str) -> KafkaClient:
            return await KafkaClient(cluster.world.driver.runtime).connect(name, PORTS[listener])

        cluster.members[2].config["broker.rack"] = "second"
        cluster.start()
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2)
        await operator.until(lambda now: len(now.isr_nodes) == 2)
        one_address, straight = await connect("n3", any_node), await connect("n3", direct)
        assert await produce(one_address) == ErrorCode.NONE
        assert await produce(straight) == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await brokers(straight) == {(name, PORTS[direct]) for name in ("n1", "n2", "n3")}
        assert [port for _, port in await brokers(one_address)] == [PORTS[any_node]]
        assert await fetch(one_address) == (True, -1)
        assert await fetch(await connect("n1", any_node)) == (True, -1)
        assert await fetch(await connect("n1", direct)) == (False, 2)

    run_cluster(scenario, 3, settings | by_rack, settings_of=two_listeners, seed=5, limit=60, start=False)


def test_nodes_behind_one_address_need_no_machine_name_that_resolves() -> None:
    def in_a_pod(node: int) -> dict[str, str]:
        return {
            "listeners": "PLAINTEXT://0.0.0.0:9092",
            "advertised.listeners": "PLAINTEXT://n3:9092",
            "sprawl.host": f"machine-{node}",
            "sprawl.peer.host": f"n{node}",
        }

    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2)
        await operator.until(lambda now: len(now.isr_nodes) == 2)
        node = cluster.members[3].node
        assert node is not None and node.image is not None
        broker = node.image.brokers[2]
        assert (host_label(broker), peer_address(broker)) == ("machine-2", ("n2", 9092))

    run_cluster(story, 3, {"sprawl.routing": "any"}, settings_of=in_a_pod, seed=5, limit=60)


def test_a_wrong_routing_of_a_listener_is_refused_with_its_key() -> None:
    settings = {**two_listeners(1), "sprawl.insecure": "true", "listener.name.outside.sprawl.routing": "some"}
    with pytest.raises(ConfigError, match=r"listener\.name\.outside\.sprawl\.routing"):
        BrokerConfig.of(settings)
