"""Deleted records stay deleted after changes of the leader."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ProducerHistory, SimulatedProducer
from tools.simulate.cluster import SimulatedCluster

_TO_THE_END = -1
_EARLIEST = -2
_TOPIC_RESOURCE = 2


async def delete_all(operator: Operator, timeout_ms: int = 5000, expected: ErrorCode = ErrorCode.NONE) -> int:
    """Returns where the log begins now."""
    part = DeleteRecordsPartition(partition_index=0, offset=_TO_THE_END)
    request = DeleteRecordsRequest(topics=[DeleteRecordsTopic(name=TOPIC, partitions=[part])], timeout_ms=timeout_ms)
    leader = (await operator.links.leaders(TOPIC))[0]
    result = (await operator.ask_of(leader, request, DeleteRecordsResponse)).topics[0].partitions[0]
    assert result.error_code == expected
    return result.low_watermark


async def beginning(operator: Operator) -> int:
    part = ListOffsetsPartition(partition_index=0, timestamp=_EARLIEST)
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name=TOPIC, partitions=[part])])
    leader = (await operator.links.leaders(TOPIC))[0]
    return (await operator.ask_of(leader, request, ListOffsetsResponse)).topics[0].partitions[0].offset


@pytest.mark.parametrize("timeout_ms", [5000, 0])
def test_deleted_records_do_not_come_back_with_the_next_leader(timeout_ms: int) -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator, seen = Operator(cluster.world, cluster), ProducerHistory()
        await operator.make_topic(1, 2, 3)
        await operator.until(lambda now: len(now.isr_nodes) == 3)
        while await operator.voters() != [1, 2, 3]:  # else there may be no quorum without the first
            await asyncio.sleep(0.1)
        producer = SimulatedProducer(cluster.world.driver.runtime, operator.names, 0, seen)
        while len(seen.acknowledged) < 10:
            await producer._step()
        deleted = await delete_all(operator, timeout_ms)
        assert deleted == 10
        cluster.members[1].kill()
        await operator.until(lambda now: now.leader_id in (2, 3))
        assert await beginning(operator) == deleted

    run_cluster(story, 3, seed=15, limit=60)


def test_deletion_waits_for_an_eligible_leader_outside_the_isr():
    async def story(cluster):
        operator, seen = Operator(cluster.world, cluster), ProducerHistory()
        await operator.make_topic(1, 2)
        await operator.set(_TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2")
        await operator.until(lambda now: len(now.isr_nodes) == 2)
        while await operator.voters() != [1, 2, 3]:
            await asyncio.sleep(0.1)
        producer = SimulatedProducer(cluster.world.driver.runtime, operator.names, 0, seen)
        while len(seen.acknowledged) < 10:
            await producer._step()

        cluster.members[2].kill()
        await operator.until(lambda now: now.eligible_leader_replicas == [2])
        await delete_all(operator, 2000, ErrorCode.REQUEST_TIMED_OUT)
        assert await beginning(operator) == 10, "the leader frees its own disk meanwhile"

        cluster.members[2].start()
        assert await delete_all(operator, 20_000) == 10

    run_cluster(story, 3, seed=15, limit=90)
