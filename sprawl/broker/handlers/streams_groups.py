"""Streams groups (KIP-1071): StreamsGroupHeartbeat (88), StreamsGroupDescribe (89), and
StreamsGroupTopologyDescriptionUpdate (93).

The broker creates an application's internal topics when a member needs them, with that member's permissions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final
from weakref import WeakValueDictionary

from sprawl.base.security.access import (
    CLUSTER,
    Authorizer,
    Operation,
    check_access,
    check_topics_visible,
    group,
    topic,
)
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.groups.classic.rebalance import named
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, STATIC_LEAVE_EPOCH
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.streams.assignor import NAME as ASSIGNOR
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.streams.members import (
    EndpointPartitions,
    StreamsHeartbeat,
    StreamsHeartbeatResult,
    TaskOffsets,
)
from sprawl.broker.groups.streams.records import task_messages, tasks_of
from sprawl.broker.groups.streams.topic_plan import StreamsStatus, plan_topics
from sprawl.broker.groups.streams.topology import (
    NO_TASKS,
    AssignedTasks,
    InternalTopic,
    StreamsTopology,
    TaskId,
    invalid_topology,
    read_topology,
    topic_message,
)
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.groups import described_groups
from sprawl.broker.handlers.served_by import CoordinatorOfGroup, CoordinatorsOfGroups
from sprawl.cluster.controller.controller_client import AnyController
from sprawl.cluster.controller.topic_changes import DEFAULT, WantedTopic, is_topic_name
from sprawl.cluster.metadata.features import check_streams_groups
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
)
from sprawl_protocol.messages.parts import TopicPartition
from sprawl_protocol.messages.streams_groups import (
    Endpoint,
    EndpointToPartitions,
    KeyValue,
    Status,
    StreamsGroupDescribeResponseAssignment,
    StreamsGroupDescribeResponseDescribedGroup,
    StreamsGroupDescribeResponseMember,
    StreamsGroupDescribeResponseSubtopology,
    StreamsGroupDescribeResponseTopology,
    TaskOffset,
    TopicInfo,
)

_NOT_STORED: Final = 1
"""Status of a description that no plug-in keeps."""
_FAILURES_NAMED: Final = 3
_CLIENT_TAGS_SINCE: Final = 1
"""First version that supports the status for missing client tags, which is fatal for older members."""


class StreamsGroupHandlers(ApiHandlers):
    def __init__(
        self,
        coordinator: GroupCoordinator,
        controller: AnyController,
        image: Callable[[], MetadataImage],
        authorizer: Authorizer,
    ) -> None:
        self._coordinator = coordinator
        self._controller = controller
        self._image = image
        self._authorizer = authorizer
        self._creating: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """Locks by group id, so that members that start together create topics once."""

    # StreamsGroupHeartbeat

    @api(ApiKey.STREAMS_GROUP_HEARTBEAT, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    async def streams_group_heartbeat(
        self, context: RequestContext, request: StreamsGroupHeartbeatRequest
    ) -> StreamsGroupHeartbeatResponse:
        try:
            self._must(context, Operation.READ, request.group_id)
            topology = None if request.topology is None else read_topology(request.topology)
            if topology is not None:
                self._check_topics(context, topology)
            check_heartbeat(request)
            beat = heartbeat_of(context, request, topology)
            answer = await self._coordinator.streams_heartbeat(request.group_id, beat)
            self._coordinator.activity.heartbeat(request.group_id, context.connection_id, beat.member_id, beat)
            failures = await self._create_missing(context, request.group_id, answer.missing_topics)
        except ApiError as refusal:
            self._coordinator.activity.counters.member_refused(context, request.group_id, refusal.code)
            return StreamsGroupHeartbeatResponse(error_code=int(refusal.code), error_message=refusal.message)
        return response_of(context, answer, failures)

    def _check_topics(self, context: RequestContext, topology: StreamsTopology) -> None:
        """Checks that the topology's topics are valid, and that the member may describe them. Raises `ApiError`."""
        names = sorted(topology.all_topics)
        internal = [name for name in names if name in INTERNAL_TOPICS]
        if internal:
            raise invalid_topology(f"{', '.join(internal)} are internal topics")
        wrong = [name for name in names if not is_topic_name(name)]
        if wrong:
            raise invalid_topology(f"{', '.join(map(repr, wrong))} are not valid topic names")
        check_topics_visible(self._authorizer, context, names)

    async def _create_missing(self, context: RequestContext, group_id: str, missing: Sequence[InternalTopic]) -> str:
        """Creates topics with the member's permissions. Returns the reason for each topic that cannot be created."""
        if not missing:
            return ""
        lock = self._creating.get(group_id)
        if lock is None:
            lock = self._creating[group_id] = asyncio.Lock()
        async with lock:
            wanted = [topic for topic in missing if topic.name not in self._image().topics]
            anywhere = self._authorizer.authorize(context, Operation.CREATE, CLUSTER, quiet=True)
            allowed = [topic for topic in wanted if anywhere or self._may(context, Operation.CREATE, topic.name)]
            results = await self._controller.create_topics([_new_topic(topic) for topic in allowed]) if allowed else []
        denied = ", ".join(topic.name for topic in wanted if topic not in allowed)
        failed = [
            f"{topic.name} ({result.message})"
            for topic, result in zip(allowed, results, strict=True)
            if isinstance(result, ApiError) and result.code is not ErrorCode.TOPIC_ALREADY_EXISTS
        ]
        reasons = f"; Unauthorized to CREATE on topics {denied}." if denied else ""
        return reasons + (f"; Creation failed: {named(failed, _FAILURES_NAMED)}." if failed else "")

    # StreamsGroupDescribe

    @api(ApiKey.STREAMS_GROUP_DESCRIBE, served_by=CoordinatorsOfGroups(), access=Access.PER_ITEM)
    def streams_group_describe(
        self, context: RequestContext, request: StreamsGroupDescribeRequest
    ) -> StreamsGroupDescribeResponse:
        groups = described_groups(self._authorizer, context, request, self._describe)
        for answer in groups:
            if request.include_topology_description and not answer.error_code:
                answer.topology_description_status = _NOT_STORED
        return StreamsGroupDescribeResponse(groups=groups)

    def _describe(self, context: RequestContext, answer: StreamsGroupDescribeResponseDescribedGroup) -> None:
        self._must(context, Operation.DESCRIBE, answer.group_id)
        described = self._coordinator.streams_group(answer.group_id)
        seen = described.state
        if not all(self._may(context, Operation.DESCRIBE, name) for name in sorted(seen.topology.all_topics)):
            message = f"the group uses topics that {context.principal} is not authorized to DESCRIBE"
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, message)
        answer.group_state, answer.assignor_name = seen.status, ASSIGNOR
        answer.group_epoch, answer.assignment_epoch = seen.epoch, seen.target_epoch
        answer.topology = described_topology(seen.topology, self._image())
        answer.members = [described_member(described, member_id) for member_id in seen.members]

    # StreamsGroupTopologyDescriptionUpdate

    @api(ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    def streams_group_topology_description_update(
        self, context: RequestContext, request: StreamsGroupTopologyDescriptionUpdateRequest
    ) -> StreamsGroupTopologyDescriptionUpdateResponse:
        """Rejects descriptions, as Kafka does without a plugin that stores them."""
        try:
            self._must(context, Operation.READ, request.group_id)
            raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "this broker does not store topology descriptions")
        except ApiError as refusal:
            return StreamsGroupTopologyDescriptionUpdateResponse(
                error_code=int(refusal.code), error_message=refusal.message
            )

    # Authorization

    def _may(self, context: RequestContext, operation: Operation, name: str) -> bool:
        return self._authorizer.authorize(context, operation, topic(name), quiet=operation is Operation.DESCRIBE)

    def _must(self, context: RequestContext, operation: Operation, group_id: str) -> None:
        """Checks that streams groups are enabled, and authorizes the operation on the group. Raises `ApiError`."""
        check_streams_groups(self._image().features)
        check_access(self._authorizer, context, operation, group(group_id))


