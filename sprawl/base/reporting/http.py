"""The status server, which serves health checks and the HTTP API over HTTP/1.1.

h11 implements the protocol, and this module enforces the limits on connections, header size, body size and request
time. Only the API accepts request bodies. Each connection handles one request at a time.

Health checks must always succeed in connecting. A new connection therefore replaces the one that has been idle longest,
and status pages are served even while the API is busy.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import ssl
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import Final, Protocol, cast

import h11

from sprawl.base.config.listeners import host_to_bind
from sprawl.base.reporting.service_manager import HealthStatus
from sprawl.base.runtime import ListeningSocket, Network
from sprawl.base.runtime.interface import AcceptedSocket, ProtocolFactory

log = logging.getLogger("sprawl.observability.http")

MAX_CONNECTIONS: Final = 64
"""Limit of connections that wait for a request or for the rest of one."""
MAX_ANSWERS: Final = 64
"""Limit of ordinary requests that the service handles concurrently. As many long requests may await their admission."""
MAX_HEADER_BYTES: Final = 32 * 1024
"""The same limit as nginx's. Browsers also send the cookies of other services on the host, often over 8 KiB."""
MAX_BODY_BYTES: Final = 2 * 1024 * 1024
REQUEST_SECONDS: Final = 10.0
"""Timeout for receiving a request's headers, for each gap in its body, for idling, and for sending a response."""
_NO_CONTENT: Final = 204
_NOT_ASCII: Final = re.compile(rb"[\x80-\xff]")
_TEXT: Final = "text/plain; charset=utf-8"


@dataclass(frozen=True, slots=True)
class HttpRequest:
    method: str
    path: str
    """Still percent-encoded."""
    query: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    """Keyed by lower-case name."""
    body: bytes = b""
    client_host: str = ""
    client_certificate: bytes | None = field(default=None, repr=False)
    """In DER; None if the client has shown none."""
    on_admitted: Callable[[], None] = field(default=lambda: None, repr=False, compare=False)
    """Called when the budget for long requests has admitted this one. From then on, it does not count against
    `MAX_ANSWERS`, and is cancelled as soon as the client disconnects."""


class Service(Protocol):
    """Handles the requests whose path is not a page."""

    def serves(self, path: str) -> bool: ...

    async def answer(self, request: HttpRequest) -> HttpPage:
        """Handles a request. Errors are returned as pages, not raised."""


class _Stage(Enum):
    """The progress of the request that a connection is answering."""

    ORDINARY = auto()
    AWAITING_ADMISSION = auto()
    ADMITTED = auto()


class StatusServer:
    """Listens from `start` to `stop`. Creating a page must not block."""

    def __init__(
        self,
        network: Network,
        pages: Pages,
        service: Service | None = None,
        tls: ssl.SSLContext | None = None,
        *,
        is_long: Callable[[str, str], bool] = lambda method, path: False,
    ) -> None:
        """Creates the server without listening yet.

        `pages` are served to anyone. `is_long` identifies long requests before their authentication, so that even a
        burst of them leaves the ordinary slots free.
        """
        self.is_long = is_long
        self._network = network
        self._tls = tls
        self.pages = pages
        self.service = service
        self._listener: ListeningSocket | None = None
        self.connections: dict[_Connection, None] = {}
        """Ordered by waiting time: the connection that has waited longest for a request comes first."""

    async def start(
        self, host: str, port: int, first: Callable[[AcceptedSocket], Awaitable[None]] | None = None
    ) -> int:
        """Starts to listen and returns the port. `first` reads what comes before TLS and HTTP. Raises `OSError`."""
        factory = partial(_Connection, self)

        async def preamble(accepted: AcceptedSocket) -> ProtocolFactory:
            if first is not None:
                await first(accepted)
            return factory

        self._listener = await self._network.listen(factory, host_to_bind(host), port, tls=self._tls, preamble=preamble)
        return self._listener.port

    async def stop(self) -> None:
        if self._listener is None:
            return
        self._listener.close()
        for connection in list(self.connections):
            connection.abort()
        await self._listener.wait_closed()
        self._listener = None

    def enter(self, connection: _Connection) -> None:
        waiting = [each for each in self.connections if not each.answering]
        if len(waiting) >= MAX_CONNECTIONS:
            waiting[0].abort()
        self.connections[connection] = None

    def is_full(self, stage: _Stage) -> bool:
        return sum(connection.stage is stage for connection in self.connections) >= MAX_ANSWERS


