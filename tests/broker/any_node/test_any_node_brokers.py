"""`sprawl.routing=any`: what names a broker is answered by that one."""

from __future__ import annotations

import asyncio
import inspect
from dataclasses import dataclass, field
from typing import Any, cast

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext
from sprawl.broker.handlers.configs import ConfigHandlers
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl.broker.handlers.log_dirs import AllLogDirs, LogDirOwners
from sprawl.cluster.metadata.image import ConfigKind
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterConfigsResourceResponse,
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopic,
    AlterReplicaLogDirTopicResult,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    PartitionErrorCode,
)

SERVED_BY = {declared.key: declared.served_by for _, declared in ConfigHandlers.apis()}


@dataclass
class Asked:
    """Stands for the links to other nodes: each answers with its own number as the message."""

    node_id: int = 1
    any_node: bool = True
    is_controller: bool = True
    silent: set[int] = field(default_factory=set)
    nodes: list[tuple[int, list[str]]] = field(default_factory=list)

    def alive(self) -> list[int]:
        return [1, 2, 3]

    async def ask(self, node: int, handler: Handler, context: RequestContext, request: Any, timeout: float) -> Any:
        self.nodes.append((node, [each.resource_name for each in request.resources]))
        if node in self.silent:
            raise ClientError("gone")
        return answered_by(node)(context, request)


def answered_by(node: int) -> Handler:
    def handle(context: RequestContext, request: Any) -> Any:
        described = isinstance(request, DescribeConfigsRequest)
        kind: Any = DescribeConfigsResult if described else AlterConfigsResourceResponse
        answers = [
            kind(resource_type=each.resource_type, resource_name=each.resource_name, error_message=f"by {node}")
            for each in request.resources
        ]
        return (
            DescribeConfigsResponse(results=answers)
            if described
            else IncrementalAlterConfigsResponse(responses=answers)
        )

    return handle


def describe(
    asked: Asked, *resources: tuple[ConfigKind, str], is_forwarded: bool = False
) -> list[tuple[str, str, int]]:
    """Name, who answered, and error, by the order of the answer."""
    handler = SERVED_BY[ApiKey.DESCRIBE_CONFIGS].route(answered_by(1), cast("Forwarder", asked))
    request = DescribeConfigsRequest(
        resources=[DescribeConfigsResource(resource_type=kind, resource_name=name) for kind, name in resources]
    )
    return [
        (each.resource_name, each.error_message, each.error_code)
        for each in run(handler, request, is_forwarded).results
    ]


def run(handler: Handler, request: Any, is_forwarded: bool = False) -> Any:
    context = RequestContext(4, "client", "10.0.0.9", ANONYMOUS, "PLAINTEXT", 1, is_forwarded=is_forwarded)

    async def main() -> Any:
        answer: Any = handler(context, request)
        return await answer if inspect.isawaitable(answer) else answer

    return asyncio.run(main())


def test_each_broker_answers_for_itself_and_the_order_is_that_of_the_request() -> None:
    asked = Asked()
    told = describe(
        asked,
        (ConfigKind.BROKER, "3"),
        (ConfigKind.TOPIC, "3"),
        (ConfigKind.BROKER_LOGGER, "2"),
        (ConfigKind.BROKER, "1"),
        (ConfigKind.BROKER_LOGGER, "3"),
    )
    assert told == [("3", "by 3", 0), ("3", "by 1", 0), ("2", "by 2", 0), ("1", "by 1", 0), ("3", "by 3", 0)]
    assert sorted(asked.nodes) == [(1, ["3", "1"]), (2, ["2"]), (3, ["3", "3"])]


@pytest.mark.parametrize("name", ["", "4", "x", "-2", "²", "1"])
def test_config_request_for_unknown_broker_is_answered_locally(name: str) -> None:
    asked = Asked()
    assert describe(asked, (ConfigKind.BROKER, name)) == [(name, "by 1", 0)]
    assert asked.nodes == []


def test_forwarded_config_request_is_not_forwarded_again() -> None:
    asked = Asked()
    assert describe(asked, (ConfigKind.BROKER, "2"), is_forwarded=True) == [("2", "by 1", 0)]
    assert asked.nodes == []


def test_a_broker_that_does_not_answer_costs_its_own_share_only() -> None:
    asked = Asked(silent={2})
    here, away = describe(asked, (ConfigKind.BROKER, "3"), (ConfigKind.BROKER, "2"))
    assert here == ("3", "by 3", 0)
    assert away == ("2", "Broker 2 does not respond: gone", ErrorCode.BROKER_NOT_AVAILABLE)


def test_loggers_are_changed_where_they_are_and_settings_anywhere() -> None:
    asked = Asked()
    handler = SERVED_BY[ApiKey.INCREMENTAL_ALTER_CONFIGS].route(answered_by(1), cast("Forwarder", asked))
    wanted = [
        IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=kind, resource_name="2")
        for kind in (ConfigKind.BROKER, ConfigKind.BROKER_LOGGER)
    ]
    answer = run(handler, IncrementalAlterConfigsRequest(resources=wanted))
    assert [each.error_message for each in answer.responses] == ["by 1", "by 2"]


