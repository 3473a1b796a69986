"""A follower retries bad responses and a full disk without changing its log, and fails on anything permanent."""

import asyncio
from unittest.mock import patch

import pytest

from sprawl.cluster.metadata.records import NoOpRecord, data_batch, encoded_batch
from sprawl.cluster.raft.raft import Role
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FetchResponse,
    FetchSnapshotResponse,
)
from tests.api_errors import raises_code
from tests.cluster.raft.quorum_world import simulated
from tools.harness.waiting import eventually


def sets_fields(**fields):
    """Returns a rewrite that changes the metadata partition of a Fetch or FetchSnapshot response."""

    def rewrite(response):
        (topic,) = response.responses if isinstance(response, FetchResponse) else response.topics
        for name, value in fields.items():
            setattr(topic.partitions[0], name, value)

    return rewrite


BAD_FETCHES = {
    "request error": lambda response: setattr(response, "error_code", ErrorCode.INCONSISTENT_CLUSTER_ID),
    "partition error": sets_fields(error_code=ErrorCode.KAFKA_STORAGE_ERROR),
    "no partition": lambda response: response.responses.clear(),
    "offset gap": sets_fields(records=data_batch([NoOpRecord()], 1000, 1, 0)),
    "corrupt batch": sets_fields(records=bytes(100)),
}
BAD_SNAPSHOTS = {
    "partition error": sets_fields(error_code=ErrorCode.FENCED_LEADER_EPOCH),
    "no partition": lambda response: response.topics.clear(),
    "corrupt": sets_fields(size=100, unaligned_records=bytes(100)),
}


@pytest.mark.parametrize("fault", BAD_FETCHES)
@simulated
async def test_bad_fetch_response_is_retried(world, fault):
    leader, follower = await world.start(observers=1)
    end_offset = follower.log.end_offset
    follower.rewrites[FetchResponse] = BAD_FETCHES[fault]
    await leader.create("orders")
    await asyncio.sleep(2)
    assert follower.log.end_offset == end_offset

    follower.rewrites.clear()
    await follower.until_topic("orders")


@pytest.mark.parametrize("fault", BAD_SNAPSHOTS)
@simulated
async def test_bad_snapshot_response_is_retried(world, fault):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    follower.rewrites[FetchSnapshotResponse] = BAD_SNAPSHOTS[fault]
    await follower.start()
    await asyncio.sleep(1)
    assert not follower.files(".checkpoint")

    follower.rewrites.clear()
    await follower.until_topic("second")


@pytest.mark.parametrize(
    "fields", [{"size": 1 << 40}, {"size": 987_654, "unaligned_records": b""}], ids=["oversized", "empty chunk"]
)
@simulated
async def test_snapshot_download_that_cannot_finish_is_abandoned_and_logged(world, fields, caplog):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    follower.rewrites[FetchSnapshotResponse] = sets_fields(**fields)
    await follower.start()
    await eventually(lambda: f"{fields['size']} bytes" in caplog.text, seconds=2)

    follower.rewrites.clear()
    await follower.until_topic("second")


@simulated
async def test_record_of_a_newer_version_fails_the_follower(world):
    _, follower = await world.start(observers=1)
    end_offset = follower.log.end_offset
    unknown_type = encoded_batch([(None, bytes([1, 99, 0]))], end_offset, 1, 0, control=False)
    follower.rewrites[FetchResponse] = sets_fields(records=unknown_type)

    assert "newer version" in await follower.call(follower.quorum.failed)
    assert follower.log.end_offset == end_offset


@pytest.mark.parametrize("error", [ZeroDivisionError, TimeoutError])
@simulated
async def test_unexpected_exception_fails_the_follower(world, error):
    _, follower = await world.start(observers=1)
    with patch.object(follower, "request", side_effect=error("injected")):
        assert "injected" in await follower.call(follower.quorum.failed)


