"""Only evidence makes a leader: a node that may have a successor gives no stale answer, and sends its clients on."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.wire.client import ClientError
from sprawl.broker.handlers.served_by import Coordinated
from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment
from sprawl.node.services import APIS
from sprawl_protocol import messages as m
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.access_world import codes, filled
from tests.node.alerts.staged import holding
from tests.scenarios.busy_cluster import (
    patient_connections,  # noqa: F401
    play,
)
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks
from tools.simulate.cluster import services_of
from tools.simulate.firewalls import Firewalls

GROUP, TRANSACTION = range(2)
COORDINATED = [key for key, declared in APIS.items() if isinstance(declared.served_by, Coordinated)]


def links_of(busy, member, others=None):
    return Firewalls(busy.cluster, None, None).links_of(member, others)


def reject(busy, member):
    for link in links_of(busy, member):
        link.tcp_rejected = link.udp_blocked = True


async def ask(busy, member, request, version=None):
    return await (await busy.links.to(member.name)).request(request, version)


async def insist(busy, member, request, version=None):
    async with asyncio.timeout(20):
        while any(codes(answer := await ask(busy, member, request, version))):
            await asyncio.sleep(0.1)
    return answer


async def key_on(busy, member, kind):
    """Returns a group id or transactional id that the node coordinates."""
    for number in range(50):
        find = m.FindCoordinatorRequest(key=f"key{number}", key_type=kind)
        if (await insist(busy, member, find, 3)).node_id == member.node_id:
            return find.key
    raise AssertionError(f"{member.name} coordinates nothing")


def commit(group, offset):
    partition = m.OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
    return m.OffsetCommitRequest(
        group_id=group, topics=[m.OffsetCommitRequestTopic(name=TOPIC, partitions=[partition])]
    )


def position(group):
    return m.OffsetFetchRequest(group_id=group, topics=[m.TopicPartitionIndexes(name=TOPIC, partition_indexes=[0])])


def end_of(index):
    asked = m.ListOffsetsTopic(name=TOPIC, partitions=[m.ListOffsetsPartition(partition_index=index, timestamp=-1)])
    return m.ListOffsetsRequest(replica_id=-1, topics=[asked])


def produce(index, acks, value=b"-1"):
    data = m.PartitionProduceData(index=index, records=bytes(build_batch([Record(0, 0, None, value)])))
    topics = [m.TopicProduceData(name=TOPIC, partition_data=[data])]
    return m.ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=topics)


def led_by(busy, member):
    return next(partition.index for partition in busy.partitions if partition.leader == member.node_id)


def test_every_api_of_a_coordinator_needs_a_proof():
    names = {key.name for key in COORDINATED}
    of_coordinators = {
        key.name for key in APIS if "GROUP" in key.name or "TXN" in key.name or "TRANSACTION" in key.name
    }
    assert of_coordinators - names == {"WRITE_TXN_MARKERS"}  # each marker is written
    assert {"HEARTBEAT", "OFFSET_FETCH", "OFFSET_COMMIT", "OFFSET_DELETE", "INIT_PRODUCER_ID"} <= names


@pytest.mark.parametrize("key", COORDINATED, ids=lambda key: key.name)
def test_every_api_of_a_coordinator_can_refuse(key):
    kind = m.REQUESTS[key]
    request = filled(kind, FIELDS.get(key, {}))
    assert APIS[key].served_by.keys(request) != []
    version = kind.MAX_VERSION
    assert ErrorCode.NOT_COORDINATOR in codes(request.error_response(version, ErrorCode.NOT_COORDINATOR, ""))


SHARE_TOPICS = {"topics": [{"partitions": [{"partition": 0}]}]}
FIELDS = {
    ApiKey.INIT_PRODUCER_ID: {"transactional_id": "a"},
    ApiKey.OFFSET_COMMIT: {"topics": [{"partitions": [{}]}]},
    ApiKey.TXN_OFFSET_COMMIT: {"topics": [{"partitions": [{}]}]},
    ApiKey.OFFSET_FETCH: {"groups": [{"group_id": "a"}]},
    ApiKey.DESCRIBE_GROUPS: {"groups": ["a"]},
    ApiKey.DELETE_GROUPS: {"groups_names": ["a"]},
    ApiKey.CONSUMER_GROUP_DESCRIBE: {"group_ids": ["a"]},
    ApiKey.SHARE_GROUP_DESCRIBE: {"group_ids": ["a"]},
    ApiKey.STREAMS_GROUP_DESCRIBE: {"group_ids": ["a"]},
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: {"groups": [{"group_id": "a"}]},
    ApiKey.DESCRIBE_TRANSACTIONS: {"transactional_ids": ["a"]},
    **{key: SHARE_TOPICS for key in COORDINATED if "SHARE_GROUP_STATE" in key.name},
}


@pytest.mark.parametrize("seconds", [1.5, 12], ids=["before the doubt", "in doubt"])
def test_node_behind_a_rejecting_firewall_answers_nothing_from_its_state(seconds):
    async def trouble(busy):
        victim = busy.leader_beside_controller()
        group, name, index = (
            await key_on(busy, victim, GROUP),
            await key_on(busy, victim, TRANSACTION),
            led_by(busy, victim),
        )
        await insist(busy, victim, commit(group, 10), 8)
        await insist(busy, victim, m.InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=1000), 4)
        reject(busy, victim)
        await asyncio.sleep(seconds)
        end = m.EndTxnRequest(transactional_id=name, producer_id=77, producer_epoch=0, committed=True)
        everything = {"name": TOPIC, "partitions": [{"partition_index": index, "offset": -1}]}
        expected = [
            (position(group), 7, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
            (m.HeartbeatRequest(group_id=group, member_id="gone"), 3, ErrorCode.NOT_COORDINATOR),
            (m.DescribeGroupsRequest(groups=[group]), 5, ErrorCode.NOT_COORDINATOR),
            (end, 3, ErrorCode.NOT_COORDINATOR),
            (m.DescribeTransactionsRequest(transactional_ids=[name]), 0, ErrorCode.NOT_COORDINATOR),
            (end_of(index), 7, ErrorCode.NOT_LEADER_OR_FOLLOWER),
            (filled(m.DeleteRecordsRequest, {"topics": [everything]}), 2, ErrorCode.NOT_LEADER_OR_FOLLOWER),
            (produce(index, 1), 12, ErrorCode.NOT_LEADER_OR_FOLLOWER),
        ]
        clients = [ClientLinks(busy.runtime, [victim.name]) for _ in expected]
        connections = [await client.to(victim.name) for client in clients]
        answers = await asyncio.gather(
            *(each.request(request, version) for each, (request, version, _) in zip(connections, expected, strict=True))
        )
        assert [set(codes(answer)) - {0} for answer in answers] == [{code} for _, _, code in expected]
        assert any(codes(await ask(busy, victim, m.ListGroupsRequest())))
        busy.cluster.world.links.heal()
        await eventually(busy.is_whole, 30)

    play(trouble, producing=False)


@pytest.mark.long
def test_isolated_node_names_no_leader_and_closes_connections_that_keep_asking():
    async def trouble(busy):
        victim = busy.leader_beside_controller()
        index, group = led_by(busy, victim), await key_on(busy, victim, GROUP)
        metadata = m.MetadataRequest(topics=[m.MetadataRequestTopic(name=TOPIC)])
        client = await busy.links.to(victim.name)
        assert (await client.request(metadata, 12)).topics[0].partitions[index].leader_id == victim.node_id
        reject(busy, victim)
        await asyncio.sleep(8)
        row = (await client.request(metadata, 12)).topics[0].partitions[index]
        assert (row.leader_id, row.error_code) == (-1, ErrorCode.LEADER_NOT_AVAILABLE)
        found = await client.request(m.FindCoordinatorRequest(key=group), 3)
        assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert "redirects clients to other brokers" in "".join(victim.node.faults())
        await asyncio.sleep(2)
        assert victim.node_id in [broker.node_id for broker in (await client.request(metadata, 12)).brokers]
        with pytest.raises(ClientError):
            await client.request(metadata, 12)
        with pytest.raises(ClientError):
            await ask(busy, victim, metadata, 12)
        await asyncio.sleep(10)
        assert victim.node_id in [broker.node_id for broker in (await ask(busy, victim, metadata, 12)).brokers]
        busy.cluster.world.links.heal()
        await eventually(busy.is_whole, 30)
        await asyncio.sleep(1)
        assert (await insist(busy, victim, metadata, 12)).topics[0].partitions[index].leader_id == victim.node_id

    play(trouble, producing=False)


@pytest.mark.long
def test_without_a_controller_partitions_and_groups_go_on_at_the_pace_of_their_replicas():
    async def trouble(busy):
        voters = services_of(busy.controller).quorum.voters.ids
        last_voter, *lost = sorted(voters)
        living = [last_voter, *sorted(set(busy.cluster.members) - set(voters))]
        leader = busy.cluster.members[last_voter]
        await insist(busy, leader, m.FindCoordinatorRequest(key="g", key_type=GROUP), 3)  # creates the topic
        moves = [Reassignment(topic, index, living) for topic in (TOPIC, "__consumer_offsets") for index in range(3)]
        controller = busy.controller
        await controller.machine.run(services_of(controller).metadata.controller.reassign(moves))
        await asyncio.sleep(20)
        await eventually(busy.is_whole, 20)
        for node in lost:
            busy.cluster.members[node].kill()
        await asyncio.sleep(30)
        assert not leader.node.holds_lease
        began = busy.runtime.clock.monotonic()
        await insist(busy, leader, produce(0, 1), 12)
        await insist(busy, leader, commit("g", 7), 8)
        assert (await insist(busy, leader, position("g"), 7)).topics[0].partitions[0].committed_offset == 7
        assert (await insist(busy, leader, end_of(0), 7)).topics[0].partitions[0].offset == 1
        assert busy.runtime.clock.monotonic() - began < 0.1

    play(
        trouble,
        nodes=5,
        producing=False,
        settings={"sprawl.quorum.voters.max": "3", "sprawl.rebuild.partitions.max": "0"},
    )


def test_commit_that_was_refused_in_doubt_is_known_once_it_is_replicated():
    """No successor is elected, so the record stays in the log. The coordinator's state must not lack it."""

    async def trouble(busy):
        victim = busy.leader_beside_controller()
        group = await key_on(busy, victim, GROUP)
        await insist(busy, victim, commit(group, 1), 8)
        for member in busy.members:
            reject(busy, member)
        for link in links_of(busy, busy.controller):  # refused connections would make it propose a successor
            link.tcp_rejected, link.tcp_blocked = False, True
        assert any(codes(await ask(busy, victim, commit(group, 2), 8)))
        await asyncio.sleep(3)
        busy.cluster.world.links.heal()
        assert (await insist(busy, victim, position(group), 7)).topics[0].partitions[0].committed_offset == 2

    play(trouble, producing=False, settings={"replica.lag.time.max.ms": "30000"})


