"""Segment repair copies only the damaged batches from another replica."""

from __future__ import annotations

import asyncio
import random
import shutil
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import pytest

from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.broker.partitions.segment_repair import SegmentRepair
from sprawl.storage.cleanup.scrubber import Scrubber, ScrubSettings
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record, build_batch, headers, stamp
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tests import unguarded
from tests.protocol.crafting import changed
from tests.storage.cleanup.compacting import compact
from tests.storage.conftest import Disk, append
from tests.storage.transaction_model import History
from tools.corruption.damage import FileDamage, damaged

SMALL = {"internal_segment_bytes": "3000"}


class Other(ReplicaReader):
    """Another replica, by its log; counts the bytes that are asked of it."""

    def __init__(self, replica: Partition) -> None:
        self.replica = replica
        self.gave = 0

    async def read(self, partition: Partition, offset: int, max_bytes: int) -> LogRead:
        log = self.replica.log
        found = await log.reader.read(offset, max_bytes, log.log_end_offset)
        self.gave += found.size
        return found


async def filled(path: Path) -> Disk:
    disk = Disk(path)
    async with disk.log(**SMALL) as log:
        for _ in range(60):
            append(log, 2)
            log.write_pending()
        await log.make_stable()
        assert len(log.segments) > 4
    return disk


async def opened(stack: AsyncExitStack, disk: Disk, configs: dict[str, str] = SMALL) -> Partition:
    """Opens the partition and verifies its segments, so that damage is known."""
    log = await stack.enter_async_context(disk.log(**configs))
    await Scrubber(ScrubSettings(1000, 1e12), disk.runtime.clock, lambda: [log]).scrub(log)
    return Partition(unguarded.replica(log, node_id=1, clock=disk.runtime.clock), disk.runtime.clock)


def harm(path: Path, how: Callable[[bytes], bytes]) -> None:
    path.write_bytes(how(path.read_bytes()))


def flipped(at: int) -> Callable[[bytes], bytes]:
    return lambda data: data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]


async def test_replicas_damaged_at_different_positions_repair_each_other(tmp_path: Path) -> None:
    one = await filled(tmp_path / "one")
    sound = [each.read_bytes() for each in one.segments]
    shutil.copytree(tmp_path / "one", tmp_path / "two")
    two = Disk(tmp_path / "two")
    harm(one.segments[1], flipped(500))
    harm(two.segments[3], flipped(1500))
    async with AsyncExitStack() as stack:
        first, second = await opened(stack, one), await opened(stack, two)
        for damaged_one, other in ((first, second), (second, first)):
            assert damaged_one.log.damaged is not None
            elsewhere = Other(other)
            assert await SegmentRepair(elsewhere).patch(damaged_one)
            assert damaged_one.log.damaged is None
            assert 0 < elsewhere.gave < 500, "one batch"
            append(damaged_one.log, 1)
    for disk in (one, two):
        assert [each.read_bytes() for each in disk.segments][: len(sound) - 1] == sound[:-1]


@pytest.mark.parametrize("kind", [FileDamage.BIT_FLIP, FileDamage.ZEROED_PAGE, FileDamage.DUPLICATED_PAGE])
async def test_damaged_segment_is_repaired_byte_for_byte_from_replica(tmp_path: Path, kind: FileDamage) -> None:
    disk = await filled(tmp_path / "one")
    sound = [each.read_bytes() for each in disk.segments]
    shutil.copytree(tmp_path / "one", tmp_path / "two")
    rng = random.Random(3)
    async with AsyncExitStack() as stack:
        elsewhere = Other(await opened(stack, Disk(tmp_path / "two")))
        for _ in range(15):
            harm(disk.segments[2], lambda data: damaged(kind, data, None, rng) or b"")
            async with AsyncExitStack() as life:
                replica = await opened(life, disk)
                assert await SegmentRepair(elsewhere).patch(replica)
            assert [each.read_bytes() for each in disk.segments] == sound


@pytest.mark.parametrize("case", ["compaction on", "lost index entry", "compaction turned off"])
async def test_patch_from_a_less_compacted_replica_is_rejected(tmp_path: Path, case: str) -> None:
    one = Disk(tmp_path / "one")
    configs = {**SMALL, "cleanup_policy": "compact", "min_cleanable_dirty_ratio": "0", "delete_retention_ms": "0"}
    async with one.log(**configs) as log:
        history = History(lambda batch: log.append(memoryview(batch), headers(batch), 0, 5_000).base_offset, Random(3))
        for _ in range(4):
            history.write(40)
            log.write_pending()
        history.end_all()
        log.roll()
        await log.make_stable()
        end = log.log_end_offset
    shutil.copytree(tmp_path / "one", tmp_path / "two")
    async with one.log(**configs) as log:
        log.transactions_replicated(end)
        for _ in range(3):
            assert await compact(log) or log.index.compacted_until() == end
            log.index.mark_compacted(0)
            await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
        log.index.mark_compacted(0 if case == "lost index entry" else end)
        assert log.aborted_transactions(0, end) == []
        await log.make_stable()
    if case == "compaction turned off":
        configs = SMALL
    harm(one.segments[0], lambda data: bytes(len(data)))
    async with AsyncExitStack() as stack:
        replica = await opened(stack, one, configs)
        elsewhere = Other(await opened(stack, Disk(tmp_path / "two"), configs))
        assert not await SegmentRepair(elsewhere).patch(replica)
        assert replica.log.damaged is not None
        assert replica.log.bounds.current.was_compacted


