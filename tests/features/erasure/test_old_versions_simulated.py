"""The erasure check gives no all-clear while an old version in a bucket still has the value."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from sprawl.base.security.access import Operation
from sprawl.tiers.catalog.segments import LOG
from sprawl.tiers.objects.errors import AccessDenied, NotFound
from tests.scenarios.deleted_topics import DISKLESS
from tests.scenarios.erasure import COMPACTED, ERASED, SETTINGS, STAYS, TABLE, holders, produce
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.objects import InMemory
from tools.simulate.planting import Mutant, planted
from tools.simulate.workloads.erasures import search_key

KEY = b"erased"


async def check(world):
    return await search_key(world.cluster.members[1], TOPIC, KEY)


async def write(world, settings):
    await world.start(1, settings)
    for number in range(20):
        await produce(world, KEY if number == 10 else b"c%d" % number, ERASED if number == 10 else STAYS)
    await asyncio.sleep(15)


async def erase(world, settings=COMPACTED):
    """Returns the first result of the check in which no current file or object has the value."""
    await write(world, settings)
    await produce(world, KEY, None)
    while (result := await check(world)).values:
        await asyncio.sleep(10)
    return result


async def versions_are_removed(world):
    world.bucket.versioning = world.second_bucket.versioning = True
    result = await erase(world)
    assert result.unsearched == []
    assert holders(world, ERASED) == [], "all-clear despite a stored value"
    assert any("version" in name for name in holders(world, STAYS)), "versions without the value remain"
    assert result.removed_versions >= 2
    assert (await check(world)).removed_versions == 0


async def only_copy_is_kept(world):
    world.bucket.versioning = True
    await write(world, COMPACTED | {"max.compaction.lag.ms": "3600000", "local.retention.bytes": "1"})
    await asyncio.sleep(15)
    (name,) = (name for name, (data, _) in world.bucket.objects.items() if name.endswith(LOG) and ERASED in data)
    world.bucket.remove(name)
    bucket = world.tiering(1).buckets["s3://shared/prefix"]
    (version,) = (version for version in world.bucket.old_versions if version.key == name)
    await world.cluster.members[1].machine.run(bucket.erase_old_version(version))
    assert version in world.bucket.old_versions, "the only copy of a needed segment was deleted"


async def soft_delete_is_turned_off(world):
    """No check runs while soft delete is on, as when an operator follows the doctor's advice."""
    vars(world.bucket).update(soft_delete=True, soft_delete_ms=60_000)
    await write(world, COMPACTED)
    await produce(world, KEY, None)
    while any(ERASED in data for data, _ in world.bucket.objects.values()):
        await asyncio.sleep(5)

    world.bucket.soft_delete = False
    while (result := await check(world)).values:
        await asyncio.sleep(10)
    assert holders(world, ERASED)
    assert result.unsearched, "all-clear despite a soft-deleted value"

    await asyncio.sleep(60)
    world.bucket.old_versions.clear()
    assert (await check(world)).unsearched == []


async def listing_is_denied_after_versioning(world):
    vars(world.bucket).update(versioning=True, soft_delete_ms=60_000)
    with mock.patch.object(InMemory, "old_versions", side_effect=AccessDenied("denied")):
        await erase(world)
        world.bucket.versioning = False
        assert holders(world, ERASED)
        assert (await check(world)).unsearched, "all-clear despite a denied listing"


async def listed_version_is_not_found(world):
    world.bucket.versioning = True
    with mock.patch.object(InMemory, "get_version", side_effect=NotFound("version")):
        assert (await erase(world)).unsearched, "all-clear despite an unread version"


@pytest.mark.parametrize(
    "story", [soft_delete_is_turned_off, listing_is_denied_after_versioning, listed_version_is_not_found]
)
def test_a_failed_query_does_not_count_as_an_empty_result(story):
    run_tiered_cluster(1, story, settings=SETTINGS)


def test_erasure_check_deletes_old_object_versions_in_both_regions():
    run_tiered_cluster(1, versions_are_removed, settings=SETTINGS)


