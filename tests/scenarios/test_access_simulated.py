"""ACLs of a simulated cluster: made through any node, they count on every node, and never for nodes themselves."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from sprawl.base.config.definitions import ConfigError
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
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster, SimulatedMember

READ, WRITE = 3, 4
DENY, ALLOW = 2, 3
PREFIXED = 4
AUTHORIZER = "authorizer.class.name"
WITH_AUTHORIZER = {AUTHORIZER: "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}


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

    run_with_operator(story, settings=WITH_AUTHORIZER)


async def restart_without_authorizer(operator: Operator, cluster: SimulatedCluster, **settings: str) -> SimulatedMember:
    request = CreateAclsRequest(creations=[entry(TOPIC, "User:bob", READ, ALLOW)])
    assert (await operator.ask_of("n1", request, CreateAclsResponse)).results[0].error_code == 0
    member = cluster.members[3]
    await member.stop()
    del member.config[AUTHORIZER]
    member.config |= settings
    member.restart()
    return member


def test_broker_without_an_authorizer_does_not_serve_a_cluster_with_acls() -> None:
    async def story(operator: Operator, cluster: SimulatedCluster) -> None:
        member = await restart_without_authorizer(operator, cluster)
        with pytest.raises(ConfigError) as raised:
            await asyncio.wait_for(member.life, 60)
        assert raised.value.key == AUTHORIZER

    run_with_operator(story, settings=WITH_AUTHORIZER)


def test_explicitly_empty_authorizer_disables_the_acls() -> None:
    async def story(operator: Operator, cluster: SimulatedCluster) -> None:
        member = await restart_without_authorizer(operator, cluster, **{AUTHORIZER: ""})
        await eventually(lambda: member.ready, 60)
        request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=TOPIC)])
        assert (await operator.ask_of(member.name, request, DescribeTopicPartitionsResponse)).topics[0].error_code == 0

    run_with_operator(story, settings=WITH_AUTHORIZER)