class _Connection(asyncio.Protocol):
    def __init__(self, server: StatusServer) -> None:
        self._server = server
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEADER_BYTES)
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._client_host = ""
        self._client_certificate: bytes | None = None
        self._unread = 0
        """Unread bytes of the response when the last time limit expired."""
        self._receiving: tuple[h11.Request, bytearray] | None = None
        """The request for the service, until its body is complete."""
        self._with_body = True
        """False until a HEAD request is answered."""
        self._answering: asyncio.Task[None] | None = None
        self.stage: _Stage | None = None
        """None unless a request is being answered."""
        self._ended = False
        """True once no further request is answered."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)  # uvloop's transports do not inherit from it
        self._transport = transport
        self._client_host = str((transport.get_extra_info("peername") or ("",))[0])
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        self._client_certificate = None if tls is None else tls.getpeercert(binary_form=True)
        self._server.enter(self)
        self._expect_request()

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.connections.pop(self, None)
        self._expect_nothing()
        self._transport = None
        if self._answering is not None:
            # In the next iteration of the loop: a task cancelled before it starts would never await the page.
            asyncio.get_running_loop().call_soon(self._answering.cancel)

    def data_received(self, data: bytes) -> None:
        if self._ended:
            return
        if self._http.their_state is h11.IDLE and not data.isascii() and b"\n" not in self._http.trailing_data[0]:
            data = _with_encoded_target(data)
        self._http.receive_data(data)
        if self.answering and self._transport is not None and len(self._http.trailing_data[0]) > MAX_HEADER_BYTES:
            self._transport.pause_reading()  # the client pipelines requests behind a long one
        self._go_on()
        if self._receiving is not None:
            self._expect_request()  # the rest of its body, which may take long on a slow line

    @property
    def answering(self) -> bool:
        """True while the client is waiting for a response."""
        return self._answering is not None

    def close(self) -> None:
        """Closes the connection after the client has read the response, within the usual time limit.

        What the client still sends is read and dropped until it stops. Otherwise the system would reset the connection,
        and the client would lose the response.
        """
        if self._transport is None:
            return
        self._ended = True
        if self._http.their_state not in (h11.SEND_BODY, h11.ERROR):
            self._transport.close()
        elif self._transport.can_write_eof():  # TLS cannot half-close; the response asks the client to close
            self._transport.write_eof()
        self._expect_activity()

    def abort(self) -> None:
        self._server.connections.pop(self, None)
        if self._transport is not None:
            self._transport.abort()

    def _expect_request(self) -> None:
        self._server.connections.pop(self, None)
        self._server.connections[self] = None  # moves to the end of the order
        self._expect_activity()

    def _expect_activity(self) -> None:
        self._expect_nothing()
        self._deadline = asyncio.get_running_loop().call_later(REQUEST_SECONDS, self._time_is_up)

    def _time_is_up(self) -> None:
        unread = 0 if self._transport is None else self._transport.get_write_buffer_size()
        if unread and unread != self._unread:
            self._unread = unread
            self._expect_activity()  # a large response on a slow connection
        elif self._receiving is not None:
            reason = f"request dropped: its body stalled for {REQUEST_SECONDS:g} seconds; send the request again"
            self._reject(h11.RemoteProtocolError(reason, error_status_hint=408))
        else:
            self.abort()

    def _expect_nothing(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _go_on(self) -> None:
        try:
            self._serve()
        except h11.RemoteProtocolError as error:
            log.debug("status: invalid HTTP request: %s", error)
            self._reject(error)

    def _serve(self) -> None:
        """Answers every request that has arrived completely."""
        while self._transport is not None and self._answering is None:
            if self._http.they_are_waiting_for_100_continue and self._receiving is not None:
                self._transport.write(self._http.send(h11.InformationalResponse(status_code=100, headers=[])))
            event = self._http.next_event()
            if event is h11.NEED_DATA or event is h11.PAUSED:
                return
            if isinstance(event, h11.ConnectionClosed):
                self.close()
                return
            if isinstance(event, h11.Request):
                self._begin(event)
            elif isinstance(event, h11.Data):
                self._take(event.data)
            elif isinstance(event, h11.EndOfMessage) and self._receiving is not None:
                received, self._receiving = self._receiving, None
                self._ask(*received)
            if self._answering is None and not self._ready_for_next():
                return

    def _ready_for_next(self) -> bool:
        if self._http.our_state is h11.MUST_CLOSE and self._http.their_state is not h11.SEND_BODY:
            self.close()
            return False
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
            self._with_body = True
            self._expect_request()
        return True

    def _begin(self, request: h11.Request) -> None:
        self._with_body = request.method != b"HEAD"
        path = "/" if request.target == b"*" else request.target.partition(b"?")[0].decode("latin-1")
        page = path if path in self._server.pages else path.rstrip("/")
        service = self._server.service
        if page not in self._server.pages and service is not None and service.serves(path):
            if int(dict(request.headers).get(b"content-length", 0)) > MAX_BODY_BYTES:
                raise _too_large()
            self._receiving = request, bytearray()
        else:
            self._answer_with_page(request.method, page)

    def _take(self, data: bytes) -> None:
        if self._receiving is None:
            return  # belongs to a page request, which already has its response
        if len(self._receiving[1]) + len(data) > MAX_BODY_BYTES:
            raise _too_large()
        self._receiving[1].extend(data)

    def _ask(self, request: h11.Request, body: bytearray) -> None:
        assert self._server.service is not None, "only the service takes bodies"
        method = request.method.decode("latin-1")
        path, _, query = request.target.decode("latin-1").partition("?")
        stage = _Stage.AWAITING_ADMISSION if self._server.is_long(method, path) else _Stage.ORDINARY
        if self._server.is_full(stage):
            wait = (("Retry-After", "1"),)
            self._send(HttpPage(503, _TEXT, f"{MAX_ANSWERS} requests are in progress; try again\n".encode(), wait))
            return
        asked = HttpRequest(
            method,
            path,
            query,
            _headers_of(request),
            bytes(body),
            self._client_host,
            self._client_certificate,
            self._on_admitted,
        )
        self._answer_later(self._server.service.answer(asked), stage)

    def _on_admitted(self) -> None:
        """Resumes reading, because a disconnect is only detected by a read."""
        self.stage = _Stage.ADMITTED
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()

    def _answer_with_page(self, method: bytes, path: str) -> None:
        if method not in (b"GET", b"HEAD", b"OPTIONS"):  # HAProxy checks a server by OPTIONS unless told otherwise
            self._send(HttpPage(405, _TEXT, b"only GET, HEAD and OPTIONS\n", (("Allow", "GET, HEAD, OPTIONS"),)))
            return
        make = self._server.pages.get(path)
        if make is None:
            pages = self._server.pages
            folders = tuple(name for name in pages if name.endswith("/") and name != "/")
            names = " ".join(name for name in pages if name in folders or not name.startswith(folders))
            self._send(HttpPage(404, _TEXT, f"no such page; available: {names}\n".encode()))
            return
        page = make()
        if isinstance(page, HttpPage):
            self._send(page)
        else:
            self._answer_later(page, _Stage.ORDINARY)

    def _answer_later(self, page: Awaitable[HttpPage], stage: _Stage) -> None:
        """Sends the page once it is complete. Reads no further requests until then."""

        async def answer() -> None:
            try:
                made = await page
            except Exception:
                log.exception("status: request failed, responded with status 500")
                made = HttpPage(500, _TEXT, b"internal error: see the log of this node\n")
            self._answering = None
            self.stage = None
            if self._transport is None or self._transport.is_closing():
                return
            self._transport.resume_reading()
            self._expect_request()
            self._send(made)
            if self._ready_for_next():
                self._go_on()

        self._expect_nothing()
        if self._transport is not None:
            self._transport.pause_reading()
        self.stage = stage
        self._answering = asyncio.ensure_future(answer())

    def _reject(self, error: h11.RemoteProtocolError) -> None:
        self._receiving = None
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            self._send(HttpPage(error.error_status_hint, _TEXT, f"{error}\n".encode(), (("Connection", "close"),)))
        self.close()

    def _send(self, page: HttpPage) -> None:
        headers = [*page.headers]
        if page.status != _NO_CONTENT:
            headers += [("Content-Type", page.content_type), ("Content-Length", str(len(page.body)))]
        parts = [
            self._http.send(h11.Response(status_code=page.status, headers=headers)),
            self._http.send(h11.Data(data=page.body)) if self._with_body else b"",
            self._http.send(h11.EndOfMessage()),
        ]
        if self._transport is not None:
            self._transport.write(b"".join(part for part in parts if part))


def _with_encoded_target(data: bytes) -> bytes:
    """Percent-encodes non-ASCII characters in the request line: h11 rejects them, but curl sends them as typed."""
    line, end, rest = data.partition(b"\n")
    return _NOT_ASCII.sub(lambda found: b"%%%02X" % found[0][0], line) + end + rest


def _headers_of(request: h11.Request) -> dict[str, str]:
    """Joins the lines of one header, because they are one list (RFC 9110, 5.3). Proxies add lines of their own."""
    lines: dict[str, list[str]] = {}
    for name, value in request.headers:
        lines.setdefault(name.decode("latin-1"), []).append(value.decode("latin-1"))
    return {name: ("; " if name == "cookie" else ", ").join(values) for name, values in lines.items()}


def _too_large() -> h11.RemoteProtocolError:
    return h11.RemoteProtocolError(f"request body exceeds {MAX_BODY_BYTES} bytes", error_status_hint=413)


@dataclass(frozen=True, slots=True)
class HttpPage:
    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


Probe = Callable[[], HealthStatus]
Pages = Mapping[str, Callable[[], HttpPage | Awaitable[HttpPage]]]


def status_pages(*, live: Probe, started: Probe, ready: Probe) -> Pages:
    """Returns the health check pages of a node.

    `/livez`: the process need not be restarted. `/startupz`: the node has started. `/readyz`: clients may connect.
    """
    return {
        "/livez": lambda: _text(live()),
        "/startupz": lambda: _text(started()),
        "/readyz": lambda: _text(ready()),
        "/v1/status/ready": lambda: _json(ready()),
    }


def _text(verdict: HealthStatus) -> HttpPage:
    words = "ok" if verdict.ok else verdict.reason or "not ready"
    if verdict.warning:
        words = f"{words}; {verdict.warning}"
    return HttpPage(200 if verdict.ok else 503, "text/plain; charset=utf-8", f"{words}\n".encode())


def _json(verdict: HealthStatus) -> HttpPage:
    body = {"status": "ready"} if verdict.ok else {"status": "not ready", "reason": verdict.reason}
    if verdict.warning:
        body["warning"] = verdict.warning
    return HttpPage(200 if verdict.ok else 503, "application/json", json.dumps(body).encode() + b"\n")
