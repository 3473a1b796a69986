"""The status server, which serves health checks and the HTTP API. `http_connections.py` has its protocol."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING

from sprawl.base.config.listeners import host_to_bind
from sprawl.base.reporting.http import HttpPage, Pages, Service, text_page
from sprawl.base.runtime import ListeningSocket, Runtime
from sprawl.base.runtime.interface import AcceptedSocket, ProtocolFactory
from sprawl.base.runtime.late_imports import import_in_thread

if TYPE_CHECKING:
    from sprawl.base.reporting.http_connections import HttpConnectionPool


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
