"""Passing on and writing back while the source is 30 ms away. Times are those of the simulated clock."""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.features.links.feature import LinksFeature
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
    EntityData,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    OpData,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.api_errors import raises_code
from tests.scenarios.two_clusters import TwoClusters, leading
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, create, read_whole
from tools.simulate.cluster import PORT, SimulatedCluster
from tools.simulate.link_incidents import eventually
from tools.simulate.links import log_bounds, order, order_until_done, set_distance

ROUND_TRIP = 0.03
PLAIN = -1
LINK = "source"


class DistantClusters(TwoClusters):
    def __init__(self, source: SimulatedCluster) -> None:
        super().__init__(source)
        self.runtime = source.world.driver.runtime

    @property
    def service(self):
        return self.copy.up[0].node.services.feature(LinksFeature).service

    async def connect(self, client_id: str = "rdkafka") -> KafkaClient:
        return await KafkaClient(self.runtime, client_id=client_id, timeout=120).connect(self.copy.up[0].name, PORT)

    async def send(
        self, client: KafkaClient, value: int, producer_id: int = PLAIN, *, padding: int = 0, partition: int = 0
    ) -> tuple[int, float]:
        """Returns the record's offset, and the seconds until its answer. `value` is the sequence number, too."""
        record = Record(0, self.runtime.clock.wall_ms(), bytes(padding), b"%d" % value)
        identity = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": value} if producer_id >= 0 else {}
        data = PartitionProduceData(index=partition, records=bytes(build_batch([record], **identity)))
        request = ProduceRequest(
            acks=-1, timeout_ms=3000, topic_data=[TopicProduceData(name=TOPIC, partition_data=[data])]
        )
        began = self.world.now
        answer = (await client.request(request, 12, expect=ProduceResponse)).responses[0].partition_responses[0]
        assert ErrorCode(answer.error_code) is ErrorCode.NONE, answer.error_message
        return answer.base_offset, self.world.now - began

    async def stream(self, values: range, producer_id: int = PLAIN) -> list[tuple[int, float]]:
        """Sends a batch every 5 ms, as producers without settings do."""
        client = await self.connect()
        sending = []
        for value in values:
            sending.append(asyncio.create_task(self.send(client, value, producer_id)))
            await asyncio.sleep(0.005)
        return await asyncio.gather(*sending)

    async def change(self, action: str) -> list[dict[str, str]]:
        return await order(self.copy, action, link_name=LINK, topics=[TOPIC], quiet=0, plan=False)

    async def end_at_source(self, partition: int = 0) -> int:
        return (await log_bounds(self.at_source, TOPIC, partition))[1]


def run_story(story: Callable[[DistantClusters], Coroutine[Any, Any, None]]) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        both = DistantClusters(cluster)
        both.source.start()
        await create(both.at_source, partitions=1, replicas=1, min_isr=1)
        both.copy.start()
        set_distance(both.source, both.copy, ROUND_TRIP)
        await leading(both.copy, both.at_copy)
        await order_until_done(both.copy, "alter", settings={"writes": "forward"})
        await asyncio.sleep(1)
        await story(both)

    run_cluster(scenario, 1, {"default.replication.factor": "1"}, seed=3, limit=300, start=False)


async def carry_out(links: ClientLinks, request: Request) -> None:
    await (await links.any()).request(request)
    await asyncio.sleep(0.1)


def setting(name: str, value: str) -> IncrementalAlterConfigsRequest:
    change = IncrementalAlterConfigsRequestAlterableConfig(name=name, value=value, config_operation=0)
    topic = IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=2, resource_name=TOPIC, configs=[change])
    return IncrementalAlterConfigsRequest(resources=[topic])


