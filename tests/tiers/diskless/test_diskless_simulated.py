"""Diskless topics in a simulated cluster with a bucket."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import Any, Final
from unittest.mock import AsyncMock

import pytest

from sprawl.base.contract.tiers import Trouble
from sprawl.base.wire.client import ClientError
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.audit.audit import BucketReport, verify
from sprawl.tiers.backup.backup_reading import read_backup
from sprawl.tiers.catalog.segments import MANIFEST
from sprawl.tiers.diskless.catalog import PartitionStanding
from sprawl.tiers.diskless.objects import ROOT, number_in
from sprawl.tiers.diskless.tails import seal
from sprawl.tiers.journal_catalog import JournalCatalog
from sprawl.tiers.objects.marker import MARKER, Marker
from sprawl.tiers.upload.backups import Backups
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.scenarios.compacted_topic import Table
from tests.tiers.diskless.diskless_cluster import DISKLESS, SETTINGS, restore_from_bucket
from tests.tiers.world import TieredWorld, run_tiered_cluster, write
from tools.simulate.clients import TOPIC, SimulatedProducer
from tools.simulate.cluster import DIRECTORY
from tools.simulate.transactions import TransactionWriter, read_committed

EARLIEST: Final = -2
LATEST: Final = -1


@pytest.mark.long
def test_records_of_a_diskless_topic_outlive_the_disk() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(300)
        assert any(name.startswith("journal/") for name in it.bucket.names())
        member = it.cluster.members[1]
        member.kill()
        member.machine.boot()
        files = member.machine.runtime.files
        for name in files.list(DIRECTORY):
            if name.startswith("orders-"):
                files.remove_tree(f"{DIRECTORY}/{name}")
        member.start()
        await it.acknowledged(400)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(1, story, settings=SETTINGS)


@pytest.mark.long
def test_another_node_takes_over_from_a_dead_one() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(replicas=2, configs=DISKLESS)
        it.produce()
        for round_ in range(1, 4):
            await it.acknowledged(100 * round_)
            leader = (await it.operator.links.leaders("orders"))[0]
            member = next(each for each in it.cluster.members.values() if each.name == leader)
            member.kill()
            await asyncio.sleep(5)
            await it.acknowledged(100 * round_ + 50)
            member.start()
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(2, story, nodes=3, settings=SETTINGS)


@pytest.mark.long
def test_deleted_records_stay_deleted_and_offsets_are_not_used_again() -> None:
    """Neither the disk nor a segment tells where the log was after everything was deleted."""

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(50)
        middle = await it.delete_records(20)
        assert middle == 20
        it.cluster.members[1].restart()
        assert (await it.list_offset(EARLIEST)).offset == 20
        await it.stop_producing()
        await asyncio.sleep(1)  # a last record may be under way
        end = await it.delete_records(-1)
        await it.until(lambda: not journal_records(it))
        it.cluster.members[1].restart()
        assert (await it.list_offset(EARLIEST)).offset == end
        assert (await it.list_offset(LATEST)).offset == end

    run_tiered_cluster(3, story, settings=SETTINGS | {"diskless.segment.ms": "1000"}, limit=900)


@pytest.mark.long
def test_journal_objects_go_once_their_records_are_in_segments() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(400)
        await it.stop_producing()
        await it.until(lambda: not journal_records(it))
        await asyncio.sleep(610)  # the next backup saves the last segments
        puts = it.bucket.puts
        await asyncio.sleep(120)
        assert it.bucket.puts <= puts + 3, "a node without new records only renews the backup's age, once a minute"
        it.cluster.members[1].restart()
        await it.read_back()

    run_tiered_cluster(
        4,
        story,
        settings=SETTINGS | {"diskless.segment.ms": "1000", "sprawl.tier.backup.interval.ms": "600000"},
        limit=1000,
    )


@pytest.mark.long
def test_producers_wait_while_the_store_is_away_and_go_on_when_it_is_back() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(50)
        it.faults.down = True
        await asyncio.sleep(2)
        before = len(it.seen.acknowledged)
        await asyncio.sleep(600)
        assert len(it.seen.acknowledged) == before
        assert it.cluster.members[1].up
        it.faults.heal()
        async with asyncio.timeout(20):
            await it.acknowledged(before + 10)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(5, story, settings=SETTINGS, limit=900)


@pytest.mark.long
def test_no_record_is_acknowledged_in_the_bucket_of_another_cluster() -> None:
    """That cluster deletes journals that it does not know."""

    async def story(it: TieredWorld) -> None:
        store = await it.open_store("s3://shared/prefix", it.world.driver.runtime)
        await store.put(MARKER, Marker("another", 0).pack())
        await it.start(configs=DISKLESS)
        it.produce()
        await asyncio.sleep(60)
        assert not it.seen.acknowledged
        assert not journal_records(it)
        await store.delete(MARKER)
        await it.acknowledged(10)

    run_tiered_cluster(22, story, settings=SETTINGS)


def test_a_takeover_that_timed_out_says_so(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    """The error of `asyncio.timeout` has no text."""
    claim, tries = JournalCatalog.claim, 0

    async def slow(*arguments: Any) -> PartitionStanding:
        nonlocal tries
        tries += 1
        if tries == 1:
            raise TimeoutError
        return await claim(*arguments)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(1)

    monkeypatch.setattr(JournalCatalog, "claim", slow)
    run_tiered_cluster(23, story, settings=SETTINGS)
    assert "orders-0: takeover failed, retrying: TimeoutError()" in caplog.text


@pytest.mark.long
def test_a_live_leader_whose_journal_was_sealed_takes_its_partitions_over_again() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(100)
        diskless = it.tiering(1).diskless
        assert diskless is not None
        former = diskless.writer.journal
        await seal(await it.open_store("s3://shared/prefix", it.world.driver.runtime), former)
        async with asyncio.timeout(3):
            await it.acknowledged(len(it.seen.acknowledged) + 2)
        await it.acknowledged(200)
        assert diskless.writer.journal != former
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(6, story, settings=SETTINGS)


@pytest.mark.long
@pytest.mark.parametrize("failures", [0, 2])
def test_a_move_hands_the_journal_over_without_a_seal(failures, monkeypatch):
    """The former leader's record is rejected at first if the leader of `__sprawl_tier` moves at the same time."""
    leave_section, attempts = JournalCatalog.leave_section, Counter()

    async def rejected_at_first(catalog, key, leader_epoch, section, until):
        attempts[section] += 1
        if attempts[section] <= failures:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "__sprawl_tier has moved")
        await leave_section(catalog, key, leader_epoch, section, until)

    monkeypatch.setattr(JournalCatalog, "leave_section", rejected_at_first)

    async def story(it: TieredWorld) -> None:
        await it.start(replicas=1, configs=DISKLESS)
        it.produce()
        for count in range(1, 5):
            await it.acknowledged(100 * count)
            await it.operator.move([count % 3 + 1])
        await it.acknowledged(500)
        await it.stop_producing()
        assert not any(is_seal(data) for data, _ in it.bucket.objects.values())
        await it.read_back()

    run_tiered_cluster(7, story, nodes=3, settings=SETTINGS)


