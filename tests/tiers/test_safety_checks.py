"""Corrupt objects, failed requests and lost leadership never make the tier publish or delete the wrong records."""

import asyncio
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch
from uuid import UUID

import pytest
from crc32c import crc32c

from sprawl.base.contract.tiers import TrashReason
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl.storage.log.log_reader import ClosedPart
from sprawl.tiers.bucket.trash import TRASH, read_trash_markers
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import LOG, MANIFEST, PAGES, ROOT, object_name, page_name
from sprawl.tiers.cleanup.deleted_topics import DeletedTopics
from sprawl.tiers.cleanup.orphaned_objects import OrphanedObjects
from sprawl.tiers.objects.errors import AccessDenied, StoreUnavailable
from sprawl.tiers.objects.probe import TRIALS
from sprawl.tiers.upload import compacting
from sprawl.tiers.upload.archivers import _run_shutdown_step
from sprawl.tiers.upload.gap_repair import GapRepair
from sprawl.tiers.upload.joining import SegmentJoining
from sprawl.tiers.upload.paging import CatalogPaging
from sprawl.tiers.upload.replica_ranges import PartitionCopies
from sprawl.tiers.upload.segment_repair import DamagedSegments, TierSegmentRepair
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from tests.tiers.gaps import on_disk
from tests.tiers.partition_scenarios import put, run_tiered_partition
from tests.tiers.tiered_partition import EPOCH, KEY, TOPIC
from tests.tiers.upload.archivers import archiver_of
from tools.harness.waiting import eventually

COMPACTED = {"cleanup_policy": "compact", "min_cleanable_dirty_ratio": "0"}
UNAVAILABLE = ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "replica is offline")


async def write_segments(tier, count=3):
    """Writes closed segments of two batches each, all with the same key."""
    for _ in range(count):
        put(tier, b"key")
        put(tier, b"key")
        tier.log.roll()
    await tier.log.make_stable()


async def upload_segments(tier, count=3):
    """Returns the object names of the new segments."""
    await write_segments(tier, count)
    await tier.upload()
    return chain_names(tier)


def chain_names(tier):
    return [object_name(*KEY, entry.segment) for entry in tier.catalog.chain]


async def stored_keys(tier, prefix=ROOT):
    return [listed.key for listed in (await tier.store.list(prefix)).objects]


async def rewrite_manifest(tier, entry, **changes):
    """Changes a manifest, and gives the catalog its new checksum."""
    key = object_name(*KEY, entry.segment) + MANIFEST
    packed = replace(Manifest.parse(await tier.store.get(key)), **changes).pack()
    await tier.store.put(key, packed)
    entry.segment = replace(entry.segment, manifest_crc32c=crc32c(packed))


async def claim_by_successor(tier):
    await tier.in_tier.write(RecordKind.CLAIM, KEY, EPOCH + 1)


async def begin_next_epoch(tier):
    tier.partition.lead(PartitionImage(0, 1, EPOCH + 1, 1, (1,), (1,)))


# Uploads


@pytest.mark.parametrize("depose", [claim_by_successor, begin_next_epoch])
def test_upload_is_not_published_if_the_leader_epoch_ends_meanwhile(depose):
    async def story(tier):
        await write_segments(tier)
        part = await tier.log.reader.closed_part(0, 6)

        assert not await tier.uploads.copy(tier.partition, part, EPOCH, partial(depose, tier))
        assert not tier.catalog.chain

    run_tiered_partition(story)


def test_fenced_leader_uploads_nothing_and_applies_no_retention():
    async def story(tier):
        await upload_segments(tier)
        await write_segments(tier)
        await claim_by_successor(tier)
        before = await stored_keys(tier)

        await archiver_of(tier, tier.topic, tier.in_tier.runtime, tier.in_tier.counters).round()
        part = await tier.log.reader.closed_part(6, 12)
        assert not await tier.uploads.copy(tier.partition, part, EPOCH, AsyncMock())
        assert (await stored_keys(tier), tier.log.log_start_offset) == (before, 0)

    run_tiered_partition(story, retention_ms="1")


def test_archiver_starts_no_deletion_after_its_leader_epoch_has_ended():
    async def story(tier):
        names = await upload_segments(tier)
        with patch.object(type(tier.log.start), "until_stored", lambda _: begin_next_epoch(tier)):
            await archiver_of(tier, tier.topic, tier.in_tier.runtime, tier.in_tier.counters).round()

        assert (tier.log.log_start_offset, chain_names(tier)) == (6, names)

    run_tiered_partition(story, retention_ms="1")


