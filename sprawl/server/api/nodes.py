"""HTTP routes that describe the responding broker, and return its latest log entries."""

from __future__ import annotations

import platform

from sprawl import __version__
from sprawl.base.contract.brokers import NodeDescription
from sprawl.base.contract.topics import StoreUse
from sprawl.base.reporting.logs import newest_lines, redacted
from sprawl.base.security.access import Operation
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.http.problems import Problem


class NodeRoutes(HttpRoutes):
    @route("GET", "/v1/node")
    async def describe_node(self, call: ApiCall) -> NodeDescription:
        """The responding broker."""
        self._cluster.require(call.caller, Operation.DESCRIBE)
        system = platform.uname()
        return NodeDescription(
            id=self._cluster.services.identity.node_id,
            cluster=self._cluster.services.identity.cluster_id,
            version=__version__,
            python=platform.python_version(),
            system=f"{system.system} {system.release} {system.machine}",
        )

    @route("GET", "/v1/node/log")
    async def read_log(self, call: ApiCall) -> list[str]:
        """The newest log entries of the responding broker, oldest first, without secrets."""
        self._cluster.require(call.caller, Operation.DESCRIBE_CONFIGS)
        lines = newest_lines()
        return await self._cluster.runtime.in_thread(lambda: [redacted(line) for line in lines])

    @route("GET", "/v1/node/store", problems=(404,))
    async def describe_store_use(self, call: ApiCall) -> StoreUse:
        """The responding broker's backlog for the object store, and its requests per month."""
        self._cluster.require(call.caller, Operation.DESCRIBE)
        tiering = self._cluster.services.tiers.service
        if tiering is None:
            raise Problem(404, "this broker has no cloud tier: remote.log.storage.system.enable is false", "NOT_FOUND")
        return tiering.store_use()
