"""Members of the classic protocol in a consumer group: their requests, errors and timeouts (requirement B9)."""

from __future__ import annotations

import pytest

from sprawl.broker.groups.requests import LeavingMember
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.consumer.classic_member import IMAGE, ClassicMember
from tests.broker.groups.consumer.members import Coordinated, Member, run_until_stable


def refused(code: ErrorCode) -> pytest.RaisesExc[ApiError]:
    return pytest.raises(ApiError, check=lambda refusal: refusal.code is code)


def mixed(**fields: str) -> tuple[Member, ClassicMember]:
    """One member of each protocol, with two partitions each."""
    group = Coordinated(IMAGE)
    consumer, classic = Member(group, "consumer"), ClassicMember(group, "" if fields else "classic", **fields)
    run_until_stable([consumer])
    assert classic.join().error is ErrorCode.NONE
    assert classic.sync() == ()
    run_until_stable([consumer])
    with refused(ErrorCode.REBALANCE_IN_PROGRESS):
        classic.heartbeat()
    classic.join()
    assert len(classic.sync()) == 2
    classic.heartbeat()
    return consumer, classic


def test_classic_member_rejoins_to_get_released_partitions() -> None:
    consumer, classic = mixed()
    assert {index for _, index in consumer.owned} == {0, 1, 2, 3} - set(classic.owned)
    assert classic.group.state.status == "Stable"


def test_cooperative_member_revokes_partitions_before_its_epoch_is_bumped() -> None:
    group = Coordinated(IMAGE)
    classic = ClassicMember(group, "classic", strategy="cooperative-sticky")
    classic.join()
    assert len(classic.sync()) == 4
    Member(group, "consumer").beat()
    with refused(ErrorCode.REBALANCE_IN_PROGRESS):
        classic.heartbeat()
    generation = classic.generation
    classic.join()
    assert classic.generation == generation and len(classic.sync()) == 2
    with refused(ErrorCode.REBALANCE_IN_PROGRESS):
        classic.heartbeat()
    classic.join()
    assert classic.generation == generation + 1 and len(classic.sync()) == 2
    classic.heartbeat()


def test_unknown_member_id_or_wrong_generation_is_rejected() -> None:
    consumer, classic = mixed()
    for member_id, generation, code in (
        ("stranger", classic.generation, ErrorCode.UNKNOWN_MEMBER_ID),
        (consumer.member_id, consumer.epoch, ErrorCode.UNKNOWN_MEMBER_ID),
        (classic.member_id, classic.generation - 1, ErrorCode.ILLEGAL_GENERATION),
    ):
        other = ClassicMember(classic.coordinated, member_id, generation=generation)
        for ask in (other.sync, other.heartbeat):
            with refused(code):
                ask()
    for wrong in ({"protocol_name": "sticky"}, {"protocol_type": "connect"}):
        with refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL):
            classic.sync(**wrong)
    with refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL):
        ClassicMember(classic.coordinated, "other", strategy="sticky").join()
    check = classic.group.check_commit
    check(classic.member_id, None, classic.generation, (), transactional=False, supports_member_epoch=False)
    with refused(ErrorCode.ILLEGAL_GENERATION):
        check(classic.member_id, None, classic.generation + 1, (), transactional=False)
    with refused(ErrorCode.UNSUPPORTED_VERSION):
        check(consumer.member_id, None, consumer.epoch, (), transactional=False, supports_member_epoch=False)


def test_first_join_of_a_dynamic_member_returns_member_id_required() -> None:
    classic = ClassicMember(Coordinated(IMAGE))
    assert classic.join().error is ErrorCode.MEMBER_ID_REQUIRED
    assert classic.join().error is ErrorCode.NONE
    assert classic.member_id == "fresh" and len(classic.sync()) == 4


def test_classic_member_that_does_not_join_again_or_sync_is_fenced() -> None:
    for forgets in ("JoinGroup", "SyncGroup"):
        consumer, classic = mixed()
        Member(classic.coordinated, "third").beat()
        with refused(ErrorCode.REBALANCE_IN_PROGRESS):
            classic.heartbeat()
        if forgets == "SyncGroup":
            classic.join()
        for _ in range(4):
            assert "classic" in classic.group.state.members
            classic.coordinated.later(5_000)
            if "classic" in classic.group.state.members:
                try:
                    classic.heartbeat()
                except ApiError as refusal:
                    assert refusal.code is ErrorCode.REBALANCE_IN_PROGRESS
        assert "classic" not in classic.group.state.members, forgets
        assert consumer.member_id in classic.group.state.members


def test_static_member_keeps_its_partitions_when_it_changes_the_protocol() -> None:
    consumer, classic = mixed(instance_id="i")
    epoch = classic.group.state.epoch
    upgraded = Member(classic.coordinated, "upgraded", instance_id="i")
    upgraded.beat()
    assert {index for _, index in upgraded.assigned} == set(classic.owned)
    with refused(ErrorCode.FENCED_INSTANCE_ID):
        classic.heartbeat()
    again = ClassicMember(classic.coordinated, instance_id="i")
    assert again.join().error is ErrorCode.NONE
    assert set(again.sync()) == set(classic.owned) and again.group.state.epoch == epoch
    assert consumer.beat() is not None


def test_administrators_remove_static_members_of_both_protocols() -> None:
    _, classic = mixed(instance_id="i")
    Member(classic.coordinated, "static", instance_id="j").beat()
    answers = []
    leaving = (LeavingMember("", "i"), LeavingMember("", "j"), LeavingMember("", "none"), LeavingMember("stranger"))
    classic.coordinated.decide(
        lambda draft: answers.append(draft.classic.leave(leaving, classic.coordinated.now, IMAGE))
    )
    codes = [each.error for each in answers[0].members]
    assert codes == [ErrorCode.NONE] * 2 + [ErrorCode.UNKNOWN_MEMBER_ID] * 2
    assert set(classic.group.state.members) == {"consumer"}
