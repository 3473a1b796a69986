"""A delay topic whose leader moves writes no copy twice, which consumers with `read_uncommitted` would receive."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from sprawl.records.reading.batches import StoredBatches
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.cluster import SimulatedCluster, services_of
from tools.simulate.losses import NamedLosses
from tools.simulate.paces import ClientPace
from tools.simulate.planting import Mutant, planted
from tools.simulate.workload import ClientStage
from tools.simulate.workloads.delays import DELAY_TOPIC, TOPIC, SimulatedDelays

pytestmark = pytest.mark.long
MOVES = 4


async def duplicates_after_moves(cluster: SimulatedCluster) -> list[bytes]:
    cluster.world.links.default.latency = 0.01  # so that a transaction is nearly always open
    operator = Operator(cluster.world, cluster)
    load = SimulatedDelays(ClientStage(cluster, operator.names, ClientPace(0.05)))
    await load.begin()
    writing = asyncio.create_task(load.run())

    async def leader(topic: str) -> int:
        return int((await operator.links.leaders(topic)).get(0, "n0").removeprefix("n"))

    for _ in range(MOVES):
        await asyncio.sleep(4)
        old = await eventually(lambda: leader(DELAY_TOPIC))
        partition = ReassignablePartition(partition_index=0, replicas=[node for node in (1, 2, 3) if node != old])
        topics = [ReassignableTopic(name=DELAY_TOPIC, partitions=[partition])]
        request = AlterPartitionReassignmentsRequest(timeout_ms=5000, topics=topics)
        await operator.ask(request, AlterPartitionReassignmentsResponse)
    await asyncio.sleep(2)
    writing.cancel()
    await asyncio.wait({writing})
    await load.check(NamedLosses(cluster.world))

    member = cluster.members[await leader(TOPIC)]
    target = services_of(member).records.partitions.find(TOPIC, 0)
    read = await member.machine.run(target.read(0, 1 << 24, target.high_watermark, minimum_one=True))
    assert read.next_offset > 100
    copies = Counter(bytes(record.value) for record in StoredBatches(b"".join(read.buffers)).records())
    return [value for value, count in copies.items() if count > 1]


def test_a_leader_move_duplicates_no_delayed_record() -> None:
    assert run_cluster(duplicates_after_moves) == []


def test_planted_bug_that_aborts_the_former_leaders_transaction_is_caught() -> None:
    bug = Mutant(
        "copier-fenced-in-mid-transaction",
        "sprawl.features.delays.copy_producer:CopyProducer.begin",
        "await self._wait_for_predecessor()",
        "pass",
        also=Mutant(
            "", "sprawl.features.delays.service:DelayService._follow", "timeout(HANDOVER_SECONDS)", "timeout(0)"
        ),
    )
    with planted(bug):
        assert run_cluster(duplicates_after_moves)