@pytest.mark.long
def test_the_journal_of_a_node_that_went_away_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.tiers.diskless.partitions._SHORTEN_SECONDS", 1000)  # so that it deletes nothing itself

    async def story(it: TieredWorld) -> None:
        await it.start(replicas=1, configs=DISKLESS)
        await it.operator.move([1])
        it.produce()
        await it.acknowledged(100)
        await it.operator.move([2])
        await it.acknowledged(200)
        it.cluster.members[1].kill()
        assert [key for key in journal_records(it) if key.startswith("journal/1-")]
        await it.until(lambda: not [key for key in journal_records(it) if key.startswith("journal/1-")])
        await it.acknowledged(300)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(21, story, nodes=4, settings=SETTINGS | {"diskless.segment.ms": "1000"}, limit=300)


def test_a_journal_is_kept_while_a_record_that_names_it_may_be_under_way() -> None:
    """A takeover was given up while it named its section. The next leader may find that name."""

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(10)
        diskless = it.tiering(1).diskless
        assert diskless is not None
        catalog, left = diskless._catalog, asyncio.Event()
        catalog.needs = lambda *_, **__: False  # type: ignore[method-assign]
        leave, tries = catalog.leave_section, 0

        async def slowly(*arguments: object) -> None:
            nonlocal tries
            tries += 1
            if tries == 1:
                raise TimeoutError("no answer, as to the record before")
            await left.wait()
            await leave(*arguments)  # type: ignore[arg-type]

        catalog.leave_section = slowly  # type: ignore[method-assign, assignment]
        (key,) = diskless._assigned
        diskless.remove(*key, ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "it moves"))
        await it.until(lambda: tries == 2)
        stored = diskless.writer._kept[0]
        assert diskless._is_needed(stored)
        left.set()
        await it.until(lambda: not diskless._is_needed(stored))

    run_tiered_cluster(15, story, settings=SETTINGS)


