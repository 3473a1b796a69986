"""Serves `/metrics` and `/metrics/targets`, which name topics, groups, users and brokers.

They need the API's login and DESCRIBE on the cluster, as alerts and load do.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.security.access import CLUSTER, Operation, check_access
from sprawl.node.node import BrokerNode
from sprawl.node.services import Services
from sprawl.operations.http.declarations import Caller
from sprawl.operations.http.problems import Problem, problem_of
from sprawl.server.api.front import SAFE
from sprawl.server.api.service import Identify
from sprawl.server.scrape_targets import targets_page
from sprawl_protocol.errors import ApiError

_METRICS: Final = "/metrics"
_TARGETS: Final = "/metrics/targets"
_CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
_STARTING: Final = b"# TYPE sprawl_starting gauge\nsprawl_starting 1\n"
"""All that a protected broker exports before it has the users and ACLs. `/startupz` reveals as much."""


class MetricsHttp:
    changes = ""

    def __init__(
        self, node: BrokerNode, config: BrokerConfig, started: Callable[[], Services | None], identify: Identify
    ) -> None:
        """Creates the service. `started` returns None until the broker serves clients."""
        self._node = node
        self._config = config
        self._started = started
        self._identify = identify

    def serves(self, path: str) -> bool:
        return path.rstrip("/") in (_METRICS, _TARGETS)

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        return problem.page(path)

    async def respond(self, request: HttpRequest) -> HttpPage:
        if request.method not in SAFE:
            raise Problem(405, f"{request.method} is not supported here; use GET", Allow=", ".join(SAFE))
        wants_targets = request.path.rstrip("/") == _TARGETS

        if self._config.http_needs_login or self._config.has_authorizer:
            if (services := self._started()) is not None:
                await self._check_caller(services, request)
            elif wants_targets:
                raise Problem(503, "this broker is still starting", Retry_After="1")
            else:
                return HttpPage(200, _CONTENT_TYPE, _STARTING)

        if wants_targets:
            return targets_page(self._node.image, self._config.sprawl_host)
        return HttpPage(200, _CONTENT_TYPE, (await self._node.metrics.render_cooperatively()).encode())

    async def _check_caller(self, services: Services, request: HttpRequest) -> None:
        caller = Caller(await self._identify(request), request.client_host)
        try:
            check_access(services.metadata.authorizer, caller, Operation.DESCRIBE, CLUSTER)
        except ApiError as error:
            raise problem_of(error) from error
