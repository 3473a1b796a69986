"""Committed offsets that a link takes over."""

from __future__ import annotations

import pytest

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.offsets import CommittedOffset, GroupOffsets, OffsetOrigin, TopicNamePartition
from sprawl.broker.share.record_states import RecordState, RecordStateBatch
from sprawl.features.links.group_offsets import (
    GroupHere,
    first_unfinished,
    offsets_seen,
    offsets_to_copy,
    offsets_to_send,
    setbacks,
    share_start,
    without_setbacks,
)

AT = TopicNamePartition("orders", 0)
DAY_MS = 86_400_000


def committed(offset: int, at_ms: int = 0) -> CommittedOffset:
    return CommittedOffset(offset, 3, "", at_ms)


def here(
    *offsets: int, members: int = 0, had_members: bool = False, origin: OffsetOrigin = OffsetOrigin.LINK
) -> GroupHere:
    known = GroupOffsets()
    for offset in offsets:
        known.put("orders", 0, with_fields(committed(offset), origin=origin))
    return GroupHere(members, had_members, known)


def copied(told: int, before: int | None, group: GroupHere, end: int = 100) -> int | None:
    earlier = None if before is None else {AT: committed(before)}
    found = offsets_to_copy({AT: committed(told)}, earlier, group, {("orders", 0): end})
    return found[AT].offset if found else None


def test_offsets_follow_in_both_directions() -> None:
    assert copied(50, None, here()) == 50
    assert copied(50, 40, here(40)) == 50
    assert copied(30, 40, here(40)) == 30, "the group was reset at the source"
    assert copied(40, 40, here(40)) is None


def test_an_offset_is_never_above_the_high_watermark() -> None:
    assert copied(50, None, here(), end=45) == 45
    assert offsets_to_copy({AT: committed(50)}, None, here(), {}) == {}, "the high watermark is unknown"


def test_a_group_with_members_keeps_its_offsets() -> None:
    assert copied(50, 40, here(20, members=1, had_members=True)) is None


def test_a_group_that_has_read_here_keeps_its_offsets_while_it_rests() -> None:
    own = OffsetOrigin.CLIENT
    assert copied(50, 50, here(70, had_members=True, origin=own)) is None
    assert copied(50, None, here(20, had_members=True, origin=own)) is None, "the offset there may be old"


@pytest.mark.parametrize("origin", [OffsetOrigin.LINK, OffsetOrigin.SENT])
def test_an_offset_that_the_source_once_had_follows_it_and_never_goes_back(origin: OffsetOrigin) -> None:
    assert copied(10, None, here(70, had_members=True, origin=origin)) == 10
    own = {AT: with_fields(committed(70), origin=origin)}
    for there in ({}, {AT: committed(10)}):
        assert not offsets_to_send(there, there, own, {}, {("orders", 0): 100})


def test_a_partition_without_an_offset_here_gets_that_of_the_source() -> None:
    """The topic was copied anew, which deleted the offsets."""
    assert copied(50, 50, here(had_members=True)) == 50


def test_a_group_that_returns_to_the_source_is_followed_again() -> None:
    assert copied(80, 50, here(70, had_members=True)) == 80


def test_an_unchanged_offset_is_renewed_before_it_expires() -> None:
    told = {AT: committed(40, at_ms=DAY_MS)}
    ends = {("orders", 0): 100}
    assert offsets_to_copy(told, told, here(40), ends) == told
    assert offsets_to_copy({AT: with_fields(told[AT], committed_ms=DAY_MS - 1)}, told, here(40), ends) == {}


def test_a_consumer_without_a_membership_keeps_its_progress_here() -> None:
    for before in (50, None):
        assert copied(50, before, here(70, origin=OffsetOrigin.CLIENT)) is None
        assert copied(50, before, here(10, origin=OffsetOrigin.CLIENT)) is None, "it reads old records again"
    assert copied(50, 50, here(70, origin=OffsetOrigin.CLIENT), end=60) == 50, "the source has lost records"


def test_an_offset_that_the_link_sees_for_the_first_time_sets_no_group_back() -> None:
    there = {AT: committed(40)}
    ends = {("orders", 0): 100}
    assert not offsets_to_copy(there, {}, here(70, origin=OffsetOrigin.CLIENT), ends)
    assert not offsets_to_copy(there, {}, here(70, had_members=True, origin=OffsetOrigin.CLIENT), ends)
    assert offsets_to_copy(there, {}, here(30, had_members=True), ends) == there