@pytest.mark.long
def test_a_compacted_diskless_topic_keeps_the_newest_value_of_each_key() -> None:
    async def story(it: TieredWorld) -> None:
        compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.3", "internal.segment.bytes": "60000"}
        await it.start(configs=DISKLESS | compacted)
        table = Table(it.operator, it.cluster)
        await table.write(120)
        await it.until(lambda: it.catalog().compacted_until > 0)
        it.cluster.members[1].restart()
        assert await table.check() < table.next * 20 / 2

    run_tiered_cluster(8, story, settings=SETTINGS | {"diskless.segment.ms": "1000", "log.cleaner.backoff.ms": "500"})


def journal_records(it: TieredWorld) -> list[str]:
    """Returns the journal objects that have records."""
    found = {key: data for key, (data, _) in it.bucket.objects.items() if key.startswith(ROOT)}
    return [key for key, data in found.items() if number_in(key) is not None and not is_seal(data)]


def is_seal(data: bytes) -> bool:
    return b'"seal"' in data


def test_duplicate_batch_is_detected_after_all_records_are_tiered() -> None:
    """Its segment was closed by time, without a further write."""

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        producer = SimulatedProducer(it.world.driver.runtime, it.operator.names, 0, it.seen)
        while len(it.seen.acknowledged) < 10:
            await producer._step()
        await it.until(lambda: not journal_records(it))
        it.cluster.members[1].restart()
        offset = it.seen.acknowledged.pop(9)
        producer.next_value = 9
        while 9 not in it.seen.acknowledged:
            with suppress(ClientError):
                await producer._step()
        assert it.seen.acknowledged[9] == offset
        assert (await it.list_offset(LATEST)).offset == offset + 1

    run_tiered_cluster(9, story, settings=SETTINGS | {"diskless.segment.ms": "1000"})


@pytest.mark.long
def test_a_repeated_batch_is_known_after_its_record_was_deleted_and_another_node_leads() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(replicas=2, configs=DISKLESS)
        producer = SimulatedProducer(it.world.driver.runtime, it.operator.names, 0, it.seen)
        while len(it.seen.acknowledged) < 10:
            await producer._step()
        assert await it.delete_records(-1) == 10
        for _ in range(2):
            leader = (await it.operator.links.leaders("orders"))[0]
            next(each for each in it.cluster.members.values() if each.name == leader).restart()
            await it.until(lambda leader=leader: it.leader is not None and it.leader.replica.established)  # type: ignore[misc]
            offset = it.seen.acknowledged.pop(9)
            producer.next_value = 9
            while 9 not in it.seen.acknowledged:
                with suppress(ClientError):
                    await producer._step()
            assert it.seen.acknowledged[9] == offset
            assert (await it.list_offset(EARLIEST)).offset == (await it.list_offset(LATEST)).offset == 10

    run_tiered_cluster(16, story, nodes=3, settings=SETTINGS)


@pytest.mark.long
@pytest.mark.parametrize("deleted_by", ["DeleteRecords", "retention"])
def test_duplicate_batch_is_detected_after_all_segments_were_deleted(deleted_by):
    async def story(it):
        await it.start(configs=DISKLESS | ({"retention.ms": "10000"} if deleted_by == "retention" else {}))
        producer = SimulatedProducer(it.world.driver.runtime, it.operator.names, 0, it.seen)
        while len(it.seen.acknowledged) < 10:
            await producer._step()
        await it.until(lambda: it.tier_end() == 10 and not journal_records(it))
        if deleted_by == "DeleteRecords":
            await it.delete_records(-1)
        await it.until(lambda: it.tier_end() < 0)
        await asyncio.sleep(120)  # the default delivery.timeout.ms

        it.cluster.members[1].restart()
        offset = it.seen.acknowledged.pop(9)
        producer.next_value = 9
        while 9 not in it.seen.acknowledged:
            with suppress(ClientError):
                await producer._step()
        assert it.seen.acknowledged[9] == offset
        assert (await it.list_offset(EARLIEST)).offset == (await it.list_offset(LATEST)).offset == 10

        await asyncio.sleep(200)
        assert not [name for name in it.bucket.names() if "topics/" in name and name.endswith(MANIFEST)]

    settings = {"diskless.segment.ms": "1000", "sprawl.tier.trash.ms": "0", "log.retention.check.interval.ms": "1000"}
    run_tiered_cluster(9, story, settings=SETTINGS | settings, limit=500)


