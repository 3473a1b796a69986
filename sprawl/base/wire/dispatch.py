"""Turns a request frame into a response: parses the header, checks the version, calls the handler, and encodes.

It returns a `Pending` with the handler's result, and never touches a socket. As in Kafka, a malformed frame raises
`ProtocolError` and closes the connection, because there is no field in which to return an error code.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Container, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from sprawl.base.config.listeners import address
from sprawl.base.contract.loads import WaitCause
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.logins import ConnectionLogin
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.produce_window import WindowShare
from sprawl.base.wire.scheduler import WorkScheduler
from sprawl_protocol.api import CONTROLLER_APIS, ApiKey
from sprawl_protocol.compiler import put_varint
from sprawl_protocol.errors import ApiError, ErrorCode, ObsoleteVersionError, ProtocolError
from sprawl_protocol.framing import parse_request_header
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    REQUESTS,
    ApiVersionsRequest,
    ProduceRequest,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.text import ReplacementOverflowError

if TYPE_CHECKING:
    from sprawl.base.security.listener_tls import ServerContext


log = logging.getLogger(__name__)

Settled = Response | Awaitable[Response | None] | None

_REQUESTS: Final[Mapping[int, type[Request]]] = cast("Mapping[int, type[Request]]", REQUESTS)
_API_VERSIONS: Final = int(ApiKey.API_VERSIONS)
_WAIT_REASONS: Final[Mapping[int, WaitCause]] = {
    ApiKey.FETCH: WaitCause.READ,
    ApiKey.SHARE_FETCH: WaitCause.READ,
    ApiKey.OFFSET_COMMIT: WaitCause.REPLICATION,
}


@dataclass(slots=True)
class ConnectionState:
    """The mutable state that all requests of one client connection share.

    Handlers take the client's identity from the `RequestContext`, because a forwarded request has a different one.
    """

    # The identity that `of_request` copies into each request's context
    client_host: str
    principal: Principal
    listener: str
    connection_id: int
    software_name: str = ""
    software_version: str = ""
    peer: PeerIdentity | None = None
    local_address: tuple[str, int] = ("", 0)
    to_controller: bool = False

    # The socket
    is_internal: bool = False
    """True for the placeholder of a request without a Kafka connection, such as one from the HTTP API."""
    is_closed: bool = False
    client_port: int = 0
    login: ConnectionLogin | None = None
    """The SASL state, or None if authentication is neither required nor attempted."""
    certificate_hash: bytes = b""
    """Hash of the certificate that this broker presented, or empty without TLS."""
    start_tls: Callable[[ServerContext], None] | None = None
    """Upgrades a plaintext connection to TLS after the response to the current request."""
    supports_file_regions: Callable[[], bool] | None = None
    """A callback that returns True if responses may use zero-copy file regions, or None if they are unsupported."""
    close_when_idle: Callable[[], object] | None = None
    """Closes the connection between two requests (`idle_close.py`)."""
    half_close: Callable[[], None] | None = None
    """Signals the end of the connection to the client, but still processes the requests that it sends."""
    is_half_closed: bool = False
    handshake_version: int = -1
    """The version of the latest ApiVersions request, or -1."""
    at_close: list[Callable[[], None]] | None = None
    """Callbacks to run when the connection closes."""
    mute_seconds: float = 0.0
    """Time for which the socket is not read after the next response (KIP-219)."""
    latest: RequestContext | None = None
    """The context of the latest request."""
    scheduler: WorkScheduler | None = None
    """The broker's scheduler, or None for a request without a socket."""

    # Produce and Fetch
    producer: Any = None
    """The Produce handler's validation budget and append queue."""
    consumer: Any = None
    """The implicit fetch session of a client that does not use sessions."""
    fetched_topic: str | int | None = None
    """The first topic in the latest fetch response that had changes: the scheduler's subject for the next fetch."""
    is_idempotent: bool | None = None
    """Whether the producer's batches have sequence numbers, or None until it has sent one."""
    uses_acks_zero: bool = False
    """True once the client has produced with acks=0."""
    waits_for_store: bool = False
    """True if the latest produce request is committed by an object store, another cluster or a new leader."""
    leader_pacing_round: float = 0.0
    """The longest pacing round that other brokers have reported since the last response (`pacing.py`)."""

    # Routing
    has_forwarded: bool = False
    """True once a request has been forwarded to another broker, on a channel that belongs to this connection."""
    routed_batches: Any = None
    """The batches that are being forwarded to their leaders (`broker/any_node/produce.py`)."""
    relay_resolver: Callable[[int, str], RequestContext] | None = None
    """Returns a request's context by its version and client ID, if this is a relay (`broker/any_node/relay.py`)."""
    is_behind_relay: bool = False
    """True if the client's socket is on another broker, which relays its requests."""
    tunnel: Mapping[ApiKey, Handler] | None = None
    """Routes that override the broker's own, and lead to another broker (`broker/any_node/tunnels.py`)."""
    target_broker_id: int = -1
    """The ID of the broker that the client intends to reach (KIP-1242), or -1."""
    sees_all_brokers: bool = False
    """True if Metadata lists the real brokers even behind a single address, as for the HTTP API and for tunnels."""
    redirect_at: float | None = None
    """The time from which an isolated broker redirects the client to other brokers."""

    def of_request(self, api_version: int, client_id: str) -> RequestContext:
        """Returns the context of a request on this connection.

        Creating a context is slow compared with a small request, so the previous one is reused when possible.
        """
        latest = self.latest
        if (
            latest is not None
            and latest.api_version == api_version
            and latest.client_id == client_id
            and latest.principal is self.principal
            and latest.peer is self.peer
        ):
            return latest

        self.latest = self.new_context(api_version, client_id)
        return self.latest

    def new_context(self, api_version: int, client_id: str) -> RequestContext:
        """Returns a context with the connection's current identity, without recording it as the latest."""
        return RequestContext(
            api_version,
            client_id,
            self.client_host,
            self.principal,
            self.listener,
            self.connection_id,
            self.software_name,
            self.software_version,
            self.peer,
            self.local_address,
            self.to_controller,
            self,
        )

    def when_closed(self, callback: Callable[[], None]) -> None:
        if self.at_close is None:
            self.at_close = []
        self.at_close.append(callback)