def test_a_reset_at_the_source_stays_new_while_the_end_is_unknown() -> None:
    there = {AT: committed(10)}
    seen = offsets_seen(there, {AT: committed(70)}, {})
    assert offsets_to_copy(there, seen, here(70, had_members=True), {("orders", 0): 100}) == there


def test_a_setback_lasts_until_the_group_commits_here_or_has_caught_up() -> None:
    def copy(offset: int):
        return {AT: with_fields(committed(offset), origin=OffsetOrigin.LINK)}

    ends = {("orders", 0): 100}
    assert setbacks({}, {AT: committed(70)}, copy(40), ends) == {AT: 70}
    assert setbacks({AT: 70}, copy(40), copy(50), ends) == {AT: 70}
    assert not setbacks({AT: 70}, copy(50), copy(70), ends)
    assert not setbacks({AT: 70}, {AT: committed(45)}, {}, ends)
    assert not setbacks({}, copy(70), copy(40), ends), "the group has never read here"
    assert not setbacks({}, {AT: committed(170)}, copy(40), ends), "the source has lost these records"


def test_a_group_that_was_reset_at_the_source_during_a_restart_is_reset_here() -> None:
    assert copied(10, None, here(70)) == 10


def test_finished_records_count_only_up_to_the_first_unfinished_one() -> None:
    def batch(first: int, end: int, state: RecordState = RecordState.ACKNOWLEDGED) -> RecordStateBatch:
        return RecordStateBatch(first, end, state, 1)

    assert first_unfinished(10, [batch(5, 20), batch(20, 30, RecordState.ARCHIVED), batch(31, 40)]) == 30
    assert first_unfinished(10, [batch(10, 11, RecordState.AVAILABLE), batch(11, 40)]) == 10


def test_only_a_change_at_the_source_sets_a_share_group_back_that_has_read_here() -> None:
    wanted = {AT: committed(20)}
    assert not without_setbacks(wanted, {AT: committed(70)}, set())
    assert without_setbacks(wanted, {AT: committed(70)}, {AT}) == wanted


def test_offsets_of_transactions_do_not_go_back() -> None:
    own = {AT: with_fields(committed(70), origin=OffsetOrigin.TRANSACTION)}
    there = {AT: committed(50)}
    assert not offsets_to_send(there, there, own, there, {("orders", 0): 100})


def test_a_share_group_begins_behind_the_records_that_it_has_surely_finished() -> None:
    assert share_start(20, lag=0, end=100, earlier=None) == 100
    assert share_start(20, lag=500, end=600, earlier=100) == 100, "500 jobs came after the last look"
    assert share_start(20, lag=580, end=600, earlier=100) == 20, "it was reset"
    assert share_start(20, lag=500, end=600, earlier=None) == 20, "the finished records may be any"
    assert share_start(20, lag=-1, end=600, earlier=100) == 20


def test_an_offset_above_the_high_watermark_is_taken_once_its_records_are_here() -> None:
    told, before = {AT: committed(80)}, {AT: committed(50)}
    seen = offsets_seen(told, before, {("orders", 0): 60})
    assert offsets_to_copy(told, seen, here(60, had_members=True), {("orders", 0): 90}) == told


def sent(own: int, own_before: int, told: int, before: int | None, end: int = 100) -> int | None:
    there, earlier = {AT: committed(told)}, None if before is None else {AT: committed(before)}
    found = offsets_to_send(there, earlier, {AT: committed(own)}, {AT: committed(own_before)}, {("orders", 0): end})
    return found[AT].offset if found else None


def test_offsets_go_back_as_far_as_the_source_has_the_records() -> None:
    assert sent(70, 60, 50, 50) == 70
    assert sent(70, 60, 50, 50, end=55) == 55
    assert sent(30, 50, 50, 50) == 30, "the group was reset here"


def test_no_offset_goes_back_that_may_be_older_than_that_of_the_source() -> None:
    assert sent(70, 60, 55, 50) is None, "a consumer without a membership commits there"
    assert sent(70, 60, 50, None) is None
    assert sent(30, 30, 50, 50) is None
    own = {AT: committed(50)}
    assert not offsets_to_send({}, own, own, own, {("orders", 0): 100}), "the group was deleted there"


def test_an_offset_goes_back_later_if_the_end_of_its_partition_was_unknown() -> None:
    own = {AT: committed(50)}
    assert not offsets_to_send({}, {}, own, {}, {})
    seen = offsets_seen(own, {}, {})
    assert offsets_to_send({}, {}, own, seen, {("orders", 0): 100}) == own
