"""Reassignments and elections: AlterPartitionReassignments (45), ListPartitionReassignments (46), ElectLeaders (43).

The active controller returns a result per partition. An accepted reassignment has started, and is listed until it
completes.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import cast

from sprawl.base.security.access import Authorizer, Operation
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import ApiHandlers, api
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.calls.replica_reports import prepare_unclean_elections
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.elections import (
    Election,
    ElectionType,
    Reassignment,
    all_elections,
    ongoing_reassignments,
)
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ElectLeadersResponsePartitionResult,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
    ReplicaElectionResult,
)


class ReassignmentHandlers(ApiHandlers):
    def __init__(
        self, controller: Controller, image: Callable[[], MetadataImage], authorizer: Authorizer, calls: NodeCalls
    ) -> None:
        self._controller = controller
        self._image = image
        self._authorizer = authorizer
        self._calls = calls

    @api(ApiKey.ALTER_PARTITION_REASSIGNMENTS, served_by=ActiveController(), access=Operation.ALTER)
    async def alter(
        self, context: RequestContext, request: AlterPartitionReassignmentsRequest
    ) -> AlterPartitionReassignmentsResponse:
        may_change = request.allow_replication_factor_change
        response = AlterPartitionReassignmentsResponse(error_message=None, allow_replication_factor_change=may_change)
        outcomes = iter(
            await self._controller.reassign(
                [
                    Reassignment(topic.name, partition.partition_index, partition.replicas, may_change, is_manual=True)
                    for topic in request.topics
                    for partition in topic.partitions
                ]
            )
        )
        for topic in request.topics:
            answer = ReassignableTopicResponse(name=topic.name)
            response.responses.append(answer)
            for partition in topic.partitions:
                code, message = _said(next(outcomes))
                answer.partitions.append(
                    ReassignablePartitionResponse(
                        partition_index=partition.partition_index, error_code=code, error_message=message
                    )
                )
        return response

    @api(ApiKey.LIST_PARTITION_REASSIGNMENTS, served_by=ActiveController(), access=Operation.DESCRIBE)
    def list(
        self, context: RequestContext, request: ListPartitionReassignmentsRequest
    ) -> ListPartitionReassignmentsResponse:
        response = ListPartitionReassignmentsResponse(error_message=None)
        requested = None
        if request.topics is not None:
            requested = {(topic.name, index) for topic in request.topics for index in topic.partition_indexes}
        for name, moving in groupby(ongoing_reassignments(self._image()), key=lambda moved: moved[0].name):
            partitions = [
                OngoingPartitionReassignment(
                    partition_index=partition.index,
                    replicas=[*partition.replicas],
                    adding_replicas=[*partition.adding_replicas],
                    removing_replicas=[*partition.removing_replicas],
                )
                for _, partition in moving
                if requested is None or (name, partition.index) in requested
            ]
            if partitions:
                response.topics.append(OngoingTopicReassignment(name=name, partitions=partitions))
        return response

    @api(ApiKey.ELECT_LEADERS, served_by=ActiveController(), access=Operation.ALTER)
    async def elect(self, context: RequestContext, request: ElectLeadersRequest) -> ElectLeadersResponse:
        try:
            kind = ElectionType(request.election_type)
        except ValueError:
            return cast(ElectLeadersResponse, request.error_response(context.api_version, ErrorCode.INVALID_REQUEST))
        if request.topic_partitions is None:
            requested = all_elections(self._image(), kind)
        else:
            requested = [
                Election(topic.topic, index, kind) for topic in request.topic_partitions for index in topic.partitions
            ]
        if kind is ElectionType.UNCLEAN:
            requested = await prepare_unclean_elections(self._calls, self._image(), requested)

        results: dict[str, ReplicaElectionResult] = {}
        for election, outcome in zip(requested, await self._controller.elect_leaders(requested), strict=True):
            code, message = _said(outcome)
            if request.topic_partitions is None and code == ErrorCode.ELECTION_NOT_NEEDED:
                continue
            result = results.setdefault(election.topic, ReplicaElectionResult(topic=election.topic))
            result.partition_result.append(
                ElectLeadersResponsePartitionResult(
                    partition_id=election.partition, error_code=code, error_message=message
                )
            )
        return ElectLeadersResponse(replica_election_results=list(results.values()))


def _said(outcome: ApiError | None) -> tuple[int, str | None]:
    return (int(ErrorCode.NONE), None) if outcome is None else (int(outcome.code), outcome.standard_message)
