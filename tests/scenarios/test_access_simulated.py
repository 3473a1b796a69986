"""ACLs of a simulated cluster: made through any node, they count on every node, and never for nodes themselves."""

from __future__ import annotations

import asyncio
from typing import Any

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AclCreation,
    CreateAclsRequest,
    CreateAclsResponse,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    TopicRequest,
)
from tests.scenarios.events import run_with_operator, until_told
from tests.scenarios.operating import Operator
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster

READ, WRITE = 3, 4
DENY, ALLOW = 2, 3
PREFIXED = 4


def entry(name: str, principal: str, operation: int, permission: int, **more: Any) -> AclCreation:
    return AclCreation(
        resource_type=2,
        resource_name=name,
        principal=principal,
        host="*",
        operation=operation,
        permission_type=permission,
        **more,
    )


def test_entries_count_on_every_node_within_a_second_and_not_for_nodes() -> None:
    async def error_on(operator: Operator, node: str) -> int:
        request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=TOPIC)])
        return (await operator.ask_of(node, request, DescribeTopicPartitionsResponse)).topics[0].error_code

    async def story(operator: Operator, cluster: SimulatedCluster) -> None:
        assert [await error_on(operator, name) for name in operator.names] == [0, 0, 0]
        internal = {"resource_pattern_type": PREFIXED}
        entries = [
            entry(TOPIC, "User:bob", READ, ALLOW),
            entry("__sprawl_", "User:*", WRITE, DENY, **internal),
            entry("__sprawl_", "User:*", READ, ALLOW, **internal),
        ]
        for name in operator.names:  # one of them is the controller; the others pass the request on
            answer = await operator.ask_of(name, CreateAclsRequest(creations=entries), CreateAclsResponse)
            assert [each.error_code for each in answer.results] == [0, 0, 0]
        await asyncio.sleep(1)
        denied = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        assert [await error_on(operator, name) for name in operator.names] == [denied, denied, denied]
        found = await until_told(operator, lambda found: any(each["kind"] == "acls-created" for each in found))
        assert not [each for each in found if str(each.get("principal")).startswith("Node:")]

    settings = {"authorizer.class.name": "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    run_with_operator(story, settings=settings)
