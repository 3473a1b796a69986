"""The connections of the status server. aiohttp implements HTTP, and this module enforces the limits of `http.py`.

Health checks must always succeed in connecting. A new connection therefore replaces the one that has been idle longest,
and status pages are served even while the API is busy.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections import Counter
from dataclasses import replace
from email.utils import formatdate
from enum import Enum, auto
from string import punctuation
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import quote

from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError

from sprawl.base.reporting.http import (
    MAX_ANSWERS,
    MAX_BODY_BYTES,
    MAX_CONNECTIONS,
    MAX_HEADER_BYTES,
    REQUEST_SECONDS,
    HttpPage,
    HttpRequest,
    Service,
    text_page,
)
from sprawl.base.runtime import Clock

if TYPE_CHECKING:
    from sprawl.base.reporting.status_server import StatusServer

log = logging.getLogger(__name__)

_NO_CONTENT: Final = 204
_CLOSE: Final = ("Connection", "close")
_REQUEST_LINE: Final = re.compile(rb"[A-Z]+ /\S* HTTP/1\.[01](?=\r\n)")
_HALF_CLOSED_SECONDS: Final = 0.1
"""Time for aiohttp to pass on a request that arrived just before the client closed its side of the connection."""


class _Stage(Enum):
    """The progress of a connection's current request."""

    IDLE = auto()
    RECEIVING = auto()
    PAGE = auto()
    ORDINARY = auto()
    AWAITING_ADMISSION = auto()
    ADMITTED = auto()


class HttpConnectionPool:
    def __init__(self, server: StatusServer, clock: Clock) -> None:
        self.server = server
        self.clock = clock
        self.open: dict[_Connection, None] = {}
        """Ordered by waiting time: the connection that has waited longest for a request comes first."""
        self.handlers: dict[asyncio.Task[Any], None] = {}
        """The requests in progress. An ordinary request runs to its end even if its client has disconnected."""
        self.stages = Counter[_Stage]()
        self._manager = web.Server(lambda request: cast("_Connection", request.protocol).handle(request))

    def accept(self) -> _Connection:
        waiting = [connection for connection in self.open if not connection.is_answering]
        if len(waiting) >= MAX_CONNECTIONS:
            waiting[0].abort()
        return _Connection(self, self._manager)

    def abort(self) -> None:
        for connection in list(self.open):
            connection.abort()
        for handler in self.handlers:
            handler.cancel()


