"""The active controller of a simulated cluster knows the load of all partitions, also after it changed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from sprawl.base.contract.balancer import RowLimit
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import LOAD_TOPIC
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Outlook
from sprawl.intelligence.feature import IntelligenceFeature
from sprawl.intelligence.load import picture, recent, report
from sprawl.intelligence.load.hottest import ForecastQueries
from sprawl.intelligence.load.present import CurrentLoad
from sprawl.intelligence.load.report import parse
from sprawl_protocol.batches import headers
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, records_of
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, services_of

SIZE = 6000
"""Bytes that are produced a second; two followers fetch them."""


async def produce(operator: Operator) -> None:
    batch = bytes(build_batch([Record(0, 0, None, bytes(SIZE), [])]))
    data = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=batch)])
    while True:
        await asyncio.sleep(1)
        try:
            leader = await operator.links.to((await operator.links.leaders(TOPIC))[0])
            await leader.request(ProduceRequest(acks=-1, topic_data=[data]), version=8, expect=ProduceResponse)
        except ClientError, OSError, KeyError:
            continue


async def read_one(operator: Operator) -> None:
    """A group commits that it has read one record, and reads no more."""
    asked = FindCoordinatorRequest(key_type=0, coordinator_keys=["late"])
    partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=1)
    topic = OffsetCommitRequestTopic(name=TOPIC, partitions=[partition])
    while True:
        (found,) = (await operator.ask(asked, FindCoordinatorResponse)).coordinators
        if not found.error_code:
            request = OffsetCommitRequest(group_id="late", topics=[topic])
            answer = await (await operator.links.to(found.host)).request(
                request, version=9, expect=OffsetCommitResponse
            )
            if not answer.topics[0].partitions[0].error_code:
                return
        await asyncio.sleep(0.5)


def controller(cluster: SimulatedCluster) -> int:
    """0 if there is none."""
    for number, member in cluster.members.items():
        services = member.node.services if member.up and member.node is not None else None
        if services is not None and services.quorum.leading:
            return number
    return 0


def outlook(cluster: SimulatedCluster) -> Outlook | None:
    member = cluster.members.get(controller(cluster))
    if (
        member is None
        or member.node is None
        or member.node.services is None
        or member.node.services.feature(IntelligenceFeature).load_monitor is None
    ):
        return None
    return member.node.services.feature(IntelligenceFeature).load_monitor.outlook()


async def shown(cluster: SimulatedCluster) -> tuple[str, int, list[int]]:
    """Returns the busiest partition as the HTTP API shows it."""
    node = cluster.members[controller(cluster)].node
    assert node is not None and node.services is not None
    told = await ForecastQueries(
        node.services.feature(IntelligenceFeature).load_monitor, node.services.image, AllowAll()
    ).forecast(ANONYMOUS, RowLimit(1))
    (row,) = told.partitions
    assert (told.foreseen_by, told.minutes, row.cpu) == ("now", [5, 15, 30], None)
    return row.topic, row.partition, row.median


async def behind(cluster: SimulatedCluster) -> float:
    """Returns the group's lag in records, once it is known."""
    while True:
        found = outlook(cluster)
        if found is not None and found.lag is not None and not np.isnan(found.lag).all():
            return float(np.nanmax(found.lag))
        await asyncio.sleep(1)


async def busiest(cluster: SimulatedCluster, holds: Callable[[float], bool]) -> float:
    """The load of the busiest partition, once it `holds`."""
    while True:
        found = outlook(cluster)
        if found is not None and holds(float(found.load[Goal.NETWORK].max())):
            return float(found.load[Goal.NETWORK].max())
        await asyncio.sleep(1)


@pytest.mark.long
def test_the_controller_knows_what_all_carry_and_so_does_the_next() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2, 3)
        load = asyncio.create_task(produce(operator))
        async with asyncio.timeout(300):
            first = await busiest(cluster, lambda load: load > 2.5 * SIZE)
            assert first < 3.5 * SIZE
            assert await shown(cluster) == (TOPIC, 0, [round(first)] * 3)
            await read_one(operator)
            assert 20 < await behind(cluster) < 200, "a record a second came, and one was read"
            before = controller(cluster)
            cluster.members[before].kill()
            async with asyncio.timeout(150):
                await busiest(cluster, lambda load: load > 1.5 * SIZE)
            assert controller(cluster) not in (0, before)
            load.cancel()
            async with asyncio.timeout(150):
                await busiest(cluster, lambda load: load == 0.0)
        for number, member in cluster.members.items():
            if member.up and number != controller(cluster):
                assert services_of(member).feature(IntelligenceFeature).load_monitor is not None
                assert member.node.services.feature(IntelligenceFeature).load_monitor.outlook() is None, (
                    "only the controller looks ahead"
                )
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(story, 3, seed=5, limit=600)


