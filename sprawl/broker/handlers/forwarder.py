"""Finds the broker that must serve a request, and forwards the request to it in an Envelope (58, KIP-590).

It resolves partition leaders, group coordinators and live brokers from the metadata image. A request that has already
been forwarded is served or rejected, but never forwarded again.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final
from uuid import UUID

from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext, response_of
from sprawl.base.wire.peers import PeerConnections
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.handlers.api import ApiHandlers, Callers, api, refused
from sprawl.broker.handlers.coordinators import Coordinators
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.calls.envelopes import CALL_API_KEY, opened_principal, packed_principal
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller.controller_client import ControllerClient
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.framing import FrameHeader, frame_response, parse_request_header
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import REQUESTS, EnvelopeRequest, EnvelopeResponse

_CONTROLLER_TIMEOUT: Final = 30.0
_ELECTION_SECONDS: Final = 10.0
"""Time after which a request fails for lack of a controller. It is longer than an election, and shorter than clients'
timeouts."""
_LENGTH_BYTES: Final = 4
_CORRELATION_ID: Final = 0
NOBODY: Final = -1
RETRY_PAUSE: Final = 0.03
LEADER_SECONDS: Final = 0.5
"""Time for which a request waits for a partition's leader. The client's later requests wait behind it."""


class Forwarder:
    def __init__(
        self,
        node_id: int,
        metadata: MetadataQuorum,
        coordinators: Coordinators,
        peers: PeerConnections,
        controller: ControllerClient,
        clock: Clock,
        isolation: Isolation,
        *,
        any_node: bool,
    ) -> None:
        """With `any_node`, clients may send any request to any broker (`sprawl.routing=any`)."""
        self.node_id = node_id
        self.clock = clock
        self.isolation = isolation
        self.any_node = any_node
        self._metadata = metadata
        self._coordinators = coordinators
        self._peers = peers
        self._controller = controller

    @property
    def is_controller(self) -> bool:
        return self._metadata.leading

    @property
    def image(self) -> MetadataImage:
        return self._metadata.image

    def leader_of(self, name: str, topic_id: UUID, index: int) -> int:
        """Returns the partition's leader or NOBODY.

        A missing partition maps to this broker, which reports the error.
        """
        return self.leaders_of(name, topic_id, [index])[0]

    def leaders_of(self, name: str, topic_id: UUID, indexes: list[int]) -> list[int]:
        """Like `leader_of` for several partitions, with a single topic lookup."""
        image = self._metadata.image
        topic = image.topics.get(name) if name else image.topics_by_id.get(topic_id)
        if topic is None:
            return [self.node_id] * len(indexes)
        count = len(topic.partitions)
        return [self.isolation.leader_of(topic, index) if 0 <= index < count else self.node_id for index in indexes]

    def coordinator_of(self, kind: CoordinatorKind, key: str) -> int:
        """Returns the coordinator, NOBODY if it is offline, or this broker if the internal topic does not exist yet."""
        locator = self._coordinators.get(kind)
        leader = None if locator is None else locator.leader_of(key)
        return self.node_id if leader is None else leader

    def alive(self) -> list[int]:
        return [broker.id for broker in self._metadata.image.brokers.values() if not broker.fenced]

    async def ask(self, node: int, handler: Handler, context: RequestContext, request: Request, timeout: float) -> Any:
        """Returns the response of `node`, or None if none is expected. Raises `ClientError`, `ApiError`."""
        if node == self.node_id:
            return await response_of(handler(context, request))
        return await self.ask_other(node, context, request, timeout)

    async def ask_other(self, node: int, context: RequestContext, request: Request, timeout: float) -> Any:
        """Like `ask`, for a broker other than this one."""
        return await self._forward(node, context, request, timeout, self._channel(context))

    async def long_poll(self, node: int, context: RequestContext, request: Request, timeout: float) -> Any:
        """Like `ask_other`, but on a connection of its own. A cancellation also ends the request on `node`."""
        with self._peers.cancellable_channel() as channel:
            return await self._forward(node, context, request, timeout, channel)

    async def _forward(self, node: int, context: RequestContext, request: Request, timeout: float, channel: str) -> Any:
        answer = await self._peers.request(
            node, sealed(context, request), expect=EnvelopeResponse, timeout=timeout, channel=channel
        )
        if answer.response_data is None and not answer.error_code:
            return None
        return opened(request, context.api_version, answer)

    async def ask_controller(self, context: RequestContext, request: Request) -> Response:
        """Returns the active controller's response, or an error response if there is no controller."""
        try:
            answer = await self._controller.ask(
                sealed(context, request),
                expect=EnvelopeResponse,
                timeout=_CONTROLLER_TIMEOUT,
                search_timeout=_ELECTION_SECONDS,
            )
        except ClientError as problem:
            message = (
                f"The controller did not respond, but may have applied the request; check before you retry: {problem}"
            )
            return refused(context, request, ApiError(ErrorCode.REQUEST_TIMED_OUT, message))
        except ApiError as refusal:
            return refused(context, request, refusal)
        return opened(request, context.api_version, answer)

    def _channel(self, context: RequestContext) -> str:
        """Returns a channel per client connection, so that its requests stay in order and never wait for other
        clients.
        """
        channel = f"client-{context.connection_id}"
        connection = context.connection
        if not connection.is_internal and not connection.has_forwarded:
            connection.has_forwarded = True
            context.when_closed(lambda: self._peers.drop_channel(channel))
        return channel


