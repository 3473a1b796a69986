"""Classic group membership, and the administration of all group types.

Membership uses JoinGroup (11), Heartbeat (12), LeaveGroup (13) and SyncGroup (14). Administration uses DescribeGroups
(15), ListGroups (16) and DeleteGroups (42).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import (
    CLUSTER,
    Authorizer,
    Operation,
    authorized_operations,
    check_access,
    group,
)
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.events.event_log import GROUPS_DELETED
from sprawl.broker.groups.classic.rebalance import GroupState
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.requests import NO_MEMBER, JoinRequest, LeavingMember, Strategy, SyncRequest
from sprawl.broker.handlers.api import Access, AdministrativeAct, ApiHandlers, api, succeeded
from sprawl.broker.handlers.served_by import CoordinatorOfGroup, CoordinatorsOfGroups, EveryCoordinator
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DeletableGroupResult,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    JoinGroupResponseMember,
    LeaveGroupRequest,
    LeaveGroupResponse,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
    MemberResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)

_ID_REQUIRED_SINCE: Final = 4
_NULL_PROTOCOL_SINCE: Final = 7
_SKIPS_ASSIGNMENT_SINCE: Final = 9
_MEMBERS_LEAVE_SINCE: Final = 3
_SYNC_NAMES_PROTOCOL_SINCE: Final = 5
_NOT_FOUND_SINCE: Final = 6
_RESPONSE_SECONDS: Final = 0.00008
"""Approximate cost of building and sending one member's response."""


def described_groups(
    authorizer: Authorizer, context: RequestContext, request: Any, describe: Callable[[RequestContext, Any], None]
) -> list[Any]:
    """Returns the results for groups of any type. `describe` fills in one group's result, or raises `ApiError`."""
    (items,) = request.ITEMS
    answers = [items.answer(request.RESPONSE, group_id) for group_id in items.of(request)]
    for answer in answers:
        try:
            describe(context, answer)
        except ApiError as refusal:
            answer.error_code, answer.error_message = int(refusal.code), refusal.message
        if request.include_authorized_operations and not answer.error_code:
            answer.authorized_operations = authorized_operations(authorizer, context, group(answer.group_id))
    return answers


async def _wait_for_turn(context: RequestContext, request: JoinGroupRequest | SyncGroupRequest) -> None:
    """Spreads out the responses of a rebalance, which become ready for all members together."""
    if (scheduler := context.scheduler) is not None:
        await scheduler.wait_for_turn(int(request.API_KEY), request.group_id, _RESPONSE_SECONDS)