def test_leader_that_does_not_hear_of_its_hand_over_keeps_its_partitions_until_its_lease_ends():
    async def trouble(busy):
        victim, controller = busy.leader_beside_controller(), busy.controller
        index = led_by(busy, victim)
        others = [member.node_id for member in busy.members if member is not victim]
        decider = services_of(controller).metadata.controller
        await controller.machine.run(decider.reassign([Reassignment(TOPIC, index, [*others, victim.node_id])]))
        busy.cluster.world.links.between(controller.name, victim.name).tcp_blocked = True
        electing = controller.machine.run(decider.elect_leaders([Election(TOPIC, index, ElectionType.PREFERRED)]))
        replica = services_of(victim).records.partitions.find(TOPIC, index).replica
        electing = asyncio.ensure_future(electing)
        async with asyncio.timeout(8):
            while busy.partitions[index].leader == victim.node_id:
                await asyncio.sleep(0.01)
        assert replica.insync is not None
        assert not replica.has_leader_lease
        assert await electing == [None]

    settings = {"broker.heartbeat.interval.ms": "3000", "auto.leader.rebalance.enable": "false"}
    play(trouble, producing=False, settings=settings)


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "controller"])
@pytest.mark.parametrize("fault", ["reject", "mtu", "link"])
def test_clients_are_served_within_20_seconds_while_the_network_stays_broken(fault, role):
    async def trouble(busy):
        victim = busy.controller if role == "controller" else busy.leader_beside_controller()
        other = next(member for member in busy.members if member is not victim and member is not busy.controller)
        if fault == "reject":
            reject(busy, victim)
        elif fault == "link":
            for link in links_of(busy, victim, [other]):
                link.tcp_blocked = link.udp_blocked = True
        else:
            for link in links_of(busy, victim):
                link.largest_segment = 1400
            await ask(busy, victim, produce(led_by(busy, victim), 1, b"0" * 2000), 12)  # no follower gets this record
        await asyncio.sleep(15)
        assert await busy.latency() < 0.1
        leaders = {partition.leader for partition in busy.partitions}
        assert victim.node_id not in leaders or (fault == "link" and other.node_id not in leaders)
        assert await busy.latency(20) < 0.1
        busy.cluster.world.links.heal()
        await eventually(busy.is_whole, 40)

    play(trouble)


@pytest.mark.long
def test_alert_and_events_name_the_node_that_is_cut_off_and_its_return():
    async def trouble(busy):
        first, second = (member for member in busy.members if member is not busy.controller)
        for link in links_of(busy, first, [second]):
            link.tcp_blocked = True
        await asyncio.sleep(15)
        [alert] = holding("SprawlNetworkCut", {"services": services_of(busy.controller)})
        assert all(f"broker {member.node_id}" in alert.text for member in (first, second))
        busy.cluster.world.links.heal()
        await eventually(busy.is_whole, 40)
        (began,), (ended,) = await busy.events("cut-off"), await busy.events("cut-over")
        assert {began["broker"], *began["others"]} == {first.node_id, second.node_id}
        assert ended["broker"] == began["broker"]

    play(trouble)
