"""JoinGroup, SyncGroup, Heartbeat, LeaveGroup in every version, over real bytes."""

from __future__ import annotations

from typing import Any

import pytest

from sprawl.base.security.access import Operation
from sprawl.broker.handlers.groups import GroupHandlers
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    HeartbeatRequest,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    LeaveGroupRequest,
    MemberIdentity,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
)
from tests.broker.groups.fakes import GROUP, Coordinating, on_virtual_time
from tests.broker.groups.script import subscription
from tests.broker.handlers.wired import Denying, call_handler, versions_of

WATCHED = subscription(["t"])


def handlers_of(it: Coordinating, denying: Denying | None = None) -> GroupHandlers:
    return GroupHandlers(it.coordinator, denying or Denying())


def join_request(version: int, member_id: str = "", **fields: Any) -> JoinGroupRequest:
    return JoinGroupRequest(
        group_id=fields.pop("group_id", GROUP),
        session_timeout_ms=fields.pop("session_timeout_ms", 10_000),
        rebalance_timeout_ms=60_000 if version >= 1 else -1,
        member_id=member_id,
        protocol_type="consumer",
        protocols=[JoinGroupRequestProtocol(name="range", metadata=WATCHED)],
        reason="because" if version >= 8 else None,
        **fields,
    )


def sync_request(joined: Any, version: int, assignments: dict[str, bytes] | None = None) -> SyncGroupRequest:
    return SyncGroupRequest(
        group_id=GROUP,
        generation_id=joined.generation_id,
        member_id=joined.member_id,
        protocol_type="consumer" if version >= 5 else None,
        protocol_name="range" if version >= 5 else None,
        assignments=[
            SyncGroupRequestAssignment(member_id=member, assignment=given)
            for member, given in (assignments or {}).items()
        ],
    )


async def enter(handlers: GroupHandlers, version: int) -> Any:
    joined = await call_handler(handlers.join_group, join_request(version), version)
    if version >= 4:
        assert joined.error_code == ErrorCode.MEMBER_ID_REQUIRED
        joined = await call_handler(handlers.join_group, join_request(version, joined.member_id), version)
    assert joined.error_code == ErrorCode.NONE
    return joined


@pytest.mark.parametrize("version", versions_of(JoinGroupRequest))
@on_virtual_time
async def test_a_member_joins(version: int) -> None:
    async with Coordinating() as it:
        joined = await enter(handlers_of(it), version)
        assert joined.generation_id == 1
        assert joined.leader == joined.member_id
        assert joined.member_id.startswith("client-")
        assert joined.protocol_name == "range"
        assert joined.protocol_type == ("consumer" if version >= 7 else None)
        assert [(each.member_id, bytes(each.metadata)) for each in joined.members] == [(joined.member_id, WATCHED)]


@pytest.mark.parametrize("version", versions_of(JoinGroupRequest))
@on_virtual_time
async def test_join_group_error_response_is_encodable_in_every_version(version: int) -> None:
    async with Coordinating() as it:
        refused = await call_handler(handlers_of(it).join_group, join_request(version, session_timeout_ms=1), version)
        assert refused.error_code == ErrorCode.INVALID_SESSION_TIMEOUT
        assert not refused.protocol_name and refused.members == []


@pytest.mark.parametrize("version", [5, 8, 9])
@on_virtual_time
async def test_static_leader_rejoins_without_a_rebalance(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        first = await call_handler(handlers.join_group, join_request(version, group_instance_id="i"), version)
        assert first.member_id.startswith("i-")
        await call_handler(handlers.sync_group, sync_request(first, 5, {first.member_id: b"mine"}), 5)
        second = await call_handler(handlers.join_group, join_request(version, group_instance_id="i"), version)
        assert second.generation_id == 1 and second.member_id != first.member_id
        assert second.skip_assignment is (version >= 9)
        assert len(second.members) == (1 if version >= 9 else 0)
        synced = await call_handler(handlers.sync_group, sync_request(second, 5), 5)
        assert bytes(synced.assignment) == b"mine"


@pytest.mark.parametrize("version", versions_of(SyncGroupRequest))
@on_virtual_time
async def test_sync_group_returns_the_leaders_assignment(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await enter(handlers, 3)
        synced = await call_handler(
            handlers.sync_group, sync_request(joined, version, {joined.member_id: b"mine"}), version
        )
        assert (synced.error_code, bytes(synced.assignment)) == (ErrorCode.NONE, b"mine")
        assert synced.protocol_name == ("range" if version >= 5 else None)


@on_virtual_time
async def test_sync_group_v5_requires_the_protocol_name() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await enter(handlers, 3)
        synced = await call_handler(handlers.sync_group, sync_request(joined, 4), 5)
        assert synced.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


@pytest.mark.parametrize("version", versions_of(HeartbeatRequest))
@on_virtual_time
async def test_heartbeat_validates_group_id_member_id_and_generation(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await enter(handlers, 3)
        for generation, member_id, expected in (
            (1, joined.member_id, ErrorCode.NONE),
            (0, joined.member_id, ErrorCode.ILLEGAL_GENERATION),
            (1, "nobody", ErrorCode.UNKNOWN_MEMBER_ID),
        ):
            request = HeartbeatRequest(group_id=GROUP, generation_id=generation, member_id=member_id)
            assert (await call_handler(handlers.heartbeat, request, version)).error_code == expected
        empty = HeartbeatRequest(group_id="", generation_id=1, member_id="m")
        assert (await call_handler(handlers.heartbeat, empty, version)).error_code == ErrorCode.INVALID_GROUP_ID


@pytest.mark.parametrize("version", versions_of(LeaveGroupRequest))
@on_virtual_time
async def test_leave_group_accepts_known_members_and_rejects_unknown_ones(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await enter(handlers, 3)

        def leave(member_id: str) -> LeaveGroupRequest:
            if version < 3:
                return LeaveGroupRequest(group_id=GROUP, member_id=member_id)
            return LeaveGroupRequest(group_id=GROUP, members=[MemberIdentity(member_id=member_id)])

        unknown = await call_handler(handlers.leave_group, leave("nobody"), version)
        left = await call_handler(handlers.leave_group, leave(joined.member_id), version)
        if version < 3:
            assert (unknown.error_code, left.error_code) == (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.NONE)
        else:
            assert (unknown.error_code, left.error_code) == (ErrorCode.NONE, ErrorCode.NONE)
            assert [each.error_code for each in unknown.members] == [ErrorCode.UNKNOWN_MEMBER_ID]
            assert [(each.member_id, each.error_code) for each in left.members] == [(joined.member_id, ErrorCode.NONE)]


@on_virtual_time
async def test_group_requests_require_a_read_acl() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it, denying=Denying({(Operation.READ, GROUP), (Operation.DESCRIBE, GROUP)}))
        answers = [
            await call_handler(handlers.join_group, join_request(9), 9),
            await call_handler(handlers.join_group, join_request(3), 3),
            await call_handler(handlers.sync_group, SyncGroupRequest(group_id=GROUP, member_id="m"), 5),
            await call_handler(handlers.heartbeat, HeartbeatRequest(group_id=GROUP, member_id="m"), 4),
            await call_handler(handlers.leave_group, LeaveGroupRequest(group_id=GROUP), 5),
        ]
        assert {answer.error_code for answer in answers} == {ErrorCode.GROUP_AUTHORIZATION_FAILED}