def _new_topic(wanted: InternalTopic) -> WantedTopic:
    return WantedTopic(
        wanted.name, wanted.partitions, wanted.replication_factor or DEFAULT, configs=dict(wanted.configs)
    )


# Heartbeats


def check_heartbeat(request: StreamsGroupHeartbeatRequest) -> None:
    """Checks that the heartbeat has all required fields and no forbidden ones. Raises `ApiError`."""
    epoch, joins = request.member_epoch, request.member_epoch == JOIN_EPOCH
    kinds = (request.active_tasks, request.standby_tasks, request.warmup_tasks)
    subtopologies = [] if request.topology is None else request.topology.subtopologies
    for wrong, problem in (
        (not request.member_id, "the member ID is missing"),
        (not request.group_id, "the group ID is missing"),
        (request.instance_id == "", "the instance ID is empty"),
        (request.rack_id == "", "the rack ID is empty"),
        (joins and request.rebalance_timeout_ms == -1, "a joining member needs a rebalance timeout"),
        (joins and any(kinds), "a joining member must own no tasks"),
        (joins and request.topology is None, "a joining member needs a topology"),
        (not joins and request.topology is not None, "only a joining member sends a topology"),
        (
            len({kind is None for kind in kinds}) > 1,
            "active, standby and warm-up tasks must be sent together, or not at all",
        ),
        (
            any(subtopology.source_topic_regex for subtopology in subtopologies),
            "regex topic subscriptions are not supported",
        ),
        (epoch == STATIC_LEAVE_EPOCH and request.instance_id is None, "only a static member can leave temporarily"),
        (epoch < STATIC_LEAVE_EPOCH, f"{epoch} is not a member epoch"),
    ):
        if wrong:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"heartbeat of streams group {request.group_id!r}: {problem}")


