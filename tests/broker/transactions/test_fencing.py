"""The transaction coordinator rejects stale producers and stale markers."""

import asyncio

import pytest

from sprawl.broker.transactions.markers import MarkerFence
from sprawl.broker.transactions.metadata import ProducerIdentity
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time, settle
from tests.broker.transactions.fakes import ID, TransactionCoordinating


@on_virtual_time
async def test_new_producer_gets_its_epoch_only_after_the_open_transaction_is_aborted():
    async with TransactionCoordinating() as it:
        old = await it.init()
        await it.add(old, 0)
        with raises_code(ErrorCode.CONCURRENT_TRANSACTIONS):
            await it.init()
        await it.until_state("CompleteAbort")

        assert it.leaders.markers() == {("t-0", "abort")}
        assert (await it.init()).epoch > old.epoch
        with raises_code(ErrorCode.PRODUCER_FENCED):
            await it.end(old)


@on_virtual_time
async def test_delayed_init_producer_id_retry_does_not_abort_the_next_transaction():
    async with TransactionCoordinating() as it:
        old = await it.init()
        current = await it.init(old)
        await it.add(current, 0)
        with raises_code(ErrorCode.PRODUCER_FENCED):
            await it.init(old)
        await it.end(current)
        await it.until_state("CompleteCommit")


@on_virtual_time
async def test_producer_id_is_rejected_until_its_initialization_is_written():
    async with TransactionCoordinating() as it:
        it.log.gate = asyncio.Event()
        identity = ProducerIdentity(it.last_id + 1, 0)
        initializing = asyncio.create_task(it.init())
        await settle()
        with raises_code(ErrorCode.INVALID_PRODUCER_ID_MAPPING):
            it.coordinator.missing(ID, identity, frozenset())
        with raises_code(ErrorCode.INVALID_PRODUCER_ID_MAPPING):
            await it.end(identity)
        it.log.gate.set()
        assert await initializing == identity


@on_virtual_time
async def test_quorum_recovery_invalidates_producer_ids_and_aborts_their_transactions():
    async with TransactionCoordinating() as it:
        old = await it.init()
        await it.add(old, 0)
        it.first_valid_id = old.producer_id + 1
        it.led.reload(0)
        await settle()

        with raises_code(ErrorCode.INVALID_PRODUCER_ID_MAPPING):
            await it.end(old)
        with raises_code(ErrorCode.CONCURRENT_TRANSACTIONS):
            await it.init(old._replace(epoch=5))  # the recovery has lost this epoch
        await it.until_state("CompleteAbort")
        assert (await it.init()).producer_id >= it.first_valid_id


@on_virtual_time
async def test_resigned_coordinator_stops_resending_markers():
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.leaders.dead.add(1)
        await it.end(identity)
        await settle()
        assert it.leaders.requests

        it.led.resign(0)
        it.leaders.dead.clear()
        await asyncio.sleep(5)
        assert not it.leaders.written


@pytest.mark.parametrize("stale_epoch", [0, 4])
def test_marker_fence_rejects_only_older_epochs_of_the_same_sender(stale_epoch):
    fence = MarkerFence()
    fence.check(0, 5)
    fence.check(0, 5)
    fence.check(0, -1)  # an older release
    fence.check(1, stale_epoch)
    with raises_code(ErrorCode.REQUEST_TIMED_OUT):
        fence.check(0, stale_epoch)
