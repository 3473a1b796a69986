"""A follower whose leader's log begins within a batch."""

from __future__ import annotations

from pathlib import Path

from sprawl.partitions.fetcher import append_fetched, begin_with_batch
from sprawl_protocol.records import Record, build_batch, stamp
from tests.partitions.test_partition import partition, send


async def test_a_follower_drops_other_records_that_an_unclean_leader_has_deleted(tmp_path: Path) -> None:
    async with partition(tmp_path) as found:
        send(found)
        send(found)
        batch = build_batch([Record(offset, 0, None, b"x") for offset in range(3)])
        stamp(batch, 0, 1, found.leader_epoch)
        await begin_with_batch(found, batch, leader_start=2)
        await append_fetched(found, batch)
        assert (found.log.log_start_offset, found.log.log_end_offset) == (1, 4)