def internal_connection() -> ConnectionState:
    """Returns the placeholder for a request that did not arrive on a Kafka connection. It never closes."""
    return ConnectionState("", ANONYMOUS, "", 0, is_internal=True)


@dataclass(slots=True)
class RequestContext:
    """What a handler receives besides the request itself, such as the principal, the listener and the version.

    Consecutive requests may share a context, so handlers keep their state in `connection`.
    """

    api_version: int
    client_id: str
    client_host: str
    principal: Principal
    listener: str
    """Name of the listener that accepted the connection. Responses advertise this listener's addresses."""
    connection_id: int
    software_name: str = ""
    software_version: str = ""
    peer: PeerIdentity | None = None
    """The authenticated broker that sent the request, or None for a client."""
    local_address: tuple[str, int] = ("", 0)
    """The address of this broker to which the client connected."""
    to_controller: bool = False
    """True if the listener serves only controller APIs."""
    connection: ConnectionState = field(default_factory=internal_connection)
    is_forwarded: bool = False
    """True if another broker forwarded this request, so that it must not be forwarded again."""
    relay_client_id: str = ""
    """The client ID that identifies this context on a relay, cached on first use."""
    has_window: bool = False
    """True if a relayed fetch has a strict size limit, even for its first batch (`broker/any_node/pieces.py`)."""

    @property
    def is_inter_broker(self) -> bool:
        """True if another broker sent the request, for itself or a client. Such a request is never forwarded again."""
        return self.is_forwarded or self.peer is not None

    @property
    def scheduler(self) -> WorkScheduler | None:
        """The scheduler in which the request's later work waits, or None if it never waits, as for another broker."""
        return self.connection.scheduler if self.peer is None else None

    def when_closed(self, callback: Callable[[], None]) -> None:
        self.connection.when_closed(callback)


