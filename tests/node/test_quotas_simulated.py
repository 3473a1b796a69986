"""Quotas of a running node, as clients that never wait by themselves meet them. Time is simulated."""

import asyncio
from contextlib import suppress

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.wire.client import KafkaClient
from sprawl.node.node import BrokerNode
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    ComponentData,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    OpData,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulated_runtime import Simulation

CONFIG = {
    "listeners": "PLAINTEXT://broker:9092",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "sprawl.forecast.enable": "false",
}
QUOTA = 10_000
SPAN = 60


async def limit(client, *more, **quotas):
    entity = [EntityData(entity_type="user", entity_name=None), *more]
    ops = [OpData(key=key, value=float(value)) for key, value in quotas.items()]
    request = AlterClientQuotasRequest(entries=[AlterClientQuotasRequestEntryData(entity=entity, ops=ops)])
    answer = await client.request(request, expect=AlterClientQuotasResponse)
    assert answer.entries[0].error_code == 0, answer.entries[0].error_message
    return answer.entries[0]


async def create(client, *names, version=7):
    request = CreateTopicsRequest(
        topics=[CreatableTopic(name=name, num_partitions=10, replication_factor=1) for name in names], timeout_ms=1000
    )
    answer = await client.request(request, version, expect=CreateTopicsResponse)
    return [each.error_code for each in answer.topics], answer.throttle_time_ms


async def produce(client, size, acks=1):
    batch = build_batch([Record(0, 0, None, bytes(size))])
    data = TopicProduceData(name="a", partition_data=[PartitionProduceData(index=0, records=batch)])
    request = ProduceRequest(acks=acks, timeout_ms=1000, topic_data=[data])
    return await client.request(request, 9, expect=ProduceResponse)


async def produced_bytes_are_limited(client, now):
    await limit(client, producer_byte_rate=QUOTA)
    began, sent, throttled = now(), 0, 0
    while now() - began < SPAN:
        answer = await produce(client, 4000)
        assert answer.responses[0].partition_responses[0].error_code == 0, "records are taken all the same"
        throttled += answer.throttle_time_ms > 0
        sent += 4000
    assert sent / (now() - began) == pytest.approx(QUOTA, rel=0.15)
    assert throttled, "clients are told"


async def an_impatient_producer_is_limited(client, now):
    """It sends several requests at once, and connects again if it gets no answer."""
    await limit(client, producer_byte_rate=QUOTA)
    began, size, offsets = now(), 30_000, []
    while now() - began < 2 * SPAN:
        again = await KafkaClient(client._runtime, timeout=15).connect("broker", 9092)
        answers = await asyncio.gather(*(produce(again, size) for _ in range(10)), return_exceptions=True)
        taken = [answer for answer in answers if isinstance(answer, ProduceResponse)]
        offsets += [answer.responses[0].partition_responses[0].base_offset for answer in taken]
        await again.close()
    assert (max(offsets) + 1) * size / (now() - began) == pytest.approx(QUOTA, rel=0.3)


async def fetched_bytes_are_limited(client, now):
    for _ in range(40):
        await produce(client, 20_000)
    await limit(client, consumer_byte_rate=QUOTA)
    began, offset, empty = now(), 0, 0
    while now() - began < SPAN:
        wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=30_000)
        request = FetchRequest(max_bytes=10**6, topics=[FetchTopic(topic="a", partitions=[wanted])])
        answer = await client.request(request, 11, expect=FetchResponse)
        if answer.responses:
            offset += 1
        else:
            assert answer.throttle_time_ms > 0, "an empty answer says why"
            empty += 1
    assert offset * 20_000 / (now() - began) == pytest.approx(QUOTA, rel=0.2)
    assert empty


async def created_partitions_are_limited(client, now):
    await limit(client, controller_mutation_rate=1)
    codes, throttle_ms = await create(client, "b", "c", "d")
    assert codes == [0, 0, ErrorCode.THROTTLING_QUOTA_EXCEEDED], "11 were allowed at once; the last one led into debt"
    assert throttle_ms > 8000
    began = now()
    assert (await create(client, "e"))[0] == [0], "the node did not read it before"
    assert now() - began > 8
    codes, throttle_ms = await create(client, "f", "g", version=5)
    assert codes == [0, 0], "older clients do not know the error"
    assert throttle_ms > 0


async def quotas_are_described(client, _):
    await limit(client, producer_byte_rate=QUOTA, request_percentage=12.5)
    filters = {"all": [], "default": [("user", 1)], "any": [("user", 2)], "clients": [("client-id", 2)]}
    found = {}
    for name, parts in filters.items():
        components = [ComponentData(entity_type=kind, match_type=match, match=None) for kind, match in parts]
        answer = await client.request(
            DescribeClientQuotasRequest(components=components), expect=DescribeClientQuotasResponse
        )
        found[name] = [{value.key: value.value for value in entry.values} for entry in answer.entries]
    values = {"producer_byte_rate": QUOTA, "request_percentage": 12.5}
    assert found == {"all": [values], "default": [values], "any": [values], "clients": []}


async def quotas_are_told_in_kafkas_order(client, _):
    named = EntityData(entity_type="client-id", entity_name="a")
    altered = await limit(client, named, producer_byte_rate=QUOTA, consumer_byte_rate=QUOTA, request_percentage=12.5)
    (described,) = (await client.request(DescribeClientQuotasRequest(), expect=DescribeClientQuotasResponse)).entries
    for entry in (altered, described):
        assert [part.entity_type for part in entry.entity] == ["client-id", "user"]
    keys = [value.key for value in described.values]
    assert keys == ["consumer_byte_rate", "request_percentage", "producer_byte_rate"]


@pytest.mark.parametrize(
    "act",
    [
        produced_bytes_are_limited,
        an_impatient_producer_is_limited,
        fetched_bytes_are_limited,
        created_partitions_are_limited,
        quotas_are_described,
        quotas_are_told_in_kafkas_order,
    ],
)
def test_quotas(act):
    async def story(world):
        broker, clients = world.node("broker"), world.node("client")
        ready = asyncio.Event()

        async def serve():
            node = BrokerNode(BrokerConfig.of(CONFIG), broker.runtime, INSTALLED_FEATURES)
            await node.start()
            ready.set()
            await node.failed()

        async def ask():
            client = await KafkaClient(clients.runtime).connect("broker", 9092)
            await create(client, "a")
            await act(client, clients.runtime.clock.monotonic)
            await client.close()

        life = broker.run(serve())
        await ready.wait()
        await clients.run(ask())
        broker.kill()
        with suppress(asyncio.CancelledError):
            await asyncio.gather(life, return_exceptions=True)

    with Simulation(1, strict=False) as world:
        world.run(story(world))
