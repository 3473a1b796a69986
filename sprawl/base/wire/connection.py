"""One client's socket: reads frames for its pipeline (`pipeline.py`), writes responses, and applies backpressure.

The connection stops reading while it has too many in-flight requests, the broker's request memory is full, it is
waiting for its share of the event loop, or the client is not reading its responses. TCP flow control then slows the
client down. A request may arrive slowly, unless memory is low.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from sprawl.base.config.listeners import address
from sprawl.base.contract.loads import WaitCause, WaitingRequest
from sprawl.base.reporting.client_harm import Validity
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime.resets import reset_connection
from sprawl.base.security.access import Principal
from sprawl.base.security.logins import ConnectionLogin, LoginPhase
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import Dispatcher, Hangup, Pending, dispatch_token
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.idle_close import close_between_requests
from sprawl.base.wire.memory import ArrivingRequest, Progress, RequestMemory, ResponseMemory, UnreadResponses
from sprawl.base.wire.pipeline import Pipeline
from sprawl.base.wire.scheduler import BROKER_LOGIN, LOGIN
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ObsoleteVersionError, ProtocolError
from sprawl_protocol.framing import FrameReader
from sprawl_protocol.messages import ProduceRequest
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.base.runtime.interface import FileTransport
    from sprawl.base.security.listener_tls import ServerContext

log = logging.getLogger(__name__)

_SASL_APIS: Final = frozenset({ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE})
_PEER_LOGIN_SECONDS: Final = 5.0
_REVOKED_SECONDS: Final = 1.0
"""Grace period for in-flight requests, one of which may be the request that revoked the session."""
_LAST_RESPONSE_SECONDS: Final = 0.1
_RELAY_RECEIPT: Final = bytes([0, 0, 0, 4, 0, 0, 0, 0])
"""An unsolicited response, which confirms to the other end of a relay that its bytes are arriving."""
_RELAY_RECEIPT_SECONDS: Final = 0.75
_MAX_RELAYED_FRAME: Final = 2**31 - 1
"""Frame size limit on a relay. The other broker limits its clients' requests, and then adds their identities."""
_MAX_REPORTED_CLIENT_ID: Final = 200
_MAX_BEFORE_LOGIN: Final = 4
"""Limit on pipelined requests before authentication. Clients normally send one at a time."""