class Later:
    """A future-like result that is delivered synchronously, without an extra event loop iteration.

    It is completed with the response, or with further work that must be awaited.
    """

    __slots__ = ("_callback", "_result", "_transform", "settled")

    def __init__(self) -> None:
        self.settled = False
        self._result: Settled = None
        self._callback: Callable[[Settled], None] | None = None
        self._transform: Callable[[Settled], Settled] | None = None

    def settle(self, result: Settled) -> None:
        assert not self.settled, "an answer is given once"
        self.settled = True
        transform = self._transform
        self._transform = None
        if transform is not None:
            result = transform(result)

        callback = self._callback
        self._callback = None  # no cycle must be left for the garbage collector
        if callback is None:
            self._result = result
        else:
            callback(result)

    def when_settled(self, callback: Callable[[Settled], None]) -> None:
        if self.settled:
            callback(self._result)
        else:
            self._callback = callback

    def through(self, transform: Callable[[Settled], Settled]) -> Later:
        """Applies `transform` to the result before it is delivered. Returns itself."""
        before = self._transform
        if self.settled:
            self._result = transform(self._result)
        else:
            self._transform = transform if before is None else lambda result: transform(before(result))
        return self

    def cancel(self) -> None:
        """Abandons the response, because the client has disconnected."""

    def waits_for(self) -> WaitCause | None:
        """Returns the reason why the response is delayed, or None to use the default reason for its API."""
        return None


Outcome = Response | Awaitable[Response | None] | Later | None
"""A handler's response, now or later. None means that the client expects none (Produce with acks=0)."""
Handler = Callable[[RequestContext, Any], Outcome]


class Hangup(Exception):
    """Raised by a handler to close the connection, either immediately (a failed acks=0 produce) or after a response."""

    def __init__(self, reason: str, answer: Response | None = None) -> None:
        super().__init__(reason)
        self.answer = answer


class Postponed(Exception):
    """Raised before a request is processed, if it must wait for `ConnectionState.mute_seconds`."""


Interceptor = Callable[[RequestContext, Any, Handler], Outcome]
"""A function that receives each request with its handler, and may respond instead of the handler."""


class Throttle(Protocol):
    """Charges requests against client quotas."""

    def handle(self, handler: Handler, context: RequestContext, request: Any, size: int) -> Outcome:
        """Calls the handler. `size` is the request's size in bytes. Raises `Postponed`."""


class _Intercepted(Mapping[int, Handler]):
    """A view of the routes, including those added later, that passes every request through an interceptor."""

    def __init__(self, routes: Mapping[int, Handler], interceptor: Interceptor) -> None:
        self._routes = routes
        self._interceptor = interceptor

    def __getitem__(self, key: int) -> Handler:
        handler = self._routes[key]
        interceptor = self._interceptor
        return lambda context, request: interceptor(context, request, handler)

    def __iter__(self) -> Iterator[int]:
        return iter(self._routes)

    def __len__(self) -> int:
        return len(self._routes)


class ServedVersion:
    """One version of an API. It caches class attributes of the messages, which are slow to read from compiled code."""

    __slots__ = ("_framer", "_parser", "_response", "api_key", "version")

    def __init__(self, request: type[Request], version: int) -> None:
        self.api_key = int(request.API_KEY)
        self.version = version
        self._response = request.RESPONSE
        self._parser = request.parser(version)
        self._framer = request.RESPONSE.framer(version)

    def parse(self, frame: Buffer, body: int) -> Request:
        """Parses a request and, like Kafka, ignores trailing bytes. librdkafka sends three after Metadata."""
        request: Request = self._parser(frame, body, len(frame))
        return request

    def frame(self, response: Response, correlation_id: int) -> list[Buffer]:
        if type(response) is self._response:
            return self._framer(response, correlation_id)
        return response.framed(self.version, correlation_id)  # a subclass has encoded parts


