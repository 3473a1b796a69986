"""Broker settings that are changed while a node runs take effect at once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.node.node import BrokerNode
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.messages import (
    CreatableTopic,
    CreateTopicsRequest,
    DescribeProducersRequest,
    DescribeProducersResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicPartitionIndexes,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulated_runtime import SimulatedRuntime, Simulation

CONFIG = {
    "listeners": "PLAINTEXT://broker:9092",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "sprawl.forecast.enable": "false",
}


async def changed(client: KafkaClient, name: str, value: int) -> None:
    change = IncrementalAlterConfigsRequestAlterableConfig(name=name, config_operation=0, value=str(value))
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=4, resource_name="", configs=[change])
    answer = await client.request(
        IncrementalAlterConfigsRequest(resources=[resource]), expect=IncrementalAlterConfigsResponse
    )
    assert answer.responses[0].error_code == 0, answer.responses[0].error_message


async def connections_are_limited(client: KafkaClient, runtime: SimulatedRuntime) -> None:
    await changed(client, "max.connections.per.ip", 1)
    with pytest.raises(ClientError):
        await KafkaClient(runtime).connect("broker", 9092)
    await changed(client, "max.connections.per.ip", 2)
    await (await KafkaClient(runtime).connect("broker", 9092)).close()


async def surplus_connections_wait(client: KafkaClient, runtime: SimulatedRuntime) -> None:
    await changed(client, "max.connections", 1)
    waiting = asyncio.create_task(KafkaClient(runtime).connect("broker", 9092))
    await asyncio.sleep(5)
    assert not waiting.done(), "as in the backlog of a full Kafka broker"
    await changed(client, "max.connections", 2)
    await (await waiting).close()


async def connections_are_slowed_down(client: KafkaClient, runtime: SimulatedRuntime) -> None:
    await changed(client, "max.connection.creation.rate", 2)
    began = runtime.clock.monotonic()
    for _ in range(40):
        await (await KafkaClient(runtime).connect("broker", 9092)).close()
    assert runtime.clock.monotonic() - began > 8, "20 were allowed at once"


async def producers_are_forgotten(client: KafkaClient, runtime: SimulatedRuntime) -> None:
    await client.request(CreateTopicsRequest(topics=[CreatableTopic(name="a", num_partitions=1, replication_factor=1)]))
    batch = build_batch(
        [Record(0, runtime.clock.wall_ms(), None, b"v")], producer_id=7, producer_epoch=0, base_sequence=0
    )
    data = TopicProduceData(name="a", partition_data=[PartitionProduceData(index=0, records=batch)])
    answer = await client.request(
        ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[data]), 12, expect=ProduceResponse
    )
    assert answer.responses[0].partition_responses[0].error_code == 0

    async def remembered() -> int:
        asked = TopicPartitionIndexes(name="a", partition_indexes=[0])
        found = await client.request(DescribeProducersRequest(topics=[asked]), expect=DescribeProducersResponse)
        return len(found.topics[0].partitions[0].active_producers)

    assert await remembered() == 1
    await changed(client, "producer.id.expiration.ms", 1000)
    await asyncio.sleep(2)
    assert await remembered() == 0, "long before the next check of retention"


@pytest.mark.parametrize(
    "act",
    [connections_are_limited, surplus_connections_wait, connections_are_slowed_down, producers_are_forgotten],
)
def test_a_change_takes_effect_while_the_node_runs(
    act: Callable[[KafkaClient, SimulatedRuntime], Awaitable[None]],
) -> None:
    async def story(world: Simulation) -> None:
        broker, clients = world.node("broker"), world.node("client")
        ready = asyncio.Event()

        async def serve() -> None:
            node = BrokerNode(BrokerConfig.of(CONFIG), broker.runtime, INSTALLED_FEATURES)
            await node.start()
            ready.set()
            await node.failed()

        async def ask() -> None:
            client = await KafkaClient(clients.runtime).connect("broker", 9092)
            await act(client, clients.runtime)
            await client.close()

        life = broker.run(serve())
        await ready.wait()
        await clients.run(ask())
        broker.kill()
        await asyncio.gather(life, return_exceptions=True)

    with Simulation(1, strict=False) as world:
        world.run(story(world))
