"""A follower keeps committed records until the loss is known to be permitted."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from sprawl.base.contract.nodes import LeaderLog, LeaderLogQuery
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.leader_checks import LeaderChecks
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.partitions.building import image, partition, send
from tests.storage.conftest import TOPIC_ID


@pytest.mark.parametrize(
    ("response", "disputed"),
    [
        (LeaderLog(0, permits_loss=True), None),
        (LeaderLog(0, permits_loss=False), (0, 1)),
        (ClientError("connection closed"), (0, 1)),
        (ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "damaged"), (0, 1)),
        (ApiError(ErrorCode.INVALID_REQUEST, "unknown call"), (0, 1)),
    ],
    ids=["permitted", "not permitted", "unreachable", "damaged", "earlier release"],
)
async def test_dispute_ends_only_if_the_leader_permits_the_loss(tmp_path, response, disputed):
    async with partition(tmp_path, sprawl_durability="fsync") as follower:
        await send(follower).wait()
        follower.follow(image(4, (1, 2), (1, 2), leader=2))
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            follower.replica.check_truncation(0)

        await LeaderChecks(1, Mock(ask_node=AsyncMock(side_effect=[response])), Mock()).dispute(follower)
        assert follower.replica.disputed == disputed


async def test_unclean_election_permits_only_the_loss_of_records_that_precede_it(tmp_path):
    async with partition(tmp_path, sprawl_durability="fsync") as follower:
        await send(follower).wait()  # in leader epoch 3

        follower.follow(replace(image(4, (1, 2), (1, 2), leader=2), unclean_epoch=3))
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            follower.replica.check_truncation(0)

        follower.follow(replace(image(5, (1, 2), (1, 2), leader=2), unclean_epoch=4))
        follower.replica.check_truncation(0)


async def test_log_start_of_a_damaged_leader_is_not_guessed(tmp_path):
    calls = Mock(ask_node=AsyncMock(side_effect=ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "damaged")))
    async with partition(tmp_path) as follower:
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            await LeaderChecks(1, calls, Mock()).log_start(follower)


async def describe(replica, leader_epoch, missing=None):
    calls = Mock()
    LeaderChecks(1, calls, Mock(find_by_id=lambda *_: replica))
    _, handler = calls.serve.call_args.args
    query = LeaderLogQuery(topic_id=TOPIC_ID, partition=0, leader_epoch=leader_epoch, follower=2, missing=missing)
    return await handler(Mock(), query)


async def test_only_the_intact_leader_of_the_same_epoch_describes_its_log(tmp_path):
    async with partition(tmp_path, sprawl_durability="fsync") as leader:
        assert await describe(leader, 3) == LeaderLog(0, permits_loss=False)
        with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER):
            await describe(None, 3)
        with raises_code(ErrorCode.FENCED_LEADER_EPOCH):
            await describe(leader, 2)

        await leader.log.damage.mark_incomplete(0, "a segment is missing")
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            await describe(leader, 3)

        leader.follow(image(4, (1, 2), (1, 2), leader=2))
        with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER):
            await describe(leader, 4)


@pytest.mark.parametrize(("missing", "is_damaged"), [((0, 3), False), ((1, 3), True)])
async def test_leader_accepts_a_dispute_unless_it_has_committed_those_offsets(tmp_path, missing, is_damaged):
    async with partition(tmp_path, sprawl_durability="fsync") as leader:
        await send(leader).wait()
        await describe(leader, 3, missing)
        assert (leader.log.damaged is not None) == is_damaged
