"""With `sprawl.routing=any`, routing metadata advertises a single broker, while admin APIs list all brokers."""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.routing.endpoints import AdvertisedAddress, Endpoints
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.cluster_control import Heartbeat
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.image import ListenerImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeClusterRequest,
    DescribeTopicPartitionsRequest,
    FetchableTopicResponse,
    FetchResponse,
    MetadataRequest,
    MetadataRequestTopic,
    PartitionData,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)
from tests.broker.handlers.metadata_node import Served, serve
from tests.broker.handlers.wired import versions_of

PROXY = AdvertisedAddress("proxy", 9999)
CAME_IN = ("10.1.1.1", 9092)


def endpoints(served: Served, *, advertised: bool = True) -> Endpoints:
    quorum = served.member.quorum
    addresses = {"PLAINTEXT": PROXY} if advertised else {}
    return Endpoints(lambda: quorum.image, any_node_listeners=["PLAINTEXT"], advertised=addresses)


def context(version: int = 0) -> RequestContext:
    return RequestContext(version, "client", "10.0.0.9", ANONYMOUS, "PLAINTEXT", 1, local_address=CAME_IN)


async def join(served: Served, number: int, *, active: bool = True) -> None:
    """Another broker, with an address of its own that no client of `any` may be told."""
    controller, quorum = served.member.controller, served.member.quorum
    listener = ListenerImage("PLAINTEXT", f"10.0.0.{number}", 9092, 0)
    directory = UUID(int=100 + number)
    registration = BrokerRegistration(
        number, quorum.image.cluster_id, UUID(int=number), (listener,), (directory,), rack="r"
    )
    epoch = await controller.brokers.register(registration)
    if active:
        await controller.brokers.heartbeat(Heartbeat(number, epoch, quorum.image.offset))


async def spread_topic(served: Served, name: str) -> None:
    """Partition 0 is led by broker 1, partition 1 by broker 2, partition 2 by broker 3."""
    replicas = ([1, 2, 3], [2, 3, 1], [3, 1, 2])
    await served.member.controller.create_topics([WantedTopic(name, assignments=list(enumerate(replicas)))])


async def told(served: Served, version: int) -> Any:
    asked = MetadataRequest(topics=[MetadataRequestTopic(name="topic")])
    return await served.ask(asked, version)


@pytest.mark.parametrize("version", versions_of(MetadataRequest))
def test_metadata_advertises_one_broker_as_leader_of_all_partitions(version: int) -> None:
    async def run(served: Served) -> None:
        for number in (2, 3):
            await join(served, number)
        await spread_topic(served, "topic")
        answer = await told(served, version)
        (broker,) = answer.brokers
        assert (broker.node_id, broker.host, broker.port) == (1, PROXY.host, PROXY.port)
        assert version < 1 or answer.controller_id == 1
        partitions = answer.topics[0].partitions
        assert [each.error_code for each in partitions] == [0, 0, 0]
        assert [each.leader_id for each in partitions] == [1, 1, 1]
        assert [each.replica_nodes for each in partitions] == [[1, 2, 3], [2, 3, 1], [3, 1, 2]], "as they are"
        assert [each.isr_nodes for each in partitions] == [[1, 2, 3], [2, 3, 1], [3, 1, 2]]

    serve(run, endpoints=endpoints)


def test_advertised_broker_id_does_not_depend_on_fencing() -> None:
    async def run(served: Served) -> None:
        await join(served, 0, active=False)
        await join(served, 2)
        topic = WantedTopic("topic", assignments=[(0, [1, 2]), (1, [2, 1])])
        await served.member.controller.create_topics([topic])
        before = await told(served, 12)
        assert [each.node_id for each in before.brokers] == [0], "the least that is registered, in whatever state"
        await join(served, 0)
        after = await told(served, 12)
        assert [(each.node_id, each.rack) for each in after.brokers] == [(0, None)], "its address leads to every rack"
        assert [each.leader_id for each in after.topics[0].partitions] == [0, 0]

    serve(run, endpoints=endpoints)


