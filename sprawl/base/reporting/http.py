"""The status server, which serves health checks and the HTTP API over HTTP/1.1.

This module has the requests, the responses and the listener. `http_connections.py` has the protocol and enforces the
limits. Only the API accepts request bodies.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from sprawl.base.config.listeners import host_to_bind
from sprawl.base.reporting.service_manager import HealthStatus
from sprawl.base.runtime import ListeningSocket, Runtime
from sprawl.base.runtime.interface import AcceptedSocket, ProtocolFactory
from sprawl.base.runtime.late_imports import import_in_thread

if TYPE_CHECKING:
    from sprawl.base.reporting.http_connections import HttpConnectionPool

MAX_CONNECTIONS: Final = 64
"""Limit of connections that wait for a request or for the rest of one."""
MAX_ANSWERS: Final = 64
"""Limit of ordinary requests that the service handles concurrently. As many long requests may await their admission."""
MAX_HEADER_BYTES: Final = 32 * 1024
"""The same limit as nginx's. Browsers also send the cookies of other services on the host, often over 8 KiB."""
MAX_BODY_BYTES: Final = 2 * 1024 * 1024
REQUEST_SECONDS: Final = 10.0
"""Timeout for receiving a request's headers, for each gap in its body, for idling, and for sending a response."""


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


class StatusServer:
    """Listens from `start` to `stop`. Creating a page must not block."""

    def __init__(
        self,
        runtime: Runtime,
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
        self._runtime = runtime
        self._tls = tls
        self.pages = pages
        self.service = service
        self._listener: ListeningSocket | None = None
        self._loading = asyncio.Lock()
        self._pool: HttpConnectionPool | None = None

    @property
    def connections(self) -> Collection[object]:
        return () if self._pool is None else self._pool.open

    async def start(
        self, host: str, port: int, first: Callable[[AcceptedSocket], Awaitable[None]] | None = None
    ) -> int:
        """Starts to listen and returns the port. `first` reads what comes before TLS and HTTP. Raises `OSError`."""

        async def preamble(accepted: AcceptedSocket) -> ProtocolFactory:
            if first is not None:
                await first(accepted)
            async with self._loading:  # the first connection loads aiohttp, so that it does not delay the start
                if self._pool is None:
                    await import_in_thread(self._runtime.in_thread, "sprawl.base.reporting.http_connections")
            return self._accept

        self._listener = await self._runtime.network.listen(
            self._accept, host_to_bind(host), port, tls=self._tls, preamble=preamble
        )
        return self._listener.port

    async def stop(self) -> None:
        if self._listener is None:
            return
        self._listener.close()
        if self._pool is not None:
            self._pool.abort()
        await self._listener.wait_closed()
        self._listener = None

    def _accept(self) -> asyncio.BaseProtocol:
        if self._pool is None:
            from sprawl.base.reporting.http_connections import HttpConnectionPool

            self._pool = HttpConnectionPool(self, self._runtime.clock)
        return self._pool.accept()

    async def page(self, method: str, path: str) -> HttpPage:
        """Answers a request that is not for the service."""
        if method not in ("GET", "HEAD", "OPTIONS"):  # HAProxy checks a server by OPTIONS unless told otherwise
            return text_page(405, "only GET, HEAD and OPTIONS", ("Allow", "GET, HEAD, OPTIONS"))
        make = self.pages.get(path) or self.pages.get(path.rstrip("/"))
        if make is None:
            folders = tuple(name for name in self.pages if name.endswith("/") and name != "/")
            names = " ".join(name for name in self.pages if name in folders or not name.startswith(folders))
            return text_page(404, f"no such page; available: {names}")
        page = make()
        return page if isinstance(page, HttpPage) else await page

    def service_for(self, path: str) -> Service | None:
        is_page = path in self.pages or path.rstrip("/") in self.pages
        return self.service if not is_page and self.service is not None and self.service.serves(path) else None


@dataclass(frozen=True, slots=True)
class HttpPage:
    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


def text_page(status: int, text: str, *headers: tuple[str, str]) -> HttpPage:
    return HttpPage(status, "text/plain; charset=utf-8", f"{text}\n".encode(), headers)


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
    return text_page(200 if verdict.ok else 503, words)


def _json(verdict: HealthStatus) -> HttpPage:
    body = {"status": "ready"} if verdict.ok else {"status": "not ready", "reason": verdict.reason}
    if verdict.warning:
        body["warning"] = verdict.warning
    return HttpPage(200 if verdict.ok else 503, "application/json", json.dumps(body).encode() + b"\n")