def test_short_read_at_a_batch_boundary_fails_the_upload():
    async def story(tier):
        await write_segments(tier)
        with (
            patch.object(ClosedPart, "read", AsyncMock(side_effect=[tier.written[0]])),
            pytest.raises(BadSegment, match="ends at byte"),
        ):
            await tier.upload()
        assert not tier.catalog.chain

    run_tiered_partition(story)


@pytest.mark.parametrize("wrong", [{"size": 1}, {"crc32c": 1}], ids=str)
def test_upload_fails_if_the_store_reports_other_content(wrong):
    async def story(tier):
        put_stream = tier.store.put_stream

        async def put_other_content(*args, **kwargs):
            return replace(await put_stream(*args, **kwargs), **wrong)

        with patch.object(tier.store, "put_stream", put_other_content), pytest.raises(BadSegment, match="differs"):
            await upload_segments(tier)
        assert not tier.catalog.chain

    run_tiered_partition(story)


async def test_failed_upload_at_shutdown_does_not_cancel_those_of_other_partitions():
    failing, healthy = Mock(), Mock()

    async def upload(archiver, segments):
        if archiver is failing:
            raise AccessDenied("denied")
        await asyncio.sleep(0)
        segments.append("segment")

    stored = {failing: [], healthy: []}
    await _run_shutdown_step(600, stored, upload)
    assert stored == {failing: [], healthy: ["segment"]}


# Compaction, merging and paging


