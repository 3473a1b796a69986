"""The outcome of a transaction reaches a soft-deleted topic once that topic is undeleted."""

import asyncio

import pytest

from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time, settle
from tests.broker.soft_deletion import soft_deleted, with_only
from tests.broker.transactions.fakes import TransactionCoordinating


@pytest.mark.parametrize("from_snapshot", [False, True])
@on_virtual_time
async def test_owed_marker_survives_a_reload_and_blocks_the_next_transaction_until_written(from_snapshot):
    async with TransactionCoordinating() as it:
        topic = it.image.topics["t"]
        identity = await it.init()
        await it.add(identity, 0)
        deleted = it.image = soft_deleted(it.image, topic)
        await it.end(identity)
        await it.until_state("CompleteCommit")
        if from_snapshot:
            it.log.replace_with(it.led.shard(0).snapshot())
        it.led.reload(0)
        await settle()
        assert it.led.shard(0).producers_awaiting_markers() == [identity.producer_id]

        it.leaders.dead.add(1)
        it.image = with_only(deleted, topic)
        it.sender.image_changed(deleted, it.image)
        with raises_code(ErrorCode.CONCURRENT_TRANSACTIONS):
            await it.add(identity, 0)

        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "the tombstone needs a retry")]
        it.leaders.dead.clear()
        await asyncio.sleep(2)
        await it.add(identity, 0)
        it.led.reload(0)
        await asyncio.sleep(2)
        assert it.leaders.markers() == {("t-0", "commit")}
        assert it.leaders.written.total() == 1, "a second marker would commit the open transaction"
