"""A client for HTTP and Kafka that also sends what Sprawl's own clients reject, such as invalid UTF-8."""

from __future__ import annotations

import asyncio
import base64
import re
from collections.abc import Mapping
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import SaslAuthenticateRequest, SaslHandshakeRequest
from tools.odd_values.cluster import HTTP_PORT, PASSWORD, USER
from tools.simulate.cluster import PORT

BASIC_LOGIN: Final = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
PLAIN_LOGIN: Final = f"\0{USER}\0{PASSWORD}".encode()
_USUAL_HEADERS: Final = {"Content-Type": "application/json", "X-Forwarded-Proto": "https"}
_CONTENT_LENGTH: Final = re.compile(rb"\r\ncontent-length: (\d+)", re.IGNORECASE)
_IDLE_SECONDS: Final = 5.0
"""Age at which an HTTP connection is no longer reused, well before the server closes it."""

_Stream = tuple[asyncio.StreamReader, asyncio.WriteTransport]


class UncheckedClient:
    """Talks to one broker. Its methods raise `ConnectionError` if the broker closes the connection instead."""

    def __init__(self, runtime: Runtime, host: str, *, logs_in: bool = True) -> None:
        self.host = host
        self.other_broker: UncheckedClient = self
        """Gets the requests that a broker does not forward to the coordinator."""
        self._runtime = runtime
        self._logs_in = logs_in
        self._streams: dict[int, _Stream] = {}
        self._http_used_at = 0.0

    async def http(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> tuple[int, bytes]:
        lines = {"Host": self.host, "Authorization": BASIC_LOGIN, **_USUAL_HEADERS, **headers}
        head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
        request = f"{method} {target} HTTP/1.1\r\nContent-Length: {len(body)}\r\n{head}\r\n"
        if self._runtime.clock.monotonic() - self._http_used_at > _IDLE_SECONDS:
            self._close(HTTP_PORT)
        reader, transport = self._streams.pop(HTTP_PORT, None) or await self._connect(HTTP_PORT)
        try:
            transport.write(request.encode(errors="surrogateescape") + body)
            response_head = await reader.readuntil(b"\r\n\r\n")
            length = _CONTENT_LENGTH.search(response_head)
            response_body = await reader.readexactly(int(length[1]) if length else 0)
            if b"\r\nconnection: close" not in response_head.lower():
                self._streams[HTTP_PORT] = reader, transport
        except asyncio.IncompleteReadError:
            raise ConnectionError from None
        finally:
            if HTTP_PORT not in self._streams:
                transport.abort()
        self._http_used_at = self._runtime.clock.monotonic()
        return int(response_head.split()[1]), response_body

    async def kafka(self, frame: bytes) -> bytes:
        """Sends a frame with its length, and returns the response without its length."""
        if PORT not in self._streams or self._streams[PORT][0].at_eof():
            self._streams[PORT] = await self._connect(PORT)
            for login in (SaslHandshakeRequest(mechanism="PLAIN"), SaslAuthenticateRequest(auth_bytes=PLAIN_LOGIN)):
                if self._logs_in:
                    await self.kafka(b"".join(frame_request(0, "login", login, 1)))
        reader, transport = self._streams.pop(PORT)
        try:
            transport.write(frame)
            response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            self._streams[PORT] = reader, transport
        except asyncio.IncompleteReadError:
            raise ConnectionError from None
        finally:
            if PORT not in self._streams:
                transport.abort()
        return response

    def without_login(self) -> UncheckedClient:
        return UncheckedClient(self._runtime, self.host, logs_in=False)

    def close(self) -> None:
        """Closes the connections. The next request opens a new one."""
        for port in list(self._streams):
            self._close(port)

    def _close(self, port: int) -> None:
        if port in self._streams:
            self._streams.pop(port)[1].abort()

    async def _connect(self, port: int) -> _Stream:
        reader = asyncio.StreamReader()
        transport, _ = await self._runtime.network.connect(
            lambda: asyncio.StreamReaderProtocol(reader), self.host, port
        )
        return reader, transport
