"""A client connection to one Kafka broker, used by the CLI and between brokers.

Each request returns its response, or raises a `ClientError` whose type indicates whether the broker may have processed
it. On connecting, the client optionally authenticates, and negotiates versions with ApiVersions. Requests are
pipelined, and responses arrive in order. A timeout closes the connection, because all later responses would be late
too. A timeout limits silence, so a large request or response may take longer on a narrow link. The client never
retries.
"""

from __future__ import annotations

import asyncio
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache, partial
from math import inf
from typing import Final, cast

from sprawl import __version__
from sprawl.base.config.listeners import address
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.resets import reset_connection, reset_on_close
from sprawl_protocol.asking import AskedVersion, asked_version, correlation_id_of, frame_request
from sprawl_protocol.errors import ErrorCode, ProtocolError, UnansweredError
from sprawl_protocol.framing import FrameReader
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse, BrokerHeartbeatRequest, FetchRequest
from sprawl_protocol.primitives import Buffer

MAX_IN_FLIGHT: Final = 100
"""Limit on requests without a response. Further requests are queued."""
MAX_FRAME: Final = 256 * 1024 * 1024
WRITE_HIGH_WATER: Final = 1024 * 1024
_SLOW_BYTES_PER_SECOND: Final = 128 * 1024
"""The rate below which an overdue response is reported to `KafkaClient.on_slow_response`."""
_REPEATED_REQUESTS: Final = (FetchRequest, BrokerHeartbeatRequest)


class ClientError(UnansweredError):
    """A request got no response."""


class NotConnectedError(ClientError):
    """The request was not sent."""

    not_done = True


class UntrustedBrokerError(NotConnectedError):
    """The client rejected the broker's certificate."""


class NotListeningError(NotConnectedError):
    """The connection was refused: the host is up, but the broker is not running."""


class UnsupportedError(ClientError):
    """The broker and the client have no version of the request in common."""

    not_done = True


class ConnectionLostError(ClientError):
    """The request was sent, and may or may not have been processed."""


class TimedOutError(ConnectionLostError):
    """The request timed out, and the connection was closed."""


@dataclass(frozen=True, slots=True)
class VersionRange:
    lowest: int
    highest: int


class _PendingRequest:
    """An in-flight request."""

    __slots__ = ("answer", "asked", "correlation_id", "deadline", "timeout")

    def __init__(
        self, correlation_id: int, asked: AskedVersion, timeout: float, deadline: float, answer: asyncio.Future[Buffer]
    ) -> None:
        self.timeout = timeout
        self.deadline = deadline
        self.correlation_id = correlation_id
        self.asked = asked
        self.answer = answer


class _InFlight:
    """Limits in-flight requests, and queues the rest in order.

    `asyncio.Semaphore` would cost ten calls for each request, even if it does not have to wait.
    """

    __slots__ = ("_waiting", "free")

    def __init__(self, maximum: int) -> None:
        self.free = maximum
        """Number of free slots. A caller decrements it for each request, and calls `end` afterwards."""
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def begin(self) -> None:
        if self.free:
            self.free -= 1
            return

        waiter = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():
                self.end()
            raise

    def end(self) -> None:
        while self._waiting:
            waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
        self.free += 1


