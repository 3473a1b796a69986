"""Too few replicas are in sync. With a lower `min.insync.replicas` work goes on; whatever each node thinks that it is,
nothing is lost."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.scenarios.operating import Operator, under_load
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of

pytestmark = pytest.mark.long

_TOPIC_RESOURCE = 2


def high_watermark(member: SimulatedMember) -> int:
    partition = services_of(member).records.partitions.find(TOPIC, 0)
    assert partition is not None
    return partition.high_watermark


def eligible_replicas(cluster: SimulatedCluster) -> tuple[int, ...]:
    """Reads the controller's metadata, because other brokers apply a change slightly later."""
    quorums = (member.node.services.quorum for member in cluster.up)
    (quorum,) = [quorum for quorum in quorums if quorum.leading]
    return quorum.image.topics[TOPIC].partitions[0].eligible_leader_replicas


async def make_do_with_one(operator: Operator, cluster: SimulatedCluster) -> None:
    await operator.set(_TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2")
    cluster.members[4].kill()
    await operator.until(lambda now: now.isr_nodes == [1])
    assert eligible_replicas(cluster) == (4,)
    stuck = high_watermark(cluster.members[1])
    await asyncio.sleep(1)
    assert high_watermark(cluster.members[1]) == stuck
    await operator.set(_TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "1")
    assert not eligible_replicas(cluster), "records are committed without it from now on"
    await asyncio.sleep(1)
    assert high_watermark(cluster.members[1]) > stuck, "what came before, too, is committed now"
    cluster.members[1].kill()
    cluster.members[4].start()
    await operator.until(lambda now: now.leader_id < 0)
    await asyncio.sleep(2)
    assert (await operator.partition()).leader_id < 0, "what only the other has would be lost"
    cluster.members[1].start()
    await operator.until(lambda now: sorted(now.isr_nodes) == [1, 4])


def test_one_replica_goes_on_alone_and_the_other_does_not_lead_without_its_records() -> None:
    run_cluster(lambda cluster: under_load(cluster, [1, 4], make_do_with_one), 4, seed=14, limit=120)


async def leader_alone(operator: Operator, cluster: SimulatedCluster) -> None:
    cluster.members[1].kill()
    await operator.until(lambda now: now.isr_nodes == [4])
    assert eligible_replicas(cluster) == (1,)
    await asyncio.sleep(1)
    cluster.members[4].kill()
    cluster.members[1].start()
    await operator.until(lambda now: now.leader_id == 1)
    cluster.members[4].start()
    await operator.until(lambda now: sorted(now.isr_nodes) == [1, 4])


def test_a_leader_that_thinks_one_is_enough_commits_nothing_alone_if_the_controller_thinks_otherwise() -> None:
    """This happens in the middle of a rolling restart with other settings."""
    run_cluster(
        lambda cluster: under_load(cluster, [4, 1], leader_alone),
        4,
        settings_of=lambda node: {"min.insync.replicas": "1" if node == 4 else "2"},
        seed=16,
        limit=120,
    )


async def fetch_at(operator, offset):
    wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
    request = FetchRequest(max_wait_ms=100, min_bytes=1, topics=[FetchTopic(topic=TOPIC, partitions=[wanted])])
    answer = await (await operator.links.to("n1")).request(request, version=12, expect=FetchResponse)
    return answer.responses[0].partitions[0]


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_restarted_leader_without_enough_replicas_serves_committed_records_and_claims_no_end(ending):
    async def restart_alone(operator, cluster):
        leader, follower = cluster.members[1], cluster.members[4]
        await operator.set(_TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2")
        follower.kill()
        await operator.until(lambda now: now.isr_nodes == [1])
        committed = high_watermark(leader)
        assert leader.node.services.records.partitions.find(TOPIC, 0).log.log_end_offset > committed > 0
        if ending == "stop":
            await leader.stop()
        else:
            await asyncio.sleep(6)
        leader.restart()
        while leader.node is None or not leader.node.ready:
            await asyncio.sleep(0.1)
        if ending == "stop":  # after a kill, the controller waits for the other replica
            await operator.until(lambda now: now.leader_id == 1)
            records = await read_whole(operator.links, 0, committed)
            assert [offset for offset, _ in records] == list(range(committed))
            assert (await fetch_at(operator, 10**6)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            at_end = await fetch_at(operator, committed)
            assert (at_end.error_code, at_end.high_watermark) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
        assert high_watermark(leader) == committed
        follower.start()

    run_cluster(lambda cluster: under_load(cluster, [1, 4], restart_alone), 4, seed=14, limit=120)