class Connection(asyncio.BufferedProtocol):
    # A dict takes 1.3 KB more, and there may be 10,000 connections.
    __slots__ = (
        "__weakref__",
        "_at_eof",
        "_dispatcher",
        "_draining",
        "_flow",
        "_held",
        "_idle_close",
        "_last_activity",
        "_limits",
        "_limits_after_login",
        "_log_limiter",
        "_memory",
        "_muted",
        "_muted_until",
        "_now",
        "_on_lost",
        "_on_made",
        "_partial_request",
        "_pending_login",
        "_pipeline",
        "_read_buffer_size",
        "_reader",
        "_receiving",
        "_sends_files",
        "_sent_at",
        "_transport",
        "_unread_responses",
        "_writing_paused",
        "_zero_copy_transport",
        "certificate",
        "client_host",
        "client_port",
        "id",
        "listener",
        "queued",
        "reading_paused",
        "refused",
        "state",
    )

    def __init__(
        self,
        connection_id: int,
        dispatcher: Dispatcher,
        limits: ConnectionLimits,
        memory: RequestMemory,
        response_memory: ResponseMemory,
        listener: str,
        now: Callable[[], float],
        on_made: Callable[[Connection], bool],
        on_lost: Callable[[Connection], None],
        scratch: bytearray | None = None,
        log_limiter: LogLimiter | None = None,
        zero_copy_transport: Callable[[asyncio.Transport, asyncio.BaseProtocol], FileTransport | None] = lambda *_: (
            None
        ),
        flow: FlowControl | None = None,
    ) -> None:
        """Creates the protocol for an accepted socket.

        See `Network` for `zero_copy_transport`. All connections of a broker share `flow`.
        """
        self.id = connection_id
        self.client_host = "unknown"
        self.client_port = 0
        self._dispatcher = dispatcher
        self._limits = limits.before_login or limits
        self._limits_after_login = limits
        self._memory = memory
        self.listener = listener
        self._now = now
        self._on_made = on_made
        self._on_lost = on_lost
        self._log_limiter = log_limiter or LogLimiter()

        self.state = dispatcher.new_connection(client_host="unknown", listener=listener, connection_id=connection_id)
        self._pending_login: ConnectionLogin | None = None
        """The login state that filters requests until the client has authenticated. Afterwards it is None."""
        if limits.before_login is not None:
            self._pending_login = self.state.login = ConnectionLogin(self._logged_in, now() + limits.login_seconds)

        self._partial_request = ArrivingRequest(memory, self.state)
        self._reader = FrameReader(self._limits.max_frame, scratch, self._partial_request.grow, memory.allocate)
        self._read_buffer_size = 0
        """Size of the buffer for the current read."""

        self._transport: asyncio.Transport | None = None
        self._zero_copy_transport = zero_copy_transport
        self._sends_files = False
        self._sent_at = 0.0
        self._flow = flow or FlowControl(now)
        self.state.scheduler = self._flow.scheduler
        self._pipeline = Pipeline(self, memory, self._flow, now)
        self.reading_paused = False
        self._writing_paused = False
        self._unread_responses = UnreadResponses(response_memory)
        self._receiving = Progress()

        self._draining = False
        self.refused = ""
        """The reason why clients are rejected on this connection, or empty. Brokers may still use it."""
        self.certificate: Validity | None = None
        """Validity period of the client's certificate, if it presented one."""
        self.queued = False
        """True while a connection limit delays the client's requests (`admission.py`)."""
        self._at_eof = False
        """True once the client has closed its side of the connection."""
        self._held = False
        self._idle_close: asyncio.Task[None] | None = None
        self._muted: asyncio.TimerHandle | None = None
        self._muted_until = 0.0
        self._last_activity = now()

    @property
    def is_node(self) -> bool:
        """True if the peer has authenticated as another broker of the cluster."""
        return self.state.peer is not None

    @property
    def awaits_login(self) -> bool:
        """True if the listener requires authentication, and the client has not yet completed it."""
        return self._pending_login is not None and self._pending_login.client is None

    @property
    def client_id(self) -> str:
        """The client ID of the latest request."""
        return "" if self.state.latest is None else self.state.latest.client_id

    @property
    def has_sent_request(self) -> bool:
        return self.state.latest is not None

    @property
    def principal(self) -> Principal:
        return self.state.principal

    @property
    def login_kind(self) -> int:
        """The scheduler's kind for this connection's TLS handshake and authentication."""
        return BROKER_LOGIN if self._flow.is_broker_host(self.client_host) else LOGIN

    def run_handshake(self, step: Callable[[], None]) -> None:
        """Runs a step of the TLS handshake, now or in its turn."""
        self._flow.scheduler.run(self.login_kind, self.client_host, step)

    def set_client(self, host: str, port: int) -> None:
        self.client_host = self.state.client_host = host
        self.client_port = self.state.client_port = port

    def log_in(self, principal: Principal, certificate_hash: bytes) -> None:
        """Sets the principal from the TLS handshake. `certificate_hash` is that of this broker's own certificate."""
        self.state.principal = principal
        self.state.certificate_hash = certificate_hash

    def _enable_file_regions(self) -> bool:
        """Allows later responses to contain file regions, if the connection can send them.

        Few connections need this, so the transport for it is created on demand.
        """
        if self._sends_files or self._transport is None:
            return self._sends_files
        if self.state.certificate_hash:
            return True  # `TlsChannel` reads them piece by piece

        has_envelopes = self.is_node and self.state.relay_resolver is None
        transport = None if has_envelopes else self._zero_copy_transport(self._transport, self)
        if transport is None:
            self.state.supports_file_regions = None
            return False

        self._transport = cast("asyncio.Transport", transport)
        self.state.when_closed(transport.on_connection_lost)
        self._sends_files = True
        return True

    def _start_tls(self, context: ServerContext) -> None:
        """Upgrades to TLS after the current response.

        The client starts its handshake as soon as it has the response, so reading pauses until this side is ready.
        """
        if self._transport is not None and not self.state.certificate_hash:
            self.hold()
            asyncio.get_running_loop().call_soon(self._begin_tls, context)

    def _begin_tls(self, context: ServerContext) -> None:
        loop = asyncio.get_running_loop()
        if self._transport is None or self._transport.is_closing():
            return
        if self._pipeline.in_flight:
            loop.call_soon(self._begin_tls, context)
            return
        from sprawl.base.wire.tls_channel import TlsChannel  # imports cryptography, which is slow

        plaintext = self._transport
        channel = TlsChannel(self, context)
        self._transport = cast("asyncio.Transport", channel)
        self._held = False
        self.reading_paused = False
        self.state.certificate_hash = context.certificate_hash
        channel.take_over(plaintext)

    # -- asyncio callbacks ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, transport)  # uvloop's is no subclass
        self._partial_request.granted = self.update_backpressure
        self.state.start_tls = self._start_tls
        self.state.supports_file_regions = self._enable_file_regions
        self.state.close_when_idle = self.close_when_idle
        self.state.half_close = self.half_close

        peer = transport.get_extra_info("peername")
        if peer and self.client_host == "unknown":  # a PROXY header takes precedence
            self.set_client(str(peer[0]), int(peer[1]))
        local = transport.get_extra_info("sockname")
        if local:
            self.state.local_address = (str(local[0]), int(local[1]))

        transport.set_write_buffer_limits(high=self._limits.write_high_water)
        if not self._on_made(self):
            self.abort()

    def get_buffer(self, sizehint: int) -> memoryview:
        buffer = self._reader.get_buffer(sizehint)
        self._read_buffer_size = len(buffer)
        return buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._last_activity = self._now()
        if self.state.relay_resolver is not None:
            self._reader.max_frame = _MAX_RELAYED_FRAME
            if self._last_activity - self._sent_at > _RELAY_RECEIPT_SECONDS:
                self.send([_RELAY_RECEIPT])

        partial_bytes = self._partial_request.requested
        try:
            frames = self._reader.advance(nbytes)
        except ProtocolError as error:
            if not self._draining:
                self._end_after_violation(f"sent invalid data instead of a Kafka request: {error}")
            return

        if not self._draining:
            self._pipeline.receive(frames, self._last_activity, has_more=nbytes >= self._read_buffer_size)
        if partial_bytes and frames:
            self._partial_request.release()
            self._receiving.end()
        if not self._draining:
            self._pipeline.start_ready_requests()

    def eof_received(self) -> bool:
        """Processes the requests already received, as Kafka does, because a client may send a commit and disconnect.

        A client that only half-closed the connection still gets its responses.
        """
        self._at_eof = True
        busy = self._pipeline.has_pending_side_effects
        if self._sends_files and not busy:
            self.close()  # after sending the file regions, which the event loop does not track
            return True
        return busy and not self._draining

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.state.is_closed = True
        self.state.relay_resolver = None
        self._partial_request.granted = None
        self.state.start_tls = None
        self.state.supports_file_regions = None
        self.state.close_when_idle = None
        self.state.half_close = None
        if self._idle_close is not None:
            self._idle_close.cancel()
            self._idle_close = None
        if self.state.login is not None:
            self.state.login.forget_connection()

        self._partial_request.release()
        self._unread_responses.all_read()
        self._pipeline.close()

        callbacks = self.state.at_close
        self.state.at_close = None
        for callback in callbacks or ():
            callback()
        self._on_lost(self)
        self.state.latest = None  # no cycle must be left for the garbage collector

    def pause_writing(self) -> None:
        self._writing_paused = True

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._unread_responses.all_read()
        self._pipeline.restart_wait(self._now())
        self._pipeline.start_ready_requests()

    # -- called by the listener -----------------------------------------------------------------------------

    def hold(self) -> None:
        """Stops reading from the socket until `release`."""
        self._held = True
        self.update_backpressure()

    def release(self) -> None:
        self._held = False
        self.update_backpressure()

    def admit(self) -> None:
        """Processes the waiting requests, and starts the authentication timeout."""
        self._last_activity = self._now()
        if self.awaits_login and self._pending_login is not None:
            self._pending_login.ends_at = self._last_activity + self._limits_after_login.login_seconds
        self._pipeline.restart_wait(self._last_activity)
        self._pipeline.start_ready_requests()

    def mute(self) -> None:
        """Stops reading and processing for `mute_seconds`, because the client has exceeded a quota (KIP-219).

        In-flight requests may extend the time, which then counts from their responses.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + self.state.mute_seconds
        self.state.mute_seconds = 0.0

        if self._muted is None or until > self._muted_until:
            if self._muted is not None:
                self._muted.cancel()
            self._muted_until = until
            self._muted = loop.call_at(until, self._unmute)
        self.update_backpressure()

    def end_throttling(self) -> None:
        """Resumes reading, because the quota that throttled the client has changed."""
        if self._muted is not None:
            self._muted.cancel()
            self._unmute()

    def _unmute(self) -> None:
        self._muted = None
        self._last_activity = self._now()
        self._pipeline.restart_wait(self._last_activity)
        self._pipeline.start_ready_requests()

    def drain(self) -> None:
        """Stops accepting requests, and closes once those in flight have their responses."""
        self._draining = True
        self._pipeline.drop_received()
        if self._pipeline.in_flight:
            self.update_backpressure()
        else:
            self._close_drained()

    def _close_drained(self) -> None:
        """Closes after the last response.

        With unread requests, closing sends a TCP reset, which can discard that response.
        """
        if self._draining and self.may_lose_batches and self.idle_seconds() < _LAST_RESPONSE_SECONDS:
            self.update_backpressure()
            asyncio.get_running_loop().call_later(_LAST_RESPONSE_SECONDS, self.close)
        else:
            self.close()

    @property
    def may_lose_batches(self) -> bool:
        """True if a disconnect could lose batches, as for a non-idempotent producer or a relay for one."""
        return self.state.is_idempotent is False or (
            self.state.relay_resolver is not None and self._pipeline.has_produced
        )

    def idle_seconds(self) -> float:
        """Returns the time since the last request or response, or 0 while one is in progress."""
        is_busy = self._pipeline.in_flight or self._pipeline.received or self._reader.arrived or self.reading_paused
        return 0.0 if is_busy else self._now() - self._last_activity

    def close_when_idle(self) -> asyncio.Task[None]:
        """Starts an attempt to close between two requests, unless one is in progress."""
        if self._idle_close is None or self._idle_close.done():
            self._idle_close = asyncio.create_task(close_between_requests(self), name=f"close {self}")
        return self._idle_close

    def close_idle(self) -> None:
        """Closes an idle connection. An acks=0 client gets a reset, because a write would succeed after a FIN."""
        if self._transport is not None and self.state.uses_acks_zero:
            reset_connection(self._transport)
        else:
            self.close()

    def half_close(self) -> None:
        """Sends a FIN but keeps reading, so that an acks=0 producer reconnects without losing a request in transit.

        Does nothing while the client expects a response, or if it also consumes from files on this connection.
        """
        transport = self._transport
        if transport is None or self._sends_files or self.state.is_half_closed or transport.is_closing():
            return
        for pending in self._pipeline.in_flight:
            if not isinstance(pending.request, ProduceRequest) or pending.request.acks != 0:
                return

        if not transport.get_write_buffer_size():
            self.state.is_half_closed = True
            with suppress(OSError):  # the client has reset the connection, which the next read reports
                transport.write_eof()

    def end_if_revoked(self) -> None:
        client = None if self.state.login is None else self.state.login.client
        if client is not None and not self._draining and client.is_revoked():
            self._log_disconnect(f"is no longer authenticated as {client.principal}")
            self.drain()
            asyncio.get_running_loop().call_later(_REVOKED_SECONDS, self.abort)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def check_deadlines(self, now: float) -> None:
        """Closes the connection if it is idle, or stalled while holding scarce memory.

        The listener calls it regularly.
        """
        unread = self._unread_responses
        arriving = self._partial_request
        login = self.state.login
        if not self._dispatcher.is_open and login is not None and self.awaits_login and self._pipeline.in_flight:
            login.ends_at = now + self._limits_after_login.login_seconds  # the client waits for the broker to start
        if (
            now - self._last_activity <= self._limits.max_idle
            and not (unread.size or arriving.held or arriving.waits or self.refused)
            and (login is None or now < login.ends_at)
        ):
            return  # the common case: no deadline can have passed

        transport = self._transport
        if unread.size and transport is not None and unread.record_unread(transport.get_write_buffer_size(), now):
            self._last_activity = now
        if arriving.waits or self._muted:
            self._receiving.end()
        elif arriving.held:
            self._receiving.observe(self._reader.arrived, now)

        if self.refused and self.state.peer is None and now - self._last_activity > _PEER_LOGIN_SECONDS:
            self.hang_up(self.refused)
            return
        if login is not None and now >= login.ends_at and not self.queued:
            if login.phase is LoginPhase.OPEN:
                login.expire()
                self._pending_login = login
            elif not self._pipeline.in_flight and self._pipeline.queued_for is None:
                self.hang_up(f"did not authenticate within {self._limits_after_login.login_seconds:g} s")
                return

        timeout = self._limits.max_stall
        if self._memory.contended and now - self._receiving.since > timeout:
            self.hang_up(
                f"has sent only {self._reader.arrived} bytes of a request in the last {timeout:.0f} s, while other "
                "clients wait for memory (queued.max.request.bytes)"
            )
        elif unread.stalled(timeout, now):
            self.hang_up(f"has not read {unread.left} bytes of responses for {timeout:.0f} s, while memory is low")
        elif self._idle and now - self._last_activity > self._limits.max_idle:
            log.debug("%s: idle for more than %.0f s, closing", self, self._limits.max_idle)
            self.abort()  # a regular close would wait until the client has read everything

    def oldest_wait(self, now: float) -> WaitingRequest | None:
        """Returns the request that has waited longest for the broker.

        Waits for a quota, for the connection limit, or for the client to read its responses do not count.
        """
        pipeline = self._pipeline
        pending, seconds = pipeline.most_overdue_request(now)
        if pending is not None:
            api = type(pending.request).__name__.removesuffix("Request")
            return self._waiting_request(api, pending.waits_for(self.state), seconds)
        if pipeline.queued_for is not None:
            return self._waiting_request(pipeline.next_api, pipeline.queued_for, now - pipeline.queued_at)

        if self._muted is not None or self.queued or self._writing_paused:
            return None
        if self._partial_request.waits:
            return self._waiting_request(None, WaitCause.REQUEST_MEMORY, now - self._last_activity)
        if pipeline.received and not pipeline.in_flight:  # only a bug can cause this
            return self._waiting_request(None, WaitCause.OTHER, now - self._last_activity)
        return None

    def _waiting_request(self, api: str | None, reason: WaitCause, seconds: float) -> WaitingRequest:
        return WaitingRequest(
            seconds=round(seconds, 3),
            waits_for=reason,
            api=api,
            client_id=self.client_id[:_MAX_REPORTED_CLIENT_ID],
            host=self.client_host,
        )

    @property
    def _idle(self) -> bool:
        return bool(self._unread_responses.size) or not (
            self._pipeline.in_flight or self._pipeline.received or self._muted
        )

    def __str__(self) -> str:
        return f"client {address(self.client_host, self.client_port)}"

    # -- called by the pipeline -----------------------------------------------------------------------------

    def may_start(self, api_key: int) -> bool:
        """Returns False if the request must wait. Disconnects a client that may not use the connection."""
        if self._writing_paused or self._muted or self._is_full(len(self._pipeline.in_flight)):
            return False
        if not (self.queued or self.refused) or self.state.peer is not None or api_key in _SASL_APIS:
            return True
        if not self.queued:
            self._pipeline.drop_received()
            self.hang_up(self.refused)
        return False

    def _is_full(self, requests: int) -> bool:
        """Returns True at the in-flight limit.

        A relay has none, because the other broker limits each of its clients.
        """
        return requests >= self._limits.max_pipelined and self.state.relay_resolver is None

    def dispatch(self, frame: Buffer) -> Pending:
        """Dispatches a request, or rejects it unparsed if authentication must come first.

        Raises like `Dispatcher.dispatch`.
        """
        login = self._pending_login
        if login is None:
            return self._dispatcher.dispatch(frame, self.state)

        if len(self._pipeline.received) >= _MAX_BEFORE_LOGIN:
            raise Hangup("sent too many requests before it authenticated")
        if login.raw:
            return dispatch_token(self._dispatcher, frame, self.state)

        key = int.from_bytes(frame[:2], "big")
        version = int.from_bytes(frame[2:4], "big")
        if not login.admits(key, version):
            raise Hangup(f"sent a request before it authenticated: API key {key}")
        return self._dispatcher.dispatch(frame, self.state)

    def _logged_in(self) -> None:
        self._pending_login = None
        self._limits = self._limits_after_login
        self._reader.max_frame = self._limits.max_frame

    def send(self, buffers: list[Buffer]) -> None:
        if buffers and self._transport is not None and not self.state.is_half_closed:
            self._transport.writelines(buffers)
            if self._writing_paused:
                self._unread_responses.add(buffers)
        self._last_activity = self._sent_at = self._now()
        if (self._draining or self._at_eof) and not self._pipeline.in_flight and not self._pipeline.received:
            self._close_drained()

    def update_backpressure(self) -> None:
        """Pauses or resumes reading, depending on whether there is room for more requests."""
        transport = self._transport
        if transport is None or self._at_eof:
            return

        waiting = len(self._pipeline.received) + len(self._pipeline.in_flight)
        should_pause = (
            self._held
            or self._muted is not None
            or self._draining
            or self._pipeline.has_queued_produce
            or self._partial_request.waits
            or (bool(self._pipeline.received) and (self.queued or self._writing_paused))
            or self._is_full(waiting)
            or (waiting > 0 and self._memory.exhausted and self.state.peer is None)
        )
        if should_pause == self.reading_paused:
            return

        self.reading_paused = should_pause
        if should_pause:
            transport.pause_reading()
        else:
            transport.resume_reading()

    # -- closing --------------------------------------------------------------------------------------------

    def close_after_response(self) -> None:
        """Closes after a short delay, because some clients drop a response that arrives together with the EOF."""
        self._pipeline.drop_received()
        self.hold()
        asyncio.get_running_loop().call_later(self._limits.linger, self.close)

    def end_after_failure(self, problem: Exception) -> None:
        if isinstance(problem, ObsoleteVersionError):
            self.hang_up(f"is too old: {problem}")
        elif isinstance(problem, ProtocolError):
            self.hang_up(f"sent a request that cannot be read: {problem}")
        elif isinstance(problem, Hangup):
            self._end_after_violation(str(problem))
        else:
            log.error("%s: internal error in a request; closing the connection", self, exc_info=problem)
            self.abort()

    def reject_relayed(self, correlation_id: int, problem: Exception) -> list[Buffer]:
        """Returns a response without a body, which fails one of a relay's requests without affecting the others."""
        if not isinstance(problem, ProtocolError | Hangup):
            log.error("%s: internal error in a relayed request, which is rejected", self, exc_info=problem)
        elif self._log_limiter.due((self.client_host, "relayed"), self._now()):
            log.warning("%s has relayed an invalid request, which is rejected: %s", self, problem)
        return [_RELAY_RECEIPT[:4] + correlation_id.to_bytes(4, "big")]

    def _end_after_violation(self, reason: str) -> None:
        """Closes the connection after a protocol violation.

        A listener with authentication delays the close, so that the client cannot reconnect a thousand times per
        second.
        """
        if self.state.login is None or not self.state.login.required:
            self.hang_up(reason)
            return

        self._log_disconnect(reason)
        self._draining = True
        self._pipeline.drop_received()
        self.update_backpressure()
        asyncio.get_running_loop().call_later(self._limits.linger, self.abort)

    def hang_up(self, reason: str) -> None:
        self._log_disconnect(reason)
        self.abort()

    def _log_disconnect(self, reason: str) -> None:
        """Logs with a rate limit per host, because HTTP or TLS health checks arrive every few seconds."""
        times = self._log_limiter.due((self.client_host, reason.partition(":")[0]), self._now())
        again = f" ({times} times recently)" if times > 1 else ""
        log.log(logging.WARNING if times else logging.DEBUG, "%s %s; closing the connection%s", self, reason, again)
