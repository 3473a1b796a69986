"""Replay and snapshots of the groups and offsets in one `__consumer_offsets` partition."""

from __future__ import annotations

from sprawl.broker.coordinators.snapshot import SnapshotChunks
from sprawl.broker.groups.consumer.members import CurrentAssignment, MemberDetails
from sprawl.broker.groups.consumer.records import (
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    TargetEpochRecord,
    TargetRecord,
)
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import GroupRecord, GroupsRecord, OffsetRecord, encode
from sprawl.broker.groups.requests import Instant, JoinRequest, StoredGroup, StoredMember, Strategy, Ticket
from sprawl.broker.groups.state_records import GroupEpoch, TargetEpoch
from sprawl.cluster.metadata.image import MetadataImage
from tests.broker.groups.settings import DEFAULTS

NOW = Instant(0.0, 1_000)
EMPTY = StoredGroup("consumer", 3, None, None, 500, ())


def at_epoch(epoch: int) -> CurrentAssignment:
    return CurrentAssignment(epoch, epoch)


def shard_of(*records: GroupsRecord) -> Shard:
    shard = Shard(DEFAULTS)
    for record in records:
        assert shard.replay(*encode(record))
    list(shard.loaded(NOW))
    return shard


def offset(group_id: str, partition: int, value: int | None) -> OffsetRecord:
    return OffsetRecord(group_id, "t", partition, None if value is None else CommittedOffset(value, -1, "", 100))


def test_replay_keeps_the_last_record_of_each_key() -> None:
    shard = shard_of(
        GroupRecord("g", EMPTY), offset("g", 0, 1), offset("g", 0, 2), offset("g", 1, 5), offset("g", 1, None),
        GroupRecord("gone", EMPTY), GroupRecord("gone", None), offset("simple", 0, 7),
    )  # fmt: skip
    assert set(shard.groups) == {"g", "simple"}
    assert shard.groups["g"].generation == 3
    assert [(where.partition, committed.offset) for where, committed in shard.offsets("g")] == [(0, 2)]


def test_shard_snapshot_round_trips() -> None:
    records = [GroupRecord("g", EMPTY), *(offset("g", number, number) for number in range(50)), offset("s", 0, 7)]
    shard = shard_of(*records)
    again = Shard(DEFAULTS)
    for chunk in shard.snapshot():
        for key, value in chunk:
            again.replay(key, value)
    list(again.loaded(NOW))
    assert list(again.offsets("g")) == list(shard.offsets("g"))
    assert again.groups["g"].stored == EMPTY
    assert set(again.groups) == {"g", "s"}


def test_offsets_deleted_during_snapshot_are_not_restored() -> None:
    shard = shard_of(*(offset("g", number, number) for number in range(12_000)))
    chunks = shard.snapshot()
    first = SnapshotChunks(chunks).take()
    for number in range(12_000):
        shard.apply(offset("g", number, None), NOW)
    assert len(first) < 12_000
    assert list(chunks) == []


def test_snapshot_stays_consistent_if_the_group_changes_between_chunks() -> None:
    written: list[GroupsRecord] = [GroupEpochRecord("g", GroupEpoch(1, 0)), TargetEpochRecord("g", TargetEpoch(1, 5))]
    for number in range(300):
        written += [MemberRecord("g", f"m{number}", MemberDetails()), CurrentRecord("g", f"m{number}", at_epoch(1))]
    shard = shard_of(*written)
    chunks = shard.snapshot()
    first = SnapshotChunks(chunks).take()
    draft = shard.groups["g"].draft()
    changes = [
        GroupEpochRecord("g", GroupEpoch(2, 0)),
        CurrentRecord("g", "m0", at_epoch(2)),
        MemberRecord("g", "m299", None),
        CurrentRecord("g", "m299", None),
    ]
    for change in changes:
        draft.state.apply(change)
    shard.groups["g"] = draft
    again = Shard(DEFAULTS)
    for key, value in (*first, *map(encode, changes), *(each for chunk in chunks for each in chunk)):
        again.replay(key, value)
    list(again.loaded(NOW))
    state = again.groups["g"].state
    assert len(first) < len(written)
    assert (state.epoch, state.members, state.current) == (2, draft.state.members, draft.state.current)


