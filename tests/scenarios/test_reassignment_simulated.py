"""Partitions that move between the nodes of a simulated cluster, under load; moves that are cancelled; leaders that
come back; voters and brokers that are added and removed."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    Listener,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
)
from tests.scenarios.operating import Deed, Operator, under_load
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster


async def move_away(operator: Operator, cluster: SimulatedCluster) -> None:
    assert await operator.move([3, 4]) is ErrorCode.NONE
    await operator.moved()
    await operator.until(lambda now: (now.replica_nodes, sorted(now.isr_nodes), now.leader_id) == ([3, 4], [3, 4], 3))
    await asyncio.sleep(1)
    assert [await operator.has_log(name) for name in operator.names] == [False, False, True, True]


async def move_to_and_fro(operator: Operator, cluster: SimulatedCluster) -> None:
    """A replica comes and goes before what it left is deleted."""
    for target in ([3, 4], [1, 2], [4, 1], [2, 3], [1, 2]):
        assert await operator.move(target) is ErrorCode.NONE
        await operator.moved()
        await operator.until(lambda now, target=target: now.replica_nodes == target)  # type: ignore[misc]


async def cancel_midway(operator: Operator, cluster: SimulatedCluster) -> None:
    cluster.members[4].kill()
    assert await operator.move([3, 4]) is ErrorCode.NONE
    await operator.until(lambda now: 3 in now.isr_nodes)
    assert await operator.moving()
    assert await operator.move(None) is ErrorCode.NONE
    assert not await operator.moving()
    await operator.until(lambda now: (sorted(now.replica_nodes), sorted(now.isr_nodes)) == ([1, 2], [1, 2]))
    assert await operator.move(None) is ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
    cluster.members[4].start()
    await asyncio.sleep(5)
    assert [await operator.has_log(name) for name in operator.names] == [True, True, False, False]


async def kill_the_leader_on_the_way(operator: Operator, cluster: SimulatedCluster) -> None:
    cluster.members[4].kill()
    assert await operator.move([3, 4]) is ErrorCode.NONE
    await operator.until(lambda now: 3 in now.isr_nodes)
    cluster.members[1].kill()
    await operator.until(lambda now: now.leader_id in (2, 3))
    cluster.members[4].start()
    await operator.moved()
    await operator.until(lambda now: sorted(now.isr_nodes) == [3, 4])
    cluster.members[1].start()


async def move_slowly(operator: Operator, cluster: SimulatedCluster) -> None:
    """Throttles the move as kafka-reassign-partitions.sh --throttle does, and removes the throttle."""
    await asyncio.sleep(6)
    await operator.set(4, "4", "follower.replication.throttled.rate", "8000")
    await operator.set(2, TOPIC, "follower.replication.throttled.replicas", "0:4")
    began = operator.now()
    assert await operator.move([1, 2, 4]) is ErrorCode.NONE
    await operator.moved()
    assert operator.now() - began > 3, "what 8 s of load have left is more than 32,000 bytes"
    await operator.set(2, TOPIC, "follower.replication.throttled.replicas", None)
    began = operator.now()
    assert await operator.move([1, 2, 3]) is ErrorCode.NONE
    await operator.moved()
    assert operator.now() - began < 3


async def give_slowly(operator: Operator, cluster: SimulatedCluster) -> None:
    """The same where the copy is made from."""
    await asyncio.sleep(6)
    await operator.set(4, "1", "leader.replication.throttled.rate", "8000")
    await operator.set(2, TOPIC, "leader.replication.throttled.replicas", "0:1")
    began = operator.now()
    assert await operator.move([1, 2, 4]) is ErrorCode.NONE
    await operator.moved()
    assert operator.now() - began > 3, "what 8 s of load have left is more than 32,000 bytes"
    await operator.set(4, "1", "leader.replication.throttled.rate", None)
    began = operator.now()
    assert await operator.move([1, 2, 3]) is ErrorCode.NONE
    await operator.moved()
    assert operator.now() - began < 3


@pytest.mark.long
@pytest.mark.parametrize(
    "deed",
    [move_away, move_to_and_fro, cancel_midway, kill_the_leader_on_the_way],
    ids=lambda deed: getattr(deed, "__name__", ""),
)
@pytest.mark.parametrize("routing", ["direct", "any"])
def test_a_partition_is_moved_under_load(deed: Deed, routing: str) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        await under_load(cluster, [1, 2], deed)
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(scenario, 4, {"sprawl.routing": routing}, seed=11, limit=200)


@pytest.mark.long
@pytest.mark.parametrize("deed", [move_slowly, give_slowly], ids=lambda deed: getattr(deed, "__name__", ""))
def test_a_copy_is_throttled(deed: Deed) -> None:
    run_cluster(lambda cluster: under_load(cluster, [1, 2], deed), 4, seed=11, limit=200)


async def moves_and_kills(operator: Operator, cluster: SimulatedCluster) -> None:
    """Moves that overtake each other, and nodes that die in the middle of them."""
    rng = operator.rng
    for _ in range(12):
        await operator.move(rng.choice([None, rng.sample([1, 2, 3, 4], 2), rng.sample([1, 2, 3, 4], 3)]))
        member = cluster.members[rng.randint(1, 4)]
        if rng.random() < 0.5:
            rng.choice([member.kill, member.crash])()
        await asyncio.sleep(rng.random() * 2)
        if not member.up:
            member.start()
    await operator.moved()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(21, 23))
def test_moves_in_the_midst_of_failures_lose_nothing(seed: int) -> None:
    run_cluster(lambda cluster: under_load(cluster, [1, 2, 3], moves_and_kills), 4, seed=seed, limit=300)


async def _kill_the_first(operator: Operator, cluster: SimulatedCluster) -> None:
    cluster.members[1].kill()
    await operator.until(lambda now: now.leader_id == 2)
    cluster.members[1].start()
    await operator.until(lambda now: 1 in now.isr_nodes)


async def leader_is_called_back(operator: Operator, cluster: SimulatedCluster) -> None:
    await _kill_the_first(operator, cluster)
    assert (await operator.partition()).leader_id == 2
    assert await operator.elect() >= 1
    await operator.until(lambda now: now.leader_id == 1)
    assert await operator.elect() == 0


async def leader_returns(operator: Operator, cluster: SimulatedCluster) -> None:
    await _kill_the_first(operator, cluster)
    await operator.until(lambda now: now.leader_id == 1)


def test_the_preferred_leader_is_called_back_after_a_kill() -> None:
    run_cluster(lambda cluster: under_load(cluster, [1, 2, 3], leader_is_called_back), 3, seed=12, limit=100)


@pytest.mark.long
def test_the_preferred_leader_returns_by_itself_after_a_kill() -> None:
    run_cluster(
        lambda cluster: under_load(cluster, [1, 2, 3], leader_returns),
        3,
        {"leader.imbalance.check.interval.seconds": "5"},
        seed=13,
        limit=100,
    )


@pytest.mark.long
def test_voters_are_added_and_removed_and_a_broker_is_unregistered() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await asyncio.sleep(10)
        quorum = await operator.quorum()
        assert await operator.voters() == [1, 2, 3]
        assert [each.replica_id for each in quorum.observers] == [4]
        assert all(each.last_caught_up_timestamp > 0 for each in (*quorum.current_voters, *quorum.observers))
        (outsider,) = quorum.observers
        gone = next(each for each in quorum.current_voters if each.replica_id not in (1, quorum.leader_id))
        listener = [Listener(name="PEER", host="n4", port=9092)]
        add = AddRaftVoterRequest(
            cluster_id=None,
            timeout_ms=3000,
            voter_id=4,
            voter_directory_id=outsider.replica_directory_id,
            listeners=listener,
        )
        assert (await operator.ask(add, AddRaftVoterResponse)).error_code == 0
        assert (await operator.ask(add, AddRaftVoterResponse)).error_code == ErrorCode.DUPLICATE_VOTER
        await asyncio.sleep(3)
        assert len(await operator.voters()) == 3
        assert 4 in await operator.voters(), "the cluster keeps three, and the one it was told to take"
        before = await operator.quorum()
        gone = next(each for each in before.current_voters if each.replica_id not in (4, before.leader_id))
        remove = RemoveRaftVoterRequest(
            cluster_id=None, voter_id=gone.replica_id, voter_directory_id=gone.replica_directory_id
        )
        assert (await operator.ask(remove, RemoveRaftVoterResponse)).error_code == 0
        assert (await operator.ask(remove, RemoveRaftVoterResponse)).error_code == ErrorCode.VOTER_NOT_FOUND
        await asyncio.sleep(3)
        now = await operator.voters()
        assert len(now) == 3
        assert gone.replica_id not in now, "another takes its place"
        await remove_the_leader(operator)
        cluster.members[gone.replica_id].kill()
        await asyncio.sleep(5)
        unregister = UnregisterBrokerRequest(broker_id=gone.replica_id)
        assert (await operator.ask(unregister, UnregisterBrokerResponse)).error_code == 0
        again = await operator.ask(unregister, UnregisterBrokerResponse)
        assert again.error_code == ErrorCode.BROKER_ID_NOT_REGISTERED
        answer = await operator.ask(DescribeClusterRequest(include_fenced_brokers=True), DescribeClusterResponse)
        assert sorted(each.broker_id for each in answer.brokers) == now

    async def remove_the_leader(operator: Operator) -> None:
        before = await operator.quorum()
        leader = next(each for each in before.current_voters if each.replica_id == before.leader_id)
        remove = RemoveRaftVoterRequest(
            cluster_id=None, voter_id=leader.replica_id, voter_directory_id=leader.replica_directory_id
        )
        assert (await operator.ask(remove, RemoveRaftVoterResponse)).error_code == 0
        removed = operator.now()
        while (await operator.quorum()).leader_id in (-1, leader.replica_id):
            await asyncio.sleep(0.01)
        assert operator.now() - removed < 0.5, "the leader hands over; nobody waits until it is missed"

    run_cluster(story, 4, seed=14, limit=100)