def sealed(context: RequestContext, request: Request) -> EnvelopeRequest:
    frame = b"".join(frame_request(_CORRELATION_ID, context.client_id, request, context.api_version))
    return EnvelopeRequest(
        request_data=frame[_LENGTH_BYTES:],
        request_principal=packed_principal(context.principal),
        client_host_address=context.client_host.encode(),
    )


def opened(request: Request, version: int, answer: EnvelopeResponse) -> Response:
    """Returns the response inside an envelope. Raises `ApiError` if the other broker rejected the envelope."""
    if answer.error_code:
        raise ApiError(ErrorCode(answer.error_code), "The request was forwarded to another broker, which rejected it.")
    kind = type(request).RESPONSE
    body = 5 if kind.header_version(version) else _LENGTH_BYTES  # no tagged fields: our own nodes send none
    try:
        return kind.parse(memoryview(answer.response_data or b"")[body:], version)
    except ProtocolError as problem:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The response cannot be read: {problem}") from problem


class EnvelopeHandlers(ApiHandlers):
    """Serves requests that another broker forwards on a client's behalf (Envelope, 58, KIP-590).

    The envelope carries the client's encoded request, principal and host, so the serving broker does the authorization.
    `Forwarder` sends the envelopes.
    """

    def __init__(
        self, routes: Mapping[ApiKey, Handler], calls: NodeCalls, quorum: MetadataQuorum | None = None
    ) -> None:
        """Client requests wait until `quorum` has metadata. Without it, the broker would return a fatal error for
        requests that another broker, or this one a second later, would allow."""
        self._routes = routes
        self._calls = calls
        self._quorum = quorum

    @api(ApiKey.ENVELOPE, callers=Callers.NODES)
    async def envelope(self, context: RequestContext, request: EnvelopeRequest) -> EnvelopeResponse:
        try:
            frame = memoryview(request.request_data)
            header = parse_request_header(frame)
            if header.api_key == CALL_API_KEY:
                user = self._within(context, request, header)
                return await self._calls.answer(user, header.client_id or "", bytes(frame[header.body :]))
            kind = REQUESTS[ApiKey(header.api_key)]
            inner = kind.parse(frame, header.api_version, header.body)
            handler = self._routes[ApiKey(header.api_key)]
        except ProtocolError, KeyError, ValueError:
            return EnvelopeResponse(error_code=int(ErrorCode.INVALID_REQUEST))
        if self._quorum is not None and self._quorum.image.offset < 0:
            await self._quorum.until(lambda image: image.offset >= 0)
        try:
            answer = await response_of(handler(self._within(context, request, header), inner))
        except ApiError as refusal:
            return EnvelopeResponse(error_code=int(refusal.code))
        if answer is None:
            return EnvelopeResponse(response_data=None)
        return EnvelopeResponse(
            response_data=b"".join(frame_response(header.correlation_id, answer, header.api_version))[_LENGTH_BYTES:]
        )

    def _within(self, context: RequestContext, request: EnvelopeRequest, header: FrameHeader) -> RequestContext:
        """Returns the context of a forwarded request, as if its client were connected here."""
        return replace(
            context,
            api_version=header.api_version,
            client_id=header.client_id or "",
            client_host=bytes(request.client_host_address).decode(errors="replace"),
            principal=opened_principal(bytes(request.request_principal or b"")),
            peer=None,
            is_forwarded=True,
        )


