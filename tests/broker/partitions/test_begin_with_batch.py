"""A follower whose leader's log begins within a batch."""

from __future__ import annotations

from pathlib import Path

from sprawl.admin.kafka_logs import examine, scan_directories
from sprawl.broker.partitions.fetcher import ReplicaFetcher, append_fetched, begin_with_batch
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.records import Record, build_batch, stamp
from tests.broker.partitions.building import partition, send
from tests.protocol.crafting import changed
from tools.harness.waiting import eventually


async def test_follower_drops_divergent_records_below_an_unclean_leaders_log_start(tmp_path: Path) -> None:
    async with partition(tmp_path) as found:
        send(found)
        send(found)
        batch = build_batch([Record(offset, 0, None, b"x") for offset in range(3)])
        stamp(batch, 0, 1, found.leader_epoch)
        await begin_with_batch(found, batch, leader_start=2)
        await append_fetched(found, batch)
        assert (found.log.log_start_offset, found.log.log_end_offset) == (1, 4)


async def test_follower_restarts_at_an_emptied_batch_that_keeps_a_producer_state(tmp_path):
    """Compaction keeps a producer's last batch without its records. Producer ID 0 is as valid as any other."""
    async with partition(tmp_path) as found:
        send(found)
        send(found)
        batch = changed(empty_batch(1, 4, found.leader_epoch), producer_id=0, producer_epoch=0, base_sequence=0)
        await begin_with_batch(found, batch, leader_start=2)
        assert found.log.log_end_offset == 1


async def test_follower_saves_a_copy_of_committed_records_before_truncating_them(tmp_path):
    async with partition(tmp_path) as replica:
        for _ in range(3):
            send(replica)
        await replica.log.make_stable()
        await eventually(lambda: replica.high_watermark == 3)
        await ReplicaFetcher._truncate(None, replica, replica.leader_epoch, 1)
        assert replica.log.log_end_offset == 1
    (aside,) = scan_directories(list(tmp_path.rglob("cut.*-stray"))).partitions
    content = examine(aside)
    assert (content.start, content.end, content.records, content.damage) == (1, 3, 2, None)