class _Connection(web.RequestHandler):
    def __init__(self, pool: HttpConnectionPool, manager: web.Server) -> None:
        super().__init__(
            manager,
            loop=asyncio.get_running_loop(),
            logger=log,
            access_log=None,  # type: ignore[arg-type]
            tcp_keepalive=False,
            max_line_size=MAX_HEADER_BYTES,
            max_field_size=MAX_HEADER_BYTES,
            auto_decompress=False,
        )
        self._pool = pool
        self._socket: asyncio.Transport | None = None
        """aiohttp drops its reference to the transport before the response has been sent."""
        self._stage = _Stage.IDLE
        self._handler: asyncio.Task[Any] | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._unread = 0
        """Unread bytes of the response when the last time limit expired."""
        self._is_between_requests = True
        self._client_has_closed = False
        self._is_request_invalid = False

    @property
    def is_answering(self) -> bool:
        """True while the client is waiting for a response."""
        return self._stage not in (_Stage.IDLE, _Stage.RECEIVING)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast("asyncio.Transport", transport)  # uvloop's transports do not inherit from it
        self._expect_request()
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._is_between_requests and data:
            self._is_between_requests = False
            if (line := _REQUEST_LINE.match(data)) and not line[0].isascii():  # curl sends letters as they are typed
                data = quote(line[0], safe=f" {punctuation}").encode() + data[line.end() :]
        super().data_received(data)

    def eof_received(self) -> bool:  # type: ignore[override]
        """Keeps the connection open for the response, because tools such as netcat half-close after the request."""
        self._client_has_closed = True
        if self._stage is _Stage.ADMITTED:
            return False
        if not self.is_answering:
            self._expect_request()
        return self._socket is not None and self._socket.can_write_eof()  # TLS cannot half-close

    def connection_lost(self, exc: BaseException | None) -> None:
        self._client_has_closed = True
        self._socket = None
        self._pool.open.pop(self, None)
        self._cancel_deadline()
        if self._handler is not None and self._stage in (_Stage.RECEIVING, _Stage.ADMITTED):
            self._handler.cancel()
        super().connection_lost(exc)

    def abort(self) -> None:
        self._pool.open.pop(self, None)
        if self._socket is not None:
            self._socket.abort()

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answers a request that aiohttp could not parse, or whose handler has raised an exception."""
        if isinstance(exc, HttpProcessingError | web.RequestPayloadError):
            reason = (message or str(exc)).strip().partition("\n")[0].rstrip(":")  # further lines quote the request
            log.debug("invalid HTTP request: %s", reason)
            self._is_request_invalid = True
            return self._response(text_page(400, f"invalid HTTP request: {reason}", _CLOSE))
        log.error("HTTP request failed, responded with status 500", exc_info=exc)
        return self._response(text_page(500, "internal error: see the log of this node"))

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Lets the client close after an invalid request. Unread bytes would cause a reset that destroys the 400."""
        result = await super().finish_response(request, resp, start_time)
        if self._is_request_invalid and self._socket is not None and not self._socket.is_closing():
            self.close()  # discards further input
            self.transport = None  # so that aiohttp leaves it open
            if self._socket.can_write_eof():
                self._socket.write_eof()
        return result

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._socket is None:
            raise asyncio.CancelledError
        self._handler = handler = cast("asyncio.Task[Any]", asyncio.current_task())
        self._pool.handlers[handler] = None
        self._is_between_requests = False
        try:
            return self._response(await self._answer(request))
        except Exception as error:  # noqa: BLE001 - logged there; aiohttp would take a timeout for its own
            return self.handle_error(request, exc=error)
        finally:
            del self._pool.handlers[handler]
            self._handler = None
            self._is_between_requests = request.content.is_eof()
            self._enter(_Stage.IDLE)
            self._expect_request()

    async def _answer(self, request: web.BaseRequest) -> HttpPage:
        if sum(len(name) + len(value) for name, value in request.raw_headers) > MAX_HEADER_BYTES:
            return text_page(431, f"request headers exceed {MAX_HEADER_BYTES} bytes", _CLOSE)
        path, _, query = ("/" if request.raw_path == "*" else request.raw_path).partition("?")
        service = self._pool.server.service_for(path)
        if service is None:
            self._enter(_Stage.PAGE)
            return await self._pool.server.page(request.method, path)

        self._enter(_Stage.RECEIVING)
        tls = request.get_extra_info("ssl_object")
        certificate = None if tls is None else tls.getpeercert(binary_form=True)
        head = HttpRequest(
            request.method, path, query, _headers_of(request), b"", request.remote or "", certificate, self._on_admitted
        )
        body = await self._read_body(request)
        return body if isinstance(body, HttpPage) else await self._ask(service, replace(head, body=body))

    async def _read_body(self, request: web.BaseRequest) -> bytes | HttpPage:
        """Returns the body, or the response that rejects it."""
        body = bytearray()
        size = request.content_length or 0
        waits_for_permission = request.headers.get("Expect", "").lower() == "100-continue"
        if waits_for_permission and size <= MAX_BODY_BYTES and request.version >= HttpVersion11:
            await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        while max(size, len(body)) <= MAX_BODY_BYTES:
            if request.content.at_eof():
                return bytes(body)
            self._move_to_end()
            try:
                async with asyncio.timeout(REQUEST_SECONDS):
                    body += await request.content.readany()
            except TimeoutError:
                reason = f"request dropped: its body stalled for {REQUEST_SECONDS:g} seconds; send the request again"
                return text_page(408, reason, _CLOSE)
        return text_page(413, f"request body exceeds {MAX_BODY_BYTES} bytes", _CLOSE)

    async def _ask(self, service: Service, request: HttpRequest) -> HttpPage:
        is_long = self._pool.server.is_long(request.method, request.path)
        stage = _Stage.AWAITING_ADMISSION if is_long else _Stage.ORDINARY
        if self._pool.stages[stage] >= MAX_ANSWERS:
            return text_page(503, f"{MAX_ANSWERS} requests are in progress; try again", ("Retry-After", "1"))
        self._enter(stage)
        return await service.answer(request)

    def _on_admitted(self) -> None:
        if self._handler is not None:
            self._enter(_Stage.ADMITTED)
            if self._client_has_closed:
                self._handler.cancel()

    def _enter(self, stage: _Stage) -> None:
        self._pool.stages[self._stage] -= 1
        self._pool.stages[stage] += 1
        self._stage = stage
        self._cancel_deadline()

    def _response(self, page: HttpPage) -> web.Response:
        """Sets the date from the runtime's clock, so that simulations are repeatable."""
        headers = [("Server", "sprawl"), ("Date", formatdate(self._pool.clock.wall_ms() // 1000, usegmt=True))]
        if page.status != _NO_CONTENT:
            headers.append(("Content-Type", page.content_type))
        response = web.Response(status=page.status, body=page.body, headers=[*headers, *page.headers])
        if _CLOSE in page.headers:
            response.force_close()
        return response

    def _move_to_end(self) -> None:
        self._pool.open.pop(self, None)
        self._pool.open[self] = None

    def _expect_request(self) -> None:
        self._cancel_deadline()
        if self._socket is None:
            return
        self._move_to_end()
        seconds = _HALF_CLOSED_SECONDS if self._client_has_closed else REQUEST_SECONDS
        self._deadline = asyncio.get_running_loop().call_later(seconds, self._time_is_up)

    def _time_is_up(self) -> None:
        unread = 0 if self._socket is None else self._socket.get_write_buffer_size()
        if unread and unread != self._unread:  # a large response on a slow connection
            self._unread = unread
            self._deadline = asyncio.get_running_loop().call_later(REQUEST_SECONDS, self._time_is_up)
        else:
            self.abort()

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


def _headers_of(request: web.BaseRequest) -> dict[str, str]:
    """Joins the lines of one header, because they are one list (RFC 9110, 5.3). Proxies add lines of their own."""
    lines: dict[str, list[str]] = {}
    for name, value in request.raw_headers:
        lines.setdefault(name.decode("latin-1").lower(), []).append(value.decode("latin-1").rstrip(" \t"))
    return {name: ("; " if name == "cookie" else ", ").join(values) for name, values in lines.items()}
