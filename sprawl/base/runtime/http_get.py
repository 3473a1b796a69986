"""Fetches a document by HTTP, or sends one. Redirects are not followed, because they could lead to any address."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final
from urllib.parse import SplitResult

import h11

from sprawl import __version__
from sprawl.base.runtime.interface import Network

USER_AGENT: Final = f"sprawl/{__version__}"
"""The User-Agent header, because firewalls reject requests without one."""


@dataclass(frozen=True, slots=True)
class HttpResult:
    status: int
    body: bytes


async def http_request(
    network: Network,
    method: str,
    url: SplitResult,
    body: bytes = b"",
    *,
    max_bytes: int,
    headers: Iterable[tuple[str, str]] = (),
    tls: ssl.SSLContext | None = None,
    content_type: str = "application/json",
) -> HttpResult:
    """Sends one HTTP request, and returns the response. The caller must set a timeout.

    Without `tls`, it trusts this host's certificate authorities. With `max_bytes=0`, it waits only for the status.
    Raises `OSError`, `h11.ProtocolError`, or `ValueError` if the body exceeds `max_bytes`.
    """
    assert url.hostname is not None, "the URL was checked"
    secure = url.scheme == "https"
    context = (tls or ssl.create_default_context()) if secure else None
    port = url.port or (443 if secure else 80)
    transport, reader = await network.connect(lambda: _ResponseReader(max_bytes), url.hostname, port, tls=context)

    try:
        target = (url.path or "/") + (f"?{url.query}" if url.query else "")
        host = url.netloc.rpartition("@")[2]
        default_headers = [
            ("Host", host),
            ("User-Agent", USER_AGENT),
            ("Accept", "application/json"),
            ("Connection", "close"),
        ]
        if method != "GET":
            default_headers += [("Content-Type", content_type), ("Content-Length", str(len(body)))]

        events = (
            h11.Request(method=method, target=target, headers=[*default_headers, *headers]),
            *([h11.Data(data=body)] if body else []),
            h11.EndOfMessage(),
        )
        transport.write(b"".join(reader.http.send(event) or b"" for event in events))
        return await reader.response
    finally:
        transport.abort()


class _ResponseReader(asyncio.Protocol):
    def __init__(self, max_bytes: int) -> None:
        self.http = h11.Connection(h11.CLIENT)
        self.response: asyncio.Future[HttpResult] = asyncio.get_running_loop().create_future()
        self._max_bytes = max_bytes
        self._status = 0
        self._body = bytearray()

    def data_received(self, data: bytes) -> None:
        if not self.response.done():
            self._receive(data)

    def eof_received(self) -> None:
        if not self.response.done():
            self._receive(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.response.done():
            self.response.set_exception(exc or ConnectionError("connection closed before the end of the response"))

    def _receive(self, data: bytes) -> None:
        try:
            self.http.receive_data(data)
            while not self.response.done() and (event := self.http.next_event()) is not h11.NEED_DATA:
                if isinstance(event, h11.Response):
                    self._status = event.status_code
                    if not self._max_bytes:
                        self.response.set_result(HttpResult(self._status, b""))
                        return
                if isinstance(event, h11.Data):
                    self._body += event.data
                    if len(self._body) > self._max_bytes:
                        raise ValueError(f"the response is larger than {self._max_bytes:,} bytes")
                if isinstance(event, h11.EndOfMessage):
                    self.response.set_result(HttpResult(self._status, bytes(self._body)))
                if isinstance(event, h11.ConnectionClosed):
                    return
        except (h11.RemoteProtocolError, ValueError) as error:
            self.response.set_exception(error)
