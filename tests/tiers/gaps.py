"""Creates gaps in a tiered log, and lists the segments on disk."""

from __future__ import annotations

from sprawl.base.contract.tiers import LocalRange
from sprawl.tiers.catalog.records import RecordKind
from tests.tiers.world import SETTINGS, TieredWorld


def on_disk(start, end=140, *, log_start=0, is_leader=False):
    return LocalRange(log_start, start, end, end, end - start, is_leader, is_tiered=True, uploads=True)


async def make_gap(world: TieredWorld, first: int, last: int) -> range:
    entries = world.catalog().chain[first : last + 1]
    bucket = world.tiering(1).buckets[SETTINGS["sprawl.tier.url"]]
    key = (world.leader.topic_id, 0)
    for entry in entries:
        write = bucket.write(RecordKind.DELETE_STARTED, key, world.leader.leader_epoch, segment_id=entry.segment.id)
        assert await world.cluster.members[1].machine.run(write) is None
    return range(entries[0].segment.base_offset, entries[-1].end_offset)
