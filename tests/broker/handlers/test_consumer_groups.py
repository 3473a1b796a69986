"""ConsumerGroupHeartbeat and ConsumerGroupDescribe in every version, over real bytes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from sprawl.base.security.access import Operation
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH
from sprawl.broker.handlers.consumer_groups import ConsumerGroupHandlers
from sprawl.broker.handlers.groups import GroupHandlers
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest,
    DescribeGroupsRequest,
    ListGroupsRequest,
)
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, Coordinating, on_virtual_time
from tests.broker.handlers.wired import Denying, call_handler, versions_of

IMAGE = image_of({"t": 2})
VERSIONS = versions_of(ConsumerGroupHeartbeatRequest)


def handlers_of(it: Coordinating, denying: Denying | None = None) -> ConsumerGroupHandlers:
    it.image = IMAGE
    return ConsumerGroupHandlers(it.coordinator, lambda: IMAGE, denying or Denying(), ["uniform", "range"])


def joining(**fields: Any) -> ConsumerGroupHeartbeatRequest:
    request = ConsumerGroupHeartbeatRequest(
        group_id=GROUP,
        member_id="m",
        member_epoch=JOIN_EPOCH,
        rebalance_timeout_ms=60_000,
        subscribed_topic_names=["t"],
        topic_partitions=[],
    )
    for name, value in fields.items():
        setattr(request, name, value)
    return request


@pytest.mark.parametrize("version", VERSIONS)
@on_virtual_time
async def test_member_joins_and_is_described(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await call_handler(handlers.consumer_group_heartbeat, joining(), version)
        assert (joined.error_code, joined.member_id, joined.member_epoch) == (ErrorCode.NONE, "m", 2)
        (assigned,) = joined.assignment.topic_partitions
        assert (assigned.topic_id, assigned.partitions) == (IMAGE.topics["t"].id, [0, 1])
        request = ConsumerGroupDescribeRequest(group_ids=[GROUP, "other"])
        group, missing = (await call_handler(handlers.consumer_group_describe, request, version)).groups
        assert (group.group_state, group.group_epoch, group.assignor_name) == ("Stable", 2, "uniform")
        (member,) = group.members
        assert [(each.topic_name, each.partitions) for each in member.assignment.topic_partitions] == [("t", [0, 1])]
        assert member.target_assignment == member.assignment
        assert member.subscribed_topic_regex == "", "Kafka never sends null"
        assert missing.error_code == ErrorCode.GROUP_ID_NOT_FOUND


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"group_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ({"topic_partitions": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": []}, ErrorCode.NONE),
        ({"member_epoch": STATIC_LEAVE_EPOCH}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": STATIC_LEAVE_EPOCH - 1}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": LEAVE_EPOCH, "member_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"server_assignor": "sticky"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"member_epoch": 3}, ErrorCode.GROUP_ID_NOT_FOUND),
    ],
)
@on_virtual_time
async def test_heartbeat_fields_are_validated(fields: dict[str, Any], error: ErrorCode) -> None:
    async with Coordinating() as it:
        answer = await call_handler(handlers_of(it).consumer_group_heartbeat, joining(**fields), 1)
        assert answer.error_code == error


@on_virtual_time
async def test_group_version_0_switches_the_protocol_off() -> None:
    async with Coordinating() as it:
        older = replace(IMAGE, features={"metadata.version": 33})
        handlers = ConsumerGroupHandlers(it.coordinator, lambda: older, Denying(), ["uniform"])
        assert (
            await call_handler(handlers.consumer_group_heartbeat, joining(), 1)
        ).error_code == ErrorCode.UNSUPPORTED_VERSION
        request = ConsumerGroupDescribeRequest(group_ids=[GROUP])
        (group,) = (await call_handler(handlers.consumer_group_describe, request, 1)).groups
        assert group.error_code == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize("version", VERSIONS)
@on_virtual_time
async def test_broker_generates_the_member_id_only_in_version_0(version: int) -> None:
    async with Coordinating() as it:
        answer = await call_handler(handlers_of(it).consumer_group_heartbeat, joining(member_id=""), version)
        assert answer.error_code == (ErrorCode.INVALID_REQUEST if version else ErrorCode.NONE)
        assert version or answer.member_id


@on_virtual_time
async def test_classic_apis_do_not_describe_the_group_but_list_it() -> None:
    async with Coordinating() as it:
        await call_handler(handlers_of(it).consumer_group_heartbeat, joining(), 1)
        admin = GroupHandlers(it.coordinator, Denying())
        for version, error in ((5, ErrorCode.NONE), (6, ErrorCode.GROUP_ID_NOT_FOUND)):
            (group,) = (
                await call_handler(admin.describe_groups, DescribeGroupsRequest(groups=[GROUP]), version)
            ).groups
            assert (group.error_code, group.group_state) == (error, "Dead")
        for types, count in ((["consumer"], 1), (["classic"], 0)):
            listed = (await call_handler(admin.list_groups, ListGroupsRequest(types_filter=types), 5)).groups
            assert [each.group_type for each in listed] == ["consumer"] * count


@on_virtual_time
async def test_heartbeat_and_describe_require_group_and_topic_acls() -> None:
    async with Coordinating() as it:
        for operation, name, error in (
            (Operation.READ, GROUP, ErrorCode.GROUP_AUTHORIZATION_FAILED),
            (Operation.DESCRIBE, "t", ErrorCode.TOPIC_AUTHORIZATION_FAILED),
        ):
            denied = handlers_of(it, Denying({(operation, name)}))
            assert (await call_handler(denied.consumer_group_heartbeat, joining(), 1)).error_code == error
        await call_handler(handlers_of(it).consumer_group_heartbeat, joining(), 1)
        denied = handlers_of(it, Denying({(Operation.DESCRIBE, "t")}))
        (group,) = (
            await call_handler(denied.consumer_group_describe, ConsumerGroupDescribeRequest(group_ids=[GROUP]), 1)
        ).groups
        assert (group.error_code, group.members) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, [])