class Dispatcher:
    """Routes requests by API key. Each broker has one, and it holds no per-request state."""

    def __init__(
        self,
        routes: Mapping[ApiKey, Handler],
        *,
        closed: bool = False,
        unauthenticated: Container[int] = (),
        controller_listeners: Container[str] = (),
    ) -> None:
        """Creates a dispatcher.

        `routes` may be extended later. If `closed`, only brokers are served until `open`, and clients wait.

        `unauthenticated` lists the APIs that are always served, because brokers authenticate with them.
        `controller_listeners` lists the listeners that serve only controller APIs.
        """
        self._unauthenticated = unauthenticated
        self._controller_listeners = controller_listeners
        self._routes: Mapping[int, Handler] = cast("Mapping[int, Handler]", routes)
        self._opened: asyncio.Event | None = asyncio.Event() if closed else None
        self._throttle: Throttle | None = None
        self._served: dict[int, dict[int, ServedVersion]] = {}
        """Cache of the API versions that have been requested, by API key and version."""

    def throttle_clients(self, throttle: Throttle | None) -> None:
        """Starts charging client requests against quotas. With None, requests are not measured at all."""
        self._throttle = throttle

    @property
    def is_open(self) -> bool:
        return self._opened is None

    def open(self) -> None:
        opened = self._opened
        self._opened = None
        if opened is not None:
            opened.set()

    def intercept(self, interceptor: Interceptor) -> None:
        """Installs `interceptor` in front of every handler, for fault injection. It costs nothing when unused."""
        self._routes = _Intercepted(self._routes, interceptor)

    def new_connection(self, *, client_host: str, listener: str, connection_id: int) -> ConnectionState:
        """Returns the initial state of an accepted connection."""
        to_controller = listener in self._controller_listeners
        return ConnectionState(client_host, ANONYMOUS, listener, connection_id, to_controller=to_controller)

    def dispatch(self, frame: Buffer, connection: ConnectionState) -> Pending:
        """Parses a request and calls its handler.

        Raises `ProtocolError` for a malformed frame, `Hangup` if the handler does, and `Postponed`.
        """
        header = parse_request_header(frame)
        api_key = header.api_key
        correlation_id = header.correlation_id
        if connection.to_controller and api_key not in CONTROLLER_APIS:
            raise ProtocolError(f"API key {api_key} is not served on controller listener {connection.listener}")

        served = self._served_version(api_key, header.api_version, header.client_id)
        version = served.version
        try:
            request = served.parse(frame, header.body) if version == header.api_version else ApiVersionsRequest()
        except ReplacementOverflowError as overflow:
            return _reject_oversized_string(bytes(frame[header.body :]), served, correlation_id, overflow)

        if api_key == _API_VERSIONS:
            connection.handshake_version = header.api_version
            _observe_software(connection, cast("ApiVersionsRequest", request))
        if connection.relay_resolver is None:
            context = connection.of_request(header.api_version, header.client_id or "")
        else:
            context = connection.relay_resolver(header.api_version, header.client_id or "")

        try:
            if self._opened is not None and context.peer is None and api_key not in self._unauthenticated:
                return Pending(request, served, correlation_id, self._once_open(self._opened, context, request))
            handler = self.handler_of(api_key)
            if connection.tunnel is not None:
                handler = connection.tunnel.get(request.API_KEY, handler)
            if self._throttle is None or connection.peer is not None:
                result = handler(context, request)
            else:
                result = self._throttle.handle(handler, context, request, len(frame))
        except ApiError as error:
            result = _error_response(request, version, error)
        except Hangup, Postponed, ProtocolError:
            raise
        except Exception:  # noqa: BLE001 - all are logged
            client = f"client {address(connection.client_host, connection.client_port)}"
            result = _error_response(request, version, log_handler_failure(client, request))
        return Pending(request, served, correlation_id, result)

    def _served_version(self, api_key: int, version: int, client_id: str | None) -> ServedVersion:
        """Returns the API version to use for the response. Raises `ProtocolError`."""
        versions = self._served.get(api_key)
        if versions is not None and (served := versions.get(version)) is not None:
            return served

        request_type = _REQUESTS.get(api_key)
        if request_type is None or (self._opened is None and api_key not in self._routes):
            raise ProtocolError(f"API key {api_key} is not supported")
        if request_type.MIN_VERSION <= version <= request_type.MAX_VERSION:
            served = ServedVersion(request_type, version)
            if api_key in self._routes:
                self._served.setdefault(api_key, {})[version] = served
            return served

        if api_key == _API_VERSIONS:
            # A client with a newer ApiVersions must still get the supported versions, so the handler responds with
            # a version 0 body and UNSUPPORTED_VERSION (KIP-511).
            return self._served_version(api_key, 0, client_id)
        if version < request_type.MIN_VERSION:
            raise ObsoleteVersionError(
                f"client ID {(client_id or '')[:100]!r} sent {request_type.__name__} version {version}, but the "
                f"broker supports versions {request_type.MIN_VERSION} to {request_type.MAX_VERSION}. Upgrade its "
                "client library, or raise the protocol version in its configuration"
            )
        raise ProtocolError(
            f"{request_type.__name__} version {version} is not supported; supported versions: "
            f"{request_type.MIN_VERSION} to {request_type.MAX_VERSION}"
        )

    def handler_of(self, api_key: int) -> Handler:
        """Returns the handler of an API. Raises `ApiError`."""
        handler = self._routes.get(api_key)
        if handler is None:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "This broker is still starting.")
        return handler

    async def _once_open(self, opened: asyncio.Event, context: RequestContext, request: Request) -> Response | None:
        await opened.wait()
        api_key = request.API_KEY
        if api_key not in self._routes:
            raise Hangup(f"API key {api_key} is not supported")
        return await response_of(self._routes[api_key](context, request))


