"""Serves the console, the HTTP API and the schema registry of a node under test, as `sprawl start` does."""

from __future__ import annotations

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import status_pages
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.service_manager import HealthStatus
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime import Runtime
from sprawl.node.node import BrokerNode
from sprawl.server.console.pages import console_pages
from sprawl.server.http_server import HttpServer


class NodeHttp:
    """Create it before the node starts, and start it once the node serves clients."""

    def __init__(self, node: BrokerNode, config: BrokerConfig, runtime: Runtime) -> None:
        assert config.http is not None
        self._address = config.http
        self._api = HttpServer(node, config, runtime, LoopUse, {})
        self._api.watch_start(lambda: node.start_step)
        status = status_pages(
            live=lambda: HealthStatus(True, ""),
            started=lambda: HealthStatus(True, ""),
            ready=lambda: HealthStatus(node.ready, "not ready", "; ".join(node.faults())),
        )
        pages = {**console_pages(runtime.files), **status}
        pages.update(self._api.stop_pages(lambda: HealthStatus(node.ready, "not ready")))
        self._server = StatusServer(runtime, pages, self._api.front, is_long=self._api.is_long)

    async def start(self) -> None:
        """Starts the HTTP API and its listener. Raises `ConfigError`, `OSError`."""
        await self._api.start()
        await self._server.start(self._address.host, self._address.port)

    async def stop(self) -> None:
        await self._server.stop()
        await self._api.stop()