def test_the_old_version_of_a_segment_that_another_program_has_deleted_is_kept():
    run_tiered_cluster(2, only_copy_is_kept, settings=SETTINGS)


@pytest.mark.long
@pytest.mark.parametrize(
    ("story", "where", "old", "new", "symptom"),
    [
        (
            versions_are_removed,
            "features.erasure.cluster_search:search_steps",
            "yield KeySearchStep.SEGMENT_VERSIONS, led",
            "pass",
            "all-clear despite",
        ),
        (
            soft_delete_is_turned_off,
            "tiers.objects.streaming:list_old_versions",
            "page.omits_soft_deleted",
            "False",
            "despite a soft-deleted value",
        ),
        (
            listing_is_denied_after_versioning,
            "base.contract.stores:StoreDescription.retains_deleted",
            "self.versions_outlast_settings",
            "False",
            "despite a denied listing",
        ),
        (
            listed_version_is_not_found,
            "features.erasure.old_versions:search_versions",
            "removed or not_found",
            "removed",
            "despite an unread version",
        ),
        (
            only_copy_is_kept,
            "tiers.bucket.bucket:TierBucket.erase_old_version",
            "await self.state_of(name) is SegmentState.COPY_FINISHED or await self.references.of([name])",
            "False",
            "the only copy",
        ),
    ],
)
def test_planted_bug_is_caught(story, where, old, new, symptom):
    with planted(Mutant(symptom, f"sprawl.{where}", old, new)), pytest.raises(AssertionError, match=symptom):
        run_tiered_cluster(1, story, settings=SETTINGS)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"versioning": True, "object_lock": True}, "has object lock"),
        ({"soft_delete": True}, "retains soft-deleted objects"),
        ({"versioning": True, "soft_delete": True}, "soft-deleted now"),
    ],
)
def test_a_version_that_cannot_be_removed_is_a_gap(settings, reason):
    async def story(world):
        vars(world.bucket).update(settings)
        assert reason in " ".join((await erase(world)).unsearched)
        assert holders(world, ERASED)

    run_tiered_cluster(3, story, settings=SETTINGS)


@pytest.mark.parametrize("versioning", [True, False])
def test_a_denied_listing_of_versions_is_a_gap_unless_versioning_is_known_to_be_off(versioning):
    async def story(world):
        world.bucket.versioning = versioning
        assert ("s3:ListBucketVersions" in " ".join((await erase(world)).unsearched)) == versioning

    with mock.patch.object(InMemory, "old_versions", side_effect=AccessDenied("denied", "Grant s3:ListBucketVersions")):
        run_tiered_cluster(4, story, settings=SETTINGS)


def test_a_user_who_may_only_read_the_topic_removes_nothing():
    async def story(world):
        world.bucket.versioning = True
        with mock.patch(
            "sprawl.base.security.access.AllowAll.authorize",
            lambda _, __, operation, *___, **____: operation is not Operation.DELETE,
        ):
            assert "with the Delete permission" in " ".join((await erase(world)).unsearched)
        assert holders(world, ERASED)
        assert ((await check(world)).unsearched, holders(world, ERASED)) == ([], [])

    run_tiered_cluster(5, story, settings=SETTINGS)


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "place"),
    [(TABLE | {"sprawl.table.erase.lag.ms": "60000"}, ".parquet"), (DISKLESS, "journal")],
    ids=["table", "diskless"],
)
def test_old_versions_of_table_files_and_journals_are_gaps_until_they_expire(settings, place):
    async def story(world):
        world.bucket.versioning = True
        (gap,) = (await erase(world, COMPACTED | settings)).unsearched
        assert place in gap
        assert "still has a value" in gap
        world.bucket.old_versions.clear()
        assert ((await check(world)).unsearched, holders(world, ERASED)) == ([], [])

    run_tiered_cluster(6, story, settings=SETTINGS | {"sprawl.table.url": "s3://shared/prefix"}, limit=900)
