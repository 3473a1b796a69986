"""Producers write to mirrors: the source has their records, and both logs stay equal while nodes of both sides die."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.scenarios.cluster_state import until_whole
from tests.scenarios.two_clusters import TwoClusters, leading
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.links import forward_writes, order, stored_batches


@pytest.mark.long
def test_records_written_to_a_mirror_are_at_the_source_once_and_in_order() -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        both, passed_on = TwoClusters(cluster), ProducerHistory()
        both.source.start()
        await create(both.at_source, partitions=1, replicas=3, min_isr=2)
        both.copy.start()
        await leading(both.copy, both.at_copy)
        await forward_writes(both.copy)
        names = [member.name for member in both.copy.members.values()]
        producing = asyncio.create_task(
            SimulatedProducer(cluster.world.driver.runtime, names, 0, passed_on, pause=0.02).run()
        )
        await asyncio.sleep(3)
        for cluster, links in ((both.copy, both.at_copy), (both.source, both.at_source)):
            member = await leading(cluster, links)
            member.kill()
            await asyncio.sleep(12)
            member.restart()
            await asyncio.sleep(3)
        await until_whole(cluster.world, both.source, [passed_on])
        producing.cancel()
        await asyncio.gather(producing, return_exceptions=True)
        end = max(passed_on.acknowledged.values()) + 1
        assert len(passed_on.acknowledged) > 200
        check(0, passed_on, await read_whole(both.at_source, 0, end))
        assert await stored_batches(both.at_copy, 0, end) == await stored_batches(both.at_source, 0, end)

    run_cluster(scenario, 3, {"default.replication.factor": "3"}, seed=7, limit=600, start=False)


@pytest.mark.parametrize("first", [0, 2])
def test_a_batch_does_not_overtake_one_that_was_refused_while_the_source_was_away(first: int) -> None:
    """The source would tell of a gap, after which librdkafka writes records twice; or it would take the later batch of
    a producer that it does not know, and refuse the earlier one for good."""

    async def scenario(cluster: SimulatedCluster) -> None:
        both = TwoClusters(cluster)

        async def send(sequence: int) -> ErrorCode:
            record = Record(0, cluster.world.driver.runtime.clock.wall_ms(), None, b"%d" % sequence)
            batch = bytes(build_batch([record], producer_id=7, producer_epoch=0, base_sequence=sequence))
            topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=batch)])
            request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[topic])
            answer = await (await both.at_copy.any()).request(request, 12, expect=ProduceResponse, timeout=30)
            return ErrorCode(answer.responses[0].partition_responses[0].error_code)

        both.source.start()
        await create(both.at_source, partitions=1, replicas=1, min_isr=1)
        both.copy.start()
        await leading(both.copy, both.at_copy)
        await forward_writes(both.copy)
        await asyncio.sleep(1)
        for sequence in range(first):
            assert await send(sequence) is ErrorCode.NONE
        (source,) = both.source.up
        source.kill()
        assert await send(first) is ErrorCode.LEADER_NOT_AVAILABLE
        source.restart()
        assert await send(first + 1) is ErrorCode.LEADER_NOT_AVAILABLE
        for sequence in (first, first + 1, first + 2):
            while (error := await send(sequence)) is not ErrorCode.NONE:
                assert sequence == first, error
        assert await read_whole(both.at_source, 0, first + 3) == [(each, each) for each in range(first + 3)]

    run_cluster(scenario, 1, {"default.replication.factor": "1"}, seed=7, limit=120, start=False)


@pytest.mark.long
def test_a_promotion_under_load_loses_and_doubles_nothing() -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        both, passed_on = TwoClusters(cluster), ProducerHistory()
        both.source.start()
        await create(both.at_source, partitions=1, replicas=3, min_isr=2)
        both.copy.start()
        await leading(both.copy, both.at_copy)
        await forward_writes(both.copy)
        names = [member.name for member in both.copy.members.values()]
        producing = asyncio.create_task(
            SimulatedProducer(cluster.world.driver.runtime, names, 0, passed_on, pause=0.002).run()
        )
        await asyncio.sleep(3)
        wanted = {"topics": [TOPIC], "quiet": 0, "plan": False}
        assert await order(both.copy, "promote", link_name="source", **wanted) == [
            {"topic": TOPIC, "problem": "", "note": ""}
        ]
        promoted = len(passed_on.acknowledged)
        await asyncio.sleep(3)
        while passed_on.journal[-1][0] != "ack":  # the producer must leave no record in flight
            await asyncio.sleep(0.0005)
        producing.cancel()
        await asyncio.gather(producing, return_exceptions=True)
        assert len(passed_on.acknowledged) > promoted > 200
        end = max(passed_on.acknowledged.values()) + 1
        found = await read_whole(both.at_copy, 0, end)
        check(0, passed_on, found)
        assert await read_whole(both.at_source, 0, end) == found, "records go back to the source"
        times = [entry[1] for entry in passed_on.journal if entry[0] == "ack"]
        assert max(later - earlier for earlier, later in pairwise(times)) < 1

    run_cluster(scenario, 3, {"default.replication.factor": "3"}, seed=8, limit=600, start=False)
