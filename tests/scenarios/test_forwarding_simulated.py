"""After a planned move, the former leader forwards some producers' batches, and redirects the others."""

import asyncio
from uuid import UUID

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.broker.partitions.leader_moves import LeaderMoves
from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AclCreation,
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    ApiVersionsRequest,
    CreateAclsRequest,
    DeleteTopicsRequest,
    EntityData,
    OpData,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import PORT, services_of
from tools.simulate.reading import read_numbers
from tools.simulate.run import simulate
from tools.simulate.world import WorldPlan

REDIRECTED = ErrorCode.NOT_LEADER_OR_FOLLOWER


class MovingTopic:
    """Three brokers, of which the first leads partition 0 and the second partition 1."""

    def __init__(self, cluster):
        self.world = cluster.world
        self.cluster = cluster
        self.links = ClientLinks(cluster.world.driver.runtime, ["n2"])

    async def start(self):
        self.cluster.start()
        await asyncio.sleep(5)
        await create(self.links, partitions=2, replicas=3, min_isr=2)
        await self.move(1)
        await self.move(2, partition=1)
        await asyncio.sleep(2)

    async def move(self, leader, partition=0):
        member = next(member for member in self.cluster.up if services_of(member).quorum.leading)
        controller = services_of(member).metadata.controller
        replicas = sorted([1, 2, 3], key=lambda broker: broker != leader)
        await member.machine.run(controller.reassign([Reassignment(TOPIC, partition, replicas)]))
        await member.machine.run(controller.elect_leaders([Election(TOPIC, partition, ElectionType.PREFERRED)]))

    async def connect(self, software="unknown", broker="n1"):
        client = await KafkaClient(self.world.driver.runtime).connect(broker, PORT)
        await client.request(ApiVersionsRequest(client_software_name=software, client_software_version="1"))
        return client


def run(scenario, **settings):

    async def run(cluster):
        topic = MovingTopic(cluster)
        await topic.start()
        await scenario(topic)

    run_cluster(run, 3, {"sprawl.forecast.enable": "false", **settings}, start=False)


def request(number=0, acks=-1, partitions=(0,), **producer):
    batch = bytes(build_batch([Record(0, 0, None, b"%d" % number)], **producer))
    data = [PartitionProduceData(index=index, records=batch) for index in partitions]
    return ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=[TopicProduceData(name=TOPIC, partition_data=data)])


async def error_of(client, version=7, **batch):
    (row,) = (await client.request(request(**batch), version)).responses[0].partition_responses
    assert row.base_offset >= -1
    return row.error_code


def test_only_clients_that_may_not_retry_in_order_are_forwarded():
    async def scenario(topic):
        await topic.move(2)
        await asyncio.sleep(0.1)
        assert await error_of(await topic.connect()) == ErrorCode.NONE
        assert await error_of(await topic.connect(), version=10) == REDIRECTED
        assert await error_of(await topic.connect("sarama")) == REDIRECTED
        assert await error_of(await topic.connect(), producer_id=1, producer_epoch=0, base_sequence=0) == REDIRECTED
        assert services_of(topic.cluster.members[1]).records.former_leader.forwarded_batches == 1

    run(scenario)


def test_java_without_idempotence_is_disconnected_while_it_pauses():
    async def scenario(topic):
        await topic.move(2)
        await asyncio.sleep(0.1)
        java = await topic.connect("apache-kafka-java")
        response = await java.request(request(acks=1), 12)
        assert response.responses[0].partition_responses[0].error_code == ErrorCode.NONE
        assert java.connected
        await asyncio.sleep(response.throttle_time_ms / 1000)
        assert not java.connected

    run(scenario)


@pytest.mark.parametrize("seconds", [0, 5])
def test_forwarding_ends_after_the_configured_time(seconds):
    async def scenario(topic):
        client = await topic.connect()
        await topic.move(2)
        if seconds:
            await asyncio.sleep(seconds - 0.1)
            assert await error_of(client) == ErrorCode.NONE
        await asyncio.sleep(0.2)
        assert await error_of(client) == REDIRECTED

    run(scenario, **{"sprawl.produce.forwarding.ms": str(seconds * 1000)})


def test_connection_returns_to_the_direct_path_after_a_rejection(monkeypatch):
    async def scenario(topic):
        await asyncio.sleep(6)
        client = await topic.connect()
        await topic.move(2)
        response = await client.request(request(partitions=[0, 1]), 7)
        assert [row.error_code for row in response.responses[0].partition_responses] == [ErrorCode.NONE, REDIRECTED]

        await topic.move(1)
        await asyncio.sleep(6)
        monkeypatch.delattr("sprawl.broker.any_node.produce.AnyNodeProduce._route")
        assert await error_of(client) == ErrorCode.NONE

    run(scenario, **{"sprawl.produce.forwarding.ms": "5000"})