def heartbeat_of(
    context: RequestContext, request: StreamsGroupHeartbeatRequest, topology: StreamsTopology | None
) -> StreamsHeartbeat:
    active, standby, endpoint = request.active_tasks, request.standby_tasks, request.user_endpoint
    tags = request.client_tags
    return StreamsHeartbeat(
        member_id=request.member_id,
        epoch=request.member_epoch,
        client_id=context.client_id,
        client_host=f"/{context.client_host}",
        instance_id=request.instance_id,
        rack_id=request.rack_id,
        rebalance_timeout_ms=None if request.rebalance_timeout_ms == -1 else request.rebalance_timeout_ms,
        topology=topology,
        owned=None if active is None or standby is None else AssignedTasks(tasks_of(active), tasks_of(standby)),
        process_id=request.process_id,
        endpoint=None if endpoint is None else (endpoint.host, endpoint.port),
        client_tags=None if tags is None else tuple(sorted((tag.key, tag.value) for tag in tags)),
        offsets=_offsets_of(request.task_offsets),
        end_offsets=_offsets_of(request.task_end_offsets),
        endpoints_epoch=request.endpoint_information_epoch,
        requests_shutdown=request.shutdown_application,
    )


def _offsets_of(sent: Iterable[TaskOffset] | None) -> dict[TaskId, int] | None:
    return None if sent is None else {(task.subtopology_id, task.partition): task.offset for task in sent}


