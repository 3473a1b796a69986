"""Segments in pages are read, repaired, deleted, copied and restored like all others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest

from sprawl.base.contract.nodes import StopVerdict
from sprawl.base.contract.tiers import Trouble
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.node.wiring.stops_feature import StopsFeature
from sprawl.operations.errors import ClusterRefusedError
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl.tiers.audit.audit import AuditDepth, BucketAudit, BucketReport, verify
from sprawl.tiers.catalog import condensing
from sprawl.tiers.catalog.pages import CatalogReader, read_page
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import LOG, MANIFEST, PAGES, ROOT, object_name, objects_of, page_name
from sprawl.tiers.catalog.topic import TierTopic, catalog_partition_for
from tests.scenarios.cluster_state import query_stops, until
from tests.tiers.backups import backup_stands_still, lose_disk_and_restore
from tests.tiers.region.replica_region import restored, until_equal
from tests.tiers.world import SECOND, TieredWorld, run_tiered_cluster
from tools.simulate.cluster import DIRECTORY

SETTINGS = {"sprawl.tier.page.segments": "4", "sprawl.tier.backup.interval.ms": "2000"}
SMALL_SEGMENTS = {"internal.segment.bytes": "400", "local.retention.bytes": "400"}
SWEEP_SECONDS = 45


def play(story: Callable[[TieredWorld], Awaitable[None]], settings: dict[str, str] | None = None, **topic: str) -> None:
    async def with_pages(world: TieredWorld) -> None:
        await fill(world, 1, {name.replace("_", "."): value for name, value in topic.items()})
        assert len(world.catalog().pages) >= 3
        await story(world)

    run_tiered_cluster(1, with_pages, settings=SETTINGS | (settings or {}))


async def fill(world: TieredWorld, replicas: int = 1, topic: dict[str, str] | None = None) -> None:
    await world.start(replicas, SMALL_SEGMENTS | (topic or {}))
    world.produce(keys=3)
    await world.acknowledged(100)
    await world.stop_producing()
    await asyncio.sleep(6)


def objects(world: TieredWorld, *roots: str) -> set[str]:
    return {name for name in world.bucket.objects if name.startswith(roots)}


async def needed(world: TieredWorld) -> set[str]:
    key, chain = (world.leader.topic_id, 0), world.catalog().chain
    members = [entry async for entry in CatalogReader(world.store).walk(key, chain)]
    return {name for entry in (*chain, *members) for name in objects_of(key, entry.segment)}


async def second_page(world: TieredWorld) -> tuple[str, str]:
    """Returns the names of the page, and of its second segment."""
    key, page = (world.leader.topic_id, 0), world.catalog().pages[1]
    return page_name(*key, page), object_name(*key, (await read_page(world.store, key, page))[1])


async def verified(world: TieredWorld) -> BucketReport:
    return await verify(world.store, world.world.driver.runtime, deep=True, orphan_seconds=60, progress=lambda *_: None)


def test_a_first_read_of_an_old_offset_or_time_takes_one_more_request() -> None:
    async def story(world: TieredWorld) -> None:
        times, (_, second, third, *_) = await world.times(), world.catalog().pages
        world.cluster.members[1].restart()
        await world.until(lambda: bool(world.catalog().pages))
        counters, offset = world.tiering(1).counters, third.end_offset - 1
        assert counters.fetch_requests == 0
        assert (await world.list_offset(times[offset])).offset == offset
        assert counters.fetch_requests == 3, "page, manifest, chunk"
        remote_log = world.tiering(1).remote_log(world.leader.topic_id, 0)
        read = await world.cluster.members[1].machine.run(remote_log.read(second.base_offset, 1, offset, True))
        assert (read.next_offset, counters.fetch_requests) == (second.base_offset + 1, 6)
        listed = await world.cluster.members[1].machine.run(remote_log.chain_around(None))
        assert 2 * len(listed) == len(objects(world, ROOT))

    play(story, {"sprawl.tier.cache.bytes": "0"})


@pytest.mark.long
def test_sweeps_leave_exactly_the_needed_objects_and_lost_pages_return() -> None:
    async def story(world: TieredWorld) -> None:
        (page, member), before = await second_page(world), await needed(world)
        await world.put(f"{member}0{LOG}")
        del world.bucket.objects[page]
        await world.read_back()
        assert world.tiering(1).report.cache_bytes == {world.leader.topic_id: world.tiering(1).cached_bytes}
        await asyncio.sleep(SWEEP_SECONDS)
        assert objects(world, ROOT, PAGES) == before

    play(story)


@pytest.mark.long
def test_a_trim_waits_for_the_backup_and_reaches_the_second_region() -> None:
    async def story(world: TieredWorld) -> None:
        start, before = world.catalog().pages[1].end_offset - 1, await needed(world)
        with backup_stands_still():
            await world.delete_records(start)
            await asyncio.sleep(SWEEP_SECONDS)
            assert objects(world, ROOT, PAGES) >= before
        await asyncio.sleep(SWEEP_SECONDS)
        assert world.catalog().first.end_offset == start + 1 and not world.catalog().first.segment.paged
        assert objects(world, ROOT, PAGES) == await needed(world)
        await until_equal(world)
        there = await restored(world)
        assert (there.start, there.end) == (start, world.tier_end())
        assert any(backed.segment.paged for backed in there.segments)

    play(story, {"sprawl.tier.replica.url": SECOND})


def test_unclean_leader_truncates_the_tier_within_a_page() -> None:
    async def story(world: TieredWorld) -> None:
        page, segments = world.catalog().pages[1], world.leader.log.segments
        end = next(each.base_offset for each in segments if page.base_offset < each.base_offset < page.end_offset)
        newer = [each.file.path for each in segments if each.base_offset >= end]
        member = world.cluster.members[1]
        await member.stop()
        for path in (*newer, f"{DIRECTORY}/{BOUNDS_DIRECTORY}", f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            member.machine.disk.delete(path)  # with all evidence of the loss
        member.start()

        await world.until(lambda: world.tier_end() == end)
        await world.settled()
        assert world.tier_end() == end

    play(story, local_retention_bytes="-2", unclean_leader_election_enable="true")


def test_retention_ends_within_a_page() -> None:
    async def story(world: TieredWorld) -> None:
        await world.alter(world.leader.topic, {"retention.bytes": "3000"})
        await asyncio.sleep(3)
        size = world.catalog().size_bytes + world.leader.log.segments.active.size
        assert 3000 <= size < 3400

    play(story)


@pytest.mark.long
def test_a_restore_takes_over_the_pages_and_may_delete_their_segments() -> None:
    async def story(world: TieredWorld) -> None:
        end, (page, _) = world.tier_end(), await second_page(world)
        before, _ = await world.read_from(0, end)
        world.bucket.flip(page, 30)
        (row,) = (await lose_disk_and_restore(world)).partitions
        assert 2 * row.segments == len(objects(world, ROOT))
        await world.until(lambda: bool(world.catalog().pages))
        assert (await world.read_from(0, end))[0] == before[:end]
        await world.delete_topic()
        await world.until(lambda: not objects(world, ROOT))

    play(story)


@pytest.mark.parametrize("with_page", [False, True])
def test_verify_sample_audit_and_restore_report_a_loss_within_a_page(with_page: bool) -> None:
    async def story(world: TieredWorld) -> None:
        (page, member), report = await second_page(world), await verified(world)
        assert (report.findings, report.read_bytes) == ((), world.catalog().size_bytes)
        assert report.objects == 2 * report.segments == len(objects(world, ROOT))
        lost = page if with_page else member + MANIFEST
        for name in {lost, member + MANIFEST}:
            del world.bucket.objects[name]
        assert [finding.object for finding in (await verified(world)).findings] == [lost]
        sample = await BucketAudit(world.store, world.world.driver.runtime, AuditDepth.SAMPLE, seed=b"seed").run()
        assert [finding.object for finding in sample.findings] == [lost]
        with pytest.raises(ClusterRefusedError, match=lost):
            await lose_disk_and_restore(world)

    play(story)


@pytest.mark.long
def test_damage_within_a_page_is_found_and_repaired() -> None:
    async def story(world: TieredWorld) -> None:
        (_, member), length = await second_page(world), world.catalog().length
        world.bucket.flip(member + LOG, 70)
        assert [finding.kind for finding in (await verified(world)).findings] == [Trouble.CHECKSUM]
        await world.until(lambda: member + LOG not in world.bucket.objects)
        assert (await verified(world)).findings == ()
        assert world.catalog().length <= length + 2, "the segments are in pages again"

    play(story, {"sprawl.tier.verify.interval.ms": "10000"}, local_retention_bytes="-1")


def test_a_topic_that_becomes_compacted_gives_up_its_pages() -> None:
    async def story(world: TieredWorld) -> None:
        size = world.catalog().size_bytes
        await world.alter(world.leader.topic, {"cleanup.policy": "compact"})
        await world.until(lambda: world.catalog().compacted_until == world.tier_end())
        assert not world.catalog().pages
        assert world.catalog().size_bytes < size / 2

    play(story)


@pytest.mark.long
def test_a_power_cut_before_and_after_each_record_of_a_conversion_loses_nothing() -> None:
    write, steps = TierTopic.write, list[bool]()

    async def hanging(topic: TierTopic, record: TierRecord) -> str | None:
        if record.kind is not RecordKind.PAGE_WRITTEN:
            return await write(topic, record)
        steps.append(len(steps) % 2 == 1 and await write(topic, record) is None)
        return await asyncio.Future()

    async def story(world: TieredWorld) -> None:
        await fill(world)
        member, before = world.cluster.members[1], objects(world, ROOT)
        assert not objects(world, PAGES)
        member.config |= SETTINGS
        with patch.object(TierTopic, "write", hanging):
            for number in range(6):
                member.crash()
                member.start()
                await world.until(lambda number=number: len(steps) > number)
        member.crash()
        member.start()
        await asyncio.sleep(SWEEP_SECONDS)
        assert steps == [False, True] * 3
        assert objects(world, ROOT, PAGES) == await needed(world) > before
        await world.read_back()

    run_tiered_cluster(3, story, settings=SETTINGS | {"sprawl.tier.page.segments": "0"})


@pytest.mark.long
def test_a_node_that_loads_the_catalog_is_not_available_and_no_other_may_stop() -> None:
    taken = TierTopic._try_apply_fetched

    async def story(world: TieredWorld) -> None:
        await fill(world, 3)
        other, _, slow = world.cluster.members.values()
        questions = (
            (slow, StopsFeature.is_available),
            (other, StopsFeature.may_stop),
            (other, StopsFeature.request_stop),
        )
        await until(other, StopsFeature.may_stop)
        with patch.object(
            TierTopic, "_try_apply_fetched", lambda topic, *more: topic._quorum.node_id != 3 and taken(topic, *more)
        ):
            await slow.stop()
            slow.start()
            await asyncio.sleep(10)
            for member, question in questions:
                answer = await query_stops(member, question)
                assert answer.verdict is StopVerdict.WAIT and "broker 3 is still loading the catalog" in answer.reason
        await asyncio.sleep(2)
        assert [(await query_stops(*question)).verdict for question in questions] == [StopVerdict.YES] * 3

    run_tiered_cluster(4, story, nodes=3, settings=SETTINGS)


@pytest.mark.long
def test_a_snapshot_from_before_the_conversion_is_replaced() -> None:
    async def story(world: TieredWorld) -> None:
        member = world.cluster.members[1]

        def start() -> int:
            return member.node.services.records.partitions.find(TIER_TOPIC, index).log.log_start_offset

        await fill(world)
        index = catalog_partition_for(world.leader.topic_id, 0)
        with patch.multiple(condensing, MIN_RECORDS=5, _RECORDS_PER_ENTRY=1):
            await asyncio.sleep(3)
        before = start()
        member.config["sprawl.tier.page.segments"] = "12"
        member.restart()
        with patch.multiple(condensing, MIN_RECORDS=5, _RECORDS_PER_ENTRY=1):
            await asyncio.sleep(10)
        assert start() > before > 0

    run_tiered_cluster(5, story, settings=SETTINGS | {"sprawl.tier.page.segments": "0"})