def test_producers_wait_about_one_round_trip_and_keep_their_order() -> None:
    async def story(both: DistantClusters) -> None:
        for answers in await asyncio.gather(*(both.stream(range(100), producer) for producer in (PLAIN, PLAIN, 7))):
            offsets, waits = zip(*answers, strict=True)
            assert list(offsets) == sorted(offsets)
            assert statistics.median(waits) < 2 * ROUND_TRIP
        assert await both.end_at_source() == 300

    run_story(story)


def test_the_way_back_keeps_up_with_several_producers_who_go_on_after_the_return() -> None:
    async def story(both: DistantClusters) -> None:
        await both.change("promote")
        await asyncio.gather(*(both.stream(range(150), producer) for producer in (PLAIN, 7, 8)))
        await asyncio.sleep(4 * ROUND_TRIP)
        assert await both.end_at_source() == 450
        assert await read_whole(both.at_source, 0, 450) == await read_whole(both.at_copy, 0, 450)
        assert await both.change("return") == [{"topic": TOPIC, "problem": "", "note": ""}]
        await both.stream(range(149, 151), 7)
        assert await both.end_at_source() == 451, "the source recognizes the repeated batch"

    run_story(story)


@pytest.mark.long
def test_no_batch_takes_the_offset_of_one_that_the_former_source_refuses() -> None:
    async def story(both: DistantClusters) -> None:
        await both.change("promote")
        await carry_out(both.at_source, setting("max.message.bytes", "500"))
        await both.stream(range(100), 7)
        client = await both.connect()
        sending = [both.send(client, value, 8 + value, padding=1000 * (value == 5)) for value in range(10)]
        await asyncio.gather(*sending)
        await asyncio.sleep(70)
        assert await both.end_at_source() == 105
        assert both.service.missing_records() == {LINK: 5}
        assert both.service.lags()[LINK] == pytest.approx(70, abs=1)
        assert "MESSAGE_TOO_LARGE" in str(await both.service.progress(LINK))
        await carry_out(both.at_source, setting("max.message.bytes", "5000"))
        assert await read_whole(both.at_source, 0, 110) == await read_whole(both.at_copy, 0, 110)
        await eventually("no lag", lambda: asyncio.sleep(0), lambda _: both.service.lags() == {LINK: 0})

    run_story(story)


def test_a_partition_that_is_added_after_the_promotion_goes_back_once_the_source_has_it() -> None:
    async def story(both: DistantClusters) -> None:
        grow = CreatePartitionsRequest(topics=[CreatePartitionsTopic(name=TOPIC, count=2, assignments=None)])
        await both.change("promote")
        await carry_out(both.at_copy, grow)
        await both.send(await both.connect(), 0, partition=1)
        with raises_code(ErrorCode.POLICY_VIOLATION, "partition 1", "1 partition of orders"):
            await both.change("return")
        assert both.service.missing_records() == {LINK: 1}
        await carry_out(both.at_source, grow)
        assert await read_whole(both.at_source, 1, 1) == [(0, 0)]
        assert not (await both.change("return"))[0]["problem"]

    run_story(story)


@pytest.mark.long
def test_a_throttled_producer_holds_up_no_other_and_gets_no_error() -> None:
    async def story(both: DistantClusters) -> None:
        quota = AlterClientQuotasRequestEntryData(
            entity=[EntityData(entity_type="client-id", entity_name=None)],
            ops=[OpData(key="producer_byte_rate", value=5_000.0)],
        )
        await carry_out(both.at_source, AlterClientQuotasRequest(entries=[quota]))
        heavy = await both.connect("heavy")
        light = await both.connect("light")
        sending = asyncio.gather(*(both.send(heavy, value, padding=20_000) for value in range(15)))
        waits = []
        while not sending.done():
            waits.append((await both.send(light, -1))[1])
            await asyncio.sleep(1)
        assert max(wait for _, wait in sending.result()) > 15
        assert max(waits) < 0.5
        stored = await read_whole(both.at_source, 0, await both.end_at_source())
        assert [value for _, value in stored if value >= 0] == list(range(15))

    run_story(story)