class KafkaClient:
    """One connection to a broker. Call `connect`, then `request` any number of times, then `close`."""

    def __init__(
        self,
        runtime: Runtime,
        *,
        client_id: str = "sprawl",
        timeout: float = 30.0,
        max_in_flight: int = MAX_IN_FLIGHT,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._runtime = runtime
        self._client_id = client_id
        self._timeout = timeout
        self._tls = tls
        self._in_flight = _InFlight(max_in_flight)
        self._write_lock = asyncio.Lock()  # requests leave in the order they were made, also when writing has to wait
        self._queued = 0
        """Number of requests that wait to be sent."""
        self._protocol: _ClientProtocol | None = None
        self.address = ("", 0)
        self._peer = ""
        self._next_id = 0
        self._negotiated: dict[type[Request], int] = {}
        """Cache of the highest common version of each request type."""
        self._latest: tuple[Request, int] | None = None
        """The latest request and its version, kept for request types that are often resent unchanged."""
        self._latest_frame = b""
        """The cached frame of `_latest`, once it has been prepared or sent twice."""
        self.versions: Mapping[int, VersionRange] = {}
        """Versions that the broker serves, by API key."""
        self.on_slow_response: Callable[[], None] = lambda: None
        """Called if a response is overdue, and arrives at less than 1 Mbit/s. Set it before `connect`."""

    @property
    def connected(self) -> bool:
        return self._protocol is not None and self._protocol.open

    async def connect(
        self, host: str, port: int, authenticate: Callable[[], Awaitable[object]] | None = None
    ) -> KafkaClient:
        """Connects, authenticates if configured to, and negotiates versions. Raises `ClientError`."""
        self.address = host, port
        self._peer = address(host, port)
        try:
            async with asyncio.timeout(self._timeout):
                factory = partial(_ClientProtocol, self.on_slow_response)
                _, self._protocol = await self._runtime.network.connect(factory, host, port, tls=self._tls)
        except TimeoutError:
            raise NotConnectedError(f"{self._peer}: no connection within {self._timeout:g} s") from None
        except ssl.SSLCertVerificationError as problem:
            raise UntrustedBrokerError(f"{self._peer}: {problem}") from None
        except OSError as problem:
            kind = NotListeningError if isinstance(problem, ConnectionRefusedError) else NotConnectedError
            reason = problem.strerror or str(problem) or "closed immediately; it may not support TLS"
            raise kind(f"{self._peer}: {reason}") from None

        try:
            if authenticate is not None:
                await authenticate()
            self.versions = await self._request_versions()
            self._negotiated.clear()
        except BaseException:
            self.abort()
            await self.close()
            raise
        return self

    @property
    def answered(self) -> bool:
        """Returns True if the broker has responded to any request."""
        return self._protocol is not None and self._protocol.answered

    @property
    def local_host(self) -> str | None:
        return None if self._protocol is None else self._protocol.local_host

    @property
    def certificate(self) -> bytes | None:
        """The broker's certificate in DER format, or None without TLS."""
        return None if self._protocol is None else self._protocol.certificate

    async def start_tls(self, context: ssl.SSLContext) -> None:
        """Upgrades the connection to TLS. No request may be in flight. Raises `ClientError`."""
        assert self._protocol is not None, "connect() comes first"
        try:
            await self._protocol.start_tls(context)
        except OSError as problem:
            raise ConnectionLostError(f"{self._peer}: TLS failed: {problem}") from None

    async def close(self) -> None:
        """Closes the connection. In-flight requests fail with `ConnectionLostError`."""
        if self._protocol is not None:
            self._protocol.close()
            await self._protocol.closed.wait()

    def abort(self) -> None:
        """Closes the connection immediately, and discards unsent data."""
        if self._protocol is not None:
            self._protocol.abort()

    def reset_on_close(self) -> None:
        """Makes the broker cancel pending requests if this process dies. After a regular close, it completes them."""
        if self._protocol is not None:
            self._protocol.reset_on_close()

    def limit_versions(self, highest: Mapping[int, int]) -> None:
        """Restricts the client to the APIs and versions of another broker, to which this one forwards requests."""
        self.versions = {
            key: VersionRange(own.lowest, min(own.highest, highest[key]))
            for key, own in self.versions.items()
            if key in highest
        }
        self._negotiated.clear()

    def version_for(self, request: type[Request]) -> int:
        """Returns the highest version that both sides support. Raises `UnsupportedError`."""
        known = self._negotiated.get(request)
        if known is not None:
            return known

        name = request.__name__.removesuffix("Request")
        offered = self.versions.get(int(request.API_KEY))
        if offered is None:
            raise UnsupportedError(f"{self._peer} does not support {name}")

        version = min(request.MAX_VERSION, offered.highest)
        if version < max(request.MIN_VERSION, offered.lowest):
            raise UnsupportedError(
                f"{name}: {self._peer} supports versions {offered.lowest} to {offered.highest}, but this client "
                f"supports {request.MIN_VERSION} to {request.MAX_VERSION}"
            )

        self._negotiated[request] = version
        return version

    async def request[R: Response](
        self,
        message: Request,
        version: int | None = None,
        *,
        timeout: float | None = None,
        expect: type[R] | None = None,
    ) -> R:
        """Sends a request and returns the response, whose type is `expect`. Raises `ClientError`."""
        chosen = self.version_for(type(message)) if version is None else version
        body = await self.request_bytes(message, chosen, timeout)
        try:
            response = type(message).RESPONSE.parse(body, chosen)
        except ProtocolError as problem:
            self.abort()
            raise ConnectionLostError(f"{self._peer} sent a malformed response: {problem}") from problem
        assert expect is None or isinstance(response, expect)
        return cast("R", response)

    async def send(self, message: Request, version: int | None = None) -> None:
        """Sends a request that has no response, that is, Produce with acks=0. Raises `ClientError`."""
        chosen = self.version_for(type(message)) if version is None else version
        async with self._write_lock:
            protocol = await self._writable()
            protocol.write(frame_request(self._correlation_id(), self._client_id, message, chosen))

    def write_frames(self, buffers: list[Buffer]) -> None:
        """Sends requests whose responses go to `receive_frames`. The client must be `connected`."""
        assert self._protocol is not None, "connect() comes first"
        self._protocol.write(buffers)

    @property
    def writable(self) -> bool:
        return self._protocol is not None and self._protocol.writable

    @property
    def received_bytes(self) -> int:
        return 0 if self._protocol is None else self._protocol.received_bytes

    async def until_writable(self) -> None:
        """Waits until the connection is writable or closed."""
        assert self._protocol is not None, "connect() comes first"
        await self._protocol.until_writable()

    async def receive_frames(self, receive: Callable[[Buffer], None]) -> None:
        """Passes each response to `receive`, bypassing `request`, until the connection closes."""
        assert self._protocol is not None, "connect() comes first"
        self._protocol.receive = receive
        self._protocol.reader.trust_sizes()
        await self._protocol.closed.wait()

    def prepare(self, message: Request) -> None:
        """Encodes a message ahead of its `request`. Raises `UnsupportedError`."""
        version = self.version_for(type(message))
        self._latest = message, version
        self._latest_frame = b"".join(frame_request(0, self._client_id, message, version))

    async def request_bytes(self, message: Request, version: int, timeout: float | None) -> Buffer:
        """Sends a request and returns the response undecoded. Raises `ClientError`."""
        loop = asyncio.get_running_loop()
        seconds = self._timeout if timeout is None else timeout
        deadline = loop.time() + seconds
        protocol = self._protocol
        if protocol is None or not protocol.writable or self._queued or not self._in_flight.free:
            try:
                async with asyncio.timeout_at(deadline):
                    protocol = await self._acquire_slot()
            except TimeoutError:
                name = type(message).__name__
                raise NotConnectedError(f"{self._peer}: {name} could not be sent within {seconds:g} s") from None
        else:
            self._in_flight.free -= 1

        try:
            asked = asked_version(type(message), version)
            pending = _PendingRequest(self._correlation_id(), asked, seconds, deadline, loop.create_future())
            protocol.send_request(pending, self._encode(pending.correlation_id, message, version))
            return await pending.answer
        except TimeoutError:
            name = type(message).__name__
            raise TimedOutError(f"{self._peer}: no response to {name} within {seconds:g} s") from None
        finally:
            self._in_flight.end()

    def _encode(self, correlation_id: int, message: Request, version: int) -> list[Buffer]:
        """Encodes a request. If it is the same object as the previous one, only the correlation ID is replaced."""
        latest = self._latest
        if latest is None or latest[0] is not message or latest[1] != version:
            self._latest = (message, version) if message.__class__ in _REPEATED_REQUESTS else None
            self._latest_frame = b""
            return frame_request(correlation_id, self._client_id, message, version)

        if not self._latest_frame:
            self._latest_frame = b"".join(frame_request(correlation_id, self._client_id, message, version))
        frame = self._latest_frame
        return [frame[:8] + correlation_id.to_bytes(4, "big") + frame[12:]]

    async def _acquire_slot(self) -> _ClientProtocol:
        """Waits for an in-flight slot and takes it. Raises `NotConnectedError`."""
        self._queued += 1
        try:
            await self._in_flight.begin()
            try:
                async with self._write_lock:
                    return await self._writable()
            except BaseException:
                self._in_flight.end()
                raise
        finally:
            self._queued -= 1

    async def _writable(self) -> _ClientProtocol:
        protocol = self._protocol
        if protocol is None or not protocol.open:
            raise NotConnectedError(f"not connected to {self._peer or 'anything'}")
        await protocol.until_writable()
        if not protocol.open:
            raise NotConnectedError(f"{self._peer}: the connection was closed")
        return protocol

    async def _request_versions(self) -> Mapping[int, VersionRange]:
        request = ApiVersionsRequest(client_software_name="sprawl", client_software_version=__version__)
        version = 3
        body = await self.request_bytes(request, version, None)
        if len(body) >= 2 and int.from_bytes(body[:2], "big") == ErrorCode.UNSUPPORTED_VERSION:
            version = 0  # the answer of a broker without the newer versions
            body = await self.request_bytes(request, version, None)

        try:
            error_code, versions = _offered_versions(bytes(body), version)
        except ProtocolError as problem:
            raise ConnectionLostError(f"{self._peer} is not a Kafka broker: {problem}") from problem
        if error_code != ErrorCode.NONE:
            raise UnsupportedError(f"{self._peer} rejected ApiVersions: error {error_code}")
        return versions

    def _correlation_id(self) -> int:
        self._next_id = (self._next_id + 1) & 0x7FFFFFFF
        return self._next_id


class _ClientProtocol(asyncio.BufferedProtocol):
    """The asyncio protocol, which splits bytes into frames and matches them with their requests."""

    def __init__(self, on_slow_response: Callable[[], None]) -> None:
        self._on_slow_response = on_slow_response
        self.reader = FrameReader(MAX_FRAME)
        self._pending: deque[_PendingRequest] = deque()
        self._transport: asyncio.Transport | None = None
        self._may_write = asyncio.Event()
        self._may_write.set()
        self.closed = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = inf
        """The deadline of the one timer that all requests share, no later than any request's own deadline.

        A timer per request would be costly, because a follower fetches for each batch.
        """
        self._progress_at = -inf
        """The last time at which part of a large request or response was transferred."""
        self._unsent_bytes = 0
        """The size of the full write buffer at the last check; 0 if it is not full."""
        self._frame_started_at: float | None = None
        """The time at which the incomplete response began to arrive."""
        self.answered = False
        self.received_bytes = 0
        self.receive: Callable[[Buffer], None] | None = None

    @property
    def open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    @property
    def writable(self) -> bool:
        """Returns True if a request can be written now."""
        return self.open and self._may_write.is_set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)  # uvloop's transports do not inherit from it
        transport.set_write_buffer_limits(high=WRITE_HIGH_WATER)
        self._transport = transport

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.reader.get_buffer(sizehint)

    def buffer_updated(self, nbytes: int) -> None:
        self.received_bytes += nbytes
        try:
            for frame in self.reader.advance(nbytes):
                if self.receive is None:
                    self._handle_response(frame)
                else:
                    self.receive(frame)
        except ProtocolError as problem:
            self._fail(f"the broker sent an invalid response: {problem}")
            self.abort()

        if self._pending and self.reader.in_frame:
            self._progress_at = asyncio.get_running_loop().time()
            if self._frame_started_at is None:
                self._frame_started_at = self._progress_at

    @property
    def local_host(self) -> str | None:
        address = None if self._transport is None else self._transport.get_extra_info("sockname")
        return str(address[0]) if address else None

    @property
    def certificate(self) -> bytes | None:
        tls: ssl.SSLObject | None = None if self._transport is None else self._transport.get_extra_info("ssl_object")
        return None if tls is None else tls.getpeercert(binary_form=True)

    async def start_tls(self, context: ssl.SSLContext) -> None:
        """Upgrades the transport to TLS. Raises `OSError`."""
        if self._transport is None:
            raise ConnectionResetError("the connection is closed")

        try:
            encrypted = await asyncio.get_running_loop().start_tls(self._transport, self, context)
            if encrypted is None:
                raise ConnectionResetError("closed during the TLS handshake")
        except OSError as problem:
            if self._transport is not None:  # the loop reports no loss during a handshake
                self.connection_lost(problem)
            raise
        self.connection_made(encrypted)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._set_timer(inf)
        self._fail(f"the connection was lost: {exc}" if exc else "the broker closed the connection")
        self._may_write.set()
        self.closed.set()

    def pause_writing(self) -> None:
        self._unsent_bytes = self._write_buffer_size()
        self._may_write.clear()

    def resume_writing(self) -> None:
        self._unsent_bytes = 0
        self._progress_at = asyncio.get_running_loop().time()
        self._may_write.set()

    def _write_buffer_size(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    async def until_writable(self) -> None:
        await self._may_write.wait()

    def write(self, buffers: list[Buffer]) -> None:
        assert self._transport is not None
        self._transport.writelines(buffers)

    def send_request(self, pending: _PendingRequest, buffers: list[Buffer]) -> None:
        self._pending.append(pending)
        if pending.deadline < self._timer_deadline:
            self._set_timer(pending.deadline)
        self.write(buffers)

    def _set_timer(self, deadline: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_deadline = deadline
        self._timer = None if deadline == inf else asyncio.get_running_loop().call_at(deadline, self._abort_if_overdue)

    def _abort_if_overdue(self) -> None:
        """Closes the connection if a response is overdue, even if its caller has left, because it blocks later ones."""
        self._extend_deadlines()
        late = [pending for pending in self._pending if pending.deadline <= self._timer_deadline]
        for pending in late:
            if not pending.answer.done():
                pending.answer.set_exception(TimeoutError())
        if late:
            self.abort()
        else:
            self._set_timer(min([pending.deadline for pending in self._pending], default=inf))

    def _extend_deadlines(self) -> None:
        """Restarts each request's timeout at the last progress of a transfer."""
        now = asyncio.get_running_loop().time()
        if (unsent := self._write_buffer_size()) < self._unsent_bytes:
            self._unsent_bytes = unsent
            self._progress_at = now

        is_overdue = bool(self._pending) and self._pending[0].deadline <= self._timer_deadline
        started_at = self._frame_started_at
        if is_overdue and started_at is not None and self.reader.arrived < _SLOW_BYTES_PER_SECOND * (now - started_at):
            self._on_slow_response()

        for pending in self._pending:
            pending.deadline = max(pending.deadline, self._progress_at + pending.timeout)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
        else:
            self.closed.set()

    def abort(self) -> None:
        """Discards unsent data, because an abandoned EndTxn that arrived late would end the next transaction."""
        if self._transport is not None:
            reset_connection(self._transport)

    def reset_on_close(self) -> None:
        if self._transport is not None:
            reset_on_close(self._transport)

    def _handle_response(self, frame: Buffer) -> None:
        if not self._pending:
            raise ProtocolError("an unexpected response")
        pending = self._pending[0]
        correlation_id = correlation_id_of(frame)
        if correlation_id != pending.correlation_id:
            raise ProtocolError(f"got correlation ID {correlation_id}, but expected {pending.correlation_id}")

        body = frame[pending.asked.body_start(frame) :]
        self._pending.popleft()
        self._frame_started_at = None
        self.answered = True
        if not pending.answer.done():
            pending.answer.set_result(body)

    def _fail(self, reason: str) -> None:
        while self._pending:
            pending = self._pending.popleft()
            if not pending.answer.done():
                pending.answer.set_exception(ConnectionLostError(reason))


@lru_cache(maxsize=16)
def _offered_versions(body: bytes, version: int) -> tuple[int, Mapping[int, VersionRange]]:
    """Returns the error code and versions of an ApiVersions response. Raises `ProtocolError`.

    Every connection starts with this response, and it is the same for all brokers of a cluster.
    """
    answer = ApiVersionsResponse.parse(body, version)
    return answer.error_code, {api.api_key: VersionRange(api.min_version, api.max_version) for api in answer.api_keys}
