"""Offsets in transactions: pending until their marker, across rebalances, snapshots and moves of the coordinator."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest

from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.broker.groups.records import OffsetRecord, decode
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, FakeLog, SkippingLoop, on_virtual_time
from tools.simulate.planting import Mutant, planted

PARTITIONS = 3
SEEDS = range(8)
T0, T2 = TopicNamePartition("t", 0), TopicNamePartition("t", 2)
GONE, ANEW = UUID(int=1), UUID(int=2)


@on_virtual_time
async def test_offsets_count_once_the_marker_is_there() -> None:
    async with Coordinating() as it:
        await it.commit(1)
        for commit, expected in ((False, 1), (True, 5)):
            await it.commit_in_transaction(5)
            assert await it.committed() == 1, "without require_stable, the last committed offset is shown"
            assert set(it.coordinator.pending_offsets(GROUP)) == {T0}
            await it.end_transaction(commit=commit)
            assert await it.committed() == expected
            assert not it.coordinator.pending_offsets(GROUP)


@on_virtual_time
async def test_transactions_of_several_producers_end_one_by_one() -> None:
    async with Coordinating() as it:
        await it.commit_in_transaction(5, producer_id=1)
        await it.commit_in_transaction(5, producer_id=1, partition=2)
        await it.commit_in_transaction(7, producer_id=2)
        await it.commit_in_transaction(9, producer_id=2, partition=1)
        await it.end_transaction(2)
        assert (await it.committed(), await it.committed(partition=1)) == (7, 9)
        assert set(it.coordinator.pending_offsets(GROUP)) == {T2}
        await it.end_transaction(1, commit=False)
        assert not it.coordinator.pending_offsets(GROUP)


@on_virtual_time
async def test_the_latest_offset_counts_whichever_transaction_ends_last() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        await it.commit_in_transaction(5, producer_id=1)
        await it.commit_in_transaction(7, producer_id=2)
        await it.end_transaction(2)
        await it.end_transaction(1)
        assert await it.committed() == 7
    async with Coordinating(log) as it:
        assert await it.committed() == 7


@on_virtual_time
async def test_pending_offsets_outlive_a_rebalance() -> None:
    async with Coordinating() as it:
        joined = await it.stable()
        await it.commit_in_transaction(5, joined)
        again = await it.stable(member_id=joined.member_id, topics=["t", "u"])
        assert again.generation > joined.generation
        with pytest.raises(ApiError) as fenced:
            await it.commit_in_transaction(6, joined)
        assert fenced.value.code is ErrorCode.ILLEGAL_GENERATION
        assert set(it.coordinator.pending_offsets(GROUP)) == {T0}
        await it.end_transaction()
        assert await it.committed() == 5 and not it.coordinator.pending_offsets(GROUP)


@on_virtual_time
async def test_member_and_generation_are_checked_only_if_given() -> None:
    async with Coordinating() as it:
        joined = await it.stable()
        await it.commit_in_transaction(5)
        with pytest.raises(ApiError) as unknown:
            await it.commit_in_transaction(6, replace(joined, member_id="other"))
        assert unknown.value.code is ErrorCode.UNKNOWN_MEMBER_ID
        with pytest.raises(ApiError) as missing:
            await it.commit_in_transaction(6, joined, group_id="missing")
        assert missing.value.code is ErrorCode.ILLEGAL_GENERATION


@on_virtual_time
async def test_open_transactions_block_the_expiry_of_offsets() -> None:
    async with Coordinating(settings=replace(QUICK, offsets_retention_ms=60_000)) as it:
        await it.commit(1)
        await it.commit(1, partition=1)
        await it.commit_in_transaction(5)
        await asyncio.sleep(100)
        await it.led.shard(0).expire()
        assert (await it.committed(), await it.committed(partition=1)) == (1, None)
        await it.end_transaction(commit=False)
        await it.led.shard(0).expire()
        assert await it.committed() is None
        assert it.coordinator.list_groups() == ([], ErrorCode.NONE)


@on_virtual_time
async def test_later_commit_outside_of_a_transaction_wins() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        await it.commit_in_transaction(5)
        await it.commit(2)
        await it.end_transaction()
        assert await it.committed() == 2
    async with Coordinating(log) as it:
        assert await it.committed() == 2


@on_virtual_time
async def test_deleted_offsets_do_not_return_with_the_marker() -> None:
    async with Coordinating() as it:
        await it.commit_in_transaction(5)
        await it.commit_in_transaction(5, group_id="other")
        assert await it.coordinator.delete_offsets(GROUP, [T0]) == {T0: ErrorCode.NONE}
        assert await it.delete("other") is None
        await it.end_transaction()
        assert (await it.committed(), await it.committed(group_id="other")) == (None, None)


@on_virtual_time
async def test_pending_offsets_go_with_their_topic() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        await it.commit_in_transaction(5)
        await it.commit(1, topic="u")
        await it.commit_in_transaction(5, topic="u")
        await it.commit_in_transaction(5, topic="stays")
        await it.coordinator.forget_topics({"t": GONE, "u": GONE})
        await it.end_transaction()
        assert [await it.committed(topic=topic) for topic in ("t", "u", "stays")] == [None, None, 5]
    async with Coordinating(log) as it:
        assert [await it.committed(topic=topic) for topic in ("t", "u", "stays")] == [None, None, 5]


@on_virtual_time
async def test_pending_offsets_of_a_topic_made_anew_stay_when_its_predecessor_is_forgotten() -> None:
    async with Coordinating() as it:
        await it.commit(1, topic_id=GONE)
        await it.commit_in_transaction(5, topic_id=ANEW)
        await it.coordinator.forget_topics({"t": GONE})
        await it.end_transaction()
        assert await it.committed() == 5


@on_virtual_time
async def test_refused_transaction_commits_nothing() -> None:
    async with Coordinating() as it:
        it.log.refuses_transactions = ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "the coordinator is away")
        with pytest.raises(ApiError) as refused:
            await it.commit_in_transaction(5)
        assert refused.value.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert not it.coordinator.pending_offsets(GROUP)


@on_virtual_time
async def test_marker_for_a_coordinator_elsewhere_is_sent_again() -> None:
    async with Coordinating() as it:
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, "slow")]
        with pytest.raises(ApiError) as slow:
            await it.end_transaction()
        it.led.resign(0)
        with pytest.raises(ApiError) as moved:
            await it.end_transaction()
        assert slow.value.code is moved.value.code is ErrorCode.NOT_LEADER_OR_FOLLOWER


# Random histories against a model


def offsets_read_from(log: FakeLog) -> dict[int, int]:
    """Returns the offsets that a `read_committed` consumer of the topic sees if all open transactions abort."""
    visible: list[tuple[int, bytes, bytes | None]] = []
    undecided: dict[int, list[tuple[int, bytes, bytes | None]]] = {}
    for record in log.partitions[0]:
        producer, marker = log.transactional.get((0, record[0]), (None, None))
        if producer is None:
            visible.append(record)
        elif marker is None:
            undecided.setdefault(producer.producer_id, []).append(record)
        else:
            ended = undecided.pop(producer.producer_id, [])
            visible += ended if marker.commit else []

    records = (decode(key, value) for _, key, value in sorted(visible))
    latest = {record.partition: record.committed for record in records if isinstance(record, OffsetRecord)}
    return {partition: committed.offset for partition, committed in latest.items() if committed is not None}


async def run_history(seed: int, steps: int = 60) -> None:
    """Commits, transactions, rebalances and restarts, with a snapshot every few records."""
    random, log = Random(seed), FakeLog()
    settings = replace(QUICK, topic=replace(QUICK.topic, snapshot_bytes=600))
    committed: dict[int, int] = {}
    pending: dict[int, dict[int, int]] = {}
    it = Coordinating(log, settings)
    await it.__aenter__()
    member = await it.stable()
    for step in range(steps):
        partition, producer_id = random.randrange(PARTITIONS), random.randrange(1, 4)
        match random.choices(["commit", "transactional", "end", "rebalance", "restart"], [6, 6, 4, 1, 2])[0]:
            case "commit":
                await it.commit(step, member, partition=partition)
                committed[partition] = step
                for offsets in pending.values():
                    offsets.pop(partition, None)
            case "transactional":
                await it.commit_in_transaction(step, member, producer_id=producer_id, partition=partition)
                pending.setdefault(producer_id, {})[partition] = step
            case "end":
                commit = random.random() < 0.7
                await it.end_transaction(producer_id, commit=commit)
                ended = pending.pop(producer_id, {})
                offsets = ended if commit else {}
                committed.update(offsets)
                for others in pending.values():  # older offsets of open transactions
                    for each in [each for each, at in others.items() if at < offsets.get(each, 0)]:
                        del others[each]
            case "rebalance":
                member = await it.stable(member_id=member.member_id, topics=["t", f"u{step}"])
            case _:
                await it.__aexit__()
                it = Coordinating(log, settings)
                await it.__aenter__()
        await asyncio.sleep(0.4 if step % 2 else 0)
        unstable = {at.partition for at in it.coordinator.pending_offsets(GROUP)}
        assert unstable == {each for offsets in pending.values() for each in offsets}, f"step {step}"
        for each in range(PARTITIONS):
            assert await it.committed(partition=each) == committed.get(each), f"step {step}, partition {each}"
        assert offsets_read_from(log) == committed, f"step {step}"
    await it.__aexit__()
    assert log.load_offsets, "the history has no snapshot"


def run_histories(seeds: range) -> None:
    for seed in seeds:
        with asyncio.Runner(loop_factory=SkippingLoop) as runner:
            runner.run(run_history(seed))


def test_snapshots_rebalances_and_restarts_lose_no_pending_offset() -> None:
    run_histories(SEEDS)


MISTAKES = (
    Mutant(
        "pending-offsets-trimmed-by-a-snapshot",
        "sprawl.broker.coordinators.writer:CoordinatorWriter._begin_snapshot",
        "min(open_since, self._log.end_offset(self.partition))",
        "self._log.end_offset(self.partition)",
    ),
    Mutant(
        "snapshot-hides-a-pending-offset-from-readers",
        "sprawl.broker.groups.coordinator.shard:Shard._has_pending_offset",
        "bool(pending) and",
        "False and",
    ),
    Mutant(
        "deferred-offset-left-out-after-an-abort",
        "sprawl.broker.groups.coordinator.shard:Shard.snapshot",
        "for record in deferred:",
        "for record in ():",
    ),
    Mutant(
        "pending-offsets-stuck",
        "sprawl.broker.groups.offsets:TransactionalOffsets.end",
        "producers.remove(producer_id)",
        "pass",
    ),
    Mutant(
        "pending-offsets-stuck-after-a-move",
        "sprawl.broker.groups.coordinator.coordinator_shard:GroupCoordinatorShard.replay",
        "self._shard.end_transaction(record.producer.producer_id, commit=record.marker.commit)",
        "pass",
    ),
    Mutant(
        "aborted-offsets-committed",
        "sprawl.broker.groups.coordinator.shard:Shard.end_transaction",
        "if commit:",
        "if True:",
    ),
    Mutant(
        "commit-undone-by-an-older-transaction",
        "sprawl.broker.groups.coordinator.coordinator_shard:GroupCoordinatorShard.commit",
        "for key in pending)",
        "for key in ())",
    ),
)


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_planted_mistakes_are_found(mistake: Mutant) -> None:
    with planted(mistake), pytest.raises(AssertionError):
        run_histories(SEEDS)
