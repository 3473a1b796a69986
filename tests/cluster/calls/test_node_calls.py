"""Calls between nodes are typed, propagate the user, and report unresponsive nodes."""

from __future__ import annotations

import math
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec import Struct

from sprawl.base.contract.calls import CONTROLLER, NodeCall
from sprawl.base.security.access import Principal, Requester
from sprawl.base.wire.client import NotConnectedError
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.forwarder import EnvelopeHandlers
from sprawl.cluster.calls.envelopes import opened_answer
from sprawl.cluster.calls.node_calls import CallUser, NodeCalls
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import EnvelopeRequest, EnvelopeResponse
from tests.api_errors import raises_code


class Word(Struct):
    word: str


class Greeting(Struct):
    text: str
    valid_seconds: float = math.inf


GREET = NodeCall[Word, list[Greeting]]("greet")
DECIDE = NodeCall[Word, list[Greeting]]("decide", answered_by=CONTROLLER)
ALICE = CallUser(Principal("User", "alice"), "10.0.0.1")
BOB = CallUser(Principal("User", "bob"))
HELLO = Word("hello")


async def greet(user: Requester, query: Word) -> list[Greeting]:
    if user.principal == BOB.principal:
        raise ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"{user.principal} may not be greeted")
    return [Greeting(f"{query.word}, {user.principal} {user.client_host}".strip())]


class Network:
    """Node 1 asks, and node 2 is the controller. Node 3 is too old for the calls, 4 is down, and 5 is fenced."""

    def __init__(self) -> None:
        image = SimpleNamespace(brokers={node: SimpleNamespace(id=node, fenced=node == 5) for node in range(1, 6)})
        self.nodes = {}
        for node in (1, 2, 3):
            quorum: Any = SimpleNamespace(node_id=node, leading=node == 2, image=image, has_metadata=True)
            self.nodes[node] = NodeCalls(quorum, cast(Any, self), cast(Any, self))
        for node in (1, 2):
            self.nodes[node].serve(GREET, greet)
            self.nodes[node].serve(DECIDE, greet)

    async def request(self, node: int, message: EnvelopeRequest, **_: object) -> EnvelopeResponse:
        if node not in self.nodes:
            raise NotConnectedError("connection refused")
        context = RequestContext(0, "", "127.0.0.1", Principal("Node", "1"), "PLAINTEXT", 0)
        return await EnvelopeHandlers({}, self.nodes[node]).envelope(context, message)

    async def ask(self, message: EnvelopeRequest, **_: object) -> EnvelopeResponse:
        return await self.request(2, message)


@pytest.fixture
def calls() -> NodeCalls:
    return Network().nodes[1]


async def test_broadcast_runs_as_the_user_and_lists_unresponsive_nodes(calls: NodeCalls) -> None:
    answers = await calls.ask(GREET, HELLO, ALICE)
    assert (list(answers.by_node), answers.silent) == ([1, 2], [3, 4])
    assert answers.rows() == [Greeting("hello, User:alice 10.0.0.1")] * 2


async def test_call_without_a_user_runs_as_the_node_principal(calls: NodeCalls) -> None:
    assert await calls.ask_controller(DECIDE, HELLO) == [Greeting("hello, Node:1")]


async def test_broadcast_raises_authorization_failures(calls: NodeCalls) -> None:
    with raises_code(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "User:bob"):
        await calls.ask(GREET, HELLO, BOB, nodes=[2])


@pytest.mark.parametrize(
    ("node", "call", "query", "code", "facts"),
    [
        (3, GREET, HELLO, ErrorCode.INVALID_REQUEST, ["support", "upgrade"]),
        (1, DECIDE, HELLO, ErrorCode.NOT_CONTROLLER, ["controller"]),
        (2, GREET, {"word": 1}, ErrorCode.INVALID_REQUEST, ["Broker 2", "'greet'", "$.word"]),
        (2, NodeCall[Word, int]("greet"), HELLO, ErrorCode.UNKNOWN_SERVER_ERROR, ["response", "'greet'"]),
    ],
)
async def test_remote_error_keeps_its_code_and_message(
    calls: NodeCalls, node: int, call: NodeCall[Any, Any], query: object, code: ErrorCode, facts: list[str]
) -> None:
    with raises_code(code, *facts):
        await calls.ask_node(node, call, query)


def test_starting_node_returns_broker_not_available() -> None:
    with raises_code(ErrorCode.BROKER_NOT_AVAILABLE):
        opened_answer(GREET, EnvelopeResponse(error_code=int(ErrorCode.BROKER_NOT_AVAILABLE)))


async def test_node_without_metadata_serves_only_calls_that_need_none() -> None:
    network, early = Network(), NodeCall[Word, list[Greeting]]("early", needs_metadata=False)
    calls, starting = network.nodes[1], network.nodes[2]
    starting.serve(early, greet)
    starting._quorum.has_metadata = False
    assert (await calls.ask(GREET, HELLO, nodes=[1, 2])).silent == [2]
    with raises_code(ErrorCode.NOT_CONTROLLER):
        await calls.ask_node(2, DECIDE, HELLO)
    assert await calls.ask_node(2, early, HELLO) == [Greeting("hello, Node:1")]