@simulated
async def test_follower_acknowledges_a_rejected_append_only_after_its_retry(world):
    leader, follower = await world.start(voters=2)
    disk_full = ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full")
    with patch.object(follower.log, "append_replicated", side_effect=disk_full) as append:
        proposal = asyncio.create_task(leader.create("orders"))
        await asyncio.sleep(0.5)
        assert 2 < append.call_count < 30, "the follower pauses between its retries"
        assert not proposal.done()

    await proposal
    await follower.until_topic("orders")


@simulated
async def test_follower_with_a_failed_fsync_fails_without_acknowledging(world):
    leader, follower = await world.start(voters=2)
    follower.disk.failing_syncs = 100
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await leader.create("orders")
    assert "metadata log" in await follower.call(follower.quorum.failed)


@simulated
async def test_follower_with_a_slow_disk_does_not_acknowledge_before_its_fsync(world):
    leader, follower = await world.start(voters=2)
    follower.quorum.set_slow_disk(True)
    follower.disk.limp = lambda: 20.0
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await leader.create("orders")
    assert follower.log.durable_offset < follower.log.end_offset


@simulated
async def test_snapshot_is_installed_once_the_disk_has_space(world):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    await follower.start()
    await eventually(lambda: follower.quorum.leader_id == leader.id, pause=0.001)
    follower.disk.capacity = follower.disk.used
    await asyncio.sleep(1)
    assert not follower.quorum.image.topics

    follower.disk.capacity = 1 << 40
    await follower.until_topic("second")


@simulated
async def test_io_error_while_installing_a_snapshot_fails_the_follower(world):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    await follower.start()
    await eventually(lambda: follower.quorum.leader_id == leader.id, pause=0.001)
    follower.disk.failing_syncs = 100
    assert "cannot replicate" in await follower.call(follower.quorum.failed)


@simulated
async def test_former_leader_truncates_its_uncommitted_voter_change(world):
    former, *others = await world.start(voters=3)
    voters = former.quorum.voters
    former.is_isolated = True
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await former.call(former.quorum.change_voters, voters.without(others[0].quorum.me))
    assert former.quorum.voters != voters

    (leader,) = await eventually(lambda: [host for host in others if host.quorum.is_active_controller])
    await leader.create("orders")
    former.is_isolated = False
    await former.until_topic("orders")
    assert former.quorum.voters == voters


@simulated
async def test_installed_snapshot_is_published_without_a_later_record(world):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    await follower.start()
    await asyncio.wait_for(follower.call(follower.quorum.until, lambda image: "second" in image.topics), 5)
    assert follower.log.start_offset == follower.log.end_offset


@simulated
async def test_installed_snapshot_discards_uncommitted_records(world):
    former, *others = await world.start(voters=3)
    former.is_isolated = True
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await former.create("uncommitted")

    (leader,) = await eventually(lambda: [host for host in others if host.quorum.is_active_controller])
    await leader.trim_log()
    former.is_isolated = False
    await former.until_topic("second")
    await leader.create("orders")
    await former.until_topic("orders")
    assert former.quorum.image.topics.keys() == {"first", "second", "orders"}


@simulated
async def test_isolated_voter_forgets_its_leader(world):
    _, follower, _ = await world.start(voters=3)
    follower.is_isolated = True
    await eventually(lambda: follower.quorum._replica.raft.role is Role.PROSPECTIVE)
    assert follower.quorum.leader_id == -1


@pytest.mark.parametrize("index", [0, 1], ids=["leader", "follower"])
@simulated
async def test_image_of_an_isolated_voter_does_not_count_as_current(world, index):
    host = (await world.start(voters=3))[index]

    def age():
        return asyncio.get_running_loop().time() - host.quorum.image_current_at

    await asyncio.sleep(5)
    assert await host.call(age) < 2
    host.is_isolated = True
    await asyncio.sleep(20)
    assert await host.call(age) > 10
