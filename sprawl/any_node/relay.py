"""Passes the Produce and Fetch requests of all clients on to another node over one connection, the relay.

A relay begins as a connection between nodes, on which the internal request `relay` succeeds. From then on:

- A request is that of a client, without an envelope. Its client id also has the connection, host and principal.
- Requests start in their order. Each answer leaves when it is ready, so no client waits for another one.
- All requests of one turn of the event loop are written together, and so are all answers.
- A request whose client id is only a connection's number says that this client has gone.

Older nodes refuse `relay`. They get envelopes, over a connection for each client (`forwarder.py`).
"""

from __future__ import annotations

import asyncio
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final

from sprawl.calls.envelopes import call_envelope, opened_principal, packed_principal
from sprawl.contract.calls import NoQuery
from sprawl.contract.nodes import RELAY
from sprawl.handlers.forwarder import Forwarder
from sprawl.pending.request_timeouts import RequestTimeout, RequestTimeouts
from sprawl.security.access import ANONYMOUS, Requester
from sprawl.wire.client import ClientError, ConnectionLostError, KafkaClient, NotConnectedError, TimedOutError
from sprawl.wire.dispatch import Later, Outcome, RequestContext, logged_failure
from sprawl.wire.peers import PeerConnections
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import ApiVersionsRequest, EnvelopeResponse
from sprawl_protocol.primitives import Buffer

_OPENING_SECONDS: Final = 2.0
_LONGEST_NAME: Final = 8000
"""Characters that surely fit into a client id. A client with a longer name gets envelopes."""
_LARGEST_ID: Final = 0x7FFFFFFF
_CLIENTS_OF_RELAY: Final = 2**32
"""Connection ids for each relay. They are negative, so that they differ from those of a node's own clients."""

Answered = Callable[[Any], None]
"""Gets a response, a `ClientError` or an `ApiError`. It is never called before the function that took it returns."""


class _RelayedRequest:
    def __init__(self, context: RequestContext, request: Request, seconds: float, answered: Answered) -> None:
        self.context = context
        self.request = request
        self.seconds = seconds
        self.answered = answered
        self.timeout: RequestTimeout | None = None


class NodeRelays:
    """One relay to each node that is asked."""

    def __init__(self, peers: PeerConnections, forwarder: Forwarder, lane: str) -> None:
        self.peers = peers
        self.lane = lane
        self.timeouts = RequestTimeouts()
        self._forwarder = forwarder
        self._relays: dict[int, _Relay] = {}
        self._tasks: set[asyncio.Future[Any]] = set()

    def is_open(self, node: int, context: RequestContext) -> bool:
        """Returns True if a request of this client that waits at `node` holds up no other request."""
        relay = self._relays.get(node)
        return relay is not None and relay.client is not None and len(_name_of(context)) <= _LONGEST_NAME

    def ask(self, node: int, context: RequestContext, request: Request, seconds: float, answered: Answered) -> None:
        """Sends a request that has an answer. The requests of one client arrive in their order."""
        relayed = _RelayedRequest(context, request, seconds, answered)
        relay = self._relays.get(node)
        if relay is None:
            relay = self._relays[node] = _Relay(self, node)
            self._keep(asyncio.create_task(self._run(node, relay), name=f"relay to node {node}"))
        if relay.is_refused or len(_name_of(context)) > _LONGEST_NAME:
            self.in_envelope(node, relayed)
        else:
            relay.add(relayed)

    def in_envelope(self, node: int, relayed: _RelayedRequest) -> None:
        asking = self._forwarder.ask_other(node, relayed.context, relayed.request, relayed.seconds)
        self.follow(relayed.request, relayed.answered, asking)

    def follow(self, request: Request, answered: Answered, outcome: Outcome) -> None:
        """Hands over the outcome of a handler of this node, like the answer of another node."""
        if isinstance(outcome, Later):
            outcome.when_settled(partial(self._settled, request, answered))
        elif outcome is None or isinstance(outcome, Response):
            asyncio.get_running_loop().call_soon(answered, outcome)
        else:
            task = asyncio.ensure_future(outcome)
            task.add_done_callback(partial(_hand_over, request, answered))
            self._keep(task)

    def _settled(self, request: Request, answered: Answered, outcome: Outcome) -> None:
        if isinstance(outcome, Response):
            answered(outcome)
        else:
            self.follow(request, answered, outcome)

    def _keep(self, task: asyncio.Future[Any]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, node: int, relay: _Relay) -> None:
        """Ends with the connection, which the node closes when it stops."""
        reason = f"the connection to node {node} was lost"
        try:
            await relay.run()
        except ClientError as problem:
            reason = str(problem)
        del self._relays[node]
        relay.fail(reason)


def _hand_over(request: Request, answered: Answered, task: asyncio.Future[Any]) -> None:
    if task.cancelled():
        return  # the node stops
    try:
        answer = task.result()
    except (ClientError, ApiError) as problem:
        answer = problem
    except Exception:  # noqa: BLE001 - all are logged
        answer = logged_failure("a forwarded request", request)
    answered(answer)


