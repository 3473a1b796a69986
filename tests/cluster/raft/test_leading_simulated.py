"""The quorum's leader changes voters one at a time, and steps down when it cannot safely continue."""

import asyncio
import errno
from unittest.mock import patch

import pytest

from sprawl.cluster.metadata.voters import load_quorum_state
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BeginQuorumEpochResponse,
)
from tests.api_errors import raises_code
from tests.cluster.raft.quorum_world import simulated
from tools.harness.waiting import eventually


@simulated
async def test_leader_steps_down_if_begin_quorum_epoch_returns_a_newer_epoch(world):
    leader, follower, _ = await world.start(voters=3)
    await follower.call(follower.quorum.stop)  # it stops fetching, so the leader announces itself

    def report_epoch_9(response):
        response.topics[0].partitions[0].leader_epoch = 9
        response.topics[0].partitions[0].leader_id = follower.id

    leader.rewrites[BeginQuorumEpochResponse] = report_epoch_9
    await eventually(lambda: not leader.quorum.leading)
    assert load_quorum_state(leader.state).epoch == 9


@pytest.mark.parametrize("index", range(3), ids=["leader", "follower", "observer"])
@simulated
async def test_no_task_outlives_stop(world, index):
    host = (await world.start(voters=2, observers=1))[index]
    tasks = list(host.quorum._tasks)
    assert tasks
    await host.call(host.quorum.stop)
    assert all(task.done() for task in tasks)


@simulated
async def test_stopping_leader_is_replaced_before_the_fetch_timeout(world):
    leader, *followers = await world.start(voters=3)
    await leader.call(leader.quorum.stop)
    await eventually(lambda: any(host.quorum.is_active_controller for host in followers), seconds=0.45)


@simulated
async def test_leader_without_a_majority_stops_and_fails_its_proposals(world):
    leader, _ = await world.start(voters=2)
    leader.is_isolated = True
    proposal = asyncio.create_task(leader.create("orders"))
    await eventually(lambda: leader.quorum.commit_delay, pause=0.01)

    await leader.call(leader.quorum.stop)
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await proposal


@simulated
async def test_isolated_leader_loses_its_lease_before_it_steps_down(world):
    leader, _ = await world.start(voters=2)
    await leader.call(leader.quorum.check_controller_lease)
    leader.is_isolated = True
    await asyncio.sleep(1.05)

    with raises_code(ErrorCode.NOT_CONTROLLER):
        await leader.call(leader.quorum.check_controller_lease)
    assert leader.quorum.is_active_controller


@simulated
async def test_follower_rejects_the_operations_of_the_controller(world):
    leader, follower = await world.start(voters=2)
    quorum = follower.quorum
    with raises_code(ErrorCode.NOT_CONTROLLER):
        quorum.check_active_controller()
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await follower.call(quorum.change_voters, quorum.voters.without(leader.quorum.me))


@pytest.mark.parametrize("first_change", ["queued", "written"])
@simulated
async def test_second_voter_change_is_rejected_until_the_first_is_committed(world, first_change):
    leader, first, second = await world.start(observers=2)
    quorum = leader.quorum

    async def add_both():
        pending = asyncio.create_task(quorum.change_voters(quorum.voters.with_voter(first.quorum.me, None)))
        await asyncio.sleep(0 if first_change == "queued" else 0.001)
        assert (first.quorum.me in quorum.voters) == (first_change == "written")
        with raises_code(ErrorCode.REQUEST_TIMED_OUT):
            await quorum.change_voters(quorum.voters.with_voter(second.quorum.me, None))
        await pending

    await leader.call(add_both)
    assert quorum.voters.ids == [leader.id, first.id]
    assert quorum.voters_settled


@simulated
async def test_leader_resigns_after_it_has_removed_itself(world):
    leader, follower = await world.start(voters=2)
    await leader.call(leader.quorum.change_voters, leader.quorum.voters.without(leader.quorum.me))
    assert not leader.quorum.leading
    await eventually(lambda: follower.quorum.is_active_controller)


@simulated
async def test_leader_that_cannot_append_hands_over_to_another_voter(world):
    leader, *followers = await world.start(voters=3)
    with patch.object(leader.log, "append", side_effect=ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full")):
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            await leader.create("orders")
        await eventually(lambda: any(host.quorum.is_active_controller for host in followers))


@simulated
async def test_only_voter_retries_in_a_new_epoch_if_its_first_append_fails(world):
    (leader,) = await world.start()
    await leader.stop()
    await leader.open()
    with patch.object(leader.log, "append", side_effect=ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full")):
        await leader.call(leader.quorum.start)
        await eventually(lambda: not leader.quorum.leading)
        assert not leader.quorum.is_active_controller

    await eventually(lambda: leader.quorum.is_active_controller)
    assert leader.quorum.epoch == 3


@simulated
async def test_broker_fails_if_a_batch_is_in_the_log_but_not_in_memory(world):
    (leader,) = await world.start()
    with (
        patch.object(leader.quorum._history, "take", side_effect=MemoryError),
        raises_code(ErrorCode.KAFKA_STORAGE_ERROR),
    ):
        await leader.create("orders")
    assert "no longer matches the log" in await leader.call(leader.quorum.failed)


@simulated
async def test_voter_fails_if_it_cannot_store_its_election_state(world):
    _, voter, _ = await world.start(voters=3)
    voter.is_isolated = True
    with patch.object(type(voter.state), "__setitem__", side_effect=OSError(errno.EIO, "I/O error")):
        assert "epoch and vote" in await voter.call(voter.quorum.failed)


@simulated
async def test_broker_fails_if_the_election_timer_raises(world):
    (leader,) = await world.start()
    with patch.object(leader.quorum._replica.raft, "tick", side_effect=ZeroDivisionError):
        assert "ZeroDivisionError" in await leader.call(leader.quorum.failed)


@pytest.mark.parametrize(("seconds", "still_leads"), [(0.5, True), (1.2, False)])
@simulated
async def test_leader_resigns_after_a_pause_longer_than_the_fetch_timeout(world, seconds, still_leads):
    leader, _ = await world.start(voters=2)
    await leader.call(leader.quorum._replica.decide, lambda raft, now: raft.check_process_pause(seconds, now))
    assert leader.quorum.leading == still_leads
