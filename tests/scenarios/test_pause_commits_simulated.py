"""A pause is accepted only if every partition has a commit, or can get one without a guess. Three simulated brokers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from unittest.mock import patch

import pytest

from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.pauses import PAUSE_GROUP, PAUSE_STATUS, RESUME_GROUP, PauseOptions, PauseQuery, ResumeQuery
from sprawl.base.wire.client import ClientError
from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.groups.subscription import assigned_partitions
from sprawl.operations.groups.seeking import commit_request
from sprawl_protocol import messages
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages.parts import TopicPartition
from sprawl_protocol.records import Record, build_batch
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.group_link import GroupLink
from tools.simulate.planting import Mutant, planted

GROUP = "billing"
CLIENT = "rdkafka"
OLD_RECORDS = 3
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.heartbeat.interval.ms": "1000",
    "group.consumer.min.heartbeat.interval.ms": "1000",
    "offsets.topic.num.partitions": "1",
    "replica.fetch.wait.max.ms": "2000",
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "1000",
}
SUBSCRIPTION = bytes(2) + messages.ConsumerProtocolSubscription(topics=[TOPIC]).encode(0)
ASSIGNMENT = bytes(2) + messages.ConsumerProtocolAssignment(
    assigned_partitions=[TopicPartition(topic=TOPIC, partitions=[0])]
).encode(0)


class ScriptedClient:
    """Sends each request until it succeeds."""

    def __init__(self, scene, client_id):
        self._clock = scene.world.driver.runtime.clock
        self.links = ClientLinks(scene.world.driver.runtime, scene.names, client_id)
        self.coordinator = GroupLink(self.links, GROUP)

    async def _ask_leader(self, request, version, partition, row_of):
        async def attempt():
            with suppress(ClientError, OSError):
                if leader := (await self.links.leaders(TOPIC)).get(partition):
                    client = await self.links.to(leader)
                    row = row_of(await client.request(request, version=version, expect=type(request).RESPONSE))
                    return None if row.error_code else [row]
            return None

        return (await eventually(attempt, 60))[0]

    async def produce(self, count, partition=0):
        timestamp_ms = self._clock.wall_ms()
        batch = build_batch([Record(index, timestamp_ms, None, b"order", []) for index in range(count)])
        data = messages.PartitionProduceData(index=partition, records=bytes(batch))
        topic = messages.TopicProduceData(name=TOPIC, partition_data=[data])
        request = messages.ProduceRequest(acks=-1, timeout_ms=5000, topic_data=[topic])
        await self._ask_leader(request, 12, partition, lambda answer: answer.responses[0].partition_responses[0])

    async def list_offset(self, partition=0, timestamp=-1):
        wanted = messages.ListOffsetsPartition(partition_index=partition, timestamp=timestamp)
        topic = messages.ListOffsetsTopic(name=TOPIC, partitions=[wanted])
        request = messages.ListOffsetsRequest(replica_id=-1, topics=[topic])
        return (await self._ask_leader(request, 7, partition, lambda answer: answer.topics[0].partitions[0])).offset

    async def committed(self, partition=0):
        topics = [messages.OffsetFetchRequestTopics(name=TOPIC, partition_indexes=[partition])]
        request = messages.OffsetFetchRequest(groups=[messages.OffsetFetchRequestGroup(group_id=GROUP, topics=topics)])
        answer = await eventually(lambda: self.coordinator.ask(request, messages.OffsetFetchResponse, 8), 60)
        return answer.groups[0].topics[0].partitions[0].committed_offset

    async def reset(self, partition=0):
        """Returns the position of a consumer with `auto.offset.reset=latest`."""
        assert await self.committed(partition) == -1
        return await self.list_offset(partition)


class ClassicClient(ScriptedClient):
    member_id = ""
    epoch = 0
    has_partitions = False

    async def heartbeat(self):
        request = messages.HeartbeatRequest(group_id=GROUP, generation_id=self.epoch, member_id=self.member_id)
        answer = await self.coordinator.ask(request, messages.HeartbeatResponse, 3)
        if answer is not None and answer.error_code:
            self.has_partitions = False
            await self._join()

    async def _join(self):
        join = messages.JoinGroupRequest(
            group_id=GROUP,
            session_timeout_ms=20_000,
            rebalance_timeout_ms=2000,
            member_id=self.member_id,
            protocol_type="consumer",
            protocols=[messages.JoinGroupRequestProtocol(name="range", metadata=SUBSCRIPTION)],
        )
        if (joined := await self.coordinator.ask(join, messages.JoinGroupResponse, 7)) is None:
            return
        self.member_id = "" if joined.error_code == ErrorCode.UNKNOWN_MEMBER_ID else joined.member_id
        if not joined.error_code:
            self.epoch = joined.generation_id
            share = messages.SyncGroupRequestAssignment(member_id=self.member_id, assignment=ASSIGNMENT)
            sync = messages.SyncGroupRequest(
                group_id=GROUP, generation_id=self.epoch, member_id=self.member_id, assignments=[share]
            )
            synced = await self.coordinator.ask(sync, messages.SyncGroupResponse, 3)
            self.has_partitions = synced is not None and bool(assigned_partitions(bytes(synced.assignment)))


class ConsumerProtocolClient(ScriptedClient):
    member_id = "member"
    epoch = 0
    has_partitions = ()

    async def heartbeat(self):
        request = messages.ConsumerGroupHeartbeatRequest(
            group_id=GROUP,
            member_id=self.member_id,
            member_epoch=self.epoch,
            rebalance_timeout_ms=2000,
            subscribed_topic_names=[TOPIC],
            topic_partitions=list(self.has_partitions),
        )
        if (answer := await self.coordinator.ask(request, messages.ConsumerGroupHeartbeatResponse, 1)) is not None:
            self.epoch = 0 if answer.error_code else answer.member_epoch
            self.has_partitions = () if answer.error_code else answer.assignment.topic_partitions


class PauseScene:
    def __init__(self, cluster):
        self.world = cluster.world
        self.cluster = cluster
        self.names = [broker.name for broker in self.cluster.members.values()]
        self.tool = ScriptedClient(self, "lag-exporter")
        self.twin = ScriptedClient(self, CLIENT)
        """Has the member's client ID and host, but is not in its group."""
        self._heartbeats = None

    async def play(self, script, kind, partitions):
        await eventually(lambda: all(broker.ready for broker in self.cluster.members.values()))
        await create(self.tool.links, partitions=partitions, replicas=3, min_isr=2)
        await self.tool.produce(OLD_RECORDS)
        self.start_member(kind, CLIENT)
        await eventually(lambda: self.member.has_partitions, 60)
        await self.in_sync()
        try:
            await script(self)
        finally:
            self._heartbeats.cancel()

    def start_member(self, kind, client_id):
        async def heartbeats(member):
            while True:
                await member.heartbeat()
                await asyncio.sleep(0.5)

        if self._heartbeats is not None:
            self._heartbeats.cancel()
        self.member = kind(self, client_id)
        self._heartbeats = asyncio.create_task(heartbeats(self.member))

    def stop_member(self):
        self._heartbeats.cancel()

    @property
    def image(self):
        images = (broker.node.image for broker in self.cluster.members.values() if broker.ready)
        return max(images, key=lambda image: image.offset)

    def leader(self, topic):
        return self.cluster.members[self.image.topics[topic].partitions[0].leader]

    async def in_sync(self):
        names = TOPIC, OFFSETS_TOPIC
        await eventually(lambda: all(len(self.image.topics[name].partitions[0].isr) == 3 for name in names), 60)

    async def fail_over(self, topic):
        former = self.leader(topic)
        former.kill()
        await eventually(lambda: self.image.topics[topic].partitions[0].leader not in (-1, former.node_id), 60)
        former.start()
        await eventually(lambda: former.ready, 60)
        await self.in_sync()

    async def call(self, call, query):
        broker = self.leader(OFFSETS_TOPIC)
        return await broker.machine.run(broker.node.services.metadata.calls.ask_node(broker.node_id, call, query))

    async def pause(self, seconds=None):
        async def stands_still():
            return (await self.call(PAUSE_STATUS, OneGroup(GROUP))).stands_still

        await self.call(PAUSE_GROUP, PauseQuery(GROUP, PauseOptions(seconds)))
        await eventually(stands_still, 60)
        await eventually(lambda: not self.member.has_partitions, 60)

    async def resume(self):
        await self.call(RESUME_GROUP, ResumeQuery(GROUP, ""))
        await eventually(lambda: self.member.has_partitions, 60)

    async def commit(self, offset):
        request = commit_request(GROUP, {(TOPIC, 0): offset})
        request.member_id = self.member.member_id
        request.generation_id_or_member_epoch = self.member.epoch
        answer = await self.member.coordinator.ask(request, messages.OffsetCommitResponse, 9)
        assert not answer.topics[0].partitions[0].error_code

    async def check_pause_is_rejected(self):
        for options in (PauseOptions(), PauseOptions(plan=True), PauseOptions(seconds=120, move_id="seek")):
            with pytest.raises(ApiError) as raised:
                await self.call(PAUSE_GROUP, PauseQuery(GROUP, options))
            assert f"{TOPIC}-0" in raised.value.message
        assert (await self.call(PAUSE_STATUS, OneGroup(GROUP))).pause is None