MOVED: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.BROKER_NOT_AVAILABLE,
    }
)
"""Errors that indicate stale metadata on this broker, so that the request should be retried elsewhere.

FENCED_LEADER_EPOCH is excluded: it means that the client's metadata is stale, so a retry would fail too.
"""


@dataclass(frozen=True, slots=True)
class SplitRequest[P, A]:
    """Forwards the parts of one request to the brokers that serve them, and merges the responses.

    A part that was definitely not processed is retried at the currently responsible broker, until the deadline. A part
    with an unknown outcome is retried only if it is idempotent. Parts for the same broker are sent together, in the
    client's order, on a connection dedicated to this client.
    """

    node_of: Callable[[P], int]
    """Returns the node that should answer now, or NOBODY if it is unknown."""
    send: Callable[[int, Sequence[P]], Awaitable[Sequence[A]]]
    """Asks any node, including this one. Returns answers in the order of the parts. Raises `ClientError`,
    `ApiError`."""
    error_of: Callable[[A], int]
    refusal: Callable[[P, ErrorCode], A]
    forwarder: Forwarder
    repeatable: Callable[[P], bool]
    """Returns True if a part may be sent again after a failure with unknown outcome."""

    async def ask(self, parts: Sequence[P], timeout: float) -> list[A]:
        """Returns the responses in the order of `parts`.

        An isolated broker tries once, because its metadata is frozen.
        """
        clock, isolation = self.forwarder.clock, self.forwarder.isolation
        deadline = clock.monotonic() + timeout
        answers: dict[int, A] = {}
        waiting = dict(enumerate(parts))
        while True:
            await self._round(waiting, answers)
            if not waiting or isolation.is_isolated or clock.monotonic() + RETRY_PAUSE >= deadline:
                return [answers[number] for number in range(len(parts))]
            await sleep(RETRY_PAUSE)

    async def _round(self, waiting: dict[int, P], answers: dict[int, A]) -> None:
        """Sends everything in `waiting` once, and removes the parts that have a final response."""
        by_node: dict[int, dict[int, P]] = {}
        for number, part in waiting.items():
            by_node.setdefault(self.node_of(part), {})[number] = part
        for number, part in by_node.pop(NOBODY, {}).items():
            answers[number] = self.refusal(part, ErrorCode.LEADER_NOT_AVAILABLE)
        outcomes = await asyncio.gather(*(self._ask_node(node, list(some.values())) for node, some in by_node.items()))
        for some, found in zip(by_node.values(), outcomes, strict=True):
            for number, (answer, again) in zip(some, found, strict=True):
                answers[number] = answer
                if not again:
                    del waiting[number]

    async def _ask_node(self, node: int, parts: Sequence[P]) -> list[tuple[A, bool]]:
        """Returns each part's response, and whether the part may be retried."""
        try:
            answers = await self.send(node, parts)
        except ClientError as problem:
            code = ErrorCode.LEADER_NOT_AVAILABLE if problem.not_done else ErrorCode.REQUEST_TIMED_OUT
            return [(self.refusal(part, code), problem.not_done or self.repeatable(part)) for part in parts]
        except ApiError as refusal:
            code = ErrorCode.LEADER_NOT_AVAILABLE if refusal.code is ErrorCode.BROKER_NOT_AVAILABLE else refusal.code
            return [(self.refusal(part, code), code in MOVED and self.repeatable(part)) for part in parts]
        found = []
        for part, answer in zip(parts, answers, strict=True):
            error = self.error_of(answer)
            if error == ErrorCode.BROKER_NOT_AVAILABLE:  # a starting node; clients do not retry this error
                answer = self.refusal(part, ErrorCode.LEADER_NOT_AVAILABLE)
            found.append((answer, error in MOVED and self.repeatable(part)))
        return found
