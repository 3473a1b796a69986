"""Clients change the settings of internal topics and try to write to them: committed offsets stay all the same."""

from __future__ import annotations

import asyncio

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.node.node import BrokerNode
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreatableTopic,
    CreateTopicsRequest,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulated_runtime import SimulatedRuntime, Simulation

OFFSETS = "__consumer_offsets"
CONFIG = {
    "listeners": "PLAINTEXT://broker:9092",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "sprawl.forecast.enable": "false",
    "offsets.topic.num.partitions": "1",
    "log.retention.check.interval.ms": "1000",
}


async def serve(runtime: SimulatedRuntime) -> None:
    node = BrokerNode(BrokerConfig.of(CONFIG), runtime, INSTALLED_FEATURES)
    await node.start()
    await node.failed()


async def connected(runtime: SimulatedRuntime) -> KafkaClient:
    while True:
        try:
            return await KafkaClient(runtime, client_id="__admin_client").connect("broker", 9092)
        except ClientError, OSError:
            await asyncio.sleep(0.05)


async def coordinated(client: KafkaClient) -> None:
    """Returns once the group has a coordinator."""
    while True:
        asked = FindCoordinatorRequest(coordinator_keys=["readers"])
        answer = await client.request(asked, expect=FindCoordinatorResponse)
        if not answer.coordinators[0].error_code and await committed(client) is not None:
            return
        await asyncio.sleep(0.05)


async def commit(client: KafkaClient, offset: int) -> int:
    at = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
    request = OffsetCommitRequest(group_id="readers", topics=[OffsetCommitRequestTopic(name="orders", partitions=[at])])
    answer = await client.request(request, 9, expect=OffsetCommitResponse)
    return answer.topics[0].partitions[0].error_code


async def committed(client: KafkaClient) -> int | None:
    topics = [OffsetFetchRequestTopics(name="orders", partition_indexes=[0])]
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="readers", topics=topics)])
    (group,) = (await client.request(request, 9, expect=OffsetFetchResponse)).groups
    return None if group.error_code else group.topics[0].partitions[0].committed_offset


async def produced(client: KafkaClient, topic: str) -> int:
    data = PartitionProduceData(index=0, records=build_batch([Record(0, 0, b"k", b"v")]))
    request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[TopicProduceData(name=topic, partition_data=[data])])
    answer = await client.request(request, 12, expect=ProduceResponse)
    return answer.responses[0].partition_responses[0].error_code


async def deleted(client: KafkaClient, topic: str) -> int:
    asked = DeleteRecordsTopic(name=topic, partitions=[DeleteRecordsPartition(partition_index=0, offset=-1)])
    answer = await client.request(DeleteRecordsRequest(topics=[asked], timeout_ms=1000), expect=DeleteRecordsResponse)
    return answer.topics[0].partitions[0].error_code


async def alter(client: KafkaClient, topic: str, **settings: str) -> int:
    changes = [
        IncrementalAlterConfigsRequestAlterableConfig(name=name.replace("_", "."), config_operation=0, value=value)
        for name, value in settings.items()
    ]
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=2, resource_name=topic, configs=changes)
    answer = await client.request(
        IncrementalAlterConfigsRequest(resources=[resource]), expect=IncrementalAlterConfigsResponse
    )
    return answer.responses[0].error_code


async def first_offset(client: KafkaClient, topic: str) -> int:
    wanted = [ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=0, timestamp=-2)])]
    answer = await client.request(ListOffsetsRequest(topics=wanted), expect=ListOffsetsResponse)
    return answer.topics[0].partitions[0].offset


async def story(world: Simulation) -> None:
    broker, clients = world.node("broker"), world.node("client")

    async def change_everything() -> None:
        client = await connected(clients.runtime)
        await client.request(
            CreateTopicsRequest(topics=[CreatableTopic(name="orders", num_partitions=1, replication_factor=1)])
        )
        await coordinated(client)
        assert await commit(client, 7) == 0
        refused = ErrorCode.INVALID_TOPIC_EXCEPTION
        assert (await produced(client, OFFSETS), await deleted(client, OFFSETS)) == (refused, refused)
        short = {"retention_ms": "1", "retention_bytes": "1", "segment_ms": "1000"}
        assert await alter(client, OFFSETS, cleanup_policy="delete", **short) == 0
        assert await alter(client, "orders", **short) == 0
        assert await produced(client, "orders") == 0
        while await first_offset(client, "orders") == 0:
            await asyncio.sleep(1)
        assert await first_offset(client, OFFSETS) == 0, "retention passes by a topic of the same settings"
        await client.close()

    async def recheck() -> None:
        client = await connected(clients.runtime)
        await coordinated(client)
        assert await committed(client) == 7
        await client.close()

    for act in (change_everything, recheck):
        life = broker.run(serve(broker.runtime))
        await clients.run(act())
        broker.kill()
        await asyncio.gather(life, return_exceptions=True)
        broker.boot()


def test_no_setting_of_the_offsets_topic_deletes_committed_offsets() -> None:
    with Simulation(1, strict=False) as world:
        world.run(story(world))
