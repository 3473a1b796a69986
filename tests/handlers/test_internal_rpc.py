"""Nodes' own requests to the controller: the sender is identified, and refusals carry a message."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

import pytest

from sprawl.handlers.forwarder import EnvelopeHandlers, InternalRpc, ask_controller, result_of
from sprawl.quorum.controller_client import ControllerClient
from sprawl.security.access import Principal, Requester
from sprawl.wire.dispatch import RequestContext
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import EnvelopeRequest, EnvelopeResponse

ALICE = Principal("User", "alice")


async def greet(requester: Requester, given: Mapping[str, Any]) -> str:
    if requester.principal != ALICE:
        raise ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"{requester.principal} may not be greeted")
    return f"{given['word']}, {requester.principal.name}"


class Link:
    """Connects to a controller in this process."""

    def __init__(self, *, leading: bool = True) -> None:
        internal_rpc = InternalRpc(lambda: leading)
        internal_rpc.add("greet", greet)
        self._handlers = EnvelopeHandlers({}, internal_rpc)

    async def ask(self, message: EnvelopeRequest, **_: object) -> EnvelopeResponse:
        context = RequestContext(0, "", "127.0.0.1", Principal("Node", "2"), "PLAINTEXT", 0)
        return await self._handlers.envelope(context, message)


async def ask(who: Principal, method: str = "greet", *, leading: bool = True) -> Any:
    return await ask_controller(cast(ControllerClient, Link(leading=leading)), who, "", method, word="hello")


async def test_internal_rpc_handler_receives_principal() -> None:
    assert await ask(ALICE) == "hello, alice"


@pytest.mark.parametrize(
    ("who", "method", "leading", "code", "words"),
    [
        (
            Principal("User", "bob"),
            "greet",
            True,
            ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            "User:bob may not be greeted",
        ),
        (ALICE, "sing", True, ErrorCode.INVALID_REQUEST, "upgrade it"),
        (ALICE, "greet", False, ErrorCode.NOT_CONTROLLER, "is not the controller"),
    ],
)
async def test_a_refusal_comes_back_in_words(
    who: Principal, method: str, leading: bool, code: ErrorCode, words: str
) -> None:
    with pytest.raises(ApiError, match=words) as refused:
        await ask(who, method, leading=leading)
    assert refused.value.code is code


def test_a_node_that_starts_is_not_called_too_old() -> None:
    with pytest.raises(ApiError, match="is starting"):
        result_of(EnvelopeResponse(error_code=int(ErrorCode.BROKER_NOT_AVAILABLE)))
