"""Calls one broker, several brokers or the controller, and serves the calls that this broker's features register.

A call includes its user, and the receiving broker checks access. Without a user, a broker calls on its own behalf.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from sprawl.base.contract.calls import CONTROLLER, NodeAnswers, NodeCall
from sprawl.base.security.access import NODE, Principal, Requester
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.calls.envelopes import answer_envelope, call_envelope, call_json, opened_answer, refusal_envelope
from sprawl.cluster.controller.controller_client import CHANNEL, ControllerClient
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import EnvelopeResponse

_SEVERAL_SECONDS: Final = 2.0
"""Short, because one slow node should not hold up a view of all."""
_NODE_SECONDS: Final = 10.0
_CONTROLLER_SECONDS: Final = 30.0
_ELECTION_SECONDS: Final = 10.0
_DENIALS: Final = (
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.GROUP_AUTHORIZATION_FAILED,
)


@dataclass(frozen=True, slots=True)
class CallUser:
    principal: Principal
    client_host: str = ""
    listener: str = ""


class NodeCalls:
    def __init__(self, quorum: MetadataQuorum, peers: PeerConnections, controller: ControllerClient) -> None:
        self._quorum = quorum
        self._peers = peers
        self._controller = controller
        self._this_node = CallUser(Principal(NODE, str(quorum.node_id)))
        self._methods: dict[str, Callable[[Requester, Any], Awaitable[object]]] = {}
        self.served: dict[str, NodeCall[Any, Any]] = {}

    def serve[Q, A](self, call: NodeCall[Q, A], method: Callable[[Requester, Q], Awaitable[A]]) -> None:
        """Registers the method that serves a call. The method checks access, and raises `ApiError`, `ClientError`."""
        assert call.full_name not in self.served, f"two features serve the call {call.full_name!r}"
        self.served[call.full_name] = call
        self._methods[call.full_name] = method

    def call_for(self, name: str, query: object) -> NodeCall[Any, Any] | None:
        """Finds the served call for a name and the JSON of its query."""
        fields = query.items() if isinstance(query, dict) else ()
        variants = (call for call in self.served.values() if call.name == name and call.variant in fields)
        return next(variants, self.served.get(name))

    async def answer(self, user: Requester, name: str, query_json: bytes) -> EnvelopeResponse:
        fields = json.loads(query_json)
        call = self.call_for(name, fields)
        if call is None:
            return EnvelopeResponse(error_code=int(ErrorCode.INVALID_REQUEST))
        if call.answered_by is CONTROLLER and not (self._quorum.leading and self._quorum.has_metadata):
            return EnvelopeResponse(error_code=int(ErrorCode.NOT_CONTROLLER))
        if call.needs_metadata and not self._quorum.has_metadata:
            return EnvelopeResponse(error_code=int(ErrorCode.BROKER_NOT_AVAILABLE))
        try:
            query = call.parse_query(fields)
        except msgspec.ValidationError as problem:
            message = f"Broker {self._quorum.node_id} cannot read the call {name!r}, and may need an upgrade: {problem}"
            return refusal_envelope(ErrorCode.INVALID_REQUEST, message)
        try:
            return answer_envelope(await self._methods[call.full_name](user, query))
        except ClientError as problem:
            return refusal_envelope(ErrorCode.REQUEST_TIMED_OUT, f"another broker does not respond: {problem}")
        except ApiError as refusal:
            return refusal_envelope(refusal.code, refusal.message)

    async def ask[Q, A](
        self, call: NodeCall[Q, A], query: Q, user: Requester | None = None, *, nodes: Sequence[int] | None = None
    ) -> NodeAnswers[A]:
        """Asks the given nodes, or all that are not fenced.

        Raises `ApiError` if a node denies the user access, or this node rejects the call.
        """
        if nodes is None:
            nodes = sorted(broker.id for broker in self._quorum.image.brokers.values() if not broker.fenced)
        asking = (self._ask(node, call, query, user, call.seconds or _SEVERAL_SECONDS, call.channel) for node in nodes)
        by_node: dict[int, A] = {}
        silent: list[int] = []
        for node, outcome in zip(nodes, await asyncio.gather(*asking, return_exceptions=True), strict=True):
            is_unable = isinstance(outcome, ApiError) and outcome.code not in _DENIALS and node != self._quorum.node_id
            if is_unable or isinstance(outcome, ClientError):
                silent.append(node)
            elif isinstance(outcome, BaseException):
                raise outcome
            else:
                by_node[node] = outcome
        return NodeAnswers(by_node, silent)

    async def ask_node[Q, A](
        self, node: int, call: NodeCall[Q, A], query: Q, user: Requester | None = None, *, channel: str = ""
    ) -> A:
        """Asks one node, which may be this one. Raises `ApiError`, `ClientError`."""
        return await self._ask(node, call, query, user, call.seconds or _NODE_SECONDS, channel or call.channel)

    async def ask_controller[Q, A](
        self, call: NodeCall[Q, A], query: Q, user: Requester | None = None, *, channel: str = ""
    ) -> A:
        """Asks the active controller, after an election if necessary. Raises `ApiError`, `ClientError`."""
        user = user or self._this_node
        with self._channel_for(call, channel or call.channel or CHANNEL) as chosen_channel:
            envelope = await self._controller.ask(
                call_envelope(call, query, user.principal, user.client_host),
                expect=EnvelopeResponse,
                timeout=call.seconds or _CONTROLLER_SECONDS,
                channel=chosen_channel,
                search_timeout=_ELECTION_SECONDS,
            )
        return opened_answer(call, envelope)

    def _channel_for[Q, A](self, call: NodeCall[Q, A], shared_channel: str) -> AbstractContextManager[str]:
        return self._peers.cancellable_channel() if call.cancellable else nullcontext(shared_channel)

    async def _ask[Q, A](
        self, node: int, call: NodeCall[Q, A], query: Q, user: Requester | None, seconds: float, channel: str
    ) -> A:
        """Asks one node. This node gets JSON too, so that a single node behaves like a cluster."""
        user = user or self._this_node
        if node == self._quorum.node_id:
            envelope = await self.answer(user, call.name, call_json(call.query_json(query)))
        else:
            request = call_envelope(call, query, user.principal, user.client_host)
            with self._channel_for(call, channel) as chosen_channel:
                envelope = await self._peers.request(
                    node, request, expect=EnvelopeResponse, timeout=seconds, channel=chosen_channel
                )
        return opened_answer(call, envelope)
