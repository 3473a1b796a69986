"""Compares a replica region with its source, and restores from it."""

from __future__ import annotations

from sprawl.tiers.backup.backup_reading import read_backup
from sprawl.tiers.catalog.segments import ROOT
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all
from sprawl.tiers.restore.restore import RestoredPartition, plan_restore
from tests.tiers.world import TieredWorld
from tools.simulate.clients import TOPIC
from tools.simulate.objects import InMemory


async def restored(world: TieredWorld) -> RestoredPartition | None:
    """Returns the partition as a cluster restored now from the second bucket would have it; None while there is no
    backup."""
    runtime = world.world.driver.runtime
    if not any(name.endswith("/cluster.json") for name in world.second_bucket.names()):
        return None
    store = ObjectStore(InMemory(world.second_bucket, runtime), runtime)
    plan = plan_restore(await read_backup(store), {each.key: each async for each in list_all(store, "")})
    assert plan.damages == []
    found = [topic.partitions[0] for topic in plan.topics if topic.topic.name == TOPIC]
    if not found:
        return None
    ends = [each.end_offset for each in found[0].segments]
    assert [each.segment.base_offset for each in found[0].segments][1:] == ends[:-1], "one follows another"
    return found[0]


def segments(names: list[str]) -> list[str]:
    return [name for name in names if name.startswith(ROOT)]


async def until_equal(world: TieredWorld) -> None:
    """The second bucket has the first one's segments, and no others, byte for byte."""
    await world.until(lambda: segments(world.second_bucket.names()) == segments(world.bucket.names()))
    for name in segments(world.bucket.names()):
        assert world.second_bucket.objects[name][0] == world.bucket.objects[name][0]