def test_forwarded_batches_are_authorized_as_the_client():
    async def scenario(topic):
        client = await topic.connect()
        await topic.move(2)
        assert await error_of(client) == ErrorCode.NONE

        deny_write = AclCreation(
            resource_type=2,
            resource_name=TOPIC,
            resource_pattern_type=3,
            principal="User:ANONYMOUS",
            host="*",
            operation=4,
            permission_type=2,
        )
        await client.request(CreateAclsRequest(creations=[deny_write]))
        await asyncio.sleep(1)
        assert await error_of(client) == ErrorCode.TOPIC_AUTHORIZATION_FAILED

    run(scenario, **{"authorizer.class.name": "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"})


def test_quota_throttles_a_forwarded_client():
    async def scenario(topic):
        client = await topic.connect()
        quota = AlterClientQuotasRequestEntryData(
            entity=[EntityData(entity_type="client-id", entity_name=None)],
            ops=[OpData(key="producer_byte_rate", value=100.0)],
        )
        await client.request(AlterClientQuotasRequest(entries=[quota]))
        await topic.move(2)
        await asyncio.sleep(1)
        response = await client.request(request(number=10**4000), 7)
        assert response.responses[0].partition_responses[0].error_code == ErrorCode.NONE
        assert response.throttle_time_ms > 0

    run(scenario)


def test_new_leader_commits_without_waiting_for_the_followers_long_polls():
    async def scenario(topic):
        client = await topic.connect(broker="n2")
        await error_of(client, partitions=[1])  # restarts the long polls
        began = topic.world.now
        await topic.move(2)
        assert await error_of(client, version=12) == ErrorCode.NONE
        assert topic.world.now - began < 0.15

    run(scenario)


@pytest.mark.parametrize(("sending_seconds", "min_stop", "max_stop"), [(0, 0, 1), (4, 4, 7), (60, 7, 9)])
def test_stop_waits_a_bounded_time_for_producers_with_acks_0(sending_seconds, min_stop, max_stop):
    async def scenario(topic):
        async def send():
            for number in range(sending_seconds):
                if not client.connected:
                    return number
                await client.send(request(number, acks=0), 7)
                await asyncio.sleep(1)
            return sending_seconds

        client = await topic.connect()
        sending = asyncio.create_task(send())
        began = topic.world.now
        await asyncio.sleep(0.1)
        await topic.cluster.members[1].stop()

        assert min_stop <= topic.world.now - began < max_stop
        sent = await sending
        assert [number for _, number in await read_numbers(topic.links, TOPIC)] == list(range(sent))

    run(scenario)


def test_aiokafka_is_redirected_whatever_its_client_id():
    async def scenario(topic):
        client = await topic.connect()
        await client.request(ApiVersionsRequest(), 0)
        await topic.move(2)
        await asyncio.sleep(0.1)
        assert await error_of(client, version=8) == ErrorCode.NONE
        assert await error_of(client, version=7) == REDIRECTED

    run(scenario)


def test_busy_producer_with_acks_0_is_disconnected_without_losing_the_requests_in_transit():
    async def scenario(topic):
        client = await topic.connect("librdkafka")
        await topic.move(2)
        await asyncio.sleep(7)
        topic.world.links.between(topic.world.driver.name, "n1").latency = 0.05
        sent = 0
        while client.connected:
            await client.send(request(sent, acks=0), 7)
            sent += 1
            assert sent < 1000, "the client was not disconnected"
            await asyncio.sleep(0.002)

        await asyncio.sleep(1)
        assert [number for _, number in await read_numbers(topic.links, TOPIC)] == list(range(sent))

    run(scenario)


def test_client_that_returns_without_new_metadata_is_disconnected_only_once():
    async def scenario(topic):
        await topic.move(2)
        clients = [await topic.connect()]
        for _ in range(25):
            assert await error_of(clients[-1]) == ErrorCode.NONE
            await asyncio.sleep(1)
            if not clients[-1].connected:
                clients.append(await topic.connect())
        assert len(clients) == 2

    run(scenario)


@pytest.mark.parametrize("is_memory_scarce", [False, True])
@pytest.mark.parametrize("is_relay_open", [False, True])
def test_batch_waits_for_a_paused_leader_unless_others_need_the_memory(monkeypatch, is_relay_open, is_memory_scarce):
    async def scenario(topic):
        client = await topic.connect()
        await topic.move(2)
        if is_relay_open:
            await error_of(client)

        monkeypatch.setattr("sprawl.base.wire.memory.RequestMemory.contended", is_memory_scarce)
        leader = topic.cluster.members[2].machine
        leader.pause()
        asyncio.get_running_loop().call_later(6, leader.resume)
        assert (await error_of(client) != ErrorCode.NONE) == is_memory_scarce

    run(scenario, **{"broker.session.timeout.ms": "9000"})


