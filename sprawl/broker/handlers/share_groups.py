"""Share group membership and offsets (KIP-932).

The APIs are ShareGroupHeartbeat (76), ShareGroupDescribe (77), DescribeShareGroupOffsets (90), AlterShareGroupOffsets
(91) and DeleteShareGroupOffsets (92).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Any, Final
from uuid import UUID

from sprawl.base.security.access import (
    Authorizer,
    Operation,
    check_access,
    check_topics_visible,
    group,
    topic,
)
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.events.event_log import OFFSETS_DELETED, OFFSETS_MOVED
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH, Partitions
from sprawl.broker.groups.consumer.records import by_topic
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.share.assignor import NAME as ASSIGNOR
from sprawl.broker.groups.share.group import ShareGroupState
from sprawl.broker.groups.share.members import ShareHeartbeat
from sprawl.broker.handlers.api import Access, AdministrativeAct, ApiHandlers, api
from sprawl.broker.handlers.consumer_groups import assignment_of, described_assignment
from sprawl.broker.handlers.groups import described_groups
from sprawl.broker.handlers.served_by import CoordinatorOfGroup, CoordinatorsOfGroups, CoordinatorsOfShares
from sprawl.broker.share.partition_state import (
    PAGE_BATCHES,
    UNKNOWN_OFFSET,
    PartitionState,
    SharePartitionKey,
    StateUpdate,
    batches_of,
    structs_of,
)
from sprawl.broker.share.record_states import RecordStateBatch as Batch
from sprawl.broker.share.state_client import ShareStateClient, all_of
from sprawl.broker.share.state_service import ShareStateCoordinator
from sprawl.cluster.metadata.features import check_share_groups
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    DeleteShareGroupStateRequest,
    DeleteShareGroupStateResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
    InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse,
    ReadShareGroupStateRequest,
    ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
)
from sprawl_protocol.messages.share_groups import (
    AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
    DeleteShareGroupOffsetsResponseTopic,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
    ShareGroupDescribeResponseDescribedGroup,
    ShareGroupDescribeResponseMember,
)
from sprawl_protocol.messages.share_state import (
    PartitionResult,
    ReadShareGroupStateResponsePartitionResult,
    ReadShareGroupStateSummaryResponsePartitionResult,
    ReadStateResult,
    ReadStateSummaryResult,
    StateResult,
)
from sprawl_protocol.primitives import INT64_MAX

_LONGEST_MEMBER_ID: Final = 36

LogEnds = Callable[[Iterable[tuple[str, int]]], Awaitable[Mapping[tuple[str, int], int]]]
"""Returns high watermarks by topic and partition. Omits partitions whose leader does not respond."""


def _moved_offsets(request: Any, answer: Any) -> Iterator[str]:
    targets = {
        (topic.topic_name, partition.partition_index): partition.start_offset
        for topic in request.topics
        for partition in topic.partitions
    }
    for response in answer.responses:
        for partition in response.partitions:
            if not partition.error_code:
                place = response.topic_name, partition.partition_index
                yield f"{request.group_id}: {place[0]}-{place[1]} to offset {targets[place]}"


def _deleted_offsets(request: Any, answer: Any) -> Iterator[str]:
    return (f"{request.group_id}: {response.topic_name}" for response in answer.responses if not response.error_code)


class ShareGroupHandlers(ApiHandlers):
    def __init__(
        self,
        coordinator: GroupCoordinator,
        states: ShareStateClient,
        log_ends: LogEnds,
        image: Callable[[], MetadataImage],
        authorizer: Authorizer,
    ) -> None:
        self._coordinator = coordinator
        self._states = states
        self._log_ends = log_ends
        self._image = image
        self._authorizer = authorizer

    # Members

    @api(ApiKey.SHARE_GROUP_HEARTBEAT, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    async def share_group_heartbeat(
        self, context: RequestContext, request: ShareGroupHeartbeatRequest
    ) -> ShareGroupHeartbeatResponse:
        names = request.subscribed_topic_names
        try:
            self._must(context, Operation.READ, request.group_id)
            _check_heartbeat(request)
            check_topics_visible(self._authorizer, context, names or ())
            beat = ShareHeartbeat(
                member_id=request.member_id,
                epoch=request.member_epoch,
                client_id=context.client_id,
                client_host=f"/{context.client_host}",
                rack_id=request.rack_id,
                topics=None if names is None else frozenset(names),
            )
            answer = await self._coordinator.share_heartbeat(request.group_id, beat)
        except ApiError as refusal:
            return ShareGroupHeartbeatResponse(error_code=int(refusal.code), error_message=refusal.message)
        if context.client_id != "http":  # a broker leaves on behalf of its HTTP workers, even crashed ones
            self._coordinator.activity.heartbeat(request.group_id, context.connection_id, answer.member_id, beat)
        return ShareGroupHeartbeatResponse(
            member_id=answer.member_id,
            member_epoch=answer.epoch,
            heartbeat_interval_ms=answer.heartbeat_interval_ms,
            assignment=assignment_of(answer.assigned),
        )

    @api(ApiKey.SHARE_GROUP_DESCRIBE, served_by=CoordinatorsOfGroups(), access=Access.PER_ITEM)
    def share_group_describe(
        self, context: RequestContext, request: ShareGroupDescribeRequest
    ) -> ShareGroupDescribeResponse:
        return ShareGroupDescribeResponse(groups=described_groups(self._authorizer, context, request, self._describe))

    def _describe(self, context: RequestContext, answer: ShareGroupDescribeResponseDescribedGroup) -> None:
        self._must(context, Operation.DESCRIBE, answer.group_id)
        seen = self._coordinator.share_group(answer.group_id).state
        members = [self._member(seen, member_id) for member_id in seen.members]
        names = {name for member in members for name in member.subscribed_topic_names}
        check_topics_visible(self._authorizer, context, sorted(names))
        answer.group_state, answer.assignor_name, answer.members = seen.status, ASSIGNOR, members
        answer.group_epoch, answer.assignment_epoch = seen.epoch, seen.target_epoch

    def _member(self, state: ShareGroupState, member_id: str) -> ShareGroupDescribeResponseMember:
        details, current = state.members[member_id], state.current_of(member_id)
        return ShareGroupDescribeResponseMember(
            member_id=member_id,
            rack_id=details.rack_id,
            member_epoch=current.epoch,
            client_id=details.client_id,
            client_host=details.client_host,
            subscribed_topic_names=sorted(details.topics),
            assignment=described_assignment(self._image(), current.partitions),
        )

    # Offsets

    @api(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, served_by=CoordinatorsOfGroups(), access=Access.PER_ITEM)
    async def describe_share_group_offsets(
        self, context: RequestContext, request: DescribeShareGroupOffsetsRequest
    ) -> DescribeShareGroupOffsetsResponse:
        return DescribeShareGroupOffsetsResponse(
            groups=[await self._describe_offsets(context, group) for group in request.groups]
        )

    async def _describe_offsets(
        self, context: RequestContext, requested: DescribeShareGroupOffsetsRequestGroup
    ) -> DescribeShareGroupOffsetsResponseGroup:
        answer, image = DescribeShareGroupOffsetsResponseGroup(group_id=requested.group_id), self._image()
        topics = image.topics
        try:
            self._must(context, Operation.DESCRIBE, requested.group_id)
            initialized = self._initialized(requested.group_id)
        except ApiError as refusal:
            answer.error_code, answer.error_message = int(refusal.code), refusal.message
            return answer
        stored = frozenset(partition for partition in initialized if partition[0] in image.topics_by_id)
        if requested.topics is None:
            wanted = [(image.topics_by_id[topic_id].name, indexes) for topic_id, indexes in by_topic(stored).items()]
            wanted = [topic for topic in wanted if self._may(context, Operation.DESCRIBE, topic[0])]
        else:
            wanted = [(topic.topic_name, topic.partitions) for topic in requested.topics]
        readable = {name for name, _ in wanted if name in topics and self._may(context, Operation.DESCRIBE, name)}
        keys = [(topics[name].id, index) for name, indexes in wanted if name in readable for index in indexes]
        states = await self._states.summaries(requested.group_id, [key for key in keys if key in stored])
        ends = await self._log_ends((name, index) for name, indexes in wanted if name in readable for index in indexes)
        for name, indexes in wanted:
            if name in readable:
                topic_id = topics[name].id
                offsets = [_offset(index, states.get((topic_id, index)), ends.get((name, index))) for index in indexes]
            else:
                topic_id, offsets = UUID(int=0), [self._hidden(context, name, index) for index in indexes]
            answer.topics.append(
                DescribeShareGroupOffsetsResponseTopic(topic_name=name, topic_id=topic_id, partitions=offsets)
            )
        return answer

    def _initialized(self, group_id: str) -> Partitions:
        """Returns the partitions that may have offsets, which is none for an unknown group. Raises `ApiError`."""
        try:
            return self._coordinator.share_group(group_id).state.states.initialized
        except ApiError as refusal:
            if refusal.code is not ErrorCode.GROUP_ID_NOT_FOUND:
                raise
            return frozenset()

    def _hidden(self, context: RequestContext, name: str, index: int) -> DescribeShareGroupOffsetsResponsePartition:
        refusal = self._topic_refusal(context, Operation.DESCRIBE, name)
        code, message = (0, None) if refusal is None else (int(refusal.code), refusal.standard_message)
        return DescribeShareGroupOffsetsResponsePartition(
            partition_index=index, start_offset=UNKNOWN_OFFSET, error_code=code, error_message=message
        )

    @api(
        ApiKey.ALTER_SHARE_GROUP_OFFSETS,
        served_by=CoordinatorOfGroup(),
        access=Access.PER_ITEM,
        act=AdministrativeAct(OFFSETS_MOVED, _moved_offsets),
    )
    async def alter_share_group_offsets(
        self, context: RequestContext, request: AlterShareGroupOffsetsRequest
    ) -> AlterShareGroupOffsetsResponse:
        topics, offsets = self._image().topics, dict[TopicIdPartition, int]()
        refusals = {
            each.topic_name: self._topic_refusal(context, Operation.READ, each.topic_name) for each in request.topics
        }
        for topic_entry in request.topics:
            if refusals[topic_entry.topic_name] is None:
                known = topics[topic_entry.topic_name]
                for partition in topic_entry.partitions:
                    if 0 <= partition.partition_index < len(known.partitions):
                        offsets[known.id, partition.partition_index] = partition.start_offset
        try:
            self._must(context, Operation.READ, request.group_id)
            results = await self._coordinator.reset_share_offsets(request.group_id, offsets) if offsets else {}
            self._coordinator.activity.reset_offsets(request.group_id)
        except ApiError as refusal:
            return AlterShareGroupOffsetsResponse(error_code=int(refusal.code), error_message=refusal.message)
        missing = ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist")
        response = AlterShareGroupOffsetsResponse()
        for topic_entry in request.topics:
            topic_id = topics[topic_entry.topic_name].id if refusals[topic_entry.topic_name] is None else UUID(int=0)
            answer = AlterShareGroupOffsetsResponseTopic(topic_name=topic_entry.topic_name, topic_id=topic_id)
            for partition in topic_entry.partitions:
                index = partition.partition_index
                refusal_of_one = refusals[topic_entry.topic_name] or results.get((topic_id, index), missing)
                result = AlterShareGroupOffsetsResponsePartition(partition_index=index)
                if refusal_of_one is not None:
                    result.error_code, result.error_message = int(refusal_of_one.code), refusal_of_one.standard_message
                answer.partitions.append(result)
            response.responses.append(answer)
        return response

    @api(
        ApiKey.DELETE_SHARE_GROUP_OFFSETS,
        served_by=CoordinatorOfGroup(),
        access=Access.PER_ITEM,
        act=AdministrativeAct(OFFSETS_DELETED, _deleted_offsets),
    )
    async def delete_share_group_offsets(
        self, context: RequestContext, request: DeleteShareGroupOffsetsRequest
    ) -> DeleteShareGroupOffsetsResponse:
        topics, names = self._image().topics, [topic.topic_name for topic in request.topics]
        refusals = {name: self._topic_refusal(context, Operation.READ, name) for name in names}
        wanted = frozenset(topics[name].id for name, refusal in refusals.items() if refusal is None)
        try:
            self._must(context, Operation.DELETE, request.group_id)
            results = await self._coordinator.delete_share_offsets(request.group_id, wanted)
        except ApiError as refusal:
            return DeleteShareGroupOffsetsResponse(error_code=int(refusal.code), error_message=refusal.message)
        missing = ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the group has no offsets for this topic")
        response = DeleteShareGroupOffsetsResponse()
        for name in names:
            answer = DeleteShareGroupOffsetsResponseTopic(topic_name=name)
            refusal_of_one = refusals[name]
            if refusal_of_one is None:
                answer.topic_id = topics[name].id
                refusal_of_one = results.get(answer.topic_id, missing)
            if refusal_of_one is not None:
                answer.error_code, answer.error_message = int(refusal_of_one.code), refusal_of_one.standard_message
            response.responses.append(answer)
        return response

    # Authorization

    def _topic_refusal(self, context: RequestContext, operation: Operation, name: str) -> ApiError | None:
        if not self._may(context, operation, name):
            message = f"{context.principal} is not authorized to {operation.name} topic {name!r}"
            return ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, message)
        if name not in self._image().topics:
            return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name!r} does not exist")
        return None

    def _may(self, context: RequestContext, operation: Operation, name: str) -> bool:
        return self._authorizer.authorize(context, operation, topic(name), quiet=operation is Operation.DESCRIBE)

    def _must(self, context: RequestContext, operation: Operation, group_id: str) -> None:
        """Checks that share groups are enabled, and authorizes the operation on the group. Raises `ApiError`."""
        check_share_groups(self._image().features)
        check_access(self._authorizer, context, operation, group(group_id))


def _check_heartbeat(request: ShareGroupHeartbeatRequest) -> None:
    """Validates the heartbeat's required fields. Raises `ApiError`."""
    epoch = request.member_epoch
    for wrong, problem in (
        (
            not 0 < len(request.member_id) <= _LONGEST_MEMBER_ID,
            f"a member ID must have 1 to {_LONGEST_MEMBER_ID} characters",
        ),
        (not request.group_id, "the group ID is missing"),
        (request.rack_id == "", "the rack ID is empty"),
        (epoch == JOIN_EPOCH and not request.subscribed_topic_names, "a joining member needs topic names"),
        (epoch < LEAVE_EPOCH, f"{epoch} is not a member epoch"),
    ):
        if wrong:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"heartbeat of share group {request.group_id!r}: {problem}")


