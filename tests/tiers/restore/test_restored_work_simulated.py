"""A restore splits no transaction, and lets no share group skip its backlog."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from sprawl.broker.partitions.partition import Partition
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.upload import backups
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse
from tests.scenarios.operating import Operator
from tests.tiers.backups import OFTEN, QUIET, lose_disk_and_restore
from tests.tiers.diskless.diskless_cluster import DISKLESS, SETTINGS
from tests.tiers.world import TIERED, TieredWorld, run_tiered_cluster, write
from tools.simulate.clients import TOPIC
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log
from tools.simulate.transactions import TransactionWriter
from tools.simulate.workloads.sharers import Deliveries, Sharer

pytestmark = pytest.mark.long

PLACES = (("debits", 0), ("credits", 1))
BACKUPS = {**SETTINGS, **QUIET, **OFTEN}


async def start_bank(world: TieredWorld, debits: dict[str, str], credits: dict[str, str], version: int = 1):
    world.cluster.start()
    world.operator = Operator(world.world, world.cluster)
    for (name, _), settings in zip(PLACES, (debits, credits), strict=True):
        configs = [CreatableTopicConfig(name=key, value=value) for key, value in {**TIERED, **settings}.items()]
        topic = CreatableTopic(name=name, num_partitions=2, replication_factor=1, configs=configs)
        request = CreateTopicsRequest(topics=[topic], timeout_ms=2000)
        while (await world.operator.ask(request, CreateTopicsResponse)).topics[0].error_code:
            await asyncio.sleep(0.2)
    return await writer_of(world, "bank", version)


async def writer_of(world: TieredWorld, transactional_id: str, version: int = 1) -> TransactionWriter:
    writer = TransactionWriter(world.world.driver.runtime, world.operator.names, transactional_id, version=version)
    await writer.start()
    return writer


async def transfer(writer: TransactionWriter, value: bytes, batches: int = 1, *, commit: bool = True) -> None:
    for writer.topic, partition in PLACES:
        for _ in range(batches if partition == 0 else 1):
            await writer.write(partition, value)
    await writer.end(commit=commit)


async def committed(world: TieredWorld) -> list[set[bytes]]:
    """Returns the transfers that a read_committed consumer gets from each topic."""
    logs = [await read_log(world.operator.links, *place) for place in PLACES]
    return [{value for value in log.values() if value.startswith(b"transfer")} for log in logs]


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("debits", "marker_is_uploaded"),
    [({}, True), ({}, False), ({"message.timestamp.type": "LogAppendTime"}, True), (DISKLESS, False)],
    ids=["marker", "no marker", "append time", "diskless"],
)
def test_transaction_that_lost_a_part_is_aborted(debits, marker_is_uploaded: bool, version: int) -> None:
    async def story(world: TieredWorld) -> None:
        writer = await start_bank(world, debits, {}, version)
        await transfer(writer, b"transfer 1")
        await asyncio.sleep(20)
        await transfer(writer, b"transfer 2", commit=False)
        await transfer(writer, b"transfer 3", batches=70)  # fills segments of debits only
        if marker_is_uploaded:
            await write(world, 0, 100, "debits")
        await asyncio.sleep(1.5)

        split = (await lose_disk_and_restore(world)).split_transactions
        assert split.aborted
        assert [(named.topic, named.count) for named in split.transactions] == [("debits", 1)]
        assert await committed(world) == [{b"transfer 1"}] * 2
        if marker_is_uploaded:
            assert len(await read_log(world.operator.links, "debits")) > 50, "other records stay"

        await transfer(await writer_of(world, "bank"), b"transfer 4")
        await asyncio.sleep(20)
        assert not (await lose_disk_and_restore(world)).split_transactions.transactions
        assert await committed(world) == [{b"transfer 1", b"transfer 4"}] * 2

    run_tiered_cluster(1, story, settings=BACKUPS)


def test_transaction_that_one_restore_has_aborted_does_not_make_the_next_one_abort_earlier_ones() -> None:
    async def story(world: TieredWorld) -> None:
        writer = await start_bank(world, {}, {})
        await transfer(writer, b"transfer 1")
        await asyncio.sleep(20)
        await transfer(writer, b"transfer 2", batches=70)
        await asyncio.sleep(1.5)
        assert (await lose_disk_and_restore(world)).split_transactions.transactions

        await asyncio.sleep(20)
        assert not (await lose_disk_and_restore(world)).split_transactions.transactions
        assert await committed(world) == [{b"transfer 1"}] * 2

    run_tiered_cluster(1, story, settings=BACKUPS)


@pytest.mark.parametrize("version", [1, 2])
def test_diskless_transaction_with_one_marker_is_aborted_in_both_topics(version: int) -> None:
    append_marker = Partition.append_marker

    def except_in_credits(partition: Partition, *args, **fields):
        if partition.topic == "credits":
            raise ApiError(ErrorCode.NOT_ENOUGH_REPLICAS)
        return append_marker(partition, *args, **fields)

    async def story(world: TieredWorld) -> None:
        writer = await start_bank(world, DISKLESS, DISKLESS, version)
        other = await writer_of(world, "other", version)
        await asyncio.sleep(3)
        await transfer(writer, b"transfer 1")
        await transfer(other, b"transfer 2")
        await other.write(1, b"transfer that is still open")
        with mock.patch.object(Partition, "append_marker", except_in_credits):
            ending = asyncio.create_task(transfer(writer, b"transfer 3"))
            await asyncio.sleep(3)
            ending.cancel()
            await lose_disk_and_restore(world)
        assert await committed(world) == [{b"transfer 1", b"transfer 2"}] * 2

    run_tiered_cluster(2, story, settings=BACKUPS)


def test_split_transaction_of_an_older_release_needs_an_accepted_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "brokers_without", lambda *_: [1])

    async def story(world: TieredWorld) -> None:
        await transfer(await start_bank(world, {}, {}), b"transfer 1", batches=70)
        await asyncio.sleep(1.5)
        with pytest.raises(ClusterRefusedError, match="transactions in debits .* --accept-loss"):
            await lose_disk_and_restore(world)

    run_tiered_cluster(3, story, settings=BACKUPS)


def test_share_group_keeps_its_position_in_two_restores() -> None:
    async def work(world: TieredWorld, is_done) -> set[int]:
        """Runs a worker until it has finished the wanted offsets, and returns those that it received."""
        seen = Deliveries()
        worker = Sharer(world.world.driver.runtime, world.operator.names, "workers", 1, seen)
        worker.hurries = True
        working = asyncio.create_task(worker.run())
        await world.until(lambda: is_done({place.offset for place in seen.finished}))
        await asyncio.sleep(2)
        working.cancel()
        return {place.offset for place in seen.judge.deliveries}

    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        working = asyncio.create_task(work(world, lambda finished: len(finished) > 20))
        await world.acknowledged(200)
        await world.stop_producing()
        position = max(await working) + 1
        await write(world, 0, 50)
        await asyncio.sleep(20)
        backlog = {offset for offset in await read_log(world.operator.links, TOPIC) if offset >= position}
        for _ in range(2):
            report = await lose_disk_and_restore(world)
            assert {row.item: row.after_restore for row in report.state}["share-groups"] == "restored"
        assert backlog and min(await work(world, backlog.issubset)) > position - 10, "only records in flight repeat"

    run_tiered_cluster(4, story, settings=BACKUPS)


def test_planted_bugs_are_detected() -> None:
    late = "sprawl.tiers.restore.late_transactions"
    bug = Mutant("a part with a marker stays", f"{late}:_half_marked_decision", "return last_ms", "return None")
    with planted(bug), pytest.raises(AssertionError):
        test_diskless_transaction_with_one_marker_is_aborted_in_both_topics(1)

    groups = "sprawl.operations.groups.restored_groups"
    bug = Mutant(
        "share groups lose their position", f"{groups}:restore_share_starts", "SharesBody(starts)", "SharesBody({})"
    )
    with planted(bug), pytest.raises(AssertionError):
        test_share_group_keeps_its_position_in_two_restores()