def test_short_timeout_of_one_producer_does_not_fail_the_batches_of_others_at_a_paused_leader():
    async def scenario(topic):
        impatient = await topic.connect()
        patient = await topic.connect()
        await topic.move(2)
        await error_of(patient)

        leader = topic.cluster.members[2].machine
        leader.pause()
        asyncio.get_running_loop().call_later(7, leader.resume)
        hurried = request(acks=0)
        hurried.timeout_ms = 500
        await impatient.send(hurried, 7)
        await asyncio.sleep(0.1)
        assert await error_of(patient) == ErrorCode.NONE

    run(scenario, **{"broker.session.timeout.ms": "9000"})


def test_forwarding_ends_with_its_topic():
    async def scenario(topic):
        await topic.move(2)
        java = await topic.connect("apache-kafka-java")
        await java.request(DeleteTopicsRequest(topic_names=[TOPIC], timeout_ms=5000), 5)
        await create(topic.links, partitions=2, replicas=3, min_isr=2)
        await asyncio.sleep(1)
        assert (await java.request(request(acks=1), 12)).throttle_time_ms == 0
        await asyncio.sleep(1)
        assert java.connected

    run(scenario)


def test_leader_move_that_cannot_drain_leaves_the_replica_order_unchanged():
    async def scenario(topic):
        member = next(member for member in topic.cluster.up if services_of(member).quorum.leading)
        services = services_of(member)

        async def move():
            moving = services.metadata.controller.move_leaders([Reassignment(TOPIC, 0, [2, 1, 3])])
            (error,) = await member.machine.run(moving)
            partition = services.image().topics[TOPIC].partitions[0]
            return error and error.code, partition.leader, partition.replicas

        follower = topic.cluster.members[3].machine
        follower.pause()
        await error_of(await topic.connect(), acks=1)
        assert await move() == (ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, 1, (1, 2, 3))
        follower.resume()
        assert await move() == (None, 2, (2, 1, 3))

    run(scenario, **{"broker.session.timeout.ms": "9000"})


def test_throttled_reassignment_does_not_pause_producers():
    async def scenario(topic):
        member = next(member for member in topic.cluster.up if services_of(member).quorum.leading)
        services = services_of(member)

        async def reassign(replicas, partitions=(0, 1)):
            moves = [Reassignment(TOPIC, index, replicas) for index in partitions]
            assert not any(await member.machine.run(services.metadata.controller.reassign(moves)))

        await topic.move(1, partition=1)
        await reassign([1, 2])
        client = await topic.connect()
        backlog = request(partitions=[1])
        backlog.topic_data[0].partition_data[0].records = bytes(build_batch([Record(0, 0, None, bytes(900_000))]))
        for _ in range(6):
            await client.request(backlog, 7)
            await error_of(client)

        await reassign([2, 3], partitions=[1])
        await asyncio.sleep(1)
        await reassign([2, 3], partitions=[0])
        while services.image().topics[TOPIC].partitions[0].leader == 1:
            began = topic.world.now
            assert await error_of(client) == ErrorCode.NONE
            assert topic.world.now - began < 0.3

    run(scenario, **{"sprawl.rebuild.bytes.per.second": "300000"})


def test_failover_starts_no_forwarding():
    moves = LeaderMoves(1)
    moves.handed_over.seconds = 330
    moves.handing_over.add("planned", UUID(int=1), 0, now=100)
    moves.leader_changed("planned", UUID(int=1), 0, leader=2, now=101)
    moves.leader_changed("failed", UUID(int=2), 0, leader=2, now=101)
    assert moves.handed_over.contains(("planned", 0), now=102)
    assert not moves.handed_over.contains(("failed", 0), now=102)


@pytest.mark.long
@pytest.mark.parametrize("routing", ["direct", "any"])
def test_same_moves_fail_records_only_without_hold_and_forwarding(routing):
    def failed_records(graceful):
        options = {
            "graceful": graceful,
            "routing": routing,
            "steps": ["elect", "reassign"],
            "faults": [],
            "local": False,
        }
        outcome = simulate(WorldPlan("handovers", 3, workloads=(), options=options))
        assert not outcome.problems
        return outcome.done["failed record"]

    assert failed_records(graceful=True) == 0
    assert failed_records(graceful=False) > 0