async def test_compacted_topic_is_repaired_after_an_open_transaction(tmp_path: Path) -> None:
    one = Disk(tmp_path / "one")
    configs = {**SMALL, "cleanup_policy": "compact"}
    async with one.log(**configs) as log:
        history = History(lambda batch: log.append(memoryview(batch), headers(batch), 0, 5_000).base_offset, Random(3))
        for _ in range(60):
            history.produce(history.writers[0])
            log.write_pending()
        await log.make_stable()
    intact = one.segments[1].read_bytes()
    shutil.copytree(tmp_path / "one", tmp_path / "two")
    harm(one.segments[1], flipped(500))
    async with AsyncExitStack() as stack:
        elsewhere = Other(await opened(stack, Disk(tmp_path / "two"), configs))
        assert await SegmentRepair(elsewhere).patch(await opened(stack, one, configs))
    assert one.segments[1].read_bytes() == intact


async def test_segment_damaged_on_all_replicas_is_not_patched(tmp_path: Path) -> None:
    one = await filled(tmp_path / "one")
    harm(one.segments[1], flipped(500))
    shutil.copytree(tmp_path / "one", tmp_path / "two")
    spoilt = [each.read_bytes() for each in one.segments]
    async with AsyncExitStack() as stack:
        replica, other = await opened(stack, one), await opened(stack, Disk(tmp_path / "two"))
        intact = await Other(other).read(replica, other.log.damaged_from, 1 << 20)
        with pytest.raises(ApiError):
            await Other(other).read(replica, intact.next_offset, 1)
        assert not await SegmentRepair(Other(other)).patch(replica)
        assert replica.log.damaged is not None
    assert [each.read_bytes() for each in one.segments] == spoilt
    assert not list((tmp_path / "one").glob("**/*.cleaned"))


@pytest.mark.parametrize("marker_at", range(3), ids=["first offset", "middle", "last offset"])
@pytest.mark.parametrize("has_marker", [True, False])
async def test_repair_is_rejected_if_the_source_lacks_an_abort_marker(tmp_path, marker_at, has_marker):
    aborted = build_batch(
        [Record(0, 1000, b"", b"")], producer_id=7, producer_epoch=0, base_sequence=0, transactional=True
    )
    marker = build_marker(TransactionMarker(False, 0), 7, 0, 1000)
    filler = build_batch([Record(0, 1000, bytes(4), bytes(6))])
    assert len(filler) == len(marker)

    async def fill(disk, batch_at_marker):
        async with disk.log() as log:
            for segment in ([aborted], [batch_at_marker if at == marker_at else filler for at in range(3)]):
                for batch in segment:
                    log.append(memoryview(bytearray(batch)), headers(batch), 0, 5_000)
                log.roll()
        return disk

    one = await fill(Disk(tmp_path / "one"), marker)
    two = await fill(Disk(tmp_path / "two"), marker if has_marker else filler)
    harm(one.segments[1], flipped(marker_at * len(marker) + 70))

    async with AsyncExitStack() as stack:
        replica = await opened(stack, one)
        assert await SegmentRepair(Other(await opened(stack, two))).patch(replica) == has_marker


@pytest.mark.parametrize(
    ("shift", "count", "epoch", "fits"),
    [(0, 2, 0, True), (0, 2, 1, False), (-1, 3, 0, False), (0, 500, 0, False), (500, 2, 0, False)],
    ids=["same batch", "other epoch", "starts earlier", "ends after the segment", "starts after the segment"],
)
async def test_patch_must_have_the_offsets_and_epoch_of_the_damaged_batch(tmp_path, shift, count, epoch, fits):
    class Source:
        async def read(self, partition, offset, max_bytes):
            batch = bytearray(
                changed(build_batch([Record(0, 1000, b"key", bytes(100))] * 2), last_offset_delta=count - 1)
            )
            stamp(batch, 0, offset + shift, epoch)
            return LogRead([memoryview(batch)], len(batch), offset + shift + count)

    disk = await filled(tmp_path)
    harm(disk.segments[1], flipped(500))
    async with AsyncExitStack() as stack:
        assert await SegmentRepair(Source()).patch(await opened(stack, disk)) == fits
