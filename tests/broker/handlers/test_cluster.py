"""DescribeCluster, DescribeQuorum in every version."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.base.security.access import ANONYMOUS, Operation
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.metadata.image import ListenerImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeQuorumRequest,
    DescribeQuorumRequestTopicData,
    PartitionIndex,
)
from tests.broker.handlers.metadata_node import Served, serve
from tests.broker.handlers.wired import versions_of


@pytest.mark.parametrize("version", versions_of(DescribeClusterRequest))
def test_describe_cluster_lists_brokers_and_controllers(version: int) -> None:
    async def run(served: Served) -> None:
        image = served.member.quorum.image
        await served.member.controller.brokers.register(
            BrokerRegistration(
                2, image.cluster_id, UUID(int=1), (ListenerImage("PLAINTEXT", "b", 1, 0),), (UUID(int=2),)
            )
        )
        request = DescribeClusterRequest(include_cluster_authorized_operations=True)
        answer = await served.ask(request, version)
        assert (answer.error_code, answer.cluster_id, answer.controller_id) == (0, image.cluster_id, 1)
        assert [(each.broker_id, each.host, each.port) for each in answer.brokers] == [(1, "127.0.0.1", 9092)]
        assert answer.cluster_authorized_operations & 1 << Operation.ALTER
        answer = await served.ask(DescribeClusterRequest(), version)
        assert answer.cluster_authorized_operations == -(2**31)
        if version >= 1:
            refused = await served.ask(DescribeClusterRequest(endpoint_type=3), version)
            assert (refused.error_code, bool(refused.error_message)) == (ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, True)
        if version >= 2:
            voters = await served.ask(DescribeClusterRequest(endpoint_type=2, include_fenced_brokers=True), version)
            assert (voters.endpoint_type, voters.controller_id) == (2, 1)
            assert [each.broker_id for each in voters.brokers] == [1]
            answer = await served.ask(DescribeClusterRequest(include_fenced_brokers=True), version)
            assert [(each.broker_id, each.is_fenced) for each in answer.brokers] == [(1, False), (2, True)]

    serve(run)


def test_controller_listener_describes_each_node_with_such_a_listener() -> None:
    async def run(served: Served) -> None:
        cluster, listener = served.member.quorum.image.cluster_id, ListenerImage("CONTROLLER", "b", 9093, 0)
        await served.member.controller.brokers.register(
            BrokerRegistration(2, cluster, UUID(int=1), (listener,), (UUID(int=2),))
        )
        context = RequestContext(2, "client", "127.0.0.1", ANONYMOUS, "CONTROLLER", 1, to_controller=True)
        request = DescribeClusterRequest(endpoint_type=2, include_fenced_brokers=True)
        answer = await response_of(served.routes[ApiKey.DESCRIBE_CLUSTER](context, request))
        assert isinstance(answer, DescribeClusterResponse)
        assert 2 not in served.member.quorum.voters.ids
        assert [(each.broker_id, each.port) for each in answer.brokers] == [(2, 9093)]

    serve(run)


@pytest.mark.parametrize("version", versions_of(DescribeQuorumRequest))
def test_describe_quorum_describes_only_the_metadata_partition(version: int) -> None:
    async def run(served: Served) -> None:
        def ask(topic: str, partition: int) -> DescribeQuorumRequest:
            partitions = [PartitionIndex(partition_index=partition)]
            return DescribeQuorumRequest(
                topics=[DescribeQuorumRequestTopicData(topic_name=topic, partitions=partitions)]
            )

        answer = await served.ask(ask("__cluster_metadata", 0), version)
        (found,) = answer.topics[0].partitions
        image = served.member.quorum.image
        assert (answer.error_code, found.error_code) == (0, 0)
        assert (found.leader_id, found.leader_epoch, found.high_watermark) == (1, 1, image.offset + 1)
        (voter,) = found.current_voters
        assert (voter.replica_id, voter.log_end_offset, found.observers) == (1, image.offset + 1, [])
        if version >= 1:
            assert voter.last_fetch_timestamp == voter.last_caught_up_timestamp > 0
        if version >= 2:
            assert voter.replica_directory_id == image.brokers[1].directories[0]
            assert [(each.node_id, [one.port for one in each.listeners]) for each in answer.nodes] == [(1, [9092])]
        for topic, partition in (("topic", 0), ("__cluster_metadata", 1)):
            (found,) = (await served.ask(ask(topic, partition), version)).topics[0].partitions
            assert found.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        served.access.forbidden = {(Operation.DESCRIBE, "kafka-cluster")}
        refused = await served.ask(ask("__cluster_metadata", 0), version)
        assert refused.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED

    serve(run)