@pytest.mark.long
def test_a_restored_cluster_has_the_records_of_the_journal() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(200)
        await it.until(lambda: it.tier_end() > 0)
        await asyncio.sleep(3)  # for a backup
        await it.acknowledged(len(it.seen.acknowledged) + 50)
        await it.stop_producing()
        partition = await restore_from_bucket(it)
        assert partition.missing == []
        assert partition.next_offset > max(it.seen.acknowledged.values())
        await it.read_back()
        it.produce()
        await it.acknowledged(len(it.seen.acknowledged) + 5)

    run_tiered_cluster(
        17, story, settings=SETTINGS | {"diskless.segment.ms": "1000", "sprawl.tier.backup.interval.ms": "1000"}
    )


@pytest.mark.long
def test_a_restored_cluster_has_the_records_of_all_nodes_that_led_since_the_last_backup() -> None:
    """The last leader's journal begins where the tier ended when it took over. The backup does not know that end."""

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.until(lambda: it.tier_end() > 0)
        await it.until(lambda: it.tiering(1).counters.backups > 3)
        for _ in range(2):
            await it.acknowledged(len(it.seen.acknowledged) + 100)
            before = it.tier_end()
            await it.until(lambda before=before: it.tier_end() > before)  # type: ignore[misc]
            it.cluster.members[1].restart()
            await it.acknowledged(len(it.seen.acknowledged) + 20)
        await it.stop_producing()
        partition = await restore_from_bucket(it)
        assert partition.missing == []
        assert partition.next_offset > max(it.seen.acknowledged.values())
        await it.read_back()

    settings = {"diskless.segment.ms": "1000", "sprawl.tier.backup.interval.ms": "120000"}
    run_tiered_cluster(24, story, settings=SETTINGS | settings | {"sprawl.tier.delete.grace.ms": "60000"})


async def verified(it: TieredWorld) -> BucketReport:
    runtime = it.world.driver.runtime
    store = await it.open_store("s3://shared/prefix", runtime)
    return await verify(store, runtime, deep=False, orphan_seconds=3600, progress=lambda *_: None)


async def holes(it: TieredWorld) -> list[tuple[int, int]]:
    """Returns what `tier verify` finds."""
    report = await verified(it)
    assert not report.lacks_journals
    assert report.records_in_journals > 0
    assert {each.kind for each in report.findings} <= {Trouble.HOLE}
    return [(each.first_offset, each.last_offset + 1) for each in report.findings]


@pytest.mark.long
def test_a_restore_with_a_gap_is_refused_and_keeps_all_other_records_if_the_loss_is_accepted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The lost segment is newer than the backup, and older than the last leader's journal."""

    async def write_and_upload(it: TieredWorld) -> None:
        await write(it, 0, 5)
        await it.until(lambda: it.leader is not None and it.tier_end() == it.leader.log.log_end_offset)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS | {"diskless.segment.ms": "1000", "internal.segment.bytes": "1000000"})
        await write_and_upload(it)
        while (await read_backup_end(it)) < it.tier_end():
            await asyncio.sleep(1)
        monkeypatch.setattr(Backups, "round", AsyncMock())
        await write_and_upload(it)

        await it.alter(TOPIC, {"diskless.segment.ms": "3600000"})  # later records stay in the journal
        it.cluster.members[1].restart()
        end = max((await write(it, 0, 5)).acknowledged.values()) + 1
        assert await holes(it) == []

        lost = it.catalog().chain[-1].segment
        it.bucket.remove(next(name for name in it.bucket.names() if name.endswith(lost.id + MANIFEST)))
        assert await holes(it) == [(lost.base_offset, lost.end_offset)]
        with pytest.raises(ClusterRefusedError, match=f"orders-0, offsets {lost.base_offset} to {lost.end_offset - 1}"):
            await restore_from_bucket(it)

        partition = await restore_from_bucket(it, accept_loss=True)
        assert len(partition.missing) == 1
        await it.until(lambda: it.leader is not None and it.tier_end() >= lost.end_offset)  # the gap is closed
        restored = {offset for offset, _ in (await it.read_from(0, end))[0]}
        assert set(range(end)) - restored == set(range(lost.base_offset, lost.end_offset))

    settings = {"sprawl.tier.backup.interval.ms": "1000", "sprawl.tier.delete.grace.ms": "60000"}
    run_tiered_cluster(1, story, settings=SETTINGS | settings)


