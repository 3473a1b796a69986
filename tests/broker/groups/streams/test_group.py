"""Heartbeats of streams groups: joining, moving tasks, fencing, and statuses instead of errors."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH
from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.broker.groups.records import decode, encode
from sprawl.broker.groups.streams.members import EndpointPartitions
from sprawl.broker.groups.streams.state import StreamsGroupState
from sprawl.broker.groups.streams.topic_plan import StreamsStatus
from sprawl.broker.groups.streams.topology import (
    AssignedTasks,
    InternalTopic,
    StreamsSubtopology,
    StreamsTopology,
    TaskIds,
)
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, StoredSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.consumer.members import image_of, run_until_stable
from tests.broker.groups.streams.members import COUNTING, IMAGE, SETTINGS, Application, StreamThread


def tasks(*partitions: int) -> TaskIds:
    return frozenset(("0", partition) for partition in partitions)


def code_of(application: Application, member: StreamThread, **changes: object) -> ErrorCode:
    with pytest.raises(ApiError) as refused:
        application.beat(replace(member.request(), **changes))  # type: ignore[arg-type]
    return refused.value.code


def test_only_the_topology_of_the_group_is_accepted() -> None:
    application = Application(topology=replace(COUNTING, epoch=2))
    member, other = StreamThread(application, "m1"), StreamThread(application, "m2")
    member.beat()
    assert application.group.state.topology == application.topology
    changed = StreamsTopology(3, (StreamsSubtopology("0", ("in",)),))
    assert code_of(application, other, topology=changed) is ErrorCode.INVALID_REQUEST
    answer = application.beat(replace(other.request(), topology=replace(COUNTING, epoch=1)))
    assert StreamsStatus.STALE_TOPOLOGY in [each.status for each in answer.statuses]


def test_a_group_waits_for_its_topics() -> None:
    application = Application(image_of({}))
    member = StreamThread(application, "m1")
    assert member.statuses() == [StreamsStatus.MISSING_SOURCE_TOPICS]
    assert application.group.state.status == "NotReady"
    application.image = image_of({"in": 2})
    answer = member.beat()
    assert answer is not None
    assert [each.status for each in answer.statuses] == [StreamsStatus.MISSING_INTERNAL_TOPICS]
    assert answer.missing_topics == (InternalTopic("app-count-changelog", 2),)
    assert answer.heartbeat_interval_ms < SETTINGS.heartbeat_interval_ms, "the topics will be there soon"
    application.image = image_of({"in": 2, "app-count-changelog": 2})
    assert member.statuses() == []
    assert (member.assigned.active, application.group.state.status) == (tasks(0, 1), "Stable")


def test_a_member_stops_the_whole_application() -> None:
    application = Application()
    members = [StreamThread(application, each) for each in ("m1", "m2")]
    run_until_stable(members)
    application.beat(replace(members[0].request(), requests_shutdown=True))
    assert members[1].statuses() == [StreamsStatus.SHUTDOWN_APPLICATION]
    for member in members:
        member.leave()
    assert members[0].statuses() == [], "the application was started again"


def test_members_learn_of_client_tags_that_they_lack() -> None:
    application = Application(settings=replace(SETTINGS, rack_tags=("zone", "cluster")))
    member = StreamThread(application, "m1")
    answer = application.beat(replace(member.request(), client_tags=(("zone", "1"),)))
    assert [each.status for each in answer.statuses] == [StreamsStatus.MISSING_CLIENT_TAGS]
    assert "client.tag.cluster" in answer.statuses[0].detail


def test_the_first_assignment_waits_for_further_members() -> None:
    application = Application(settings=replace(SETTINGS, initial_delay_ms=3_000))
    first, second = StreamThread(application, "m1"), StreamThread(application, "m2")
    assert first.statuses() == [StreamsStatus.ASSIGNMENT_DELAYED]
    assert first.epoch > JOIN_EPOCH, "epoch 0 would be another join"
    application.later(2_000)
    assert second.statuses() == [StreamsStatus.ASSIGNMENT_DELAYED]
    application.later(1_000)
    run_until_stable([first, second])
    assert application.group.state.target_epoch == 3, "one assignment for both"
    assert (len(first.owned.active), len(second.owned.active)) == (2, 2)


def test_a_task_moves_only_after_its_owner_let_go() -> None:
    application = Application()
    first, second = StreamThread(application, "m1"), StreamThread(application, "m2")
    run_until_stable([first])
    assert first.owned.active == tasks(0, 1, 2, 3)
    second.beat()
    assert second.assigned.active == frozenset()
    first.beat()
    second.beat()
    kept = first.assigned.active
    assert (len(kept), second.assigned.active) == (2, frozenset()), "the first member still runs them"
    first.settle()
    first.beat()
    second.beat()
    assert second.assigned.active == tasks(0, 1, 2, 3) - kept


def test_a_lost_answer_is_repeated() -> None:
    application = Application()
    first, second = StreamThread(application, "m1"), StreamThread(application, "m2")
    run_until_stable([first])
    second.beat()
    first.beat(answer_lost=True)  # it told to give up two tasks
    first.beat()
    assert len(first.assigned.active) == 2
    first.settle()
    first.beat(answer_lost=True)  # it had the new epoch
    run_until_stable([first, second], 3)
    assert first.owned.active | second.owned.active == tasks(0, 1, 2, 3)


def test_a_member_that_does_not_let_go_is_fenced() -> None:
    application = Application()
    first, second = StreamThread(application, "m1"), StreamThread(application, "m2")
    run_until_stable([first])
    second.beat()
    first.beat()
    for _ in range(3):
        application.later(20_000)
        first.beat()
        second.beat()
    assert first.epoch == JOIN_EPOCH
    second.beat()
    assert second.assigned.active == tasks(0, 1, 2, 3)


def test_standby_tasks_follow_the_setting_and_take_over() -> None:
    application = Application()
    members = [StreamThread(application, each) for each in ("m1", "m2")]
    run_until_stable(members)
    own = {ConfigKind.GROUP: {"g": StoredSettings({"streams.num.standby.replicas": "1"})}}
    application.image = replace(IMAGE, configs=own)
    run_until_stable(members)
    assert members[0].owned.standby == members[1].owned.active
    assert members[1].owned.standby == members[0].owned.active
    members[0].leave()
    run_until_stable(members[1:])
    assert members[1].owned == AssignedTasks(tasks(0, 1, 2, 3))


def test_settings_follow_the_cluster_while_it_runs() -> None:
    application = Application()
    member = StreamThread(application, "m1")
    run_until_stable([member])
    wide = {ConfigKind.BROKER: {CLUSTER_WIDE: StoredSettings({"group.streams.assignment.interval.ms": "15000"})}}
    application.image = replace(IMAGE, configs=wide)
    other = StreamThread(application, "m2")
    assert other.statuses() == [StreamsStatus.ASSIGNMENT_DELAYED]
    own = {ConfigKind.GROUP: {"g": StoredSettings({"streams.assignment.interval.ms": "0"})}}
    application.image = replace(IMAGE, configs={**wide, **own})
    assert other.statuses() == [], "the group's own setting goes first"


def test_a_static_member_returns_to_its_tasks() -> None:
    application = Application()
    first, second = (StreamThread(application, each, each, instance_id=f"i-{each}") for each in ("m1", "m2"))
    run_until_stable([first, second])
    epoch, before = application.group.state.epoch, first.owned
    assert code_of(application, first, member_id="m3", epoch=JOIN_EPOCH) is ErrorCode.UNRELEASED_INSTANCE_ID
    application.beat(replace(first.request(), epoch=STATIC_LEAVE_EPOCH))
    returned = StreamThread(application, "m3", "m1", instance_id="i-m1")
    returned.beat()
    assert (returned.assigned, application.group.state.epoch) == (before, epoch), "nobody else was disturbed"
    assert code_of(application, first, epoch=epoch) is ErrorCode.FENCED_INSTANCE_ID


def test_each_member_has_an_entry_for_its_endpoint() -> None:
    application = Application()
    threads = [StreamThread(application, each, "process", endpoint=("host", 8080)) for each in ("m1", "m2")]
    run_until_stable(threads)
    quiet = threads[0].beat()
    assert quiet is not None
    assert quiet.endpoints is None, "the member knows them"
    threads[0].endpoints_epoch = -1
    answer = threads[0].beat()
    assert answer is not None
    assert answer.endpoints is not None
    assert [each.endpoint for each in answer.endpoints] == [("host", 8080)] * 2
    assert sorted(index for each in answer.endpoints for index in each.active["in"]) == [0, 1, 2, 3]


def test_entries_are_made_again_only_for_members_with_other_tasks() -> None:
    """Every heartbeat of a rebalance needs the entries of all members."""
    application = Application()
    first, second = threads = [StreamThread(application, each, endpoint=(each, 8080)) for each in ("m1", "m2")]
    run_until_stable(threads)

    def entries() -> list[EndpointPartitions]:
        first.endpoints_epoch = -1
        answer = first.beat()
        assert answer is not None
        assert answer.endpoints is not None
        return list(answer.endpoints)

    before = entries()
    assert all(new is old for new, old in zip(entries(), before, strict=True))
    second.leave()
    run_until_stable([first])
    (alone,) = entries()
    assert sorted(alone.active["in"]) == [0, 1, 2, 3]
    application.image = image_of({"in": 6, "app-count-changelog": 6})
    run_until_stable([first])
    assert sorted(entries()[0].active["in"]) == [0, 1, 2, 3, 4, 5]


def test_members_are_fenced_as_in_other_groups() -> None:
    application = Application(settings=replace(SETTINGS, max_size=1))
    member = StreamThread(application, "m1")
    run_until_stable([member])
    assert code_of(application, member, epoch=99) is ErrorCode.FENCED_MEMBER_EPOCH
    assert code_of(application, member, member_id="m2") is ErrorCode.UNKNOWN_MEMBER_ID
    assert code_of(application, StreamThread(application, "m2")) is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert code_of(application, member, owned=AssignedTasks(tasks(9))) is ErrorCode.INVALID_REQUEST
    application.later(SETTINGS.session_timeout_ms)
    assert application.group.state.status == "Empty"


def test_commits_need_an_epoch_in_which_the_member_had_the_task() -> None:
    application = Application()
    first, second = StreamThread(application, "m1"), StreamThread(application, "m2")
    run_until_stable([first])
    old = first.epoch
    run_until_stable([first, second])
    kept = [TopicNamePartition("in", index) for _, index in first.owned.active]
    gone = [TopicNamePartition("in", index) for _, index in second.owned.active]
    group = application.group
    group.check_commit("m1", None, old, kept, transactional=False)
    for epoch, partitions in ((old, gone), (first.epoch + 1, kept), (old, [TopicNamePartition("other", 0)])):
        with pytest.raises(ApiError) as refused:
            group.check_commit("m1", None, epoch, partitions, transactional=False)
        assert refused.value.code is ErrorCode.STALE_MEMBER_EPOCH


def test_the_state_is_the_same_after_its_way_through_the_log() -> None:
    application = Application(settings=replace(SETTINGS, standby_replicas=1, rack_tags=("zone",)))
    members = [
        StreamThread(application, "m1", endpoint=("host", 65_535)),
        StreamThread(application, "m2", instance_id="i"),
    ]
    run_until_stable(members[:1])
    members[1].beat()
    members[0].beat()  # gives up tasks
    state, read = application.group.state, StreamsGroupState("g")
    for record in state.records():
        key, value = encode(record)
        assert decode(key, value) == record
        read.apply(decode(key, value))  # type: ignore[arg-type]
    for name in ("stored_epoch", "target_epoch", "assigned_ms", "topology", "members", "current", "target"):
        assert getattr(read, name) == getattr(state, name)
    for record in tuple(state.tombstones()):
        state.apply(record)
    assert not state.exists


def test_no_task_runs_twice_whatever_members_do() -> None:
    for seed in range(40):
        chance = random.Random(seed)
        application = Application(settings=replace(SETTINGS, standby_replicas=chance.randrange(3)))
        members = [StreamThread(application, "m0", "p0")]
        for step in range(1, 60):
            match chance.randrange(8):
                case 0 if len(members) < 6:
                    members.append(StreamThread(application, f"m{step}", f"p{chance.randrange(4)}"))
                case 1 if len(members) > 1:
                    leaving = members.pop(chance.randrange(len(members)))
                    leaving.beat()
                    leaving.leave()
                case 2:
                    chance.choice(members).beat(answer_lost=True)
                case 3:
                    chance.choice(members).settle()
                case _:
                    chance.choice(members).beat()
            running = [task for each in members for task in each.owned.active]
            assert len(running) == len(set(running)), f"seed {seed}, step {step}"
        run_until_stable(members)
        assert application.group.state.status == "Stable", f"seed {seed}"
        assert {task for each in members for task in each.owned.active} == tasks(0, 1, 2, 3)
        held = [(each.process_id, task) for each in members for task in each.owned.active | each.owned.standby]
        assert len(held) == len(set(held)), "a process has a task once"


def test_leaving_members_hand_over_their_tasks() -> None:
    application = Application()
    members = [StreamThread(application, each) for each in ("m1", "m2", "m3")]
    run_until_stable(members)
    members[0].leave()
    assert code_of(application, members[0], epoch=LEAVE_EPOCH) is ErrorCode.UNKNOWN_MEMBER_ID
    run_until_stable(members[1:])
    assert members[1].owned.active | members[2].owned.active == tasks(0, 1, 2, 3)
