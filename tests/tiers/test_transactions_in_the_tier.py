"""Transactions whose records have left the disk: consumers see what they saw before."""

from __future__ import annotations

import asyncio
import random

import pytest

from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.tiers.backup.backup import BackedSegment
from sprawl.tiers.catalog.manifest import Manifest
from sprawl.tiers.catalog.segments import MANIFEST
from sprawl.tiers.restore.restore import RestoredPartition
from sprawl.tiers.restore.restore_directory import begin_log
from sprawl.tiers.upload.segment_repair import TransactionOutcomes
from sprawl_protocol.records import Record, build_batch, headers, read_header, stamp
from tests.storage.transaction_model import History, check_compacted, marker, visible
from tests.tiers.partition_scenarios import put, run_tiered_partition
from tests.tiers.tiered_partition import KEY, TieredPartition
from tools.simulate.objects import Bucket


@pytest.mark.parametrize("seed", range(6))
def test_records_and_aborted_transactions_agree_across_the_tier_and_the_disk(seed: int) -> None:
    async def story(tier: TieredPartition) -> None:
        rng = random.Random(seed)
        history = History(tier.append, rng)
        for _ in range(5):
            history.write(rng.randrange(10, 40))
            await tier.log.make_stable()
            await tier.upload()
            assert tier.catalog.end_offset <= tier.partition.last_stable_offset
            await tier.leave_disk(keep=rng.randrange(3))
            until = tier.partition.last_stable_offset
            expected = [each for each in visible(tier.written, history.aborted) if each[0] < until]
            assert await tier.read_committed(reads=rng.randrange(1, 6)) == expected
        assert tier.log.local_start_offset > 0

    run_tiered_partition(story, seed)


@pytest.mark.parametrize("seed", range(6))
def test_consumers_see_the_same_after_the_tier_is_compacted(seed: int) -> None:
    async def story(tier: TieredPartition) -> None:
        rng = random.Random(seed)
        history = History(tier.append, rng)
        for _ in range(6):
            history.write(rng.randrange(10, 40))
            history.end_all()
            await tier.log.make_stable()
            if rng.random() < 0.5:
                await tier.compact_disk()
            await tier.upload()
            await tier.leave_disk(keep=rng.randrange(3))
            await tier.compact_tier()
            before, after = visible(tier.written, history.aborted), await tier.read_committed(rng.randrange(1, 6))
            compacted = min(tier.catalog.compacted_until, tier.log.local_start_offset)
            check_compacted(before, after, tier.log.log_end_offset, compacted)
            await asyncio.sleep(rng.choice([0, 2]))
        assert tier.catalog.compacted_until > 0

    run_tiered_partition(
        story, seed, cleanup_policy="compact", min_cleanable_dirty_ratio="0", delete_retention_ms="1000"
    )