async def read_backup_end(it: TieredWorld) -> int:
    """Returns the end offset of the segments in the backup."""
    await it.until(lambda: it.tiering(1).counters.last_backup > 0)
    partitions = (await read_backup(it.store)).tier.values()
    return max((backed.end_offset for partition in partitions for backed in partition.segments), default=0)


def test_a_copy_in_a_second_region_is_known_to_lack_the_newest_records() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(100)
        await it.stop_producing()
        await it.until(lambda: it.tiering(1).counters.last_backup > 0)
        it.cluster.members[1].kill()
        for name in journal_records(it):
            del it.bucket.objects[name]
        report = await verified(it)
        assert (report.findings, report.lacks_journals) == ((), True)
        with pytest.raises(ClusterRefusedError, match="orders-0, offsets .* in no journal"):
            await restore_from_bucket(it)

    run_tiered_cluster(28, story, settings=SETTINGS | {"sprawl.tier.backup.interval.ms": "3000"})


def test_transactions_that_were_open_when_the_cluster_was_lost_are_named_and_aborted() -> None:
    """No coordinator knows them any more. Otherwise `read_committed` consumers would wait for them for ever."""

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        runtime, names = it.world.driver.runtime, it.operator.names
        writer = TransactionWriter(runtime, names, "mover", version=2)
        await writer.start()
        await writer.write(0, b"committed")
        await writer.end(commit=True)
        first = await writer.write(0, b"open")
        await writer.write(0, b"open, too")
        await asyncio.sleep(3)  # for a backup
        assert await holes(it) == []
        (named,) = (await restore_from_bucket(it)).missing
        assert named.startswith(f"{first} to {first + 1}: the transaction of producer {writer.producer_id} is aborted")
        successor = TransactionWriter(runtime, names, "mover", version=2)
        await successor.start()
        await successor.write(0, b"new")
        await successor.end(commit=True)
        assert await read_committed(it.operator.links, 0, until=b"new") == [b"committed", b"new"]

    run_tiered_cluster(19, story, settings=SETTINGS | {"sprawl.tier.backup.interval.ms": "1000"})


@pytest.mark.long
def test_a_journal_stays_short_under_load(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next leader reads all of it."""
    monkeypatch.setattr("sprawl.tiers.diskless.partitions._MAX_OBJECTS", 100)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(100)
        diskless = it.tiering(1).diskless
        assert diskless is not None
        await it.until(lambda: diskless.writer.next_number > 500)
        assert diskless.writer.kept < 250
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(18, story, settings=SETTINGS)


def test_producers_are_refused_once_too_much_waits_for_the_store() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=DISKLESS)
        it.produce()
        await it.acknowledged(10)
        await it.stop_producing()
        it.faults.down = True
        client = await it.operator.links.to("n1")
        batch = bytes(build_batch([Record(0, it.world.driver.runtime.clock.wall_ms(), None, b"x" * 400)]))
        answers = []
        for _ in range(12):
            data = TopicProduceData(name="orders", partition_data=[PartitionProduceData(index=0, records=batch)])
            request = ProduceRequest(acks=1, timeout_ms=100, topic_data=[data])
            answer = await client.request(request, version=9, expect=ProduceResponse)
            answers.append(ErrorCode(answer.responses[0].partition_responses[0].error_code))
        assert answers[0] is ErrorCode.REQUEST_TIMED_OUT
        assert answers[-1] is ErrorCode.NOT_ENOUGH_REPLICAS
        assert len(set(answers)) == 2
        it.faults.heal()
        it.seen.acknowledged.clear()
        before = (await it.list_offset(LATEST)).offset
        await it.until(lambda: it.leader is not None and it.leader.high_watermark > before)

    run_tiered_cluster(13, story, settings=SETTINGS | {"sprawl.diskless.unstored.bytes": "2000"})