@pytest.mark.long
def test_a_node_alone_forecasts_by_the_model_once_its_traffic_lasts() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1)
        node = cluster.members[1].node
        assert node is not None and node.services is not None
        monitor = node.services.feature(IntelligenceFeature).load_monitor
        assert monitor is not None
        await asyncio.sleep(400)
        assert monitor.forecasting is None, "an idle node starts no forecaster"
        load = asyncio.create_task(produce(operator))
        async with asyncio.timeout(11 * 60):
            while (expected := monitor.latest()) is None:
                await asyncio.sleep(1)
        assert expected.by == "model"
        assert 0.6 * SIZE < expected.median.min() <= expected.median.max() < 1.2 * SIZE
        load.cancel()
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(story, 1, seed=7, limit=1200)


def minutes_in(cluster: SimulatedCluster, path: str) -> list[int]:
    """Returns the minutes of the reports in a file of node 1."""
    data = cluster.members[1].machine.runtime.files.read_bytes(path)
    found = [parse(bytes(each.value or b"")) for at, _ in headers(data) for each in records_of(data, at)]
    return [each.minute for each in found if each.node == 1]


def test_a_node_alone_knows_its_load_after_a_restart_and_brings_it_into_a_cluster() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1)
        load = asyncio.create_task(produce(operator))
        async with asyncio.timeout(200):
            await busiest(cluster, lambda load: load > 0.5 * SIZE)
        alone = cluster.members[1]
        (diary,) = alone.machine.runtime.files.list(f"{DIRECTORY}/loads")
        before = minutes_in(cluster, f"{DIRECTORY}/loads/{diary}")
        load.cancel()
        alone.kill()
        alone.restart()
        async with asyncio.timeout(20):  # its first own report takes a minute and more
            await busiest(cluster, lambda load: load > 0.5 * SIZE)
        assert LOAD_TOPIC not in services_of(alone).image().topics
        load = asyncio.create_task(produce(operator))
        cluster.join().start()
        async with asyncio.timeout(300):
            while alone.machine.runtime.files.exists(f"{DIRECTORY}/loads"):
                await asyncio.sleep(1)
        load.cancel()
        await asyncio.sleep(1.1)  # until the segment has the batches of the write-ahead log
        told = minutes_in(cluster, f"{DIRECTORY}/{LOAD_TOPIC}-0/{0:020}.log")
        assert told[: len(before)] == before
        assert len(told) > len(before)
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(story, 1, seed=7, limit=900)


@pytest.mark.long
def test_reports_and_outlooks_are_computed_off_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """With 10,000 partitions, each of these steps takes tens or hundreds of milliseconds."""
    steps = [(report, "merge_spans"), (report, "pack"), (picture, "parse"), (recent, "parse"), (CurrentLoad, "outlook")]
    calls: set[tuple[str, bool]] = set()

    def record_calls(owner: Any, name: str) -> None:
        original = getattr(owner, name)

        def recording(*arguments: Any) -> Any:
            # The simulation hides its event loop from the work of threads.
            calls.add((f"{owner.__name__}.{name}", asyncio._get_running_loop() is not None))
            return original(*arguments)

        monkeypatch.setattr(owner, name, recording)

    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2, 3)
        producer = asyncio.create_task(produce(operator))
        await busiest(cluster, lambda load: load > 0)
        member = cluster.members[controller(cluster)]
        assert await member.machine.run(member.node.services.feature(IntelligenceFeature).balancer._recent_outlook())
        producer.cancel()

    for step in steps:
        record_calls(*step)
    run_cluster(story, 3, seed=5, limit=300)
    assert [name for name, is_on_loop in calls if is_on_loop] == []
    assert len(calls) == len(steps)
