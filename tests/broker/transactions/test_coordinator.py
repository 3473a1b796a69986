"""The transaction coordinator over a log in memory: decisions, markers, moves to another node, timeouts."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import replace

import pytest

from sprawl.broker.transactions.coordinator import TransactionFilter, unknown_states
from sprawl.broker.transactions.metadata import ProducerIdentity, TransactionPartition
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.fakes import FakeLog, on_virtual_time, settle
from tests.broker.transactions.fakes import ID, QUICK, V1, V2, FakeLeaders, TransactionCoordinating, image_of, topic_of

RETRIED = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
)


async def code_of(asked: Awaitable[object]) -> ErrorCode:
    try:
        await asked
    except ApiError as refusal:
        return refusal.code
    return ErrorCode.NONE


@on_virtual_time
async def test_the_transactional_id_and_the_timeout_are_checked() -> None:
    async with TransactionCoordinating() as it:
        assert await code_of(it.init(transactional_id="")) is ErrorCode.INVALID_REQUEST
        assert await code_of(it.init(transactional_id="x" * 40_000)) is ErrorCode.INVALID_REQUEST
        for timeout_ms in (0, -1, 900_001):
            with raises_code(ErrorCode.INVALID_TRANSACTION_TIMEOUT, "transaction.max.timeout.ms", "900000"):
                await it.init(timeout_ms=timeout_ms)
        assert (await it.init(timeout_ms=900_000)).epoch == 0


@pytest.mark.parametrize("invalid_id", ["", "x" * 40_000], ids=["empty", "too long"])
@on_virtual_time
async def test_every_request_rejects_an_invalid_transactional_id(invalid_id) -> None:
    async with TransactionCoordinating() as it:
        producer = await it.init()

        with raises_code(ErrorCode.INVALID_REQUEST):
            await it.add(producer, 0, transactional_id=invalid_id)
        with raises_code(ErrorCode.INVALID_REQUEST):
            await it.end(producer, transactional_id=invalid_id)
        with raises_code(ErrorCode.INVALID_REQUEST):
            it.coordinator.missing(invalid_id, producer, frozenset())
        with raises_code(ErrorCode.INVALID_REQUEST):
            it.coordinator.describe(invalid_id)


@pytest.mark.parametrize("commit", [True, False])
@pytest.mark.parametrize("protocol", [V1, V2])
@on_virtual_time
async def test_end_txn_responds_before_the_markers_are_written(commit: bool, protocol: object) -> None:
    async with TransactionCoordinating() as it:
        version = V1 if protocol is V1 else V2
        identity = await it.init()
        await it.add(identity, 0, 1, protocol=version)
        it.leaders.silent[2] = asyncio.Event()
        following = await it.end(identity, commit=commit, protocol=version)
        assert following.epoch == identity.epoch + (version is V2)
        assert await code_of(it.add(following, 0, protocol=version)) is ErrorCode.CONCURRENT_TRANSACTIONS
        await settle()
        assert it.leaders.markers() == {("t-0", "commit" if commit else "abort")}
        it.leaders.silent.pop(2).set()
        await it.until_state("CompleteCommit" if commit else "CompleteAbort")
        assert len(it.leaders.markers()) == 2
        await it.add(following, 0, protocol=version)


@on_virtual_time
async def test_the_next_transaction_begins_as_soon_as_the_markers_are_written() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.leaders.silent[1] = asyncio.Event()
        await it.end(identity)
        adding = [asyncio.create_task(it.add(identity, index)) for index in (1, 2)]
        await asyncio.sleep(0.01)
        assert not any(each.done() for each in adding)
        it.leaders.silent.pop(1).set()
        async with asyncio.timeout(0.01):
            await asyncio.gather(*adding)
        assert it.now.status.label == "Ongoing"


@on_virtual_time
async def test_resigned_transaction_coordinator_fails_unwritten_commit() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.log.gate = asyncio.Event()
        ending = asyncio.create_task(it.end(identity))
        await settle()
        it.led.resign(0)
        assert await code_of(ending) is ErrorCode.NOT_COORDINATOR
        assert await code_of(it.end(identity)) is ErrorCode.NOT_COORDINATOR
        assert not it.leaders.requests


@on_virtual_time
async def test_markers_are_retried_until_every_partition_has_one() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0, 1)
        it.leaders.refusals[TransactionPartition("t", 1)] = [*RETRIED, ErrorCode.UNKNOWN_SERVER_ERROR]
        await it.end(identity)
        await it.until_state("CompleteCommit")
        assert it.leaders.markers() == {("t-0", "commit"), ("t-1", "commit")}
        assert all(count == 1 for count in it.leaders.written.values())


@on_virtual_time
async def test_a_dead_leader_delays_only_its_own_partitions() -> None:
    async with TransactionCoordinating() as it:
        it.leaders.dead.add(1)
        stuck, other = await it.init(), await it.init(transactional_id="other")
        await it.add(stuck, 0, 1)
        await it.add(other, 1, transactional_id="other")
        await it.end(stuck)
        await it.end(other, transactional_id="other")
        await asyncio.sleep(5)
        assert it.coordinator.describe("other").status.label == "CompleteCommit"
        assert it.now.status.label == "PrepareCommit"
        it.image = image_of(topic_of("t", 3, 2, 3))
        await it.until_state("CompleteCommit")


@on_virtual_time
async def test_a_partition_without_leader_gets_its_marker_from_the_next_one() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.image = image_of(topic_of("t", -1, 2, 3))
        await it.end(identity)
        await asyncio.sleep(1)
        assert it.now.status.label == "PrepareCommit"
        it.image = image_of(topic_of("t", 2, 2, 3))
        await it.until_state("CompleteCommit")


@on_virtual_time
async def test_a_deleted_topic_does_not_keep_a_transaction_from_completing() -> None:
    async with TransactionCoordinating() as it:
        it.leaders.dead.add(1)
        identity = await it.init()
        await it.add(identity, 0, 1)
        await it.end(identity)
        await asyncio.sleep(1)
        assert it.now.status.label == "PrepareCommit"
        assert {str(each) for each in it.now.partitions} == {"t-0"}, "the partition that still needs its marker"
        it.image = image_of()
        await it.until_state("CompleteCommit")
        assert it.leaders.markers() == {("t-1", "commit")}


@on_virtual_time
async def test_the_next_coordinator_sends_the_markers_of_a_decided_transaction_again() -> None:
    log, leaders = FakeLog(), FakeLeaders()
    async with TransactionCoordinating(log, leaders) as it:
        identity = await it.init()
        await it.add(identity, 0, 1, protocol=V2)
        leaders.dead.add(2)
        following = await it.end(identity, protocol=V2)
        await settle()
    leaders.dead.clear()
    log.epoch += 1
    async with TransactionCoordinating(log, leaders) as it:
        await it.until_state("CompleteCommit")
        assert leaders.markers() == {("t-0", "commit"), ("t-1", "commit")}
        assert leaders.requests[-1].markers[0].coordinator_epoch == log.epoch
        assert await it.end(identity, protocol=V2) == following, "a repeated request"
        await it.add(following, 0, protocol=V2)


@on_virtual_time
async def test_a_completion_that_cannot_be_written_is_written_later() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.leaders.silent[1] = asyncio.Event()
        await it.end(identity)
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few")] * 3
        it.leaders.silent[1].set()
        await it.until_state("CompleteCommit")
        assert not it.log.refuses


@on_virtual_time
async def test_failed_end_txn_write_leaves_the_transaction_ongoing() -> None:
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.add(identity, 0)
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few")]
        assert await code_of(it.end(identity)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert it.now.status.label == "Ongoing"
        assert not it.leaders.requests
        await it.end(identity, commit=False)
        await it.until_state("CompleteAbort")


@on_virtual_time
async def test_a_new_transactional_id_whose_first_write_fails_leaves_nothing() -> None:
    async with TransactionCoordinating() as it:
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few")]
        assert await code_of(it.init()) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await it.coordinator.list_transactions(TransactionFilter()) == []
        assert (await it.init()).epoch == 0


@pytest.mark.parametrize("clock_in_doubt", [False, True])
@on_virtual_time
async def test_an_overdue_transaction_is_aborted(clock_in_doubt: bool) -> None:
    async with TransactionCoordinating() as it:
        it.clock_in_doubt = clock_in_doubt
        identity = await it.init(timeout_ms=5_000)
        await it.add(identity, 0)
        await asyncio.sleep(4)
        assert it.now.status.label == "Ongoing"
        assert it.coordinator.longest_open_ms() == pytest.approx(4_000, abs=50)
        await asyncio.sleep(3)
        assert it.now.status.label == "CompleteAbort"
        assert it.leaders.markers() == {("t-0", "abort")}
        assert await code_of(it.end(identity)) is ErrorCode.PRODUCER_FENCED
        assert it.coordinator.longest_open_ms() == 0


@on_virtual_time
async def test_unused_transactional_ids_expire_for_good() -> None:
    log = FakeLog()
    async with TransactionCoordinating(log) as it:
        identity = await it.init()
        shard = it.led.shard(0)
        await asyncio.sleep(10)
        await shard.expire(11_000)
        await it.init(identity)
        await asyncio.sleep(10)
        await shard.expire(9_000)
        assert await code_of(it.add(identity, 0)) is ErrorCode.INVALID_PRODUCER_ID_MAPPING
    async with TransactionCoordinating(log) as it:
        assert await it.coordinator.list_transactions(TransactionFilter()) == []


@on_virtual_time
async def test_transactions_are_listed_by_state_producer_duration_and_id() -> None:
    async with TransactionCoordinating() as it:
        first = await it.init()
        await it.add(first, 0)
        await asyncio.sleep(1)
        second = await it.init(transactional_id="other")

        async def listed(wanted: TransactionFilter) -> set[str]:
            return {name for name, _ in await it.coordinator.list_transactions(wanted)}

        assert await listed(TransactionFilter()) == {ID, "other"}
        assert await listed(TransactionFilter(states=("Ongoing", "Odd"))) == {ID}
        assert await listed(TransactionFilter(producer_ids=(second.producer_id,))) == {"other"}
        assert await listed(TransactionFilter(states=("Ongoing",), open_for_ms=900)) == {ID}
        assert await listed(TransactionFilter(states=("Ongoing",), open_for_ms=1100)) == set()
        assert await listed(TransactionFilter(matches=lambda name: name.startswith("o"))) == {"other"}
        assert unknown_states(["Ongoing", "Odd", "PrepareEpochFence"]) == ["Odd"]


@on_virtual_time
async def test_live_state_survives_the_compaction_of_the_log() -> None:
    log = FakeLog()
    async with TransactionCoordinating(log) as it:
        identities = {f"id-{n}": await it.init(transactional_id=f"id-{n}") for n in range(5)}
        await it.add(identities["id-3"], 0, 2, transactional_id="id-3")
        snapshot = [record for chunk in it.led.shard(0).snapshot() for record in chunk]
    log.partitions[0] = [(offset, key, value) for offset, (key, value) in enumerate(snapshot)]
    async with TransactionCoordinating(log) as it:
        found = dict(await it.coordinator.list_transactions(TransactionFilter()))
        assert {name: each.identity for name, each in found.items()} == identities
        await it.end(identities["id-3"], transactional_id="id-3")
        assert await code_of(it.end(ProducerIdentity(1, 0), transactional_id="id-9")) is (
            ErrorCode.INVALID_PRODUCER_ID_MAPPING
        )


@on_virtual_time
async def test_list_transactions_fails_instead_of_omitting_a_loading_partition():
    async with TransactionCoordinating() as it:
        await it.init()
        it.led.lead(0, it.log.epoch + 1)
        with raises_code(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS):
            await it.coordinator.list_transactions(TransactionFilter())


@on_virtual_time
async def test_transactional_ids_do_not_expire_while_the_clock_is_in_doubt() -> None:
    settings = replace(QUICK, id_expiration_ms=1000, expiration_check_interval_ms=1000)
    async with TransactionCoordinating(settings=settings) as it:
        identity = await it.init()
        it.clock_in_doubt = True
        await asyncio.sleep(5)
        assert it.now.identity == identity

        it.clock_in_doubt = False
        await asyncio.sleep(5)
        with raises_code(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND):
            it.coordinator.describe(ID)