class _Relay:
    """The sending end of one connection."""

    def __init__(self, relays: NodeRelays, node: int) -> None:
        self.client: KafkaClient | None = None
        """Set while the relay is open."""
        self.is_refused = False
        """True for an older node. The end of the connection shows that the node may have been upgraded."""
        self._relays = relays
        self._node = node
        self._unsent: list[_RelayedRequest] = []
        self._sent: dict[int, _RelayedRequest] = {}
        self._correlation_id = 0
        self._answers = 0
        self._clients: set[int] = set()
        """Ids of the connections that the other node knows."""

    async def run(self) -> None:
        """Raises `ClientError` if the relay cannot be opened."""
        client = await self._relays.peers.client_of(self._node, self._relays.lane)
        opening = call_envelope(RELAY, NoQuery(), ANONYMOUS)
        answer = await client.request(opening, timeout=_OPENING_SECONDS, expect=EnvelopeResponse)
        if answer.error_code == ErrorCode.INVALID_REQUEST:
            self.is_refused = True
            unsent, self._unsent = self._unsent, []
            for relayed in unsent:
                self._relays.in_envelope(self._node, relayed)
        elif answer.error_code:
            raise NotConnectedError(f"node {self._node} is still starting")
        else:
            self.client = client
            self._write()
        await client.receive_frames(self._receive)

    def add(self, relayed: _RelayedRequest) -> None:
        if not self._unsent and self.client is not None:
            asyncio.get_running_loop().call_soon(self._write)
        self._unsent.append(relayed)

    def fail(self, reason: str) -> None:
        sent, unsent = self._sent, self._unsent
        self.client = None
        self._sent = {}
        self._unsent = []
        if sent or unsent:
            self._relays.peers.on_failure(self._node)
        for relayed in sent.values():
            if relayed.timeout is not None:
                relayed.timeout.cancel()
            relayed.answered(ConnectionLostError(reason))
        for relayed in unsent:
            relayed.answered(NotConnectedError(reason))

    def _write(self) -> None:
        client = self.client
        if client is None or not client.connected:
            return
        unsent, self._unsent = self._unsent, []
        buffers: list[Buffer] = []
        for relayed in unsent:
            context = relayed.context
            number = self._correlation_id = self._correlation_id % _LARGEST_ID + 1
            self._sent[number] = relayed
            give_up = partial(self._give_up, number, self._answers)
            relayed.timeout = self._relays.timeouts.start(relayed.seconds, give_up)
            buffers += frame_request(number, _name_of(context), relayed.request, context.api_version)
            if context.connection_id in self._clients:
                continue
            if context.connection is None or context.connection.is_closed:
                buffers += _farewell(context.connection_id)
            else:
                self._clients.add(context.connection_id)
                context.when_closed(partial(self._forget, context.connection_id))
        client.write_frames(buffers)

    def _forget(self, connection_id: int) -> None:
        self._clients.discard(connection_id)
        if self.client is not None and self.client.connected:
            self.client.write_frames(_farewell(connection_id))

    def _receive(self, frame: memoryview) -> None:
        """Raises `ProtocolError`, which ends the connection."""
        self._answers += 1
        number = int.from_bytes(frame[:4], "big")
        relayed = self._sent.get(number)
        if relayed is None:
            return  # the answer to a farewell, or a late one
        kind, version = type(relayed.request).RESPONSE, relayed.context.api_version
        if len(frame) <= 4:
            raise ProtocolError("an answer without a body")
        response = kind.parse(frame, version, 5 if kind.header_version(version) else 4)  # nodes send no header tags
        del self._sent[number]
        if relayed.timeout is not None:
            relayed.timeout.cancel()
        relayed.answered(response)

    def _give_up(self, number: int, answers_before: int) -> None:
        """Fails one request. Closes the connection if the other node has been silent since that request."""
        relayed = self._sent.pop(number)
        if self._answers == answers_before and self.client is not None:
            self.client.abort()
        self._relays.peers.on_failure(self._node)
        relayed.answered(TimedOutError(f"node {self._node}: no answer within {relayed.seconds:g} s"))


def _name_of(context: RequestContext) -> str:
    if not context.relayed_as:
        principal = b64encode(packed_principal(context.principal)).decode()
        host = b64encode(context.client_host.encode()).decode()
        context.relayed_as = f"{context.connection_id} {host} {principal} {context.client_id}"
    return context.relayed_as


def _farewell(connection_id: int) -> list[Buffer]:
    return frame_request(0, str(connection_id), ApiVersionsRequest(), 0)


class _RelayedClients:
    """The receiving end: finds the circumstances of each request, as if its client had asked here."""

    def __init__(self, own: RequestContext) -> None:
        """`own`: the circumstances of the request that has opened the relay."""
        self._own = replace(own, connection=None, peer=None, passed_on=True, principal=ANONYMOUS)
        self._connection_id = -(own.connection_id + 1) * _CLIENTS_OF_RELAY
        self._latest: dict[str, RequestContext] = {}
        """The circumstances of each client's latest request, by the number of its connection to the other node."""

    def context_of(self, version: int, name: str) -> RequestContext:
        """Raises `ProtocolError`."""
        number, _, client = name.partition(" ")
        latest = self._latest.get(number)
        if latest is not None and latest.relayed_as == name and latest.api_version == version:
            return latest
        if not client:
            self._latest.pop(number, None)
            return replace(self._own, api_version=version)
        try:
            host, principal, client_id = client.split(" ", 2)
            client_host, packed = b64decode(host).decode(), b64decode(principal)
        except ValueError:
            raise ProtocolError("a relayed request that names no client") from None
        connection = None if latest is None else latest.connection
        if connection is None:
            self._connection_id -= 1
            connection = replace(self._own, connection_id=self._connection_id)
        latest = self._latest[number] = replace(
            self._own,
            api_version=version,
            client_id=client_id,
            client_host=client_host,
            principal=opened_principal(packed),
            connection_id=connection.connection_id,
            connection=connection,
            relayed_as=name,
        )
        return latest


async def open_relay(requester: Requester, _: NoQuery) -> None:
    """Serves the internal request `relay`. Only nodes can send one."""
    assert isinstance(requester, RequestContext) and requester.connection is not None, "nodes ask over connections"
    requester.connection.relayed = _RelayedClients(requester).context_of
