"""Records that only their leader has acknowledged survive planned changes of the leader."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import read_whole
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.paces import ClientPace
from tools.simulate.workload import ClientStage
from tools.simulate.workloads.leader_acks import TOPIC, LeaderAcks

MOVES = 8


async def reassign(operator: Operator, replicas: list[int]) -> None:
    partition = ReassignablePartition(partition_index=0, replicas=replicas)
    request = AlterPartitionReassignmentsRequest(
        timeout_ms=5000, topics=[ReassignableTopic(name=TOPIC, partitions=[partition])]
    )
    answer = await operator.ask(request, AlterPartitionReassignmentsResponse)
    assert not answer.responses[0].partitions[0].error_code, answer


@pytest.mark.long
@pytest.mark.parametrize("how", ["election", "move"])
def test_a_planned_change_of_the_leader_costs_no_record_with_acks_1(how: str) -> None:

    async def scenario(cluster: SimulatedCluster) -> None:
        world = cluster.world
        world.links.default.latency = 0.005
        cluster.start()
        operator = Operator(world, cluster)
        runtime = world.driver.runtime
        load = LeaderAcks(ClientStage(cluster, operator.names, ClientPace(0.002)))
        await load.begin()
        writing = asyncio.create_task(load.run())
        longest = 0.0
        for number in range(MOVES):
            while 0 not in (leaders := await operator.links.leaders(TOPIC)) or load.acknowledged < 100 * (number + 1):
                await asyncio.sleep(0.05)
            old = int(leaders[0].removeprefix("n"))
            others = [each for each in cluster.members if each != old]
            began = runtime.clock.monotonic()
            await reassign(operator, others if how == "move" else [*others[:2], old])
            while (await operator.links.leaders(TOPIC)).get(0) == f"n{old}":
                if how == "election":
                    await operator.ask(ElectLeadersRequest(topic_partitions=None), ElectLeadersResponse)
                await asyncio.sleep(0.01)
            longest = max(longest, runtime.clock.monotonic() - began)
        writing.cancel()
        await asyncio.gather(writing, return_exceptions=True)
        acknowledged = {each[4]: each[3] for each in load._journal if each[0] == "ack" and each[2] == 0}
        found = dict(await read_whole(operator.links, 0, max(acknowledged) + 1, topic=TOPIC))
        lost = {offset: value for offset, value in acknowledged.items() if found.get(offset) != value}
        assert not lost, f"{len(lost)} of {len(acknowledged)}"
        assert longest < 2, "moves must stay quick"

    run_cluster(scenario, 4, seed=2, limit=300, start=False)
