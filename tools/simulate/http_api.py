"""Serves the HTTP API on simulated brokers, and sends requests to it over the simulated network."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from unittest.mock import patch

from sprawl.base.config.broker import BrokerConfig
from sprawl.testing import node_http
from tools.simulate import cluster
from tools.simulated_runtime import SimulatedRuntime

_PORT: Final = 9644
HTTP_SETTINGS: Final = {"sprawl.http.listener": f"0.0.0.0:{_PORT}"}


class NodeWithHttp(cluster.OpenNode):
    def __init__(self, config: BrokerConfig, runtime: SimulatedRuntime, *features: Any, **options: Any) -> None:
        super().__init__(config, runtime, *features, **options)
        self.http = node_http.NodeHttp(self, config, runtime)

    async def start(self) -> None:
        await super().start()
        await self.http.start()


@contextmanager
def serving_http() -> Iterator[None]:
    """Makes the brokers that start inside the block serve HTTP. They need `HTTP_SETTINGS`."""
    with (
        patch.object(node_http, "console_pages", lambda _: {}),  # simulated disks lack the console's files
        patch.object(cluster, "OpenNode", NodeWithHttp),
    ):
        yield


class SimulatedHttpExchange(asyncio.Protocol):
    """One request on a connection of its own."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self.received = b""
        self.closed = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.received += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set()

    async def response(self) -> tuple[int, str]:
        """Returns the status and the body."""
        await self.closed.wait()
        return int(self.received.split()[1]), self.received.partition(b"\r\n\r\n")[2].decode()


async def send_request(runtime: SimulatedRuntime, host: str, target: str, body: object = None) -> SimulatedHttpExchange:
    """Sends a POST request with a JSON body, or a GET request without a body."""
    content = "" if body is None else json.dumps(body)
    headers = f"Host: x\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {len(content)}"
    request = f"{'POST' if content else 'GET'} {target} HTTP/1.1\r\n{headers}\r\n\r\n{content}"

    transport, exchange = await runtime.network.connect(SimulatedHttpExchange, host, _PORT)
    exchange.transport = transport
    transport.write(request.encode())
    return exchange
