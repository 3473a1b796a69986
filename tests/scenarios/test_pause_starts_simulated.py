"""A paused group resumes where its member started in partitions without a commit. Three simulated brokers.

Records have old event times, so that a lookup by the time of the pause cannot hide a lost start offset.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from unittest.mock import patch

import pytest

from sprawl.admin.operations.groups.seeking import commit_request
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.pauses import PAUSE_GROUP, PAUSE_STATUS, RESUME_GROUP, PauseOptions, PauseQuery, ResumeQuery
from sprawl.base.wire.client import ClientError
from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.groups.saved_offsets import SaveReason
from sprawl.broker.groups.subscription import assigned_partitions
from sprawl.cluster.metadata import capabilities
from sprawl.cluster.metadata.latest_limits import LATEST_LIMITS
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
    "offsets.retention.check.interval.ms": "2000",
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

    async def produce(self, count, partition=0, age_ms=3_600_000):
        timestamp_ms = self._clock.wall_ms() - age_ms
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

    async def committed(self, partition=0, *others):
        topics = [messages.OffsetFetchRequestTopics(name=TOPIC, partition_indexes=[partition, *others])]
        request = messages.OffsetFetchRequest(groups=[messages.OffsetFetchRequestGroup(group_id=GROUP, topics=topics)])
        answer = await eventually(lambda: self.coordinator.ask(request, messages.OffsetFetchResponse, 8), 60)
        return answer.groups[0].topics[0].partitions[0].committed_offset

    async def reset(self, partition=0):
        """Returns the position of a consumer with `auto.offset.reset=latest`."""
        assert await self.committed(partition) == -1
        return await self.list_offset(partition)


class ClassicClient(ScriptedClient):
    member_id = ""
    instance_id = None
    epoch = 0
    has_partitions = False

    async def heartbeat(self):
        request = messages.HeartbeatRequest(
            group_id=GROUP, generation_id=self.epoch, member_id=self.member_id, group_instance_id=self.instance_id
        )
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
            group_instance_id=self.instance_id,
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


class StaticClient(ClassicClient):
    instance_id = "pod-0"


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

    async def pause_with_records(self):
        """The member has started, and has not processed a first record. Another one arrives during the pause."""
        assert await self.member.reset() == OLD_RECORDS
        await self.tool.produce(1)
        await self.pause()
        await self.tool.produce(1)

    async def commit(self, offset):
        request = commit_request(GROUP, {(TOPIC, 0): offset})
        request.member_id = self.member.member_id
        request.generation_id_or_member_epoch = self.member.epoch
        answer = await self.member.coordinator.ask(request, messages.OffsetCommitResponse, 9)
        assert not answer.topics[0].partitions[0].error_code

    def saved(self, kind):
        shard = self.leader(OFFSETS_TOPIC).node.services.groups.service.coordinator.shard_of(GROUP)
        return shard.pauses.starts(GROUP).partitions(kind)


async def first_record_is_not_skipped(scene):
    assert await scene.member.reset() == OLD_RECORDS
    await scene.tool.produce(1)
    assert await scene.member.committed() == -1, "an application may check its offsets at any time"
    await scene.pause()
    await scene.tool.produce(1)
    await scene.resume()
    await asyncio.sleep(5)
    assert await scene.member.reset() == OLD_RECORDS
    assert await scene.member.list_offset(timestamp=-2) == 0


async def each_step_survives_a_failover(scene):
    assert await scene.member.reset() == OLD_RECORDS
    await scene.tool.produce(1)
    await scene.fail_over(OFFSETS_TOPIC)
    await scene.pause()
    await scene.fail_over(OFFSETS_TOPIC)
    await scene.resume()
    await asyncio.sleep(2)
    assert await scene.member.committed() == -1
    await scene.fail_over(TOPIC)
    await scene.fail_over(OFFSETS_TOPIC)
    assert await scene.member.list_offset() == OLD_RECORDS
    await scene.commit(OLD_RECORDS + 1)
    await asyncio.sleep(5)
    assert not scene.saved(SaveReason.PAUSED_START)
    assert not LATEST_LIMITS.read(scene.image)


async def leader_has_stale_metadata(scene):
    def controller():
        return next(broker for broker in scene.cluster.members.values() if broker.node.services.quorum.leading)

    while scene.leader(TOPIC) is controller():
        await scene.fail_over(TOPIC)
    await scene.pause_with_records()
    await scene.resume()
    await asyncio.sleep(2)
    scene.world.links.between(controller().name, scene.leader(TOPIC).name).latency = 0.4
    assert await scene.member.reset() == OLD_RECORDS


async def other_clients_get_the_log_end(scene):
    end = OLD_RECORDS + 2
    await scene.pause_with_records()
    assert await scene.twin.reset() == end, "during the pause"
    await scene.resume()
    assert await scene.tool.reset() == end
    assert await scene.twin.list_offset() == end, "until the member has fetched its offsets"
    assert await scene.member.committed() == -1
    assert await scene.tool.list_offset() == end
    assert await scene.twin.list_offset() == OLD_RECORDS, "a twin cannot be distinguished from the member"
    assert await scene.member.reset() == OLD_RECORDS, "and does not use up the member's start"
    assert len(LATEST_LIMITS.read(scene.image)) == 1
    await scene.commit(end)
    await asyncio.sleep(1)
    assert await scene.twin.list_offset() == end
    await asyncio.sleep(5)
    assert not scene.saved(SaveReason.MEMBER_START) + scene.saved(SaveReason.PAUSED_START)


async def group_never_commits(scene):
    with patch("sprawl.broker.groups.coordinator.start_offsets.RESET_SECONDS", 10):
        await scene.pause_with_records()
        await asyncio.sleep(15)
        await scene.resume()
        assert await scene.member.reset() == OLD_RECORDS
        await asyncio.sleep(15)
        assert await scene.twin.list_offset() == OLD_RECORDS + 2
        await scene.pause()
        await scene.resume()
        assert await scene.member.reset() == OLD_RECORDS


async def member_restarts_with_another_client_id(scene):
    await scene.pause_with_records()
    scene.start_member(type(scene.member), "restarted")
    await asyncio.sleep(5)
    await scene.resume()
    assert await scene.member.reset() == OLD_RECORDS


async def start_follows_the_current_member(scene):
    assert await scene.member.reset() == OLD_RECORDS
    await scene.tool.produce(2)
    scene.start_member(ClassicClient, CLIENT)
    await eventually(lambda: scene.member.has_partitions, 60)
    assert await scene.member.reset() == OLD_RECORDS + 2
    await scene.pause()
    await scene.resume()
    assert await scene.member.reset() == OLD_RECORDS + 2


async def pause_expires_after_partitions_were_added(scene):
    await scene.pause(seconds=15)  # the member has no saved start, as after an upgrade
    await scene.tool.produce(1)
    request = messages.CreatePartitionsRequest(
        topics=[messages.CreatePartitionsTopic(name=TOPIC, count=2, assignments=None)], timeout_ms=5000
    )
    await (await scene.tool.links.any()).request(request, expect=messages.CreatePartitionsResponse)
    await scene.tool.produce(2, partition=1)
    await asyncio.sleep(2)
    with patch(
        "sprawl.broker.groups.coordinator.added_partitions.ADDITION_RETENTION_MS", 0
    ):  # the pause outlasts that rule
        await eventually(lambda: scene.member.has_partitions, 60)
        assert [await scene.member.reset(partition) for partition in (0, 1)] == [OLD_RECORDS, 0]


async def topic_is_created_again(scene):
    await scene.pause_with_records()
    request = messages.DeleteTopicsRequest(topic_names=[TOPIC], timeout_ms=5000)
    await (await scene.tool.links.any()).request(request, version=5, expect=messages.DeleteTopicsResponse)
    await create(scene.tool.links, partitions=1, replicas=3, min_isr=2)
    await asyncio.sleep(1)
    await scene.tool.produce(OLD_RECORDS + 2)
    await scene.resume()
    assert await scene.member.reset() == 0


async def retention_has_passed_the_start(scene):
    await scene.pause_with_records()
    trim = messages.DeleteRecordsPartition(partition_index=0, offset=OLD_RECORDS + 1)
    topics = [messages.DeleteRecordsTopic(name=TOPIC, partitions=[trim])]
    client = await scene.tool.links.to(scene.leader(TOPIC).name)
    await client.request(messages.DeleteRecordsRequest(topics=topics), expect=messages.DeleteRecordsResponse)
    await scene.resume()
    assert await scene.member.reset() == OLD_RECORDS + 1


async def pause_was_written_by_release_0_6(scene):
    broker = scene.leader(OFFSETS_TOPIC)
    pauses = broker.node.services.groups.service.coordinator.shard_of(GROUP).pauses
    with patch("sprawl.broker.groups.coordinator.start_offsets.GroupStartOffsets.needs_hold", return_value=False):
        await broker.machine.run(pauses.pause(GROUP, "User:ada", PauseOptions()))
        await asyncio.sleep(10)
        await scene.tool.produce(2, age_ms=0)
    await scene.fail_over(OFFSETS_TOPIC)
    await scene.resume()
    assert await scene.member.reset() == OLD_RECORDS


async def brokers_of_release_0_6_remain(scene):
    with patch.object(capabilities, "supports", lambda _, wanted: wanted is not capabilities.Capability.START_OFFSETS):
        try:
            await scene.pause()
            raise AssertionError("the pause could skip records")
        except ApiError as error:
            rejection = error.message
        assert "upgrade it" in rejection
        await scene.commit(OLD_RECORDS)
        await scene.pause()


def play(script, kind=ClassicClient, partitions=1, **settings):
    run_cluster(lambda cluster: PauseScene(cluster).play(script, kind, partitions), 3, SETTINGS | settings, strict=True)


@pytest.mark.parametrize("kind", [ClassicClient, pytest.param(ConsumerProtocolClient, marks=pytest.mark.long)])
def test_a_fetched_first_record_is_delivered_after_the_pause(kind):
    play(first_record_is_not_skipped, kind)


@pytest.mark.long
@pytest.mark.parametrize(
    ("requests", "records"),
    [
        pytest.param([range(12)], 1, id="one-request"),
        pytest.param([[partition] for partition in range(12)], 2, id="one-request-per-partition"),
    ],
)
def test_a_new_group_does_not_write_a_record_per_partition(requests, records):
    async def script(scene):
        log = scene.leader(OFFSETS_TOPIC).node.services.records.router.leader(OFFSETS_TOPIC, 0)
        await scene.tool.produce(2, partition=11)
        before = log.high_watermark
        for partitions in requests:
            assert await scene.member.committed(*partitions) == -1
        await scene.tool.produce(1, partition=11)
        await asyncio.sleep(0.5)
        assert log.high_watermark - before == records

        await scene.fail_over(OFFSETS_TOPIC)
        await scene.pause()
        await scene.resume()
        assert [await scene.member.reset(partition) for partition in (0, 5, 11)] == [OLD_RECORDS, 0, 2]

    play(script, partitions=12)


@pytest.mark.long
def test_start_offsets_reach_clients_through_any_broker():
    play(other_clients_get_the_log_end, **{"sprawl.routing": "any"})


@pytest.mark.long
@pytest.mark.parametrize("kind", [ClassicClient, StaticClient, ConsumerProtocolClient])
def test_a_member_that_restarts_during_the_pause_gets_the_start_offset(kind):
    play(member_restarts_with_another_client_id, kind)


STARTS = "sprawl.broker.groups.coordinator.start_offsets:GroupStartOffsets"
NODE = "sprawl.node.wiring.pause_starts:PauseStarts"
PLANTED_BUGS = {
    first_record_is_not_skipped: [
        Mutant("start-moves-with-each-fetch", f"{STARTS}._needing_log_end", "not is_current and ", ""),
    ],
    each_step_survives_a_failover: [
        Mutant(
            "failover-forgets-starts",
            "sprawl.broker.groups.coordinator.shard:Shard.replay",
            "self.apply_member_starts(record)",
            "pass",
        ),
    ],
    leader_has_stale_metadata: [Mutant("leader-not-awaited", f"{NODE}._confirm", "nodes=online", "nodes=[]")],
    other_clients_get_the_log_end: [
        Mutant("any-client-is-a-member", f"{NODE}.before_reset", "client.id not in", "False and"),
        Mutant("limit-outlives-the-commit", f"{NODE}._needed_starts", ") == start]", ") or True]"),
    ],
    group_never_commits: [
        Mutant(
            "start-is-held-forever",
            "sprawl.broker.groups.coordinator.start_offsets:ResetTimers.has_expired",
            ">= RESET_SECONDS",
            "< 0",
        ),
    ],
    start_follows_the_current_member: [
        Mutant("start-of-a-former-member", f"{STARTS}._needing_log_end", "start.generation == generation", "True"),
    ],
    pause_expires_after_partitions_were_added: [
        Mutant(
            "added-partition-is-old",
            "sprawl.broker.groups.coordinator.start_offsets:_is_new",
            "index >= len(topic.partitions)",
            "False",
        ),
    ],
    topic_is_created_again: [],
    retention_has_passed_the_start: [],
    pause_was_written_by_release_0_6: [
        Mutant("no-lookup-by-time", "sprawl.broker.handlers.log_offsets:_lower_to", "offset = record[0]", "pass"),
    ],
    brokers_of_release_0_6_remain: [],
}


@pytest.mark.long
@pytest.mark.parametrize("script", PLANTED_BUGS, ids=lambda script: script.__name__)
def test_a_pause_skips_no_records(script):
    play(script)


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "bug"), [pytest.param(script, bug, id=bug.name) for script, bugs in PLANTED_BUGS.items() for bug in bugs]
)
def test_planted_bug_is_caught(script, bug):
    with planted(bug), pytest.raises(AssertionError):
        play(script)
