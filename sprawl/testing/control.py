"""Sends a `Cluster`'s Kafka requests to one of its brokers. It raises `RefusedError`, and never retries."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from sprawl.base.client.topic_client import Leader, check
from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError, KafkaClient, NotConnectedError
from sprawl.base.wire.tunnels import open_tunnel
from sprawl.cluster.metadata.image import METADATA_TOPIC
from sprawl.testing.faults import CONTROL
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
    DescribeQuorumRequest,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    PartitionIndex,
    ReassignablePartition,
    ReassignableTopic,
    TopicPartition,
)

_TIMEOUT_MS = 10_000
_PREFERRED = 0
_METADATA = 12


@dataclass(frozen=True, slots=True)
class PartitionView:
    """A partition as one node sees it."""

    leader: int
    """-1: no leader."""
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The cluster as one node sees it."""

    brokers: frozenset[int]
    topics: Mapping[str, Mapping[int, PartitionView]]


class Control:
    """A connection to a node: `async with Control(runtime, host, port) as control`."""

    def __init__(self, runtime: Runtime, host: str, port: int) -> None:
        self._client = KafkaClient(runtime, client_id=CONTROL, timeout=_TIMEOUT_MS / 1000)
        self._address = host, port
        self._runtime = runtime
        self._brokers: dict[int, tuple[str, int]] = {}
        """Addresses of the nodes, as of the last call of `leaders`."""

    async def __aenter__(self) -> Control:
        await self._client.connect(*self._address)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()

    async def view(self) -> ClusterView:
        await open_tunnel(self._client)  # shows all brokers, also with `sprawl.routing=any`
        answer = await self._client.request(MetadataRequest(topics=None), _METADATA, expect=MetadataResponse)
        return ClusterView(
            frozenset(broker.node_id for broker in answer.brokers),
            {
                topic.name or "": {
                    partition.partition_index: PartitionView(
                        partition.leader_id, tuple(partition.replica_nodes), tuple(partition.isr_nodes)
                    )
                    for partition in topic.partitions
                }
                for topic in answer.topics
            },
        )

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        """Returns the id of a topic and its leaders, for a `TopicClient`. Raises `ApiError`."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        answer = await self._client.request(request, _METADATA, expect=MetadataResponse)
        self._brokers = {broker.node_id: (broker.host, broker.port) for broker in answer.brokers}
        (described,) = answer.topics
        check(described.error_code, f"topic {topic!r}")
        return described.topic_id, {
            partition.partition_index: Leader(partition.leader_id) for partition in described.partitions
        }

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int, /, *, version: int | None = None
    ) -> R:
        """Asks a leader over a new connection, for a `TopicClient`. Raises `ClientError`."""
        if broker not in self._brokers:
            raise NotConnectedError(f"broker {broker} is not running")
        async with AsyncExitStack() as connection:
            try:
                leader = await connection.enter_async_context(Control(self._runtime, *self._brokers[broker]))
            except ClientError as problem:  # the message was not sent, so it may be sent again
                raise NotConnectedError(str(problem)) from problem
            return await leader._client.request(message, version, expect=answer)

    async def voters(self) -> dict[int, UUID]:
        """Returns the voters of the metadata quorum, by node id, with their directory ids."""
        partition = PartitionIndex(partition_index=0)
        metadata = DescribeQuorumRequestTopicData(topic_name=METADATA_TOPIC, partitions=[partition])
        answer = await self._client.request(DescribeQuorumRequest(topics=[metadata]), expect=DescribeQuorumResponse)
        _check(answer)
        return {
            voter.replica_id: voter.replica_directory_id
            for topic in answer.topics
            for partition in topic.partitions
            for voter in partition.current_voters
        }

    async def create_topic(
        self, name: str, partitions: int, replication_factor: int, config: Mapping[str, str]
    ) -> None:
        topic = CreatableTopic(
            name=name,
            num_partitions=partitions,
            replication_factor=replication_factor,
            configs=[CreatableTopicConfig(name=key, value=value) for key, value in config.items()],
        )
        request = CreateTopicsRequest(topics=[topic], timeout_ms=_TIMEOUT_MS)
        _check(*(await self._client.request(request, expect=CreateTopicsResponse)).topics)

    async def delete_topic(self, name: str) -> None:
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=_TIMEOUT_MS)
        _check(*(await self._client.request(request, expect=DeleteTopicsResponse)).responses)

    async def delete_groups(self, names: list[str]) -> None:
        """Deletes groups that this node coordinates. Groups with members stay."""
        answer = await self._client.request(DeleteGroupsRequest(groups_names=names), expect=DeleteGroupsResponse)
        harmless = (ErrorCode.NON_EMPTY_GROUP, ErrorCode.GROUP_ID_NOT_FOUND)
        _check(*(result for result in answer.results if result.error_code not in harmless))

    async def reassign(self, topic: str, partition: int, replicas: list[int]) -> None:
        reassigned = ReassignableTopic(
            name=topic, partitions=[ReassignablePartition(partition_index=partition, replicas=replicas)]
        )
        request = AlterPartitionReassignmentsRequest(topics=[reassigned], timeout_ms=_TIMEOUT_MS)
        answer = await self._client.request(request, expect=AlterPartitionReassignmentsResponse)
        _check(answer, *(partition for response in answer.responses for partition in response.partitions))

    async def elect_first_replica(self, topic: str, partition: int) -> None:
        """Elects the preferred replica. Has no effect if it already leads."""
        partitions = [TopicPartition(topic=topic, partitions=[partition])]
        request = ElectLeadersRequest(election_type=_PREFERRED, topic_partitions=partitions, timeout_ms=_TIMEOUT_MS)
        answer = await self._client.request(request, expect=ElectLeadersResponse)
        results = (partition for result in answer.replica_election_results for partition in result.partition_result)
        _check(answer, *(result for result in results if result.error_code != ErrorCode.ELECTION_NOT_NEEDED))


def _check(*parts: Any) -> None:
    """Checks the parts of a response, and raises `RefusedError` for the first error."""
    for part in parts:
        if part.error_code:
            raise RefusedError(ErrorCode(part.error_code).name, getattr(part, "error_message", None) or "")


class ClusterError(Exception):
    """Base class of all errors of a cluster under test."""


class NotReadyError(ClusterError):
    """A timeout expired."""


class NodeFailedError(ClusterError):
    """A node could not start, or stopped by itself."""


class RefusedError(ClusterError):
    """The cluster responded with an error; `code` is Kafka's name of the error."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}" if message else code)
        self.code = code
