"""Runs aiohttp's client on the runtime's network. Use it through `http_get.py`, which imports it in a thread."""

from __future__ import annotations

import asyncio
import ssl
from functools import partial
from string import punctuation
from typing import Final
from urllib.parse import SplitResult, quote

import aiohttp
from aiohttp.client_proto import ResponseHandler
from yarl import URL

from sprawl.base.runtime.interface import Network

_MAX_HEADER_BYTES: Final = 64 * 1024


class _OneConnection(aiohttp.BaseConnector):
    """Provides an open connection once, so that aiohttp does not repeat a request that may have had an effect."""

    def __init__(self, protocol: ResponseHandler) -> None:
        super().__init__(force_close=True)
        self._unused = [protocol]

    async def _create_connection(self, req: object, traces: object, timeout: object) -> ResponseHandler:
        if not self._unused or not self._unused[0].is_connected():
            raise ConnectionError("connection closed before the end of the response")
        return self._unused.pop()


async def exchange(
    network: Network,
    method: str,
    url: SplitResult,
    tls: ssl.SSLContext | None,
    headers: list[tuple[str, str]],
    body: bytes,
    max_bytes: int,
) -> tuple[int, bytes]:
    """Returns the status and the body of the response. Raises `OSError`, `ValueError`."""
    assert url.hostname is not None, "the URL was checked"
    target = quote((url.path or "/") + (f"?{url.query}" if url.query else ""), safe=punctuation)
    factory = partial(ResponseHandler, asyncio.get_running_loop())
    transport, protocol = await network.connect(factory, url.hostname, url.port or (443 if tls else 80), tls=tls)
    try:
        async with (
            aiohttp.ClientSession(
                connector=_OneConnection(protocol),
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(),
                skip_auto_headers=["Accept-Encoding"],
                auto_decompress=False,
                max_field_size=_MAX_HEADER_BYTES,
            ) as session,
            session.request(
                method,
                URL(f"http://connected{target}", encoded=True),  # `headers` have the host
                headers=headers,
                data=body or None,
                allow_redirects=False,
            ) as response,
        ):
            try:
                content = bytearray()
                while max_bytes and (piece := await response.content.readany()):
                    content += piece
                    if len(content) > max_bytes:
                        raise ValueError(f"the response is larger than {max_bytes:,} bytes")
                return response.status, bytes(content)
            finally:
                transport.abort()  # aiohttp would wait for the server to acknowledge the end of TLS
    except aiohttp.ClientResponseError as error:
        raise ValueError(f"the response is not valid HTTP: {' '.join(error.message.split())}") from error
    except aiohttp.ClientError as error:
        if isinstance(error.__cause__, OSError):
            raise error.__cause__ from None  # callers give advice for TLS errors
        raise ConnectionError("connection closed before the end of the response") from error
    finally:
        transport.abort()