def test_a_deleted_group_that_has_members_again_is_not_in_a_snapshot() -> None:
    """Its record is deleted, and written again with its next generation."""
    shard = shard_of(GroupRecord("g", EMPTY))
    request = JoinRequest(
        "",
        None,
        "c",
        "/h",
        10_000,
        10_000,
        "consumer",
        (Strategy("range", b""),),
        "c-1",
        requires_known_member_id=False,
    )
    shard.groups["g"].join(Ticket(1), request, NOW)
    assert shard.deleted("g", NOW) is None
    assert "g" in shard.groups
    assert list(shard.snapshot()) == []


def test_an_empty_group_expires_only_with_its_last_offset_and_without_pending_members() -> None:
    shard = shard_of(
        GroupRecord("g", EMPTY), offset("g", 0, 1), offset("g", 1, 1), GroupRecord("bare", EMPTY),
        GroupRecord("busy", EMPTY),
    )  # fmt: skip
    request = JoinRequest("", None, "c", "/h", 10_000, 10_000, "consumer", (Strategy("range", b""),), "c-1")
    shard.groups["busy"].join(Ticket(1), request, NOW)

    def expiry(now: Instant, maximum: int = 10) -> dict[str, list[GroupsRecord]]:
        found = {
            group_id: shard.expiration_records(group_id, now, 10_000, maximum, MetadataImage("cluster"))
            for group_id in shard.group_ids()
        }
        return {group_id: records for group_id, records in found.items() if records}

    late = Instant(0.0, 500 + 10_000)
    assert expiry(NOW) == {"bare": [GroupRecord("bare", None)]}
    assert expiry(late) == {
        "g": [offset("g", 0, None), offset("g", 1, None), GroupRecord("g", None)],
        "bare": [GroupRecord("bare", None)],
    }
    assert expiry(late, maximum=1)["g"] == [offset("g", 0, None)]


def test_new_coordinator_restores_rebalance_history_from_log() -> None:
    def generation(number: int, *members: str) -> GroupRecord:
        stored = tuple(StoredMember(each, None, each, "/10.0.0.1", 1, 1, b"", b"") for each in members)
        return GroupRecord("g", StoredGroup("consumer", number, "range", members[0], number * 1000, stored))

    shard = shard_of(generation(6, "a", "b"), generation(7, "a", "c"), generation(7, "a", "c"), generation(8, "c"))
    past = shard.groups["g"].rebalance_history.past
    assert [(each.generation, each.began_ms, each.members, each.took_ms) for each in past] == [
        (6, 6000, 2, None),
        (7, 7000, 2, None),
        (8, 8000, 1, None),
    ]
    assert [[who.client_id for who in each.who_joined] for each in past] == [[], ["c"], []], "before 6 is not known"
    assert [[who.client_id for who in each.who_left] for each in past] == [[], ["b"], ["a"]]


def test_late_classic_group_record_does_not_overwrite_the_consumer_group() -> None:
    """A compacted log may have the successor's newest epoch behind it."""
    member, epoch = MemberRecord("g", "m", MemberDetails()), GroupEpochRecord("g", GroupEpoch(2, 0))
    shard = shard_of(member, GroupRecord("g", EMPTY), epoch)
    assert shard.groups["g"].group_type == "consumer"
    assert set(shard.groups["g"].members) == {"m"}


def test_consumer_group_tombstone_also_removes_a_late_classic_group_record() -> None:
    """Compaction has removed the successor, but not yet its tombstone."""
    assert not shard_of(GroupRecord("g", EMPTY), GroupEpochRecord("g", None)).groups


def test_group_tombstones_are_written_in_reverse_record_order() -> None:
    """Kafka refuses to load a log in which a member goes before its assignments."""
    parts = [
        GroupEpochRecord("g", GroupEpoch(1, 0)),
        TargetEpochRecord("g", TargetEpoch(1, 5)),
        MemberRecord("g", "m", MemberDetails()),
        TargetRecord("g", "m", frozenset()),
        CurrentRecord("g", "m", at_epoch(1)),
    ]
    state = shard_of(*parts).groups["g"].state
    assert list(state.records()) == parts
    assert [type(each) for each in state.tombstones()] == [type(each) for each in reversed(parts)]
    assert {each.value for each in state.tombstones()} == {None}


def test_group_that_never_had_a_member_leaves_nothing_behind() -> None:
    shard = shard_of()
    shard.get_or_create_classic("g", NOW)
    shard.remove_if_blank("g")
    assert not shard.groups
    assert not shard._tentative
