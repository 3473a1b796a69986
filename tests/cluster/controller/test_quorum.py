"""Proposals are committed in order, together, and only once they are durable."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import pytest

from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.cluster_control import Heartbeat
from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.delta import DeltaError
from sprawl.cluster.metadata.features import INITIAL, INITIAL_KEY, RELEASE_FLOOR, initial_levels
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.log_batches import read_batches
from sprawl.cluster.metadata.records import FeatureLevelRecord, MetadataBatch, PartitionRecord, TopicRecord
from sprawl.cluster.metadata.voters import Address, ReplicaKey
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import Announce, AskForVote
from sprawl.cluster.raft.history import Step
from sprawl.cluster.raft.proposals import VoteRequests
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import BeginQuorumEpochResponse, KRaftVersionRecord, LeaderChangeMessage, VotersRecord
from sprawl_protocol.primitives import NO_ID
from tests.broker.handlers.access_world import filled
from tests.cluster.controller.world import DIRECTORY, Member, start
from tools.simulated_runtime import Simulation


async def batches(member: Member) -> list[MetadataBatch]:
    read = await member.log.reader.read(0, 1 << 20, member.log.log_end_offset)
    return [batch for buffer in read.buffers for batch in read_batches(buffer)]


def test_a_new_log_begins_with_its_leader_its_voters_and_its_features() -> None:
    async def run() -> None:
        member = await start(node.runtime, register=False)
        control, data = await batches(member)
        leader, version, voters = control.controls
        assert isinstance(leader, LeaderChangeMessage)
        assert (leader.leader_id, [each.voter_id for each in leader.voters]) == (1, [1])
        assert leader.granting_voters == leader.voters
        assert isinstance(version, KRaftVersionRecord)
        assert isinstance(voters, VotersRecord)
        assert voters.voters[0].voter_directory_id != UUID(int=0)
        assert {
            each.name: each.feature_level for each in data.records if isinstance(each, FeatureLevelRecord)
        } == INITIAL
        assert (control.epoch, member.quorum.image.offset) == (1, len(control.controls) + len(data.records) - 1)
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_new_metadata_log_uses_the_formatted_feature_levels() -> None:
    async def run() -> None:
        node.runtime.files.make_dirs(DIRECTORY)
        state = node.runtime.open_state(f"{DIRECTORY}/node.sqlite")
        state[INITIAL_KEY] = initial_levels("4.0-IV0", {})
        state.close()
        member = await start(node.runtime)
        assert member.quorum.image.features == {"metadata.version": 22, "group.version": 1, RELEASE_FLOOR: 1}
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_vote_with_a_wrong_directory_id_returns_invalid_voter_key() -> None:
    async def run() -> list[tuple[int, bool]]:
        member = await start(node.runtime, register=False)
        quorum = member.quorum
        mine = next(iter(quorum.voters.keys))
        candidate = ReplicaKey(2, UUID(int=22))
        answers = []
        for number, directory in enumerate([UUID(int=99), mine.directory_id, NO_ID]):
            asked = AskForVote(ReplicaKey(mine.node_id, directory), 10 + number, 10, 1 << 20, pre_vote=False)
            request = requests.vote_request(quorum.image.cluster_id, candidate, asked)
            answer = requests.vote_decision(await quorum.service.vote(request))
            assert answer is not None
            answers.append((int(answer.error), answer.granted))
        await member.stop()
        return answers

    with Simulation(1) as world:
        node = world.node("a")
        answers = world.run(run(), on=node)
    assert answers == [(int(ErrorCode.INVALID_VOTER_KEY), False), (0, True), (0, True)]


def test_begin_quorum_epoch_with_a_wrong_directory_id_returns_invalid_voter_key() -> None:
    async def run() -> list[tuple[ErrorCode, int]]:
        member = await start(node.runtime, register=False)
        quorum = member.quorum
        mine = next(iter(quorum.voters.keys))
        answers = []
        for number, directory in enumerate([UUID(int=99), mine.directory_id, NO_ID]):
            told = Announce(ReplicaKey(mine.node_id, directory), 10 + number)
            request = requests.begin_epoch_request(
                quorum.image.cluster_id, ReplicaKey(2, UUID(int=22)), told, Address("n2", 9092)
            )
            answer = await quorum.service.begin_epoch(request)
            data = answer.topics[0].partitions[0]
            answers.append((ErrorCode(data.error_code), data.leader_epoch))
        await member.stop()
        return answers

    with Simulation(1) as world:
        node = world.node("a")
        answers = world.run(run(), on=node)
    assert answers == [(ErrorCode.INVALID_VOTER_KEY, 10), (ErrorCode.NONE, 11), (ErrorCode.NONE, 12)]


def test_each_restart_begins_a_new_quorum_epoch() -> None:
    async def run() -> list[tuple[int, list[str]]]:
        member = await start(node.runtime, register=False)
        found = [(each.epoch, [type(one).__name__ for one in each.controls]) for each in await batches(member)]
        await member.stop()
        return found

    with Simulation(1) as world:
        node = world.node("a")
        for _ in range(3):
            found = world.run(run(), on=node)
            node.kill()
            node.boot()
    epochs = [epoch for epoch, controls in found if "LeaderChangeMessage" in controls]
    assert epochs == [1, 2, 3]


def test_concurrent_metadata_proposals_share_one_batch() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        before = len(await batches(member))
        seen: list[tuple[int, int]] = []
        member.quorum.subscribe(lambda old, new: seen.append((len(old.topics), len(new.topics))))
        await asyncio.gather(*(member.create(f"topic-{number}") for number in range(100)))
        assert len(await batches(member)) == before + 1
        assert seen == [(0, 100)]
        assert len(member.quorum.image.topics) == 100
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_metadata_proposals_during_disk_write_share_next_batch() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        before = len(await batches(member))
        tasks = [asyncio.create_task(member.create("first"))]
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        for number in range(50):
            tasks.append(asyncio.create_task(member.create(f"topic-{number}")))
            await asyncio.sleep(0)
        await asyncio.gather(*tasks)
        assert len(await batches(member)) <= before + 3
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_subscribers_see_only_durable_metadata() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        offsets: list[tuple[int, int]] = []
        member.quorum.subscribe(lambda _, new: offsets.append((new.offset, member.log.durable_offset)))
        proposal = member.quorum.propose([TopicRecord(name="topic", topic_id=UUID(int=500))])
        assert "topic" in member.quorum.proposed.topics
        assert "topic" not in member.quorum.image.topics
        image = await proposal
        assert "topic" in image.topics
        assert all(offset < durable for offset, durable in offsets)
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_proposal_commits_even_if_its_caller_is_cancelled() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        task = asyncio.create_task(member.create("topic"))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        image = await member.quorum.propose([])
        assert "topic" in image.topics
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_records_that_contradict_the_image_are_not_written() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        end = member.log.log_end_offset
        with pytest.raises(DeltaError):
            member.quorum.propose([PartitionRecord(partition_id=0, topic_id=UUID(int=9))])
        await member.quorum.propose([])
        assert member.log.log_end_offset == end
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_failing_metadata_subscriber_stops_the_node() -> None:
    def broken(old: MetadataImage, new: MetadataImage) -> None:
        raise RuntimeError("lost")

    async def run() -> str:
        member = await start(node.runtime)
        member.quorum.subscribe(broken)
        await member.create("topic")
        with pytest.raises(ApiError):
            await member.create("other")
        return await member.quorum.failed()

    with Simulation(1) as world:
        node = world.node("a")
        assert "cannot apply the metadata: lost" in world.run(run(), on=node)


def test_metadata_observer_sees_every_batch_and_its_failure_is_contained() -> None:
    seen: list[Step] = []

    def broken(step: Step) -> None:
        raise RuntimeError("lost")

    async def run() -> None:
        member = await start(node.runtime)
        member.quorum.subscribe_to_batches(broken)
        member.quorum.subscribe_to_batches(seen.append)
        for name in ("one", "two"):
            before = member.quorum.image
            await member.create(name)
            assert (seen[-1].before, seen[-1].after) == (before, member.quorum.image)
        assert [each.batch for each in seen] == (await batches(member))[-2:]
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_proposals_after_stop_return_not_controller() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        task = asyncio.create_task(member.create("last"))
        await asyncio.sleep(0)
        await member.quorum.stop()
        await task
        assert "last" in member.quorum.image.topics, "what was proposed before is committed"
        with pytest.raises(ApiError) as refusal:
            await member.create("late")
        assert refusal.value.code is ErrorCode.NOT_CONTROLLER
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_producer_id_blocks_never_overlap() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        blocks = await asyncio.gather(*(member.controller.allocate_producer_ids() for _ in range(20)))
        taken = [number for first, count in blocks for number in range(first, first + count)]
        assert len(set(taken)) == len(taken) == 20_000
        await member.stop()

    async def again() -> None:
        member = await start(node.runtime)
        assert await member.controller.allocate_producer_ids() == (20_000, 1000)
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)
        node.kill()
        node.boot()
        world.run(again(), on=node)


def test_broker_is_caught_up_only_after_reading_its_own_state_changes() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        controller, quorum = member.controller, member.quorum
        other = BrokerRegistration(
            id=9, cluster_id=quorum.image.cluster_id, incarnation=UUID(int=9), listeners=(), directories=(UUID(int=90),)
        )
        epoch = await controller.brokers.register(other)
        before = quorum.image.offset
        first = await controller.brokers.heartbeat(Heartbeat(9, epoch, before))
        assert not first.fenced and not first.caught_up  # what was decided until now it may not have seen
        assert not (await controller.brokers.heartbeat(Heartbeat(9, epoch, before))).caught_up
        assert (await controller.brokers.heartbeat(Heartbeat(9, epoch, quorum.image.offset))).caught_up
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_replica_in_a_long_poll_counts_as_caught_up() -> None:
    other = ReplicaKey(2, UUID(int=2))

    async def scenario(world: Simulation) -> None:
        member = await start(world.driver.runtime)
        raft, wait = member.quorum._replica.raft, member.quorum._replica.timeouts.fetch_wait(voter=False)
        progress = raft.fetching.record_fetch(other, world.driver.runtime.clock.monotonic())
        progress.end_offset, progress.last_caught_up = member.quorum.image.offset + 1, progress.last_fetch
        await asyncio.sleep(0.99 + wait)
        assert member.quorum.has_caught_up(other, 1.0)
        await asyncio.sleep(0.02)
        assert not member.quorum.has_caught_up(other, 1.0)
        await member.stop()

    with Simulation(seed=1) as world:
        world.run(scenario(world))


def test_controlled_shutdown_moves_leaders_in_bounded_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """A batch of thousands would hold up each node."""
    monkeypatch.setattr("sprawl.cluster.controller.brokers.MAX_CHANGES_PER_BATCH", 2)

    async def run() -> None:
        member = await start(node.runtime)
        controller, quorum = member.controller, member.quorum
        other = BrokerRegistration(
            id=9, cluster_id=quorum.image.cluster_id, incarnation=UUID(int=9), listeners=(), directories=(UUID(int=90),)
        )
        epoch = await controller.brokers.register(other)
        await controller.brokers.heartbeat(Heartbeat(9, epoch, quorum.image.offset))
        await controller.create_topics([WantedTopic("orders", partitions=9, replication_factor=2)])
        before, sizes = _led_by(9, quorum.image), list[int]()
        assert before > 3
        quorum.subscribe_to_batches(lambda step: sizes.append(len(step.batch.records)))
        left = await controller.brokers.heartbeat(Heartbeat(9, epoch, quorum.image.offset, wants_shutdown=True))
        assert left.may_leave
        assert _led_by(9, quorum.image) == 0
        assert sum(sizes) == 2 + 9, "the broker leaves and is fenced, and its partitions"
        assert max(sizes) == 3
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_broker_stays_fenced_after_controlled_shutdown_until_it_reregisters() -> None:
    """Otherwise clients would be sent to it until its process is found dead."""

    async def run() -> None:
        member = await start(node.runtime)
        control, quorum = member.controller.brokers, member.quorum
        other = BrokerRegistration(
            id=9, cluster_id=quorum.image.cluster_id, incarnation=UUID(int=9), listeners=(), directories=(UUID(int=90),)
        )
        epoch = await control.register(other)
        assert not (await control.heartbeat(Heartbeat(9, epoch, quorum.image.offset))).fenced
        for _ in range(2):
            left = await control.heartbeat(Heartbeat(9, epoch, quorum.image.offset, wants_shutdown=True))
            assert left.may_leave
            assert quorum.image.brokers[9].fenced
        epoch = await control.register(replace(other, incarnation=UUID(int=10)))
        assert not (await control.heartbeat(Heartbeat(9, epoch, quorum.image.offset))).fenced
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_restarted_broker_loses_all_leaderships_before_it_is_registered(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may have lost its newest records, and begins to lead as soon as its image says so."""
    monkeypatch.setattr("sprawl.cluster.controller.brokers.MAX_CHANGES_PER_BATCH", 2)

    async def run() -> None:
        member = await start(node.runtime)
        controller, quorum, images = member.controller, member.quorum, list[MetadataImage]()
        other = BrokerRegistration(
            id=9, cluster_id=quorum.image.cluster_id, incarnation=UUID(int=9), listeners=(), directories=(UUID(int=90),)
        )
        epoch = await controller.brokers.register(other)
        await controller.brokers.heartbeat(Heartbeat(9, epoch, quorum.image.offset))
        await controller.create_topics([WantedTopic("orders", partitions=9, replication_factor=2)])
        assert _led_by(9, quorum.image) > 3
        quorum.subscribe_to_batches(lambda step: images.append(step.before))
        epoch = await controller.brokers.register(replace(other, incarnation=UUID(int=10)))
        registered = [each for each in (*images, quorum.image) if each.brokers[9].epoch == epoch]
        assert [_led_by(9, each) for each in registered] == [0] * len(registered)
        assert registered
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def _led_by(broker_id: int, image: MetadataImage) -> int:
    return sum(partition.leader == broker_id for _, partition in all_partitions(image))


def test_leader_steps_down_if_begin_quorum_epoch_returns_a_newer_epoch():
    async def run():
        member = await start(node.runtime, register=False)
        replica = member.quorum._replica
        newer = {"partitions": [{"leader_id": -1, "leader_epoch": replica.raft.epoch + 5}]}
        peers = Mock(request=AsyncMock(return_value=filled(BeginQuorumEpochResponse, {"topics": [newer]})))
        assert replica.leading

        await VoteRequests(replica, peers, lambda: None).announce(Announce(ReplicaKey(2, NO_ID), replica.raft.epoch))

        assert replica.raft.epoch >= 6
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)


def test_no_task_of_the_quorum_outlives_its_stop():
    async def run():
        member = await start(node.runtime, register=False)
        tasks = set(member.quorum._tasks)
        await member.quorum.stop()

        assert tasks and all(task.done() for task in tasks)
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(run(), on=node)
