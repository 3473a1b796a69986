"""Damaged segments in the bucket of a simulated cluster are found, by a reader or by the scrubber, and repaired."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.tiers.catalog.catalog import Entry
from sprawl.tiers.catalog.segments import LOG, MANIFEST, object_name
from tests.tiers.world import TieredWorld, run_tiered_cluster

pytestmark = pytest.mark.long

ALL_STAYS = {"local.retention.bytes": "-1"}
VERIFYING = {"sprawl.tier.verify.interval.ms": "10000"}
NO_CACHE = {"sprawl.tier.cache.bytes": "0"}


async def uploaded(world: TieredWorld, configs: dict[str, str], nodes: int = 3) -> Entry:
    """A cluster whose topic is in the tier, as far as it can be. Out: a segment from the middle of it."""
    await world.start(nodes, configs)
    world.produce()
    await world.acknowledged(200)
    await world.stop_producing()
    if "local.retention.bytes" in configs:
        await world.until(lambda: world.tier_end() > 150)
    else:
        await world.settled()
    return world.catalog().chain[2]


def name_of(world: TieredWorld, entry: Entry) -> str:
    assert world.leader is not None
    return object_name(world.leader.topic_id, 0, entry.segment)


def replaced(world: TieredWorld, entry: Entry) -> bool:
    found = world.catalog().at_or_after(entry.segment.base_offset)
    return found is not None and found.segment.id != entry.segment.id


def mended(world: TieredWorld) -> int:
    return sum(world.tiering(id_).counters.repaired_segments for id_ in world.cluster.members)


def test_unread_damaged_tier_segment_is_uploaded_again_from_disk() -> None:
    async def story(world: TieredWorld) -> None:
        entry = await uploaded(world, ALL_STAYS)
        world.bucket.flip(name_of(world, entry) + LOG, 100)
        await world.until(lambda: replaced(world, entry))
        await asyncio.sleep(25)  # what was replaced is deleted, after its grace
        world.check_bucket()
        assert mended(world) == 1
        await world.read_back()

    run_tiered_cluster(401, story, nodes=3, settings=VERIFYING)


def test_a_manifest_is_made_anew_from_a_segment_that_is_in_the_bucket_only() -> None:
    async def story(world: TieredWorld) -> None:
        entry = await uploaded(world, {})
        assert world.leader is not None
        assert entry.end_offset <= world.leader.log.local_start_offset, "no disk has it"
        del world.bucket.objects[name_of(world, entry) + MANIFEST]
        await world.until(lambda: replaced(world, entry))
        await asyncio.sleep(25)
        world.check_bucket()
        await world.read_back()

    run_tiered_cluster(402, story, nodes=3, settings={**VERIFYING, **NO_CACHE})


def test_the_leader_takes_from_another_replica_what_it_does_not_have_itself() -> None:
    async def story(world: TieredWorld) -> None:
        entry = await uploaded(world, ALL_STAYS)
        leader = world.leader
        assert leader is not None
        count = leader.log.segments.index_for_offset(entry.end_offset) + 1
        await world.cluster.members[leader.replica.leader].machine.run(
            leader.log.start.drop_segments(count, tiered=True)
        )
        assert entry.end_offset <= leader.log.local_start_offset
        del world.bucket.objects[name_of(world, entry) + LOG]
        _, error = await world.read_from(0, entry.end_offset)
        assert error, "a reader comes upon it"
        await world.until(lambda: replaced(world, entry))
        await world.read_back()

    run_tiered_cluster(403, story, nodes=3, settings=NO_CACHE)


def test_segment_without_intact_copy_is_refused_and_reported_once() -> None:
    async def story(world: TieredWorld) -> None:
        entry = await uploaded(world, {})
        told: list[tuple[str, str]] = []
        for id_ in world.cluster.members:
            world.tiering(id_).record_event = lambda kind, subject, reason, **more: told.append((kind, subject))
        world.bucket.flip(name_of(world, entry) + LOG, 100)
        await asyncio.sleep(60)
        assert told == [("tier-damaged", "orders-0")]
        assert sum(len(world.tiering(id_).damages) for id_ in world.cluster.members) == 1
        found, error = await world.read_from(0, entry.end_offset)
        assert error
        assert found[-1][0] == entry.segment.base_offset - 1
        found, _ = await world.read_from(entry.end_offset, len(world.seen.acknowledged))
        assert found[0][0] == entry.end_offset

    run_tiered_cluster(404, story, nodes=3, settings={**VERIFYING, **NO_CACHE})
