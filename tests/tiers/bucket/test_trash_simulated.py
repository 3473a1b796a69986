"""Deleted segments stay in the trash for a while, unless a user has ordered their erasure."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, patch
from uuid import UUID

import pytest

from sprawl.admin.tier_undelete import offsets_in
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.tiers.audit.audit import verify
from sprawl.tiers.bucket.trash import TRASH, SegmentTrash, TrashMarker
from sprawl.tiers.catalog.segments import LOG, ROOT
from sprawl.tiers.diskless.catalog import PRODUCER_RETRY_SECONDS
from sprawl.tiers.restore.trash_reading import read_trash, trash_rows, trashed_batches
from sprawl.tiers.service import TierService
from sprawl_protocol.records import Record, build_batch, read_header, records_of
from tests.tiers.backups import lose_disk_and_restore
from tests.tiers.world import run_tiered_cluster, write
from tools.simulate.clients import TOPIC

WITH_TRASH = {
    "sprawl.tier.trash.ms": "86400000",
    "sprawl.tier.backup.age.ms": "4000",
    "broker.heartbeat.interval.ms": "2000",
}


async def in_trash(world):
    """Returns the offset of each value."""
    batches = trashed_batches(world.store, await read_trash(world.store))
    pairs = [(int(bytes(record.value)), record.offset) async for batch in batches for record in records_of(batch, 0)]
    assert len(dict(pairs)) == len(pairs)
    return dict(pairs)


def objects_of_records(world):
    return [name for name in world.bucket.names() if name.startswith((ROOT, TRASH))]


async def mistype_retention(world):
    await world.start()
    seen = await write(world, 0, 60)
    await asyncio.sleep(60)
    await world.alter(TOPIC, {"retention.ms": "7"})
    await world.until(lambda: not len(world.catalog()))
    assert seen.acknowledged.items() <= (await in_trash(world)).items()
    return seen


def test_segments_stay_as_long_as_they_had_existed_also_over_a_restart():
    async def story(world):
        seen = await mistype_retention(world)
        world.cluster.members[1].restart()
        await asyncio.sleep(45)
        assert seen.acknowledged.items() <= (await in_trash(world)).items()
        (row,) = trash_rows(await read_trash(world.store))
        assert (row.topic, row.reason, row.first_offset) == (TOPIC, "retention", 0)
        assert world.tiering(1).report.trash_bytes == {world.leader.topic_id: row.bytes}
        report = await verify(world.store, world.world.driver.runtime, deep=False, orphan_seconds=20, progress=print)
        assert not report.findings
        await asyncio.sleep(30)
        assert not objects_of_records(world)

    run_tiered_cluster(1, story, settings=WITH_TRASH)


def test_newest_records_stay_as_long_as_the_older_ones_that_retention_took():
    async def story(world):
        await mistype_retention(world)
        newest = await write(world, 0, 10)
        await asyncio.sleep(45)
        first, second, *others = notes = await read_trash(world.store)
        end = world.leader.log.log_end_offset
        assert end > max(newest.acknowledged.values()) > 60
        assert offsets_in(notes) == {0: [range(end)]}
        assert offsets_in([first, *others]) == {0: [range(second.base_offset), range(second.end_offset, end)]}
        await asyncio.sleep(40)
        assert not objects_of_records(world)

    run_tiered_cluster(1, story, settings=WITH_TRASH)


@pytest.mark.parametrize("mistake", [{"retention.ms": "7"}, {"cleanup.policy": "compact"}], ids=str)
def test_records_that_only_a_journal_has_reach_the_trash_after_a_mistake(mistake):
    async def story(world):
        diskless = {"diskless.enable": "true", "diskless.segment.ms": "30000", "internal.segment.bytes": "1000000"}
        await world.start(configs=diskless)
        world.produce(keys=3)
        await world.acknowledged(20)
        await world.stop_producing()
        await world.alter(TOPIC, mistake)
        world.cluster.members[1].restart()
        assert not objects_of_records(world)
        await world.until(lambda: any(name.startswith(TRASH) for name in world.bucket.names()))
        assert world.seen.acknowledged.items() <= (await in_trash(world)).items()

    settings = WITH_TRASH | {"diskless.storage.system.enable": "true"}
    run_tiered_cluster(6, story, settings=settings, limit=PRODUCER_RETRY_SECONDS + 300)


@pytest.mark.parametrize("mistake", [{"retention.ms": "7"}, {"cleanup.policy": "compact"}], ids=str)
def test_old_records_stay_by_their_own_age_however_recent_their_upload(mistake):
    async def story(world):
        await world.start(configs={"remote.storage.enable": "false"})
        world.produce(keys=3)
        await world.acknowledged(60)
        await world.stop_producing()
        await asyncio.sleep(120)
        await world.alter(TOPIC, {"remote.storage.enable": "true"})
        await world.until(lambda: world.tier_end() >= 60)
        await world.alter(TOPIC, mistake)
        await asyncio.sleep(80)
        assert min((await in_trash(world)).values()) == 0

    run_tiered_cluster(7, story, settings=WITH_TRASH)


def test_slow_deletions_do_not_delay_uploads(monkeypatch):
    async def story(world):
        await world.start()
        await write(world, 0, 60)
        hanging = asyncio.Event()

        async def hang(*_):
            hanging.set()
            await asyncio.Event().wait()

        monkeypatch.setattr(SegmentTrash, "discard", hang)
        await world.alter(TOPIC, {"retention.ms": "7"})
        await hanging.wait()
        await world.alter(TOPIC, {"retention.ms": "-1"})
        seen = await write(world, 0, 60)
        async with asyncio.timeout(10):
            await world.until(lambda: world.tier_end() > max(seen.acknowledged.values()))

    run_tiered_cluster(8, story, settings=WITH_TRASH)


def test_trash_outlives_all_disks():
    async def story(world):
        seen = await mistype_retention(world)
        await lose_disk_and_restore(world)
        await asyncio.sleep(90)
        assert seen.acknowledged.items() <= (await in_trash(world)).items()

    run_tiered_cluster(2, story, settings=WITH_TRASH)


ERASURES = {
    "trim": lambda world: world.delete_records(-1),
    "purge": lambda world: world.delete_topic(),
    "compaction deadline": lambda world: world.alter(
        TOPIC, {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
    ),
    "setting": lambda world: world.alter("", {"sprawl.tier.trash.ms": "0"}, ConfigKind.BROKER),
}


@pytest.mark.parametrize("erasure", ERASURES)
def test_erasure_empties_the_trash(erasure):
    async def story(world):
        await mistype_retention(world)
        await ERASURES[erasure](world)
        await asyncio.sleep(15)
        assert not objects_of_records(world)

    run_tiered_cluster(3, story, settings=WITH_TRASH)


@pytest.mark.long
def test_trimmed_records_skip_the_trash_although_their_leader_dies_with_its_answer():
    async def story(world):
        await world.start(3)
        await write(world, 0, 60)
        await asyncio.sleep(60)
        leader = next(node for node, replica in world.replicas().items() if replica.leading)
        world.tiering(leader)._archivers._is_stopping = True  # its next round comes too late
        await asyncio.sleep(1)
        await world.delete_records(-1)
        world.cluster.members[leader].kill()
        await world.until(lambda: world.leader is not None and not len(world.catalog()))
        assert not await in_trash(world)

    run_tiered_cluster(3, story, nodes=3, settings=WITH_TRASH)


def test_trimmed_records_skip_the_trash_although_delete_records_did_not_reach_the_catalog():
    async def story(world):
        await world.start()
        await write(world, 0, 60)
        await world.settled()
        assert len(world.catalog())
        await world.delete_records(-1)
        await world.until(lambda: not len(world.catalog()))
        assert not await in_trash(world)

    with patch.object(TierService, "record_trim", AsyncMock()):
        run_tiered_cluster(3, story, settings=WITH_TRASH)


def test_records_of_a_mistaken_compaction_come_back():
    async def story(world):
        await world.start()
        world.produce(keys=3)
        await world.acknowledged(100)
        await world.stop_producing()
        await asyncio.sleep(30)
        await world.alter(TOPIC, {"cleanup.policy": "compact"})
        await world.until(lambda: world.catalog().compacted_until > 0 and not world.doomed())
        await world.alter(TOPIC, {"cleanup.policy": "delete", "retention.ms": "1"})  # adds the compacted segments
        await world.until(lambda: not len(world.catalog()))
        assert world.seen.acknowledged.items() <= (await in_trash(world)).items()

    run_tiered_cluster(4, story, settings=WITH_TRASH)


def test_only_committed_transactions_come_back_also_if_their_markers_are_elsewhere():
    async def story(world):
        batches = [
            build_batch(
                [Record(0, 0, None, b"%d" % offset)], base_offset=offset, producer_id=7 + offset % 2, transactional=True
            )
            for offset in range(4)
        ]
        note = TrashMarker(UUID(int=1), 0, 0, "id", 0, "retention", 1, 0, 0, 0, end_offset=4, aborted=((8, 1, 9),))
        await world.store.put(note.name + LOG, b"".join(batches))
        back = [read_header(batch) async for batch in trashed_batches(world.store, [note])]
        assert [(header.base_offset, header.is_transactional) for header in back] == [(0, False), (2, False)]

    run_tiered_cluster(5, story)