class GroupHandlers(ApiHandlers):
    def __init__(self, coordinator: GroupCoordinator, authorizer: Authorizer) -> None:
        self._coordinator = coordinator
        self._authorizer = authorizer

    # JoinGroup, SyncGroup

    @api(ApiKey.JOIN_GROUP, served_by=CoordinatorOfGroup(waits=True), access=Access.PER_ITEM)
    async def join_group(self, context: RequestContext, request: JoinGroupRequest) -> JoinGroupResponse:
        version = context.api_version
        if not self._may(context, Operation.READ, request.group_id):
            return JoinGroupResponse(
                error_code=int(ErrorCode.GROUP_AUTHORIZATION_FAILED),
                protocol_name=None if version >= _NULL_PROTOCOL_SINCE else "",
                member_id=request.member_id,
            )
        strategies = {offered.name: bytes(offered.metadata) for offered in reversed(request.protocols)}
        names = dict.fromkeys(offered.name for offered in request.protocols)
        timeout_ms = request.rebalance_timeout_ms if version >= 1 else request.session_timeout_ms
        answer = await self._coordinator.join(
            request.group_id,
            JoinRequest(
                member_id=request.member_id,
                instance_id=request.group_instance_id,
                client_id=context.client_id,
                client_host=f"/{context.client_host}",
                session_timeout_ms=request.session_timeout_ms,
                rebalance_timeout_ms=timeout_ms,
                protocol_type=request.protocol_type,
                strategies=tuple(Strategy(name, strategies[name]) for name in names),
                fresh_id=request.group_instance_id or context.client_id,
                reason=request.reason or "",
                requires_known_member_id=version >= _ID_REQUIRED_SINCE,
                may_skip_assignment=version >= _SKIPS_ASSIGNMENT_SINCE,
            ),
        )
        await _wait_for_turn(context, request)
        if answer.error is ErrorCode.NONE:
            self._coordinator.activity.joined(
                request.group_id,
                context.connection_id,
                answer.member_id,
                context.client_id,
                context.client_host,
                timeout_ms,
            )
        else:
            self._coordinator.activity.counters.member_refused(context, request.group_id, answer.error)
        protocol_name = answer.protocol_name
        if protocol_name is None and version < _NULL_PROTOCOL_SINCE:
            protocol_name = ""
        return JoinGroupResponse(
            error_code=int(answer.error),
            generation_id=answer.generation,
            protocol_type=answer.protocol_type,
            protocol_name=protocol_name,
            leader=answer.leader,
            skip_assignment=answer.skip_assignment,
            member_id=answer.member_id,
            members=[
                JoinGroupResponseMember(
                    member_id=member.member_id, group_instance_id=member.instance_id, metadata=member.metadata
                )
                for member in answer.members
            ],
        )

    @api(ApiKey.SYNC_GROUP, served_by=CoordinatorOfGroup(waits=True), access=Access.PER_ITEM)
    async def sync_group(self, context: RequestContext, request: SyncGroupRequest) -> SyncGroupResponse:
        if not self._may(context, Operation.READ, request.group_id):
            return SyncGroupResponse(error_code=int(ErrorCode.GROUP_AUTHORIZATION_FAILED))
        names_missing = request.protocol_type is None or request.protocol_name is None
        if context.api_version >= _SYNC_NAMES_PROTOCOL_SINCE and names_missing:
            return SyncGroupResponse(error_code=int(ErrorCode.INCONSISTENT_GROUP_PROTOCOL))
        answer = await self._coordinator.sync(
            request.group_id,
            SyncRequest(
                member_id=request.member_id,
                instance_id=request.group_instance_id,
                generation=request.generation_id,
                protocol_type=request.protocol_type,
                protocol_name=request.protocol_name,
                assignments=tuple(
                    (assignment.member_id, bytes(assignment.assignment)) for assignment in request.assignments
                ),
            ),
        )
        await _wait_for_turn(context, request)
        return SyncGroupResponse(
            error_code=int(answer.error),
            protocol_type=answer.protocol_type,
            protocol_name=answer.protocol_name,
            assignment=answer.assignment,
        )

    # Heartbeat, LeaveGroup

    @api(ApiKey.HEARTBEAT, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    def heartbeat(self, context: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        try:
            check_access(self._authorizer, context, Operation.READ, group(request.group_id))
            self._coordinator.heartbeat(
                request.group_id, request.member_id, request.group_instance_id, request.generation_id
            )
        except ApiError as refusal:
            self._coordinator.activity.counters.member_refused(context, request.group_id, refusal.code)
            return HeartbeatResponse(error_code=int(refusal.code))
        return HeartbeatResponse()

    @api(ApiKey.LEAVE_GROUP, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    async def leave_group(self, context: RequestContext, request: LeaveGroupRequest) -> LeaveGroupResponse:
        if not self._may(context, Operation.READ, request.group_id):
            return LeaveGroupResponse(error_code=int(ErrorCode.GROUP_AUTHORIZATION_FAILED))
        batch = context.api_version >= _MEMBERS_LEAVE_SINCE
        if batch:
            leaving = tuple(
                LeavingMember(member.member_id, member.group_instance_id, member.reason or "")
                for member in request.members
            )
        else:
            leaving = (LeavingMember(request.member_id or NO_MEMBER),)
        answer = await self._coordinator.leave(request.group_id, leaving)
        for member, left in zip(leaving, answer.members, strict=False):
            if left.error is ErrorCode.NONE:
                self._coordinator.activity.left(
                    request.group_id, context.connection_id, member.member_id, member.reason
                )
        if not batch:
            errors = (answer.error, *(left.error for left in answer.members))
            return LeaveGroupResponse(error_code=int(next((error for error in errors if error), ErrorCode.NONE)))
        return LeaveGroupResponse(
            error_code=int(answer.error),
            members=[
                MemberResponse(member_id=left.member_id, group_instance_id=left.instance_id, error_code=int(left.error))
                for left in answer.members
            ],
        )

    def _may(self, context: RequestContext, operation: Operation, group_id: str) -> bool:
        return self._authorizer.authorize(context, operation, group(group_id))

    # Administration of groups of all kinds

    @api(ApiKey.DESCRIBE_GROUPS, served_by=CoordinatorsOfGroups(), access=Access.PER_ITEM)
    def describe_groups(self, context: RequestContext, request: DescribeGroupsRequest) -> DescribeGroupsResponse:
        return DescribeGroupsResponse(groups=described_groups(self._authorizer, context, request, self._describe))

    def _describe(self, context: RequestContext, answer: DescribedGroup) -> None:
        try:
            check_access(self._authorizer, context, Operation.DESCRIBE, group(answer.group_id))
            seen = self._coordinator.classic_group(answer.group_id)
        except ApiError as refusal:
            knows_not_found = context.api_version >= _NOT_FOUND_SINCE
            if refusal.code is ErrorCode.GROUP_ID_NOT_FOUND:
                answer.group_state = GroupState.DEAD
            if knows_not_found:
                answer.error_message = refusal.message
            if knows_not_found or refusal.code is not ErrorCode.GROUP_ID_NOT_FOUND:
                answer.error_code = int(refusal.code)
            return
        answer.group_state = seen.state
        protocol_name = seen.protocol_name if seen.state is GroupState.STABLE else None
        answer.protocol_type, answer.protocol_data = seen.protocol_type or "", protocol_name or ""
        answer.members = [
            DescribedGroupMember(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                member_metadata=b"" if protocol_name is None else member.metadata(protocol_name),
                member_assignment=member.assignment,
            )
            for member in seen.members
        ]

    @api(ApiKey.LIST_GROUPS, served_by=EveryCoordinator("groups", CoordinatorKind.GROUP), access=Access.PER_ITEM)
    async def list_groups(self, context: RequestContext, request: ListGroupsRequest) -> ListGroupsResponse:
        states = {state.lower() for state in request.states_filter}
        types = {kind.lower() for kind in request.types_filter}
        may = self._authorizer.authorize
        may_see_all = may(context, Operation.DESCRIBE, CLUSTER, quiet=True)
        groups, error = self._coordinator.iter_groups()
        return ListGroupsResponse(
            error_code=int(error),
            groups=[
                ListedGroup(
                    group_id=each.group_id,
                    protocol_type=each.protocol_type,
                    group_state=each.state,
                    group_type=each.group_type,
                )
                async for each in cooperatively(groups)
                if (not states or each.state.lower() in states)
                and (not types or each.group_type in types)
                and (may_see_all or may(context, Operation.DESCRIBE, group(each.group_id), quiet=True))
            ],
        )

    @api(
        ApiKey.DELETE_GROUPS,
        served_by=CoordinatorsOfGroups(),
        access=Access.PER_ITEM,
        act=AdministrativeAct(GROUPS_DELETED, succeeded("results", "group_id")),
    )
    async def delete_groups(self, context: RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse:
        group_ids = dict.fromkeys(request.groups_names)
        errors: dict[str, ApiError] = {}
        for group_id in group_ids:
            try:
                check_access(self._authorizer, context, Operation.DELETE, group(group_id))
            except ApiError as denial:
                errors[group_id] = denial
        errors |= await self._coordinator.delete_groups(group_id for group_id in group_ids if group_id not in errors)
        return DeleteGroupsResponse(results=[_deletion_result(name, errors.get(name)) for name in group_ids])


def _deletion_result(group_id: str, error: ApiError | None) -> DeletableGroupResult:
    if error is None:
        return DeletableGroupResult(group_id=group_id, error_message=None)
    return DeletableGroupResult(group_id=group_id, error_code=error.code, error_message=error.standard_message)