def test_loggers_are_changed_here_while_the_controller_changes_settings() -> None:
    class Follower(Asked):
        async def ask_controller(self, context: RequestContext, request: Any) -> Any:
            return answered_by(3)(context, request)

    follower = Follower(any_node=False, is_controller=False)
    handler = SERVED_BY[ApiKey.INCREMENTAL_ALTER_CONFIGS].route(answered_by(1), cast("Forwarder", follower))
    logger, broker = (
        IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=kind, resource_name="1")
        for kind in (ConfigKind.BROKER_LOGGER, ConfigKind.BROKER)
    )
    for resources, answers in (
        ([broker, logger, broker], ["by 3", "by 1", "by 3"]),
        ([logger], ["by 1"]),
        ([broker], ["by 3"]),
    ):
        answer = run(handler, IncrementalAlterConfigsRequest(resources=resources))
        assert [each.error_message for each in answer.responses] == answers


class Disks:
    """Stands for the links to other nodes: each has a directory, some are silent, some refuse."""

    node_id = 2
    any_node = True

    def __init__(self, silent: int = 0, refusing: int = 0) -> None:
        self.silent = silent
        self.refusing = refusing

    def alive(self) -> list[int]:
        return [1, 2, 3]

    async def ask(self, node: int, handler: Handler, context: RequestContext, request: Any, timeout: float) -> Any:
        if node == self.silent:
            raise ClientError("gone")
        if node == self.refusing:
            return DescribeLogDirsResponse(error_code=int(ErrorCode.CLUSTER_AUTHORIZATION_FAILED))
        return directory_of(node)


def directory_of(node: int) -> DescribeLogDirsResponse:
    return DescribeLogDirsResponse(results=[DescribeLogDirsResult(log_dir="/data", usable_bytes=node)])


def directories(disks: Disks, *, is_forwarded: bool = False) -> Any:
    handler = AllLogDirs().route(lambda _, __: directory_of(2), cast("Forwarder", disks))
    return run(handler, DescribeLogDirsRequest(topics=None), is_forwarded)


def test_the_directories_of_all_nodes_are_told_apart() -> None:
    found = [(each.log_dir, each.usable_bytes) for each in directories(Disks()).results]
    assert found == [("node 2:/data", 2), ("node 1:/data", 1), ("node 3:/data", 3)]


def test_a_node_that_does_not_answer_has_directories_that_cannot_be_seen() -> None:
    found = directories(Disks(silent=3)).results
    assert [(each.log_dir, each.error_code) for each in found] == [
        ("node 2:/data", 0),
        ("node 1:/data", 0),
        ("node 3:", ErrorCode.BROKER_NOT_AVAILABLE),
    ]


def test_describe_log_dirs_is_refused_if_one_broker_denies_it() -> None:
    answer = directories(Disks(refusing=1))
    assert (answer.error_code, answer.results) == (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, [])


def test_a_node_that_is_asked_by_another_tells_its_own_directory() -> None:
    assert [each.log_dir for each in directories(Disks(), is_forwarded=True).results] == ["/data"]


class Moves(Disks):
    """Each node takes what is meant for its /data, and remembers it."""

    def __init__(self, silent: int = 0) -> None:
        super().__init__(silent)
        self.asked: dict[int, list[str]] = {}

    async def ask(self, node: int, handler: Handler, context: RequestContext, request: Any, timeout: float) -> Any:
        if node == self.silent:
            raise ClientError("gone")
        self.asked[node] = [each.path for each in request.dirs]
        done = [PartitionErrorCode(partition_index=node)]
        return AlterReplicaLogDirsResponse(results=[AlterReplicaLogDirTopicResult(topic_name="t", partitions=done)])


def move_to(moves: Moves, *paths: str) -> list[tuple[int, int]]:
    handler = LogDirOwners().route(lambda _, __: None, cast("Forwarder", moves))
    topics = [AlterReplicaLogDirTopic(name="t", partitions=[7])]
    answer = run(
        handler, AlterReplicaLogDirsRequest(dirs=[AlterReplicaLogDir(path=each, topics=topics) for each in paths])
    )
    return [(each.partition_index, each.error_code) for topic in answer.results for each in topic.partitions]


def test_a_directory_is_asked_for_on_the_node_whose_it_is() -> None:
    moves = Moves()
    assert move_to(moves, "node 1:/data", "node 3:/data", "/data", "node 4:/data") == [(1, 0), (3, 0), (2, 0)]
    assert moves.asked == {1: ["/data"], 3: ["/data"], 2: ["/data", "node 4:/data"]}


def test_a_move_on_a_node_that_does_not_answer_is_refused_alone() -> None:
    assert move_to(Moves(silent=3), "node 1:/data", "node 3:/data") == [(1, 0), (7, ErrorCode.BROKER_NOT_AVAILABLE)]
