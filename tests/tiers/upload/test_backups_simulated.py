"""The cluster's backup follows the tier under changing leaders, and an old leader never overwrites its successor's."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest import mock

import pytest

from sprawl.tiers.backup.backup import FORMAT, Section
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.catalog.segments import ROOT
from sprawl.tiers.objects.contract import ListedObject
from sprawl.tiers.objects.marker import MARKER, Marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.restore import plan_restore
from sprawl.tiers.upload.backups import Backups
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from tests.tiers.backups import OFTEN, backup
from tests.tiers.store_faults import bad_day
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.objects import InMemory

CLOCKS_DIFFER_MS = 1000


def told(found: Backup, world: TieredWorld) -> list[tuple[str, int]]:
    leader = world.leader
    assert leader is not None
    backed = found.tier.get((leader.topic_id, 0))
    return [] if backed is None else [(each.segment.id, each.end_offset) for each in backed.segments]


@pytest.mark.long
def test_it_has_all_that_is_in_the_tier_after_leaders_came_and_went() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3)
        world.produce()
        for node in (1, 2, 3):
            await world.acknowledged(len(world.seen.acknowledged) + 80)
            world.cluster.members[node].restart()
        await world.acknowledged(len(world.seen.acknowledged) + 80)
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(5)
        found, leader = await backup(world), world.leader
        assert leader is not None
        assert told(found, world) == [(each.segment.id, each.end_offset) for each in world.catalog().chain]
        extent = found.extents[(leader.topic_id, 0)]
        assert (extent.leader_epoch, extent.start) == (leader.leader_epoch, leader.log.log_start_offset)
        assert extent.committed == leader.high_watermark
        (topic,) = [each for each in found.cluster.topics if each.name == TOPIC]
        assert (topic.id, topic.replicas, len(topic.leader_epochs)) == (leader.topic_id, 3, 1)
        assert topic.configs["remote.storage.enable"] == "true"

    run_tiered_cluster(41, story, nodes=3, settings=OFTEN)


@pytest.mark.long
def test_at_any_moment_of_a_bad_day_the_cluster_could_be_restored() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, {"retention.bytes": "10000"})
        world.produce()
        await world.acknowledged(100)
        runtime = world.world.driver.runtime
        store = ObjectStore(InMemory(world.bucket, runtime), runtime)
        await world.until(lambda: any(name.endswith("/tier-0.json") for name in world.bucket.names()))
        bad_day(world.faults)
        started = 0
        for moment in range(30):
            await asyncio.sleep(0.5 + runtime.rng.random())
            if moment % 10 == 5:
                node = world.cluster.members[1 + moment // 10]
                node.kill()
                await asyncio.sleep(2)
                node.restart()
            plan = plan_restore(await read_backup(store), {each.key: each for each in await all_objects(store)})
            assert plan.damages == []
            (topic,) = [each for each in plan.topics if each.topic.name == TOPIC]
            (partition,) = topic.partitions
            assert all(each.expected for each in partition.losses)
            ends = [each.end_offset for each in partition.segments]
            assert [each.segment.base_offset for each in partition.segments][1:] == ends[:-1], "one follows another"
            started = max(started, partition.start)
        assert started > 0, "retention has deleted something"
        world.faults.heal()
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(10)
        assert told(await backup(world), world) == [
            (each.segment.id, each.end_offset) for each in world.catalog().chain
        ]

    run_tiered_cluster(50, story, nodes=3, settings=OFTEN, limit=1000)


@pytest.mark.long
@pytest.mark.parametrize("cut_off_from", ["bucket", "cluster"])
def test_records_that_the_backup_does_not_know_are_newer_than_the_time_of_their_partition(cut_off_from: str) -> None:
    """Other sections get newer meanwhile. A replaced leader even writes its own, with the end that it knew last."""

    async def story(world: TieredWorld) -> None:
        await world.start(3)
        world.produce()
        await world.acknowledged(100)
        await asyncio.sleep(2)
        leader = world.leader
        assert leader is not None
        (node_id,) = [node_id for node_id, each in world.replicas().items() if each is leader]
        name, round_ = world.cluster.members[node_id].name, Backups.round

        async def of_some(backups: Backups, *, topics_only: bool = False) -> None:
            if (backups._bucket.node_id == node_id) == (cut_off_from == "cluster"):
                backups._stored.clear()  # as if some other partition had changed
                await round_(backups, topics_only=topics_only)

        with mock.patch.object(Backups, "round", of_some):
            if cut_off_from == "cluster":
                world.world.links.isolate(name)
                await world.until(lambda: world.leader is not leader)
            await world.acknowledged(len(world.seen.acknowledged) + 20)
            await asyncio.sleep(5)
            await world.stop_producing()
            found, key = await backup(world), (leader.topic_id, 0)
        clock = world.world.driver.runtime.clock
        unknown = {value for value, offset in world.seen.acknowledged.items() if offset >= found.extents[key].committed}
        first = min(each[1] for each in world.seen.journal if each[0] == "ack" and each[3] in unknown)
        first_ms = clock.wall_ms() + (first - clock.monotonic()) * 1000
        assert found.extents_ms[key] < first_ms + CLOCKS_DIFFER_MS

    run_tiered_cluster(48, story, nodes=3, settings=OFTEN)


@pytest.mark.long
def test_objects_stay_as_long_as_the_backup_speaks_of_them() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs={"retention.bytes": "6000"})
        world.produce()
        await world.acknowledged(150)
        await world.until(lambda: world.tiering(1).counters.backups > 0)
        await asyncio.sleep(1)
        runtime = world.world.driver.runtime
        store = ObjectStore(InMemory(world.bucket, runtime), runtime)
        with mock.patch.object(Backups, "round", _nothing):  # the bucket takes no sections, say
            before = told(await backup(world), world)
            await asyncio.sleep(15)  # five times the grace
            assert world.doomed()
            plan = plan_restore(await read_backup(store), {each.key: each for each in await all_objects(store)})
            assert plan.damages == []
            restored = [each.segment.id for each in plan.topics[0].partitions[0].segments]
            assert restored == [segment for segment, _ in before] != []
        await world.stop_producing()
        await world.settled()
        world.check_bucket()

    run_tiered_cluster(45, story, settings=OFTEN)


async def _nothing(_: Backups) -> None:
    return None


async def all_objects(store: ObjectStore) -> list[ListedObject]:
    found: list[ListedObject] = []
    after: str | None = None
    while True:
        page = await store.list(ROOT, after=after)
        found += page.objects
        if page.after is None:
            return found
        after = page.after


def test_a_section_of_a_later_epoch_is_not_replaced() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(100)
        await world.until(lambda: any(name.startswith("backup/") for name in world.bucket.names()))
        key = next(name for name in world.bucket.names() if name.endswith("/cluster.json"))
        mine = Section.parse(world.bucket.objects[key][0], key)
        store = await world.open_store("s3://shared/prefix", world.world.driver.runtime)
        await store.put(key, replace(mine, epoch=mine.epoch + 5).pack())
        later = world.bucket.objects[key]
        await world.make_topic(1, {}, "another")
        await asyncio.sleep(5)
        assert world.bucket.objects[key] == later, "a controller that was replaced does not write"
        await world.stop_producing()

    run_tiered_cluster(42, story, settings=OFTEN)


def test_backup_stores_only_offsets_partitions_with_groups() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        find = FindCoordinatorRequest(key="readers")
        while (await world.operator.ask(find, FindCoordinatorResponse, version=3)).error_code:
            await asyncio.sleep(0.1)
        wanted = [OffsetCommitRequestPartition(partition_index=0, committed_offset=0)]
        commit = OffsetCommitRequest(
            group_id="readers",
            generation_id_or_member_epoch=-1,
            topics=[OffsetCommitRequestTopic(name=TOPIC, partitions=wanted)],
        )
        while (await world.operator.ask(commit, OffsetCommitResponse, version=8)).topics[0].partitions[0].error_code:
            await asyncio.sleep(0.1)
        before = world.tiering(1).counters.backups
        await world.until(lambda: any("/groups-" in name for name in world.bucket.names()))
        await asyncio.sleep(3)
        assert world.tiering(1).counters.backups > before
        (records,) = [each.records for each in (await backup(world)).groups.values()]
        assert any(b"readers" in key for key, _ in records)

    run_tiered_cluster(46, story, settings=OFTEN)


def test_new_topics_are_in_the_backup_within_seconds() -> None:
    """Otherwise a restore would lack them, although the bucket may have their records."""

    async def story(world: TieredWorld) -> None:
        await world.start()
        await asyncio.sleep(5)
        assert {each.name for each in (await backup(world)).cluster.topics} >= {TOPIC}
        await world.make_topic(1, {}, "later")
        await asyncio.sleep(5)
        assert {each.name for each in (await backup(world)).cluster.topics} >= {TOPIC, "later"}

    run_tiered_cluster(47, story, settings={"sprawl.tier.backup.interval.ms": "600000"})


def test_one_that_was_removed_or_damaged_by_hand_is_written_anew() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(100)
        await world.until(lambda: any(name.endswith("/cluster.json") for name in world.bucket.names()))
        await world.stop_producing()
        await asyncio.sleep(3)
        keys = [name for name in world.bucket.names() if name.startswith("backup/")]
        for key in keys:
            del world.bucket.objects[key]
        await asyncio.sleep(3)
        assert [name for name in world.bucket.names() if name.startswith("backup/")] == keys
        await backup(world)

    run_tiered_cluster(43, story, settings=OFTEN)


@pytest.mark.long
def test_a_cluster_whose_bucket_was_taken_over_touches_nothing_there() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(100)
        await world.until(lambda: world.tiering(1).counters.backups > 0)
        store = await world.open_store("s3://shared/prefix", world.world.driver.runtime)
        await store.put(MARKER, Marker("N" * 22, 0).pack())
        await asyncio.sleep(2)
        assert not world.tiering(1).usable
        names = world.bucket.names()
        await world.acknowledged(len(world.seen.acknowledged) + 200)
        await asyncio.sleep(30)
        assert world.bucket.names() == names
        await world.stop_producing()
        await world.read_back()

    run_tiered_cluster(44, story, settings=OFTEN)


def test_section_of_a_newer_format_is_not_overwritten() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await world.until(lambda: world.tiering(1).counters.last_backup > 0)
        (key,) = [name for name in world.bucket.names() if name.endswith("/node-1.json")]
        newer = b'{"format": %d}' % (FORMAT + 1)
        await world.store.put(key, newer)

        world.cluster.members[1].restart()
        await world.until(lambda: world.leader is not None and world.tiering(1).counters.backup_errors > 0)
        assert await world.store.get(key) == newer

    run_tiered_cluster(1, story, settings=OFTEN)