@pytest.mark.parametrize(
    ("corrupt", "symptom"),
    [
        (lambda data: data[:-1], "ends within a batch"),
        (lambda data: data[: len(data) // 2], "would end at offset"),
        (lambda data: data[:8] + bytes(4) + data[12:], "no batch"),
        (lambda data: data[:16] + b"\x09" + data[17:], r"\.log: "),
        (lambda data: data[:-2] + b"??", "wrong checksum"),
    ],
    ids=["torn batch", "missing batch", "length", "magic", "record"],
)
def test_compaction_rejects_corrupt_batches_that_the_objects_checksum_misses(corrupt, symptom):
    async def story(tier):
        names = await upload_segments(tier)
        data = corrupt(bytes(await tier.store.get(names[-1] + LOG)))
        await tier.store.put(names[-1] + LOG, data)
        await rewrite_manifest(tier, tier.catalog.chain[-1], crc32c=crc32c(data))

        with pytest.raises(BadSegment, match=symptom):
            await tier.compact_tier()
        assert (chain_names(tier), tier.catalog.compacted_until) == (names, 0)

    run_tiered_partition(story, **COMPACTED)


def test_compaction_backs_off_at_a_corrupt_manifest_and_resumes_after_its_repair():
    async def story(tier):
        key = (await upload_segments(tier))[0] + MANIFEST
        intact = await tier.store.get(key)
        await tier.store.put(key, intact.replace(b"orders", b"others"))
        with pytest.raises(BadSegment, match="manifest"):
            await tier.compact_tier()
        assert not tier.compaction.due(tier.partition, tier.catalog)

        await tier.store.put(key, intact)
        await eventually(lambda: tier.compaction.due(tier.partition, tier.catalog))
        await tier.compact_tier()
        assert tier.catalog.compacted_until == 6

    run_tiered_partition(story, **COMPACTED)


def test_compaction_reports_unparsable_records_as_a_bad_segment():
    async def story(tier):
        names = await upload_segments(tier)
        with (
            patch.object(compacting, "add_to_key_map", side_effect=ProtocolError("invalid varint")),
            pytest.raises(BadSegment, match="invalid varint"),
        ):
            await tier.compact_tier()
        assert chain_names(tier) == names

    run_tiered_partition(story, **COMPACTED)


def test_truncated_records_do_not_supersede_earlier_ones_in_compaction():
    async def story(tier):
        await write_segments(tier, 1)
        put(tier, b"other")
        await upload_segments(tier, 1)
        await tier.in_tier.write(RecordKind.CUT, KEY, EPOCH, offset=3)

        await tier.compact_tier()
        await tier.leave_disk(keep=0)
        assert [record[0] for record in await tier.read_committed()][:2] == [1, 2]
        assert tier.catalog.end_offset == 3

    run_tiered_partition(story, **COMPACTED)


def test_compaction_run_does_not_outlive_its_leader_epoch():
    async def story(tier):
        await upload_segments(tier)
        assert tier.compaction.due(tier.partition, tier.catalog)

        await tier.compaction.step(tier.partition, tier.catalog, EPOCH + 1)
        assert not tier.compaction.is_running(KEY)

    run_tiered_partition(story, **COMPACTED)


@pytest.mark.parametrize("defect", ["missing manifest", "overlapping batch"])
def test_merge_skips_a_defective_segment(defect):
    async def story(tier):
        names = await upload_segments(tier, 10)
        if defect == "missing manifest":
            await tier.store.delete_many([names[1] + MANIFEST])
        else:
            previous = Manifest.parse(await tier.store.get(names[0] + MANIFEST))
            await rewrite_manifest(tier, tier.catalog.chain[1], chunks=previous.chunks)

        joining = SegmentJoining(tier.partition, tier.in_tier, tier.uploads)
        while joining.due(tier.catalog):
            await joining.join(tier.catalog, EPOCH)
        assert [entry.end_offset for entry in tier.catalog.chain] == [2, 4, 20]

    run_tiered_partition(story)


def test_failed_merge_backs_off_and_keeps_its_sources():
    async def story(tier):
        names = await upload_segments(tier, 10)
        joining = SegmentJoining(tier.partition, tier.in_tier, tier.uploads)
        with patch.object(tier.store, "put", side_effect=AccessDenied("denied")), pytest.raises(AccessDenied):
            await joining.join(tier.catalog, EPOCH)

        assert chain_names(tier) == names
        assert not joining.due(tier.catalog)

    run_tiered_partition(story)


def paging_of(tier):
    async def write(epoch, kind, **fields):
        assert await tier.in_tier.write(kind, KEY, epoch, **fields) is None

    return CatalogPaging(tier.partition, tier.in_tier, write, tier.uploads.new_id, 2, set)


def test_page_that_cannot_be_stored_is_not_recorded_and_is_retried():
    async def story(tier):
        await upload_segments(tier, 4)
        paging = paging_of(tier)
        with patch.object(tier.store, "put", side_effect=AccessDenied("denied")):
            await paging.step(EPOCH)
        assert not tier.catalog.pages
        assert not paging.due

        await asyncio.sleep(61)
        await paging.step(EPOCH)
        assert tier.catalog.pages

    run_tiered_partition(story, retention_ms="-1")


# Repairs


def segment_repair_of(tier):
    replica_reader = Mock(read=AsyncMock(side_effect=UNAVAILABLE))
    return TierSegmentRepair(DamagedSegments(), tier.uploads, tier.in_tier, tier.fetching, replica_reader, Mock())


@pytest.mark.parametrize("defect", [None, "short object", "truncated log"])
def test_lost_manifest_is_rebuilt_only_from_an_object_with_exactly_its_records(defect):
    async def story(tier):
        (name,) = await upload_segments(tier, 1)
        await tier.leave_disk(keep=0)
        await tier.store.delete_many([name + MANIFEST])
        if defect == "short object":
            await tier.store.put(name + LOG, tier.written[0])
        elif defect == "truncated log":
            await tier.in_tier.write(RecordKind.CUT, KEY, EPOCH, offset=1)

        repair = segment_repair_of(tier)
        repair.damages.add(KEY, tier.catalog.first.segment.id, 0, "no manifest")
        await repair.repair(tier.partition, tier.catalog, EPOCH)

        if defect:
            assert (chain_names(tier), len(repair.damages.unrepairable())) == ([name], 1)
        else:
            assert [record[0] for record in await tier.read_committed()] == [0, 1]

    run_tiered_partition(story)


@pytest.mark.parametrize("obstacle", ["is unavailable", "replica is offline", "no batch", "transaction is unknown"])
def test_gap_stays_open_and_is_reported_until_a_replica_can_fill_it(obstacle):
    async def story(tier):
        await upload_segments(tier)
        await tier.leave_disk(keep=0)
        await tier.in_tier.write(RecordKind.DELETE_STARTED, KEY, EPOCH, segment_id=tier.catalog.chain[1].segment.id)

        copies = PartitionCopies((2,), {2: on_disk(0, 6)})
        replica = Mock(read=AsyncMock(return_value=SimpleNamespace(buffers=tier.written[2:4])))
        segment_repair = segment_repair_of(tier)
        repair = GapRepair(
            bucket=tier.in_tier,
            uploads=tier.uploads,
            segment_repair=segment_repair,
            ranges=Mock(collect=AsyncMock(return_value={KEY: copies})),
            replica_reader=replica,
            image=lambda: MetadataImage("cluster"),
            record_event=Mock(),
        )
        obstacles = {
            "is unavailable": patch.object(copies, "by_broker", {}),
            "replica is offline": patch.object(replica, "read", side_effect=UNAVAILABLE),
            "no batch": patch.object(replica, "read", return_value=SimpleNamespace(buffers=[])),
            "transaction is unknown": patch.object(segment_repair, "aborted_in", side_effect=UNAVAILABLE),
        }

        with obstacles[obstacle]:
            await repair.step(tier.partition, EPOCH)
        assert repair.gaps_of(tier.partition) == [range(2, 4)]
        assert obstacle in repair.risks[0].cause

        await repair.step(tier.partition, EPOCH)
        assert [record[0] for record in await tier.read_committed()] == list(range(6))
        assert not repair.risks

    run_tiered_partition(story, unclean_leader_election_enable="true")


# Deletion


def test_segment_without_a_manifest_goes_to_the_trash_and_a_corrupt_marker_hides_no_other():
    async def story(tier):
        names = await upload_segments(tier)
        await tier.store.delete_many([names[1] + MANIFEST, names[2] + LOG])
        tier.in_tier.trash.max_retention_ms = lambda: 60_000
        for name in names:
            await tier.in_tier.discard_segment(name, TrashReason.RETENTION)
        assert await stored_keys(tier) == [names[0] + LOG, names[1] + LOG]

        await tier.store.put((await stored_keys(tier, TRASH))[0], b"garbage")
        assert [marker.name for marker in await read_trash_markers(tier.store, names)] == [names[1]]

    run_tiered_partition(story)


async def sweep_orphans(tier, *, is_current=True):
    tier.topic.catch_up_seconds = 0
    tier.topic.owns_catalog = lambda *_: True
    tier.topic.up_to_date = lambda *_: is_current
    await asyncio.sleep(2)
    await OrphanedObjects(tier.in_tier, grace_ms=1000).clean_up()


def test_orphans_are_deleted_only_once_the_catalog_is_current():
    async def story(tier):
        await write_segments(tier)
        await tier.uploads.store(tier.partition, await tier.log.reader.closed_part(0, 6), EPOCH)

        await sweep_orphans(tier, is_current=False)
        assert len(await stored_keys(tier)) == 2
        await sweep_orphans(tier)
        assert not await stored_keys(tier)

    run_tiered_partition(story)


def test_sweep_deletes_abandoned_probes_and_pages_but_keeps_the_catalogs_pages():
    async def story(tier):
        await upload_segments(tier, 4)
        await paging_of(tier).step(EPOCH)
        in_use = await stored_keys(tier, PAGES)
        abandoned = page_name(*KEY, replace(tier.catalog.pages[0], id=UUID(int=9)))
        await tier.store.put(abandoned, b"page")
        await tier.store.put(f"{TRIALS}probe", b"probe")

        await sweep_orphans(tier, is_current=False)
        assert abandoned in await stored_keys(tier, PAGES)
        await sweep_orphans(tier)
        assert (await stored_keys(tier, PAGES), await stored_keys(tier, TRIALS)) == (in_use, [])

    run_tiered_partition(story)


def test_tier_deletes_nothing_until_the_log_start_offset_is_stored():
    async def story(tier):
        names = await upload_segments(tier)
        archiver = archiver_of(tier, tier.topic, tier.in_tier.runtime, tier.in_tier.counters)
        tier.log.start.advance(4)
        with patch.object(type(tier.log.start), "until_stored", side_effect=UNAVAILABLE):
            await archiver.round()
        assert chain_names(tier) == names

        await archiver.round()
        assert chain_names(tier) == names[2:]

    run_tiered_partition(story, retention_ms="-1")


def test_segments_of_a_lost_page_are_not_orphans():
    async def story(tier):
        names = await upload_segments(tier, 4)
        await paging_of(tier).step(EPOCH)
        (page,) = await stored_keys(tier, PAGES)
        await tier.store.delete_many([page, names[1] + MANIFEST])
        before = await stored_keys(tier)

        await sweep_orphans(tier)
        assert await stored_keys(tier) == before

    run_tiered_partition(story)


@pytest.mark.parametrize(("error", "remaining"), [(AccessDenied("denied"), [0]), (StoreUnavailable("offline"), [0, 1])])
def test_failed_cleanup_of_a_deleted_partition_blocks_the_others_only_during_an_outage(error, remaining):
    async def story(tier):
        for index in range(2):
            await tier.in_tier.write(RecordKind.CLAIM, (TOPIC, index), EPOCH)
        tier.topic.owns_catalog = lambda *_: True
        list_objects = tier.store.list

        async def fail_for_first_partition(prefix, **options):
            if prefix.endswith("/0/"):
                raise error
            return await list_objects(prefix, **options)

        image = MetadataImage("cluster", brokers={1: Mock(active=True)})
        with patch.object(tier.store, "list", fail_for_first_partition), pytest.raises(TimeoutError):
            await asyncio.wait_for(DeletedTopics(tier.in_tier, lambda: image, grace_ms=1000).run(), 3)
        assert tier.catalogs.keys() == [(TOPIC, index) for index in remaining]

    run_tiered_partition(story)