def response_of(
    context: RequestContext, answer: StreamsHeartbeatResult, failures: str
) -> StreamsGroupHeartbeatResponse:
    """Builds the response. `failures` explains why internal topics are still missing."""
    response = StreamsGroupHeartbeatResponse(
        member_id=answer.member_id,
        member_epoch=answer.epoch,
        heartbeat_interval_ms=answer.settings.heartbeat_interval_ms if failures else answer.heartbeat_interval_ms,
        task_offset_interval_ms=answer.settings.task_offset_interval_ms,
        acceptable_recovery_lag=answer.settings.acceptable_recovery_lag,
        status=[
            Status(
                status_code=int(status.status),
                status_detail=status.detail
                + (failures if status.status is StreamsStatus.MISSING_INTERNAL_TOPICS else ""),
            )
            for status in answer.statuses
            if status.status is not StreamsStatus.MISSING_CLIENT_TAGS or context.api_version >= _CLIENT_TAGS_SINCE
        ],
        endpoint_information_epoch=answer.endpoints_epoch,
    )
    if answer.tasks is not None:
        response.active_tasks = task_messages(answer.tasks.active)
        response.standby_tasks = task_messages(answer.tasks.standby)
        response.warmup_tasks = []
    if answer.endpoints is not None:
        response.partitions_by_user_endpoint = [_endpoint_message(endpoint) for endpoint in answer.endpoints]
    return response


def _endpoint_message(endpoint: EndpointPartitions) -> EndpointToPartitions:
    host, port = endpoint.endpoint
    return EndpointToPartitions(
        user_endpoint=Endpoint(host=host, port=port),
        active_partitions=_partition_messages(endpoint.active),
        standby_partitions=_partition_messages(endpoint.standby),
    )


def _partition_messages(partitions: Mapping[str, Sequence[int]]) -> list[TopicPartition]:
    return [TopicPartition(topic=name, partitions=list(indexes)) for name, indexes in partitions.items()]


# Descriptions


def described_topology(topology: StreamsTopology, image: MetadataImage) -> StreamsGroupDescribeResponseTopology:
    counts = plan_topics(topology, image).internal

    def told(topics: Iterable[InternalTopic]) -> list[TopicInfo]:
        return [
            topic_message(replace(topic, partitions=counts.get(topic.name, topic.partitions)))
            for topic in sorted(topics, key=lambda each: each.name)
        ]

    return StreamsGroupDescribeResponseTopology(
        epoch=topology.epoch,
        subtopologies=[
            StreamsGroupDescribeResponseSubtopology(
                subtopology_id=subtopology.name,
                source_topics=sorted(subtopology.source_topics),
                repartition_sink_topics=sorted(subtopology.repartition_sinks),
                state_changelog_topics=told(subtopology.changelogs),
                repartition_source_topics=told(subtopology.repartition_sources),
            )
            for subtopology in sorted(topology.subtopologies, key=lambda each: each.name)
        ],
    )


def described_member(found: StreamsGroup, member_id: str) -> StreamsGroupDescribeResponseMember:
    state, sessions = found.state, found.membership.sessions
    details, current = state.members[member_id], state.current_of(member_id)
    endpoint = details.endpoint
    return StreamsGroupDescribeResponseMember(
        member_id=member_id,
        member_epoch=current.epoch,
        instance_id=details.instance_id,
        rack_id=details.rack_id,
        client_id=details.client_id,
        client_host=details.client_host,
        topology_epoch=details.topology_epoch,
        process_id=details.process_id,
        user_endpoint=None if endpoint is None else Endpoint(host=endpoint[0], port=endpoint[1]),
        client_tags=[KeyValue(key=key, value=text) for key, text in details.client_tags],
        task_offsets=_described_offsets(sessions.offsets.get(member_id, {})),
        task_end_offsets=_described_offsets(sessions.end_offsets.get(member_id, {})),
        assignment=_described_tasks(current.assigned),
        target_assignment=_described_tasks(state.target.get(member_id, NO_TASKS)),
    )


def _described_tasks(tasks: AssignedTasks) -> StreamsGroupDescribeResponseAssignment:
    return StreamsGroupDescribeResponseAssignment(
        active_tasks=task_messages(tasks.active), standby_tasks=task_messages(tasks.standby)
    )


def _described_offsets(offsets: TaskOffsets) -> list[TaskOffset]:
    return [
        TaskOffset(subtopology_id=name, partition=partition, offset=offset)
        for (name, partition), offset in sorted(offsets.items())
    ]
