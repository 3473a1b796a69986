"""A replica rejects invalid quorum requests without changing its state."""

import errno
from unittest.mock import AsyncMock, Mock, patch
from uuid import UUID

import pytest

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId
from sprawl.cluster.metadata.voters import ReplicaKey
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import Announce, AskForVote
from sprawl.cluster.raft.proposals import VoteRequests
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchResponse,
)
from tests.api_errors import raises_code
from tests.cluster.raft.quorum_world import CLUSTER_ID, simulated
from tools.harness.waiting import eventually

PEER = ReplicaKey(7, UUID(int=700))
APIS = ["Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "Fetch", "FetchSnapshot"]


def request_for(host, api, epoch, cluster_id=CLUSTER_ID):
    me = host.quorum.me
    return {
        "Vote": requests.vote_request(cluster_id, PEER, AskForVote(me, epoch, epoch, 1000, pre_vote=False)),
        "BeginQuorumEpoch": requests.begin_epoch_request(cluster_id, PEER, Announce(me, epoch), None),
        "EndQuorumEpoch": requests.end_epoch_request(cluster_id, PEER, epoch, [me]),
        "Fetch": requests.fetch_request(
            cluster_id, PEER, epoch=epoch, offset=0, last_epoch=-1, high_watermark=0, max_wait_ms=0, max_bytes=1000
        ),
        "FetchSnapshot": requests.snapshot_request(cluster_id, PEER, epoch, MetadataSnapshotId(1, 1), 0, 1000),
    }[api]


async def partition_error(host, request):
    response = await host.serve(request)
    (topic,) = response.responses if isinstance(response, FetchResponse) else response.topics
    return topic.partitions[0].error_code


@pytest.mark.parametrize("api", APIS)
@simulated
async def test_request_for_another_cluster_does_not_depose_the_leader(world, api):
    (leader,) = await world.start()
    with raises_code(ErrorCode.INCONSISTENT_CLUSTER_ID, CLUSTER_ID):
        await leader.serve(request_for(leader, api, epoch=9, cluster_id="other"))
    assert (leader.quorum.leading, leader.quorum.epoch) == (True, 1)


@pytest.mark.parametrize("api", APIS)
@simulated
async def test_request_without_the_metadata_partition_is_rejected(world, api):
    (leader,) = await world.start()
    request = request_for(leader, api, epoch=9)
    request.topics[0].partitions.clear()
    with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
        await leader.serve(request)


@pytest.mark.parametrize("api", APIS)
@simulated
async def test_request_is_rejected_until_the_log_is_loaded(world, api):
    host = world.add_host()
    await host.open()
    with raises_code(ErrorCode.BROKER_NOT_AVAILABLE):
        await host.serve(request_for(host, api, epoch=1))


@pytest.mark.parametrize("api", APIS)
@simulated
async def test_request_of_an_older_epoch_is_fenced(world, api):
    (leader,) = await world.start()
    assert await partition_error(leader, request_for(leader, api, epoch=0)) == ErrorCode.FENCED_LEADER_EPOCH
    assert (leader.quorum.leading, leader.quorum.epoch) == (True, 1)


@pytest.mark.parametrize("api", ["Fetch", "FetchSnapshot"])
@simulated
async def test_only_the_leader_of_the_requested_epoch_serves_records(world, api):
    leader, follower = await world.start(voters=2)
    assert await partition_error(leader, request_for(leader, api, epoch=2)) == ErrorCode.UNKNOWN_LEADER_EPOCH
    assert await partition_error(follower, request_for(follower, api, epoch=1)) == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.parametrize("position", [-1, 1_000_000])
@simulated
async def test_position_outside_the_snapshot_is_rejected(world, position):
    (leader,) = await world.start()
    await leader.write_snapshot()
    request = requests.snapshot_request(CLUSTER_ID, PEER, 1, leader.log.latest_snapshot(), position, 1000)
    assert await partition_error(leader, request) == ErrorCode.POSITION_OUT_OF_RANGE


@simulated
async def test_corrupt_snapshot_is_replaced_instead_of_served(world):
    (leader,) = await world.start()
    await leader.write_snapshot()
    request = requests.snapshot_request(CLUSTER_ID, PEER, 1, leader.log.latest_snapshot(), 0, 1000)
    leader.disk.corrupt(leader.files(".checkpoint")[0], 70)

    assert await partition_error(leader, request) == ErrorCode.SNAPSHOT_NOT_FOUND
    await eventually(leader.log.latest_snapshot, seconds=1)
    assert await partition_error(leader, request) == ErrorCode.NONE


@simulated
async def test_vote_is_not_granted_unless_it_is_durable(world):
    _, voter = await world.start(voters=2)
    with (
        patch.object(type(voter.state), "until_stored", side_effect=OSError(errno.EIO, "I/O error")),
        raises_code(ErrorCode.KAFKA_STORAGE_ERROR),
    ):
        await voter.serve(request_for(voter, "Vote", epoch=2))


@pytest.mark.parametrize("pre_vote", [False, True])
@simulated
async def test_candidate_sends_only_pre_votes_until_its_own_vote_is_durable(world, pre_vote):
    _, voter = await world.start(voters=2)
    peers = Mock(request=AsyncMock(side_effect=ClientError("connection closed")))
    votes = VoteRequests(voter.quorum._replica, peers, lambda: None)

    with patch.object(type(voter.state), "until_stored", side_effect=OSError(errno.EIO, "I/O error")):
        await votes.request_vote(AskForVote(PEER, 2, 1, 1000, pre_vote=pre_vote))

    assert peers.request.called == pre_vote


@simulated
async def test_unreadable_log_fails_the_fetch_and_is_rebuilt_from_memory(world):
    (leader,) = await world.start()
    await leader.create("orders")
    await leader.stop()
    await leader.start()  # so that reads need the files
    leader.disk.make_unreadable(leader.files(".log")[0], 0)

    with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
        await leader.serve(request_for(leader, "Fetch", epoch=2))
    await eventually(leader.log.latest_snapshot, seconds=1)
    observer = world.add_host()
    await observer.start()
    await observer.until_topic("orders")


@simulated
async def test_replica_whose_last_epoch_was_trimmed_gets_a_snapshot(world):
    (leader,) = await world.start()
    await leader.stop()
    await leader.start()
    await leader.trim_log()
    request = requests.fetch_request(
        CLUSTER_ID,
        PEER,
        epoch=2,
        offset=leader.log.start_offset,
        last_epoch=1,
        high_watermark=0,
        max_wait_ms=0,
        max_bytes=1000,
    )

    partition = requests.fetch_response_partition(await leader.serve(request))
    assert not partition.records
    assert partition.snapshot_id.end_offset == leader.log.end_offset
