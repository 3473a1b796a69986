"""Heartbeats of consumer groups (KIP-848): epochs, reconciliation, static members, timeouts."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import (
    JOIN_EPOCH,
    STATIC_LEAVE_EPOCH,
    ConsumerHeartbeat,
    MemberState,
)
from sprawl.broker.groups.consumer.records import TargetRecord
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.records import decode, encode
from sprawl.cluster.metadata.image import ConfigKind, StoredSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.consumer.members import SETTINGS, Coordinated, Member, at, image_of, run_until_stable
from tests.broker.groups.settings import DEFAULTS

IMAGE = image_of({"t": 4, "u": 2})


def refusal_of(member: Member) -> ErrorCode:
    with pytest.raises(ApiError) as refused:
        member.coordinated.beat(member.request())
    return refused.value.code


def test_first_member_gets_all_partitions_with_its_first_heartbeat() -> None:
    member = Member(Coordinated(IMAGE), "a")
    answer = member.beat()
    assert answer is not None and answer.epoch == 2
    assert member.assigned == at(IMAGE, "t", 0, 1, 2, 3)


def test_previous_member_epoch_is_accepted_only_if_owned_partitions_are_assigned() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a"), Member(group, "b")
    run_until_stable([a])
    b.beat()
    a.beat()  # must give up two partitions
    a.settle()
    a.beat(answer_lost=True)
    assert group.group.state.current_of("a").epoch > a.epoch
    a.sends_all = False
    answer = a.beat()
    assert answer is not None and answer.assigned is not None, "the epoch shows that the last answer was lost"
    a.epoch -= 1
    a.owned = at(IMAGE, "t", 0, 1, 2, 3)
    assert refusal_of(a) is ErrorCode.FENCED_MEMBER_EPOCH
    a.epoch += 5
    assert refusal_of(a) is ErrorCode.FENCED_MEMBER_EPOCH
    assert refusal_of(Member(group, "c", epoch=3)) is ErrorCode.UNKNOWN_MEMBER_ID


def test_partition_is_assigned_only_after_its_previous_owner_revokes_it() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a"), Member(group, "b")
    run_until_stable([a])
    b.beat()
    assert b.assigned == frozenset() and group.group.state.current_of("b").state is MemberState.UNRELEASED_PARTITIONS
    epoch = a.epoch
    a.beat()
    assert a.epoch == epoch and len(a.assigned) == 2, "it gives up first, in its old epoch"
    b.beat()
    assert b.assigned == frozenset(), "the first member still reads them"
    a.settle()
    a.beat()
    assert a.epoch == epoch + 1
    b.beat()
    assert len(b.assigned) == 2 and not b.assigned & a.assigned


def test_member_that_does_not_revoke_partitions_is_fenced() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a", rebalance_timeout_ms=20_000), Member(group, "b")
    run_until_stable([a])
    b.beat()
    for _ in range(4):
        a.beat()
        b.beat()
        group.later(6_000)
    assert set(group.group.state.members) == {"b"}
    b.beat()
    assert b.assigned == at(IMAGE, "t", 0, 1, 2, 3)


def test_silent_member_is_fenced_after_the_session_timeout() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a"), Member(group, "b")
    run_until_stable([a, b])
    group.later(30_000)
    a.beat()
    group.later(20_000)
    assert set(group.group.state.members) == {"a"}


def test_assignment_is_sent_only_if_it_changed_or_the_request_was_full() -> None:
    member = Member(Coordinated(IMAGE), "a")
    run_until_stable([member])
    records = len(member.coordinated.group.records)
    answer = member.beat()
    assert answer is not None and answer.assigned is None
    assert len(member.coordinated.group.records) == records, "a quiet heartbeat writes nothing"
    member.sends_all = True
    answer = member.beat()
    assert answer is not None and answer.assigned is not None


def test_member_that_waits_for_partitions_heartbeats_every_second() -> None:
    group = Coordinated(IMAGE, replace(SETTINGS, assignment_interval_ms=1_000))
    a, b = Member(group, "a"), Member(group, "b")
    first = a.beat()
    assert first is not None and first.heartbeat_interval_ms == 5_000
    postponed = b.beat()
    assert postponed is not None and postponed.heartbeat_interval_ms == 1_000
    group.later(1_000)
    waits = b.beat()
    assert waits is not None and waits.heartbeat_interval_ms == 1_000, "the other member has the partitions"
    run_until_stable([a, b])
    settled = b.beat()
    assert settled is not None and settled.heartbeat_interval_ms == 5_000


def test_assignment_for_a_stale_group_epoch_is_applied_and_then_recomputed() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a"), Member(group, "b")
    run_until_stable([a])
    membership = group.group.membership
    membership.follow_topics(IMAGE, changed=True)
    plan = membership.plan(group.now, IMAGE)
    assert plan is not None
    made = plan.make()
    membership.follow_topics(IMAGE, changed=True)
    membership.apply_target(plan, made, group.now)
    assert membership.state.target_epoch == plan.epoch == membership.state.epoch - 1
    membership.apply_target(plan, [TargetRecord("g", "a", frozenset())], group.now)
    assert membership.state.target["a"] == a.owned, "a late result of the same plan changes nothing"
    run_until_stable([a, b])
    assert group.group.state.status == "Stable"


def test_commit_with_an_older_epoch_is_accepted_only_for_partitions_still_owned() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a"), Member(group, "b")
    run_until_stable([a])
    old = a.epoch
    run_until_stable([b, a])
    assert a.epoch > old
    check = group.group.check_commit
    check("a", None, old, a.owned, transactional=False)
    for epoch, partitions in ((old, b.owned), (a.epoch + 1, a.owned)):
        with pytest.raises(ApiError) as stale:
            check("a", None, epoch, partitions, transactional=False)
        assert stale.value.code is ErrorCode.STALE_MEMBER_EPOCH
    with pytest.raises(ApiError) as unknown:
        check("", None, -1, a.owned, transactional=False)
    assert unknown.value.code is ErrorCode.UNKNOWN_MEMBER_ID
    check("", None, -1, a.owned, transactional=True)


def test_static_member_returns_to_its_partitions_without_a_rebalance() -> None:
    group = Coordinated(IMAGE)
    a, b = Member(group, "a", instance_id="i"), Member(group, "b")
    run_until_stable([a, b])
    epoch, owned = group.group.state.epoch, a.owned
    again = Member(group, "a2", instance_id="i")
    assert refusal_of(again) is ErrorCode.UNRELEASED_INSTANCE_ID
    group.beat(ConsumerHeartbeat("a", STATIC_LEAVE_EPOCH, "client", "/h", "i"))
    again.beat()
    assert (group.group.state.epoch, again.assigned) == (epoch, owned)
    assert refusal_of(replace(a, epoch=again.epoch)) is ErrorCode.FENCED_INSTANCE_ID
    run_until_stable([again, b])
    assert group.group.state.status == "Stable"


def test_concurrent_joins_trigger_few_assignment_computations() -> None:
    group = Coordinated(image_of({"t": 200}), replace(SETTINGS, assignment_interval_ms=1_000))
    members = [Member(group, str(number)) for number in range(50)]
    epochs = set()
    for _ in range(8):
        for member in members:
            member.beat()
            member.settle()
            epochs.add(group.group.state.target_epoch)
        group.later(1_000)
    assert [len(member.owned) for member in members] == [4] * 50
    assert len(epochs) <= 3


def test_remaining_members_keep_their_partitions_when_one_leaves() -> None:
    """Each member keeps its partitions at all times, and commits their offsets. Only those of the leaver move."""
    group = Coordinated(image_of({"t": 200}), replace(SETTINGS, assignment_interval_ms=1_000))
    members = [Member(group, str(number)) for number in range(50)]
    for _ in range(8):
        for member in members:
            member.beat()
            member.settle()
        group.later(1_000)
    leaver = members.pop()
    before, moved = {member.member_id: member.owned for member in members}, leaver.owned
    leaver.leave()
    for _ in range(8):
        for member in members:
            kept = before[member.member_id]
            group.group.check_commit(member.member_id, None, member.epoch, member.owned, transactional=False)
            member.beat()
            assert kept <= member.assigned, "a member is told to stop reading"
            moved -= member.assigned
            member.settle()
        group.later(1_000)
    assert not moved
    assert {len(member.owned) for member in members} == {4, 5}


def test_group_follows_new_partitions_and_deleted_topics() -> None:
    group = Coordinated(IMAGE)
    member = Member(group, "a", topics=["t", "u", "missing"])
    run_until_stable([member])
    assert member.owned == at(IMAGE, "t", 0, 1, 2, 3) | at(IMAGE, "u", 0, 1)
    group.image = image_of({"t": 5, "missing": 1})
    run_until_stable([member])
    assert member.owned == at(group.image, "t", 0, 1, 2, 3, 4) | at(group.image, "missing", 0)


def test_group_may_have_timeouts_of_its_own() -> None:
    own = {"consumer.session.timeout.ms": "60000", "consumer.heartbeat.interval.ms": "7000"}
    group = Coordinated(replace(IMAGE, configs={ConfigKind.GROUP: {"g": StoredSettings(own)}}))
    answer = Member(group, "a").beat()
    assert answer is not None and answer.heartbeat_interval_ms == 7000
    for ms, members in ((50_000, 1), (11_000, 0)):
        group.later(ms)
        assert len(group.group.state.members) == members


def test_full_group_takes_no_further_member() -> None:
    group = Coordinated(IMAGE, replace(DEFAULTS.consumers, max_size=1))
    Member(group, "a").beat()
    assert refusal_of(Member(group, "b")) is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert Member(group, "a").beat() is not None, "a known member may join again"


def test_regular_expressions_match_whole_names_and_follow_the_topics() -> None:
    group = Coordinated(image_of({"logs-a": 1, "logs-b": 1, "old-logs-a": 1}))

    def request(regex: str, epoch: int = JOIN_EPOCH) -> ConsumerHeartbeat:
        owned = frozenset() if epoch == JOIN_EPOCH else None
        return ConsumerHeartbeat(
            "a", epoch, "c", "/h", rebalance_timeout_ms=1, topics=frozenset(), regex=regex, owned=owned
        )

    with pytest.raises(ApiError) as invalid:
        group.beat(request("logs-("))
    assert invalid.value.code is ErrorCode.INVALID_REGULAR_EXPRESSION and not group.group.state.members
    answer = group.beat(request("logs-.*"))
    assert answer.assigned == {}, "not matched yet"
    assert group.group.due_regexes(group.now, group.image) == {"logs-.*"}
    matched = {"logs-.*": frozenset({"logs-a", "logs-b"})}
    group.decide(lambda draft: draft.regexes_resolved(matched, group.now, group.image))
    answer = group.beat(request("logs-.*", answer.epoch))
    assert answer.assigned is not None and len(answer.assigned) == 2
    assert not group.group.due_regexes(group.now, group.image)
    group.image = image_of({"logs-a": 1, "logs-c": 1})
    assert not group.group.due_regexes(group.now, group.image), "not again within 10 s"
    group.later(10_000)
    assert group.group.due_regexes(group.now, group.image)


def test_regex_and_name_subscribers_share_a_topic() -> None:
    group = Coordinated(image_of({"t": 2}), replace(SETTINGS, assignment_interval_ms=0))
    named = Member(group, "a")
    named.beat()
    named.settle()
    joining = ConsumerHeartbeat(
        "b", JOIN_EPOCH, "c", "/h", rebalance_timeout_ms=1, topics=frozenset(), regex="t.*", owned=frozenset()
    )
    answer = group.beat(joining)
    assert answer.assigned == {}, "not matched yet"
    group.decide(lambda draft: draft.regexes_resolved({"t.*": frozenset({"t"})}, group.now, group.image))
    run_until_stable([named])
    assert group.beat(ConsumerHeartbeat("b", answer.epoch, "c", "/h")).assigned


STEPS = {"beat": 30, "settle": 15, "join": 3, "leave": 1, "die": 1, "topics": 1, "move": 1, "wait": 5}
"""Events, with their frequency."""


@pytest.mark.parametrize("seed", range(12))
def test_random_groups_converge_without_assigning_a_partition_twice(seed: int) -> None:
    """Members join, leave, die, lose answers and change topics; a new coordinator replays the records now and then."""
    random = Random(seed)
    group = Coordinated(image_of({"t": 5, "u": 3}), replace(SETTINGS, assignment_interval_ms=random.choice([0, 1000])))
    members: list[Member] = []
    log: list[tuple[bytes, bytes | None]] = []
    for step in range(250):
        match random.choices(list(STEPS), list(STEPS.values()))[0]:
            case "join" if len(members) < 6:
                topics = random.choice([["t"], ["t", "u"], ["u"]])
                members.append(Member(group, f"m{step}", topics))
            case "leave" if members:
                member = members.pop(random.randrange(len(members)))
                if member.epoch > JOIN_EPOCH and member.member_id in group.group.state.members:
                    member.leave()
            case "die" if members:
                members.pop(random.randrange(len(members))).owned = frozenset()
            case "topics" if members:
                member = random.choice(members)
                member.topics, member.sends_all = random.choice([["t"], ["u"], ["t", "u"]]), True
            case "settle" if members:
                random.choice(members).settle()
            case "beat" if members:
                member = random.choice(members)
                # A client that loses an answer while it still takes partitions reads them until it is fenced.
                member.beat(answer_lost=random.random() < 0.1 and member.owned == member.assigned)
            case "wait":
                group.later(random.randrange(3_000))
            case "move":
                group.group = replayed(log + [encode(each) for each in group.group.records])
                group.group.restored(group.now, group.image)
        log += [encode(each) for each in group.group.records]
        group.group.records.clear()
        check_owners(group, members)
    for _ in range(30):
        for member in members:
            member.beat()
            member.settle()
        group.later(5_000)
    assert group.group.state.status == ("Stable" if members else "Empty")
    topics = [group.image.topics[topic] for topic in {topic for member in members for topic in member.topics}]
    owned = [each for member in members for each in member.owned]
    assert sorted(owned) == sorted((topic.id, each.index) for topic in topics for each in topic.partitions)


def check_owners(group: Coordinated, members: list[Member]) -> None:
    """Each member has its own partitions. Only a member that the coordinator has fenced may still read others."""
    known = [each for each in members if each.member_id in group.group.state.members and each.epoch > JOIN_EPOCH]
    current = [each for each in known if group.group.state.current_of(each.member_id).epoch >= each.epoch]
    owned = [each for member in current for each in member.owned]
    assert len(owned) == len(set(owned)), "a partition has two owners"


def replayed(log: list[tuple[bytes, bytes | None]]) -> ConsumerGroup:
    state = ConsumerGroupState("g")
    for key, value in log:
        record = decode(key, value)
        assert record is not None
        state.apply(record)  # type: ignore[arg-type]
    return ConsumerGroup.of(state, SETTINGS)