def _observe_software(connection: ConnectionState, request: ApiVersionsRequest) -> None:
    connection.software_name = request.client_software_name[:128]
    connection.software_version = request.client_software_version[:128]
    connection.target_broker_id = request.node_id
    connection.latest = None


async def response_of(result: Outcome) -> Response | None:
    """Awaits a handler's result, whatever its type."""
    if isinstance(result, Later):
        later = result
        done: asyncio.Future[Settled] = asyncio.get_running_loop().create_future()
        later.when_settled(lambda settled: None if done.done() else done.set_result(settled))
        try:
            result = await done
        except asyncio.CancelledError:
            later.cancel()
            raise
    if result is None or isinstance(result, Response):
        return result
    return await result


def log_handler_failure(client: str, request: Request) -> ApiError:
    """Logs a handler's unexpected exception, and returns the error for its client."""
    log.exception("%s: %s failed; the client gets UNKNOWN_SERVER_ERROR", client, type(request).__name__)
    return ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "internal error: check the broker's log")


def close_unstarted_coroutine(work: object) -> None:
    """Closes a coroutine, or its wrapper, whose task was cancelled before it started.

    Otherwise Python warns that it was never awaited. A compiled coroutine must not be closed after it has finished.
    """
    close = getattr(work, "close", None)
    if close is not None:
        close()


