"""Plans the restore of a cluster, and reports the missing parts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.tiers.backup.backup import BackedSegment, LogExtent
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.diskless.tails import LeftRecords
from sprawl.tiers.objects.contract import ListedObject
from sprawl.tiers.restore.restore import (
    UNKNOWN,
    Loss,
    RestoredPartition,
    newest_section,
    plan_restore,
    tier_records,
    without_damaged_segments,
)
from tests.tiers.catalog.segments import segment
from tests.tiers.restore.sample_backup import KEY, TOPIC, backup

CHAIN = [segment(0, 10), segment(10, 20, epochs=((1, 10), (3, 15))), segment(20, 30, epochs=((3, 20),))]


def sizes(*segments: TierSegment) -> dict[str, ListedObject]:
    names = [(object_name(*KEY, each), each.size) for each in segments]
    return listing({name + LOG: size for name, size in names} | {name + MANIFEST: 50 for name, _ in names})


def listing(sizes: dict[str, int]) -> dict[str, ListedObject]:
    return {name: ListedObject(name, size, 0) for name, size in sizes.items()}


def planned(found: Backup, there: dict[str, ListedObject]) -> RestoredPartition:
    (topic,) = plan_restore(found, there).topics
    assert topic.topic.name == "orders", "the cluster's own topics are made anew"
    (partition,) = topic.partitions
    return partition


def test_a_log_goes_on_where_the_tier_ends_and_the_rest_is_told() -> None:
    found = planned(backup(CHAIN, LogExtent(KEY, 5, 0, 37)), sizes(*CHAIN))
    assert (found.start, found.end) == (0, 30)
    assert found.leader_epoch > 5
    assert found.losses == (Loss(30, 37, "was not uploaded yet"),)
    assert found.damages == ()


def test_a_log_that_grew_after_the_backup_may_have_had_more_records() -> None:
    found = planned(backup(CHAIN, LogExtent(KEY, 5, 0, 25)), sizes(*CHAIN))
    assert (found.end, [(each.start, each.end) for each in found.losses]) == (30, [(30, UNKNOWN)])


def test_records_that_were_deleted_stay_deleted() -> None:
    found = planned(backup(CHAIN, LogExtent(KEY, 3, 14, 30)), sizes(*CHAIN))
    assert (found.start, found.end) == (14, 30)
    assert [each.segment.base_offset for each in found.segments] == [10, 20]
    assert found.losses == ()


def section(name: str, base_offset: int, end_offset: int, leader_epoch: int) -> LeftRecords:
    return LeftRecords("orders", name, 0, 9, base_offset, end_offset, leader_epoch, 0)


@pytest.mark.parametrize(
    ("sections", "chosen"),
    [
        ([section("has records that were never acknowledged", 30, 50, 3), section("last leader", 30, 45, 17)], 1),
        ([section("first objects are deleted", 36, 40, 3), section("last leader", 30, 40, 3)], 1),
        ([section("complete", 30, 40, 3), section("unfinished copy", 30, 35, 3)], 0),
        ([section("sealed", 20, 40, 3), section("same leader went on", 30, 45, 3)], 1),
    ],
)
def test_a_log_goes_on_in_the_journal_of_its_last_leader(sections: list[LeftRecords], chosen: int) -> None:
    for each in sections, sections[::-1]:
        (topic,) = plan_restore(backup(CHAIN, LogExtent(KEY, 3, 0, 30)), sizes(*CHAIN), {KEY: each}).topics
        (found,) = topic.partitions
        assert found.left == sections[chosen]
        assert found.end == sections[chosen].end_offset
        assert found.leader_epoch > sections[chosen].leader_epoch


def test_each_gap_of_a_diskless_log_is_named() -> None:
    def losses(chain: list[TierSegment], extent: LogExtent | None, *sections: LeftRecords) -> list[tuple[int, int]]:
        found = backup(chain, extent)
        (topic,) = [each for each in found.cluster.topics if each.name == "orders"]
        body = replace(found.cluster, topics=(replace(topic, configs={"diskless.enable": "true"}),))
        (topic_,) = plan_restore(replace(found, cluster=body), sizes(*chain), {KEY: sections}).topics
        (partition,) = topic_.partitions
        assert not any(each.expected for each in partition.losses)
        return [(each.start, each.end) for each in partition.losses]

    assert losses(CHAIN, LogExtent(KEY, 3, 0, 45), section("whole", 25, 50, 3)) == []
    assert losses(CHAIN, LogExtent(KEY, 3, 0, 35), section("begins too late", 33, 50, 3)) == [(30, 33)]
    assert losses(CHAIN, LogExtent(KEY, 3, 0, 45), section("ends too soon", 30, 40, 3)) == [(40, 45)]
    assert losses(CHAIN, LogExtent(KEY, 3, 0, 45)) == [(30, 45)]
    assert losses([], LogExtent(KEY, 3, 5, 45)) == [(5, 45)]
    assert losses([], None, section("only one", 0, 50, 3)) == []
    assert losses([], None, section("begins too late", 10, 50, 3)) == [(0, 10)]


def test_an_unknown_end_is_no_empty_log() -> None:
    (loss,) = planned(backup(CHAIN, None), sizes(*CHAIN)).losses
    assert (loss.start, loss.end) == (30, UNKNOWN)


def test_without_anything_in_the_tier_offsets_are_not_used_again() -> None:
    found = planned(backup([], LogExtent(KEY, 3, 5, 40)), {})
    assert (found.start, found.end, found.segments) == (40, 40, ())
    assert found.losses == (Loss(5, 40, "no record was in the tier"),)
    assert planned(backup([], None), {}).end == 0


def test_first_segments_that_a_lifecycle_rule_has_deleted_are_an_unexpected_loss() -> None:
    found = planned(backup(CHAIN, LogExtent(KEY, 3, 4, 30)), sizes(*CHAIN[1:]))
    assert (found.start, found.end, found.damages) == (10, 30, ())
    (loss,) = found.losses
    assert (loss.start, loss.end, loss.expected) == (4, 10, False)


def test_objects_missing_in_the_middle_at_the_end_or_all_of_them_are_damage() -> None:
    for there in ([CHAIN[0], CHAIN[2]], CHAIN[:2], []):
        found = planned(backup(CHAIN, None), sizes(*there))
        named = {each.segment_id for each in found.damages}
        assert named == {each.id for each in CHAIN if each not in there}


def test_an_object_of_another_size_or_without_its_manifest_is_damage() -> None:
    there = sizes(*CHAIN)
    name = object_name(*KEY, CHAIN[1])
    (damage,) = planned(backup(CHAIN, None), there | listing({name + LOG: 99})).damages
    assert damage.what == f"{name}{LOG} has 99 bytes, not 100"
    del there[name + MANIFEST]
    (damage,) = planned(backup(CHAIN, None), there).damages
    assert damage.what == f"{name}{MANIFEST} is missing"


def test_damaged_segments_can_be_left_out() -> None:
    plan = plan_restore(backup(CHAIN, LogExtent(KEY, 3, 0, 30)), sizes(CHAIN[0], CHAIN[2]))
    (partition,) = without_damaged_segments(plan, plan.damages).topics[0].partitions
    assert [each.segment.base_offset for each in partition.segments] == [0, 20]
    assert (partition.start, partition.end, partition.damages) == (0, 30, ())
    assert [(each.start, each.end) for each in partition.losses] == [(10, 20)]
    plan = plan_restore(backup(CHAIN, LogExtent(KEY, 3, 0, 30)), sizes(*CHAIN[:2]))
    (partition,) = without_damaged_segments(plan, plan.damages).topics[0].partitions
    assert partition.end == 20


def test_the_tier_topic_is_told_a_chain_that_every_node_accepts() -> None:
    chain = [*CHAIN[:2], segment(20, 30, "cut", ((3, 20),))]
    partition = planned(backup(chain, None, end=25), sizes(*chain))
    catalog = Catalog()
    for record in tier_records(TOPIC, partition, 1, 0, lambda: "token"):
        assert catalog.apply(record) is None
    assert [(each.segment, each.end_offset) for each in catalog.chain] == [
        (each.segment, each.end_offset) for each in partition.segments
    ]
    assert catalog.end_offset == partition.end == 25
    assert catalog.epochs() == [(1, 0), (3, 15)]
    assert catalog.leader_epoch < partition.leader_epoch


@pytest.mark.parametrize("start", [0, 14, 30], ids=["untrimmed", "within a segment", "past all segments"])
def test_catalog_has_the_restored_log_start(start):
    """A diskless leader has no other source for it."""
    partition = planned(backup(CHAIN, LogExtent(KEY, 3, start, 30)), sizes(*CHAIN))
    catalog = Catalog()
    for record in tier_records(TOPIC, partition, 1, 0, lambda: "token"):
        assert catalog.apply(record) is None
    assert catalog.tail.log_start == start


def test_journal_of_a_former_leader_does_not_continue_the_segments_of_its_successor() -> None:
    chain = [BackedSegment(TierSegment("id", 0, 40, 1, -1, ((3, 0), (4, 35))), 40)]
    assert newest_section([section("has records that were never acknowledged", 30, 50, 3)], chain) is None