async def pause_needs_a_commit_in_a_partition_with_records(scene):
    assert await scene.member.reset() == OLD_RECORDS
    await scene.tool.produce(1)
    await scene.check_pause_is_rejected()
    assert await scene.member.committed(1) == -1, "a rejected pause changes nothing"

    await scene.commit(OLD_RECORDS)
    await scene.pause()
    await scene.tool.produce(1)
    await scene.resume()
    assert await scene.member.committed() == OLD_RECORDS
    assert await scene.twin.list_offset() == OLD_RECORDS + 2


async def empty_partition_resumes_at_its_start(scene):
    await scene.commit(OLD_RECORDS)
    await scene.call(PAUSE_GROUP, PauseQuery(GROUP, PauseOptions(plan=True)))
    assert await scene.member.committed(1) == -1
    await scene.pause()
    await scene.tool.produce(2, partition=1)
    await scene.fail_over(OFFSETS_TOPIC)
    await scene.resume()
    assert [await scene.member.committed(partition) for partition in (0, 1)] == [OLD_RECORDS, 0]
    assert await scene.twin.list_offset(1) == 2


async def added_partition_resumes_at_its_start(scene):
    await scene.commit(OLD_RECORDS)
    await scene.pause(seconds=15)
    request = messages.CreatePartitionsRequest(
        topics=[messages.CreatePartitionsTopic(name=TOPIC, count=3, assignments=None)], timeout_ms=5000
    )
    await (await scene.tool.links.any()).request(request, expect=messages.CreatePartitionsResponse)
    await scene.tool.produce(2, partition=2)
    await asyncio.sleep(2)
    with patch("sprawl.broker.groups.coordinator.added_partitions.ADDITION_RETENTION_MS", 0):  # the pause outlasts it
        await eventually(lambda: scene.member.has_partitions, 60)
        assert await scene.member.committed(2) == 0