@pytest.mark.parametrize("is_one_address", [False, True])
def test_metadata_still_lists_the_last_broker_when_it_is_fenced(is_one_address) -> None:
    async def run(served: Served) -> None:
        controller, quorum = served.member.controller, served.member.quorum
        await controller.create_topics([WantedTopic("topic", 1, 1)])
        last = Heartbeat(1, quorum.image.brokers[1].epoch, quorum.image.offset, wants_shutdown=True)
        assert (await controller.brokers.heartbeat(last)).fenced
        answer = await told(served, 12)
        assert [broker.node_id for broker in answer.brokers] == [1]
        assert answer.topics[0].partitions[0].leader_id == -1

    serve(run, endpoints=endpoints if is_one_address else None)


def test_advertised_address_defaults_to_the_address_the_client_connected_to() -> None:
    async def run(served: Served) -> None:
        await join(served, 2)
        routes = endpoints(served, advertised=False).routes(context())
        assert routes.shown == {1: AdvertisedAddress(*CAME_IN)}

    serve(run)


def test_coordinator_is_the_single_advertised_broker() -> None:
    async def run(served: Served) -> None:
        for number in (2, 3):
            await join(served, number)
        found = [endpoints(served).find(context(), leader) for leader in (1, 2, 3, -1)]
        assert found == [(1, PROXY)] * 3 + [None]

    serve(run)


def test_leader_hints_name_the_single_advertised_broker() -> None:
    async def run(served: Served) -> None:
        for number in (2, 3):
            await join(served, number)
        await spread_topic(served, "topic")
        hints = LeaderHints(lambda: served.member.quorum.image, endpoints(served))
        wrong = int(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        produced = ProduceResponse(
            responses=[
                TopicProduceResponse(
                    name="topic", partition_responses=[PartitionProduceResponse(index=1, error_code=wrong)]
                )
            ]
        )
        hints.add_to_produce(context(12), produced)
        fetched = FetchResponse(
            responses=[
                FetchableTopicResponse(topic="topic", partitions=[PartitionData(partition_index=2, error_code=wrong)])
            ]
        )
        hints.add_to_fetch(context(16), fetched)
        leaders = (
            produced.responses[0].partition_responses[0].current_leader,
            fetched.responses[0].partitions[0].current_leader,
        )
        assert [each.leader_id for each in leaders] == [1, 1]
        endpoints_told: list[Any] = [*produced.node_endpoints, *fetched.node_endpoints]
        assert len(endpoints_told) == 2
        for node in endpoints_told:
            assert (node.node_id, node.host, node.port, node.rack) == (1, PROXY.host, PROXY.port, None)

    serve(run)


def test_java_client_gets_all_brokers_and_the_actual_leaders() -> None:
    async def run(served: Served) -> None:
        for number in (2, 3):
            await join(served, number)
        await spread_topic(served, "topic")
        java = replace(context(), software_name="apache-kafka-java")

        async def ask(request: Any) -> Any:
            return await response_of(served.routes[request.API_KEY](java, request))

        assert [each.broker_id for each in (await served.ask(DescribeClusterRequest())).brokers] == [1]
        assert set(endpoints(served).routes(java).shown) == {1, 2, 3}
        described = await ask(DescribeTopicPartitionsRequest())
        leaders = [each.leader_id for each in described.topics[0].partitions]
        assert leaders == [1, 2, 3]
        cluster = await ask(DescribeClusterRequest())
        assert {each.broker_id for each in cluster.brokers} >= set(leaders), "tools look leaders up there"
        assert {(each.host, each.port) for each in cluster.brokers} == {(PROXY.host, PROXY.port)}
        assert {each.broker_id: each.rack for each in cluster.brokers} == {1: None, 2: "r", 3: "r"}

    serve(run, endpoints=endpoints)
