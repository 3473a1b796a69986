"""A restore also finds segments that were uploaded after the backup was written."""

from __future__ import annotations

from sprawl.tiers.backup.backup import LogExtent
from sprawl.tiers.backup.backup_pages import list_backed
from sprawl.tiers.backup.later_segments import find_later_segments
from sprawl.tiers.catalog.manifest import Manifest, Origin
from sprawl.tiers.catalog.segments import MANIFEST, TierSegment, object_name
from sprawl.tiers.objects.store import ObjectStore
from tests.tiers.catalog.segments import segment
from tests.tiers.restore.sample_backup import KEY, backup
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation


def ends(chain: list[TierSegment], *uploaded: tuple[TierSegment, int, str], log_start: int = 0) -> list[str]:
    """Returns the segments that are found. `uploaded`: with the leader's epoch and the cluster."""

    async def story(store: ObjectStore) -> list[str]:
        for each, epoch, cluster in uploaded:
            origin = Origin(cluster, "orders", KEY[0], KEY[1], 1, {}, epoch, 1, 0)
            packed = Manifest(origin, each, 0, 1000, (), None).pack()
            await store.put(object_name(*KEY, each) + MANIFEST, packed)
        known = backup(chain, LogExtent(KEY, 4, log_start, 20))
        later = await find_later_segments(store, *await list_backed(store, known))
        assert later.damages == {}
        return [] if KEY not in later.backup.tier else [each.segment.id for each in later.backup.tier[KEY].segments]

    with Simulation(1) as world:
        runtime = world.driver.runtime
        return world.run(story(ObjectStore(InMemory(Bucket(), runtime), runtime)))


def test_segments_that_follow_the_last_one_are_found() -> None:
    known = segment(0, 10, "known")
    assert ends([known], (segment(10, 20, "a"), 4, "c"), (segment(20, 30, "b"), 5, "c")) == ["known", "a", "b"]
    assert ends([], (segment(0, 20, "a"), 4, "c"), (segment(20, 30, "b"), 5, "c")) == ["a", "b"]
    assert ends([known], (segment(15, 30, "behind-deleted-records"), 4, "c"), log_start=17)[1:] != []


def test_a_segment_that_has_replaced_the_last_ones_and_later_ones_is_found() -> None:
    chain = [segment(0, 10, "first"), segment(10, 20, "replaced")]
    joined, following = (segment(10, 40, "joined"), 4, "c"), (segment(40, 50, "following"), 4, "c")
    assert ends(chain, joined, following) == ["first", "joined", "following"]
    assert ends(chain, (segment(15, 40, "overlapping"), 4, "c")) == ["first", "replaced"]


def test_segments_of_others_are_left_out() -> None:
    known = segment(0, 10, "known")
    assert ends([known], (segment(10, 20, "of-a-replaced-leader"), 3, "c")) == ["known"]
    assert ends([known], (segment(10, 20, "of-a-restored-cluster"), 9, "another")) == ["known"]
    assert ends([known], (segment(20, 30, "behind-an-unfinished-upload"), 4, "c")) == ["known"]
    both = (segment(10, 20, "former"), 4, "c"), (segment(10, 15, "successor"), 5, "c")
    assert ends([known], *both) == ["known", "successor"]


def test_a_damaged_manifest_is_told() -> None:
    async def story(store: ObjectStore) -> None:
        key = object_name(*KEY, segment(0, 10)) + MANIFEST
        await store.put(key, b"{")
        later = await find_later_segments(store, *await list_backed(store, backup([], None)))
        assert not later.backup.tier
        assert list(later.damages) == [key]

    with Simulation(1) as world:
        runtime = world.driver.runtime
        world.run(story(ObjectStore(InMemory(Bucket(), runtime), runtime)))