def _offset(
    index: int, state: PartitionState | ApiError | None, end: int | None
) -> DescribeShareGroupOffsetsResponsePartition:
    """Like Kafka, reports no start offset until a member has completed a record, although the leader has chosen one."""
    answer = DescribeShareGroupOffsetsResponsePartition(partition_index=index, start_offset=UNKNOWN_OFFSET)
    if isinstance(state, ApiError):
        answer.error_code, answer.error_message = int(state.code), state.standard_message
    elif state is not None:
        answer.leader_epoch = state.leader_epoch
        if state.finished_records != UNKNOWN_OFFSET:
            answer.start_offset = state.start_offset
            if end is not None:
                answer.lag = min(max(end - state.start_offset - state.finished_records, 0), INT64_MAX)
    return answer


class ShareStateHandlers(ApiHandlers):
    """The share partition state APIs, which are mostly used between brokers.

    They are InitializeShareGroupState (83), ReadShareGroupState (84), WriteShareGroupState (85), DeleteShareGroupState
    (86) and ReadShareGroupStateSummary (87).
    """

    def __init__(self, coordinator: ShareStateCoordinator, authorizer: Authorizer) -> None:
        self._coordinator = coordinator
        self._authorizer = authorizer

    @api(ApiKey.INITIALIZE_SHARE_GROUP_STATE, served_by=CoordinatorsOfShares(), access=Operation.CLUSTER_ACTION)
    async def initialize_share_group_state(
        self, context: RequestContext, request: InitializeShareGroupStateRequest
    ) -> InitializeShareGroupStateResponse:
        async def initialize(key: SharePartitionKey, asked: Any) -> None:
            await self._coordinator.initialize(key, asked.state_epoch, asked.start_offset)

        return InitializeShareGroupStateResponse(results=await _results(request, initialize))

    @api(ApiKey.READ_SHARE_GROUP_STATE, served_by=CoordinatorsOfShares(), access=Operation.CLUSTER_ACTION)
    async def read_share_group_state(
        self, context: RequestContext, request: ReadShareGroupStateRequest
    ) -> ReadShareGroupStateResponse:
        async def read(key: SharePartitionKey, asked: Any) -> dict[str, Any]:
            page_start = asked.page_start if asked.page_start >= 0 else None
            state = await self._coordinator.read(key, asked.leader_epoch, page_start)
            return {
                "state_epoch": state.state_epoch,
                "start_offset": state.start_offset,
                "state_batches": structs_of(state.batches),
                "has_more": page_start is not None and len(state.batches) == PAGE_BATCHES,
            }

        kind = ReadShareGroupStateResponsePartitionResult
        return ReadShareGroupStateResponse(results=await _results(request, read, ReadStateResult, kind))

    @api(ApiKey.WRITE_SHARE_GROUP_STATE, served_by=CoordinatorsOfShares(), access=Operation.CLUSTER_ACTION)
    async def write_share_group_state(
        self, context: RequestContext, request: WriteShareGroupStateRequest
    ) -> WriteShareGroupStateResponse:
        async def write(key: SharePartitionKey, asked: Any) -> None:
            update = StateUpdate(
                asked.leader_epoch, asked.start_offset, asked.delivery_complete_count, batches=_asked_batches(asked)
            )
            await self._coordinator.write(key, asked.state_epoch, update)

        return WriteShareGroupStateResponse(results=await _results(request, write))

    @api(ApiKey.DELETE_SHARE_GROUP_STATE, served_by=CoordinatorsOfShares(), access=Operation.CLUSTER_ACTION)
    async def delete_share_group_state(
        self, context: RequestContext, request: DeleteShareGroupStateRequest
    ) -> DeleteShareGroupStateResponse:
        async def delete(key: SharePartitionKey, _: Any) -> None:
            await self._coordinator.delete(key)

        return DeleteShareGroupStateResponse(results=await _results(request, delete))

    @api(ApiKey.READ_SHARE_GROUP_STATE_SUMMARY, served_by=CoordinatorsOfShares(), access=Operation.CLUSTER_ACTION)
    async def read_share_group_state_summary(
        self, context: RequestContext, request: ReadShareGroupStateSummaryRequest
    ) -> ReadShareGroupStateSummaryResponse:
        async def read(key: SharePartitionKey, _: Any) -> dict[str, Any]:
            state = self._coordinator.summary(key) or PartitionState(0, UNKNOWN_OFFSET)
            return {
                "state_epoch": state.state_epoch,
                "leader_epoch": state.leader_epoch,
                "start_offset": state.start_offset,
                "delivery_complete_count": state.finished_records,
            }

        kind = ReadShareGroupStateSummaryResponsePartitionResult
        return ReadShareGroupStateSummaryResponse(results=await _results(request, read, ReadStateSummaryResult, kind))


async def _results(
    request: Any,
    ask: Callable[[SharePartitionKey, Any], Awaitable[Mapping[str, Any] | None]],
    topic_kind: Callable[..., Any] = StateResult,
    partition_kind: Callable[..., Any] = PartitionResult,
) -> list[Any]:
    """Queries all partitions concurrently, and returns the results by topic. `ask` returns one result's fields."""

    async def result(topic_id: UUID, asked: Any) -> Any:
        try:
            fields = await ask(SharePartitionKey(request.group_id, topic_id, asked.partition), asked) or {}
        except ApiError as refusal:
            fields = {"error_code": int(refusal.code), "error_message": refusal.standard_message}
        return partition_kind(partition=asked.partition, **fields)

    return [
        topic_kind(
            topic_id=topic.topic_id,
            partitions=list(await all_of([result(topic.topic_id, partition) for partition in topic.partitions])),
        )
        for topic in request.topics
    ]


def _asked_batches(partition: Any) -> tuple[Batch, ...]:
    """Converts the state batches of a request. Raises `ApiError`."""
    try:
        return batches_of(partition.state_batches)
    except ValueError as problem:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"unknown delivery state: {problem}") from None