class Pending:
    """One request, from the call to its handler until its response is sent."""

    __slots__ = (
        "admission",
        "answer",
        "arrival",
        "correlation_id",
        "outcome",
        "request",
        "served",
        "size",
        "started",
        "work",
    )

    def __init__(self, request: Request, served: ServedVersion, correlation_id: int, outcome: Outcome) -> None:
        self.request = request
        self.served = served
        self.correlation_id = correlation_id
        self.outcome = outcome
        self.size = 0
        """Size of the request in bytes."""
        self.arrival = 0.0
        self.started = 0.0
        self.admission: WindowShare | None = None
        """The request's share of the produce window, while the window tracks it."""
        self.work: asyncio.Future[None] | Later | None = None
        """The work to cancel if the client disconnects."""
        self.answer: list[Buffer] | None = None
        """The encoded response, or None while the request is in progress."""

    def waits_for(self, connection: ConnectionState) -> WaitCause:
        if isinstance(self.work, Later) and (reason := self.work.waits_for()) is not None:
            return reason
        if isinstance(self.request, ProduceRequest):
            if connection.waits_for_store:
                return WaitCause.REMOTE_STORE
            return WaitCause.REPLICATION if self.request.acks == -1 else WaitCause.DISK
        return _WAIT_REASONS.get(self.request.API_KEY, WaitCause.OTHER)

    def encode(self, response: Response | None) -> list[Buffer]:
        """Returns the buffers to send, including the length prefix, or none if the client expects no response."""
        return [] if response is None else self.served.frame(response, self.correlation_id)

    def refusal(self, error: ApiError) -> Response:
        """Returns an error response. Raises `Hangup` if the API has no field for the error."""
        return _error_response(self.request, self.served.version, error)


def _reject_oversized_string(
    body: bytes, served: ServedVersion, correlation_id: int, overflow: ReplacementOverflowError
) -> Pending:
    """Rejects a request with an oversized string as INVALID_REQUEST, because a client would retry after a disconnect.

    The response may echo the string, so it is replaced with question marks. Raises `ProtocolError` if another string
    also overflows.
    """
    request = served.parse(_mask_string(body, overflow.data), 0)
    error = ApiError(ErrorCode.INVALID_REQUEST, str(overflow))
    return Pending(request, served, correlation_id, _error_response(request, served.version, error))


def _mask_string(body: bytes, string: bytes) -> bytes:
    """Replaces a string with question marks. The match includes its length prefix, whose bytes may resemble it."""
    compact_prefix = bytearray()
    put_varint(compact_prefix, len(string) + 1)
    for prefix in (len(string).to_bytes(2, "big"), bytes(compact_prefix)):
        body = body.replace(prefix + string, prefix + b"?" * len(string))
    return body


def _error_response(request: Request, version: int, error: ApiError) -> Response:
    """Returns an error response. Raises `Hangup` if the response has no field for an error."""
    response = request.error_response(version, int(error.code), error.message)
    if response is None:
        raise Hangup(f"{type(request).__name__}: {error.code.name}: {error.message}")
    return response


class PendingToken(Pending):
    """A SASL token without a request header."""

    __slots__ = ()

    def encode(self, response: Response | None) -> list[Buffer]:
        assert isinstance(response, SaslAuthenticateResponse), "a token is answered by the SASL mechanism"
        if response.error_code:
            return []
        token = bytes(response.auth_bytes)
        return [len(token).to_bytes(4, "big"), token]

    def refusal(self, error: ApiError) -> Response:
        raise Hangup(f"SASL token: {error.message}")


def dispatch_token(dispatcher: Dispatcher, frame: Buffer, connection: ConnectionState) -> PendingToken:
    """Handles the raw SASL tokens that follow SaslHandshake version 0 (KIP-43).

    Each frame and each response is one token. There is no error field, so a rejected client is disconnected.
    """
    request = SaslAuthenticateRequest(auth_bytes=frame)
    context = connection.new_context(0, "")
    result = dispatcher.handler_of(ApiKey.SASL_AUTHENTICATE)(context, request)
    assert isinstance(result, Awaitable | Later), "logins are answered by a coroutine"
    return PendingToken(request, ServedVersion(SaslAuthenticateRequest, 0), 0, result)
