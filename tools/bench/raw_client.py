"""A minimal Kafka client for benchmarks, which can repeat an encoded request at almost no cost."""

from __future__ import annotations

import asyncio
import ssl
from typing import Any, Final, Self

from sprawl_protocol import messages as m
from sprawl_protocol.asking import frame_request
from sprawl_protocol.message import Request
from tools.bench.production.clusters import PASSWORD, USER

_HOST: Final = "127.0.0.1"
_MAX_RESPONSE_BYTES: Final = 1 << 24


def encoded(request: Request, version: int, client_id: str = "bench") -> bytes:
    return b"".join(frame_request(1, client_id, request, version))


def require_success(result: Any) -> Any:
    """Returns a response or a part of one. Raises `RuntimeError` if it has an error code."""
    if result.error_code:
        raise RuntimeError(f"a request failed: {result}")
    return result


class RawClient:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client_id: str) -> None:
        self.client_id = client_id
        self._reader = reader
        self._writer = writer

    @classmethod
    async def connect(cls, port: int, authority_file: str = "", client_id: str = "bench") -> Self:
        """Connects to a local broker. With a certificate authority, it uses TLS and authenticates with PLAIN."""
        context = None
        if authority_file:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(authority_file)
        client = cls(*await asyncio.open_connection(_HOST, port, ssl=context, limit=_MAX_RESPONSE_BYTES), client_id)
        if authority_file:
            require_success(await client.ask(m.SaslHandshakeRequest(mechanism="PLAIN"), 1))
            token = f"\0{USER}\0{PASSWORD}".encode()
            require_success(await client.ask(m.SaslAuthenticateRequest(auth_bytes=token), 1))
        return client

    def send(self, frame: bytes) -> None:
        self._writer.write(frame)

    async def read(self) -> bytes:
        return await self._reader.readexactly(int.from_bytes(await self._reader.readexactly(4)))

    async def response(self, request: type[Request], version: int) -> Any:
        kind = request.RESPONSE
        return kind.parse(await self.read(), version, 4 + kind.header_version(version))

    async def ask(self, request: Request, version: int) -> Any:
        self.send(encoded(request, version, self.client_id))
        return await self.response(type(request), version)

    def close(self) -> None:
        self._writer.close()
