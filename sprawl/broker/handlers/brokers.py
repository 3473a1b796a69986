"""Broker-to-controller requests (KIP-631, KIP-497, KIP-858, KIP-730).

These are BrokerRegistration, BrokerHeartbeat, AlterPartition, AssignReplicasToDirs and AllocateProducerIds.
"""

from __future__ import annotations

from collections.abc import Awaitable

from sprawl.base.wire.dispatch import ConnectionState, RequestContext
from sprawl.broker.handlers.api import ApiHandlers, Callers, api
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.cluster_control import Heartbeat, HeartbeatOutcome
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.isr_changes import ANY_EPOCH, IsrChange
from sprawl.cluster.metadata.image import ListenerImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import (
    AllocateProducerIdsRequest,
    AllocateProducerIdsResponse,
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
    BrokerHeartbeatRequest,
    BrokerHeartbeatResponse,
    BrokerRegistrationRequest,
    BrokerRegistrationResponse,
)
from sprawl_protocol.messages import AssignReplicasToDirsResponseTopicData as ResponseTopic
from sprawl_protocol.messages import DirectoryData as ResponseDirectory
from sprawl_protocol.messages import PartitionErrorCode as ResponsePartition

_MEMBER_EPOCHS_SINCE = 3


class BrokerHandlers(ApiHandlers):
    def __init__(self, controller: Controller) -> None:
        self._controller = controller
        self._connections: dict[int, ConnectionState] = {}
        """Connection of each broker's last heartbeat."""

    @api(ApiKey.BROKER_REGISTRATION, callers=Callers.NODES)
    async def register(self, context: RequestContext, request: BrokerRegistrationRequest) -> BrokerRegistrationResponse:
        epoch = await self._controller.brokers.register(
            BrokerRegistration(
                id=request.broker_id,
                cluster_id=request.cluster_id,
                incarnation=request.incarnation_id,
                listeners=tuple(
                    ListenerImage(listener.name, listener.host, listener.port, listener.security_protocol)
                    for listener in request.listeners
                ),
                directories=tuple(request.log_dirs),
                rack=request.rack,
                features={
                    feature.name: (feature.min_supported_version, feature.max_supported_version)
                    for feature in request.features
                },
            )
        )
        return BrokerRegistrationResponse(broker_epoch=epoch)

    @api(ApiKey.BROKER_HEARTBEAT, callers=Callers.NODES)
    def heartbeat(
        self, context: RequestContext, request: BrokerHeartbeatRequest
    ) -> BrokerHeartbeatResponse | Awaitable[BrokerHeartbeatResponse]:
        """Responds immediately in the common case that the heartbeat changes nothing."""
        beat = Heartbeat(
            request.broker_id,
            request.broker_epoch,
            request.current_metadata_offset,
            wants_fence=request.want_fence,
            wants_shutdown=request.want_shut_down,
        )
        outcome = self._controller.brokers.record_heartbeat(beat)
        if outcome is None:
            return self._change(context, beat)
        self._watch_connection(context.connection, beat.broker_id)
        return _heartbeat_response(outcome)

    async def _change(self, context: RequestContext, beat: Heartbeat) -> BrokerHeartbeatResponse:
        outcome = await self._controller.brokers.heartbeat(beat)
        self._watch_connection(context.connection, beat.broker_id)
        return _heartbeat_response(outcome)

    def _watch_connection(self, connection: ConnectionState, broker_id: int) -> None:
        """Detects a broker's death from its closed connection. A paused process keeps its connections open."""
        if connection.is_internal or self._connections.get(broker_id) is connection:
            return
        self._connections[broker_id] = connection

        def closed() -> None:
            if self._connections.get(broker_id) is connection:
                del self._connections[broker_id]
                self._controller.brokers.record_hang_up(broker_id)

        connection.when_closed(closed)

    @api(ApiKey.ALTER_PARTITION, callers=Callers.NODES)
    async def alter_partition(self, context: RequestContext, request: AlterPartitionRequest) -> AlterPartitionResponse:
        requested = [(topic, partition) for topic in request.topics for partition in topic.partitions]
        changes = [
            IsrChange(
                topic.topic_id,
                each.partition_index,
                each.leader_epoch,
                each.partition_epoch,
                _members(context.api_version, each),
            )
            for topic, each in requested
        ]
        outcomes = await self._controller.alter_partitions(request.broker_id, request.broker_epoch, changes)
        answers: dict[int, AlterPartitionResponseTopicData] = {}
        response = AlterPartitionResponse()
        for (topic, partition), outcome in zip(requested, outcomes, strict=True):
            answer = answers.get(id(topic))
            if answer is None:
                answer = answers[id(topic)] = AlterPartitionResponseTopicData(topic_id=topic.topic_id)
                response.topics.append(answer)
            data = AlterPartitionResponsePartitionData(partition_index=partition.partition_index)
            answer.partitions.append(data)
            if isinstance(outcome, ApiError):
                data.error_code = int(outcome.code)
                continue
            data.leader_id = outcome.leader
            data.leader_epoch = outcome.leader_epoch
            data.isr = list(outcome.isr)
            data.leader_recovery_state = int(outcome.recovering)
            data.partition_epoch = outcome.partition_epoch
        return response

    @api(ApiKey.ASSIGN_REPLICAS_TO_DIRS, callers=Callers.NODES)
    async def assign_directories(
        self, context: RequestContext, request: AssignReplicasToDirsRequest
    ) -> AssignReplicasToDirsResponse:
        changes = [
            (directory.id, topic.topic_id, partition.partition_index)
            for directory in request.directories
            for topic in directory.topics
            for partition in topic.partitions
        ]
        outcomes = iter(await self._controller.assign_directories(request.broker_id, request.broker_epoch, changes))
        return AssignReplicasToDirsResponse(
            directories=[
                ResponseDirectory(
                    id=directory.id,
                    topics=[
                        ResponseTopic(
                            topic_id=topic.topic_id,
                            partitions=[
                                _assigned(partition.partition_index, next(outcomes)) for partition in topic.partitions
                            ],
                        )
                        for topic in directory.topics
                    ],
                )
                for directory in request.directories
            ]
        )

    @api(ApiKey.ALLOCATE_PRODUCER_IDS, callers=Callers.NODES)
    async def allocate_producer_ids(
        self, context: RequestContext, request: AllocateProducerIdsRequest
    ) -> AllocateProducerIdsResponse:
        first, count = await self._controller.allocate_producer_ids(request.broker_id)
        return AllocateProducerIdsResponse(producer_id_start=first, producer_id_len=count)


def _assigned(index: int, outcome: ApiError | None) -> ResponsePartition:
    return ResponsePartition(partition_index=index, error_code=0 if outcome is None else int(outcome.code))


def _members(version: int, partition: AlterPartitionRequestPartitionData) -> tuple[tuple[int, int], ...]:
    if version < _MEMBER_EPOCHS_SINCE:
        return tuple((broker_id, ANY_EPOCH) for broker_id in partition.new_isr)
    return tuple((broker.broker_id, broker.broker_epoch) for broker in partition.new_isr_with_epochs)


def _heartbeat_response(outcome: HeartbeatOutcome) -> BrokerHeartbeatResponse:
    return BrokerHeartbeatResponse(
        is_caught_up=outcome.caught_up, is_fenced=outcome.fenced, should_shut_down=outcome.may_leave
    )