async def new_topic_resumes_at_its_start(scene):
    await scene.commit(OLD_RECORDS)
    await scene.pause()
    request = messages.DeleteTopicsRequest(topic_names=[TOPIC], timeout_ms=5000)
    await (await scene.tool.links.any()).request(request, version=5, expect=messages.DeleteTopicsResponse)
    await create(scene.tool.links, partitions=1, replicas=3, min_isr=2)
    await scene.tool.produce(OLD_RECORDS + 2)
    await asyncio.sleep(2)
    await scene.resume()
    assert await scene.member.committed() == 0


async def stopped_group_needs_its_commits_too(scene):
    scene.stop_member()
    while (await scene.call(PAUSE_STATUS, OneGroup(GROUP))).members:
        await asyncio.sleep(1)

    for partition in (1, 0):
        with pytest.raises(ApiError, match="no committed offset"):
            await scene.call(PAUSE_GROUP, PauseQuery(GROUP, PauseOptions()))
        commit = commit_request(GROUP, {(TOPIC, partition): 0})
        await eventually(partial(scene.tool.coordinator.ask, commit, messages.OffsetCommitResponse, 9), 60)
    assert (await scene.call(PAUSE_GROUP, PauseQuery(GROUP, PauseOptions()))).stands_still


def play(script, kind=ClassicClient):
    run_cluster(lambda cluster: PauseScene(cluster).play(script, kind, 2), 3, SETTINGS, strict=True)


CALLS = "sprawl.broker.groups.pause_calls:GroupPauseCalls"
SHELL = "sprawl.broker.groups.coordinator.pause_shell:GroupPauseShell"
PLANTED_BUGS = {
    pause_needs_a_commit_in_a_partition_with_records: [
        Mutant("records-are-overlooked", f"{CALLS}._starts_of_empty_partitions", "!= ends.get(key)", "< 0"),
    ],
    empty_partition_resumes_at_its_start: [
        Mutant("plan-commits", f"{CALLS}._pause", "if not options.plan", "if True"),
        Mutant("empty-partition-gets-no-commit", f"{CALLS}._pause", "if not options.plan", "if False"),
    ],
    added_partition_resumes_at_its_start: [],
    stopped_group_needs_its_commits_too: [
        Mutant(
            "stopped-group-is-not-checked", f"{CALLS}._starts_of_empty_partitions", "not query.options.move_id", "False"
        ),
    ],
    new_topic_resumes_at_its_start: [
        Mutant("new-topic-gets-no-commit", f"{SHELL}._run", "await self._start_new_topics(group_id)", "pass"),
    ],
}


@pytest.mark.long
@pytest.mark.parametrize("kind", [ClassicClient, ConsumerProtocolClient])
@pytest.mark.parametrize("script", PLANTED_BUGS, ids=lambda script: script.__name__)
def test_a_pause_skips_no_records(script, kind):
    play(script, kind)


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "bug"), [pytest.param(script, bug, id=bug.name) for script, bugs in PLANTED_BUGS.items() for bug in bugs]
)
def test_planted_bug_is_caught(script, bug):
    with planted(bug), pytest.raises((AssertionError, pytest.fail.Exception)):
        play(script)