def test_the_abort_marker_may_lie_several_segments_behind_the_records() -> None:
    bucket = Bucket()

    async def story(tier: TieredPartition) -> None:
        put(tier, b"a", b"aborted", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
        for n in range(60):
            put(tier, b"b", b"%0100d" % n)
        await tier.log.make_stable()
        await tier.upload()
        assert tier.catalog.end_offset == -1, "the transaction is open"
        tier.append(marker(7, 0, commit=False))
        put(tier, b"a", b"committed", producer_id=7, producer_epoch=0, base_sequence=1, transactional=True)
        tier.append(marker(7, 0, commit=True))
        await tier.log.make_stable()
        await tier.upload()
        await tier.leave_disk(keep=0)
        assert 0 < tier.log.local_start_offset <= 61, "the marker is on the disk only"
        seen = await tier.read_committed(reads=100)
        assert [value for _, key, value in seen if key == b"a"] == [b"committed"]

    run_tiered_partition(story, bucket=bucket)
    manifests = [Manifest.parse(data) for key, (data, _) in sorted(bucket.objects.items()) if key.endswith(MANIFEST)]
    assert len(manifests) > 2
    assert [len(each.aborted) for each in manifests] == [1, *[0] * (len(manifests) - 1)]


def test_a_replica_gets_a_resume_point_although_a_segment_is_uploaded_between_any_two_fetches() -> None:
    async def story(tier: TieredPartition) -> None:
        ends, resume_points = [], []
        for _ in range(2):
            for _ in range(60):
                put(tier, b"key", b"value")
            await tier.log.make_stable()
            await tier.upload()
            ends.append(tier.catalog.end_offset)
            resume_points.append(tier.partition.unified_log.remote_log.resume_point_now())
            await asyncio.sleep(1)
        assert 0 < ends[0] < ends[1]
        assert [point and point.offset for point in resume_points] == [None, ends[0]]

    run_tiered_partition(story)


def test_a_replica_that_begins_behind_the_tier_knows_the_transactions_that_are_open_there() -> None:
    async def story(tier: TieredPartition) -> None:
        end = await leave_transaction_open_at_the_end(tier)
        beginning = await tier.beginning()
        assert beginning.offset < end
        assert beginning.producers[7].transaction_start == 0
        await tier.log.truncation.reset_to_tier_end(beginning.offset, 0, beginning.epochs, beginning.producers)
        assert tier.log.last_stable_offset(beginning.offset) == 0, "the marker has not come yet"
        for batch in tier.written[beginning.offset :]:
            tier.log.append_replicated(memoryview(batch), headers(batch))
        tier.log.transactions_replicated(end)
        assert tier.log.last_stable_offset(end) == end
        assert [each.first_offset for each in tier.log.aborted_transactions(end - 1, end)] == [0]

    run_tiered_partition(story)


def test_a_restored_log_has_no_open_transactions_whose_markers_are_lost() -> None:
    async def story(tier: TieredPartition) -> None:
        await leave_transaction_open_at_the_end(tier)
        manifest = await tier.fetching.manifest(KEY, tier.catalog.chain[-1].segment)
        assert ProducerStates.load(manifest.producers or b"")[7].transaction_start == 0
        segments = tuple(BackedSegment(each.segment, each.end_offset) for each in tier.catalog.chain)
        end = tier.catalog.end_offset
        await begin_log(tier.log, RestoredPartition(0, 0, end, 5, segments, 3, (), ()), manifest.producers or b"")
        assert tier.log.last_stable_offset(end) == end
        assert tier.log.producers[7].epoch == 0

    run_tiered_partition(story)


async def leave_transaction_open_at_the_end(tier: TieredPartition) -> int:
    """The tier ends before the abort marker of a transaction that began at offset 0. Returns the log's end."""
    put(tier, b"a", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    for n in range(30):
        put(tier, b"b", b"%0100d" % n)
    tier.append(marker(7, 0, commit=False))
    await tier.log.make_stable()
    await tier.upload()
    assert 0 < tier.catalog.end_offset < tier.log.log_end_offset
    return tier.log.log_end_offset


@pytest.mark.parametrize("seed", range(5))
def test_outcomes_are_found_by_the_markers_where_a_manifest_is_lost(seed: int) -> None:
    rng, batches = random.Random(seed), list[bytes]()

    def append(batch: bytearray) -> int:
        offset = read_header(batches[-1]).next_offset if batches else 0
        stamp(batch, 0, offset, 0)
        batches.append(bytes(batch))
        return offset

    history = History(append, rng)
    history.write(80)
    history.end_all()
    first, last = sorted(rng.sample(range(len(batches)), 2))
    outcomes = TransactionOutcomes(read_header(batches[last]).base_offset)
    for at, batch in enumerate(batches[first:], first):
        if at >= last and outcomes.decided:
            break
        outcomes.take(batch)
    right, found = AbortedBatches(history.aborted), AbortedBatches(outcomes.aborted)
    for batch in batches[first:last]:
        header = read_header(batch)
        if not header.is_control:
            assert (right.transaction_of(header) is None) == (found.transaction_of(header) is None)


def test_tombstones_leave_the_tier_after_their_time() -> None:
    async def story(tier: TieredPartition) -> None:
        put(tier, b"a", b"value")
        tier.append(build_batch([Record(0, 1_000, b"a", None)]))
        tombstones = []
        for _ in range(4):
            for n in range(30):
                put(tier, b"b", b"%0100d" % n)
            await tier.log.make_stable()
            await tier.upload()
            await tier.leave_disk(keep=0)
            await tier.compact_tier()
            tombstones.append([offset for offset, key, _ in await tier.read_committed() if key == b"a"])
            await asyncio.sleep(2)
        assert tombstones[0] == [1]
        assert tombstones[-1] == []
        assert [(span.last_offset, span.is_removed) for span in tier.log.index.tombstones()] == [(1, True)]

    run_tiered_partition(story, cleanup_policy="compact", min_cleanable_dirty_ratio="0", delete_retention_ms="1000")


def test_markers_leave_the_tier_after_the_records_and_the_delete_horizon() -> None:
    async def story(tier: TieredPartition) -> None:
        history = History(tier.append, random.Random(5))
        sizes = []
        for _ in range(8):
            history.write(60)
            history.end_all()
            await tier.log.make_stable()
            await tier.upload()
            await tier.leave_disk(keep=0)
            await tier.compact_tier()
            await asyncio.sleep(2)
            sizes.append(tier.catalog.size_bytes)
        assert max(sizes) < 3 * sizes[1], f"the tier grows with what is written: {sizes}"

    run_tiered_partition(story, cleanup_policy="compact", min_cleanable_dirty_ratio="0", delete_retention_ms="1000")
