"""Connects the HTTP API and monitoring to a broker's services.

A broker without an HTTP listener is also monitored, because other brokers list its alerts and load.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Final

from sprawl import __version__
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import HTTP, HttpAddress, address
from sprawl.base.contract.nodes import StopAnswer, StopVerdict
from sprawl.base.reporting.http import HttpPage, HttpRequest, Pages, Probe
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import Principal
from sprawl.base.security.logins import LoginDelays
from sprawl.base.wire.dispatch import Handler
from sprawl.broker.client_metrics.service import ClientTelemetry
from sprawl.extras import install_advice
from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.client_metrics import ClientMetrics, count_left_out
from sprawl.node.collectors.watch import Watch
from sprawl.node.listeners import Listeners
from sprawl.node.node import BrokerNode
from sprawl.node.services import Services
from sprawl.node.wiring.stops_feature import StopsFeature
from sprawl.registry.service import RegistryService
from sprawl.server.api.admission import ConsoleAdmission
from sprawl.server.api.front import LOOPBACK, HttpFront, HttpService
from sprawl.server.api.http_logins import HttpLogins
from sprawl.server.api.proxies import Proxies
from sprawl.server.api.service import ApiService
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.server.metrics_http import MetricsHttp
from sprawl.server.registry_http import AnyRegistry, RegistryHttp
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.base.reporting.webhook import Webhook
    from sprawl.base.security.listener_tls import ListenerTls
    from sprawl.node.collectors.otel import OtelExport
    from sprawl.operations.http.declarations import HttpOperation

log = logging.getLogger(__name__)

_OPERATIONS_PER_ITERATION: Final = 8
_CLIENT_SERIES: Final = 10
"""The limit on client metric series, as a multiple of the limit for one metric."""


class HttpServer:
    def __init__(
        self,
        node: BrokerNode,
        config: BrokerConfig,
        runtime: Runtime,
        loop_use: Callable[[], LoopUse],
        environment: Mapping[str, str],
    ) -> None:
        """Builds the broker's HTTP services.

        `environment` holds OpenTelemetry's own variables.
        """
        self._config = config
        self._runtime = runtime
        self._node = node
        self._names = frozenset(map(str.lower, config.sprawl_http_names))
        self._environment = environment if _wants_otel(environment) else {}
        self._services: Services | None = None
        self._started: Services | None = None
        """None until the node serves clients. Before that, its metadata may lack topics and ACLs."""
        self._logins: HttpLogins
        """Created together with the services. No request reaches it earlier."""
        self._tls: ListenerTls | None = None
        self._watch = Watch(
            node.metrics,
            runtime,
            NodeConditions(),
            loop_use,
            lambda: node.certificates.seconds_left() if config.uses_tls else {},
            lambda: node.certificates.refused if config.uses_tls else {},
            lambda: () if node.membership is None else node.membership.members(),
            lambda: node.certificates.earliest_expiring_cas() if config.uses_tls else {},
        )
        self.service: ApiService | None = None
        self.front: HttpFront | None = None
        """All that the HTTP address serves besides pages."""
        self._registry_port: StatusServer | None = None
        self._outside_registry: AnyRegistry | None = None
        if config.http is not None:
            self.service = ApiService(
                __version__,
                identify=self._identify,
                renewal=lambda headers: self._logins.renewal(headers),
                in_thread=runtime.in_thread,
            )
            self.front = self._front(
                config.http,
                MetricsHttp(node, config, lambda: self._started, self._identify),
                RegistryHttp(self._registry, self._identify),
                RegistryHttp(self._used_registry, self._identify, prefix="/v1/schema-registry"),
                *(
                    resolve_name(service)(lambda: self._started, self._identify, self._token)
                    for manifest in INSTALLED_FEATURES
                    for service in manifest.http_services
                ),
                self.service,
                needs_login=config.http_needs_login,
            )
        node.on_built(self._built)

    def _front(self, where: HttpAddress, *services: HttpService, needs_login: bool) -> HttpFront:
        config = self._config
        return HttpFront(
            *services,
            local=where.host in LOOPBACK and not needs_login,
            names=self._names,
            proxies=Proxies(
                config.sprawl_http_trusted_proxies,
                config.http_path_prefix,
                config.sprawl_openid_redirect_url if config.openid else "",
            ),
        )

    def stop_pages(self, ready: Probe) -> Pages:
        """Returns the pages for a disruption budget and for `sprawl prepare-stop`."""

        async def page(ask: Callable[[StopsFeature], Awaitable[StopAnswer]], if_not_ready: StopVerdict) -> HttpPage:
            status = ready()
            answer = StopAnswer(if_not_ready, status.reason)
            if status.ok and self._services is not None:
                answer = await ask(self._services.stops)
            words = "; ".join(filter(None, ["ok" if answer.verdict is StopVerdict.YES else "", answer.reason]))
            return HttpPage(answer.verdict.value, "text/plain; charset=utf-8", f"{words}\n".encode())

        return {
            "/availablez": partial(page, StopsFeature.is_available, StopVerdict.WAIT),
            "/stopz": partial(page, StopsFeature.may_stop, StopVerdict.UNKNOWN),
            "/grantz": partial(page, StopsFeature.request_stop, StopVerdict.UNKNOWN),
            "/leavez": partial(page, StopsFeature.may_leave, StopVerdict.WAIT),
        }

    def is_long(self, method: str, path: str) -> bool:
        return self.front is not None and self.front.is_long(method, path)

    def read_certificate(self) -> ssl.SSLContext | None:
        """Loads the listener's certificate, or returns None without TLS. Raises `ConfigError`."""
        if self._config.http is None or not self._config.http.encrypted:
            return None
        return self._certificate().context

    def _certificate(self) -> ListenerTls:
        """Returns the certificate of the HTTP listener, and loads it at the first call. Raises `ConfigError`."""
        if self._tls is None:
            self._tls = self._node.certificates.of_listener(HTTP, self._config.http_asks_for_certificate)
        return self._tls

    def watch_start(self, step: Callable[[], str]) -> None:
        """Begins to raise alerts. `step` returns what the start waits for. Raises `ConfigError`."""
        webhook = _webhook(self._config, self._runtime) if self._config.sprawl_alerts_webhook_url else None
        self._watch.watch_start(step, webhook)

    async def start(self) -> None:
        """Starts the API, the registry's own port and the monitoring, once clients are served. Raises `ConfigError`,
        `OSError`."""
        self._started = self._services
        otel = _otel(self._node, self._config, self._runtime, self._environment) if self._environment else None
        if self.service is not None and self._services is not None:
            if self._schema_registry():  # its address must be right
                self.service.set_operations(await self._operations())
            else:
                self.service.make_operations_when_asked(self._operations)
        if self._config.registry_http is not None:
            await self._open_registry_port(self._config.registry_http)
        self._watch.start(otel)

    async def stop(self) -> None:
        if self._registry_port is not None:
            await self._registry_port.stop()
        await self._watch.stop()

    async def _open_registry_port(self, where: HttpAddress) -> None:
        """Starts the listener that serves only the schema registry. Raises `ConfigError`, `OSError`."""
        needs_login = self._config.registry_needs_login
        registry = RegistryHttp(
            self._registry, lambda request: self._logins.identify(request, required=needs_login), alone=True
        )
        front = self._front(where, registry, needs_login=needs_login)
        tls = self._certificate().context if where.encrypted else None
        self._registry_port = StatusServer(self._runtime, {}, front, tls)
        port = await self._registry_port.start(where.host, where.port)
        log.info("schema registry on %s://%s", "https" if where.encrypted else "http", address(where.host, port))

    def _registry(self) -> RegistryService | None:
        return None if self._started is None else self._started.registry.service

    def _used_registry(self) -> AnyRegistry | None:
        """Returns the registry whose schemas the records of this cluster have."""
        if self._started is None or not self._schema_registry():
            return self._registry()
        if self._outside_registry is None:
            from sprawl.server.outside_registry import OutsideRegistry

            metadata = self._started.metadata
            self._outside_registry = OutsideRegistry(
                self._schema_registry(), self._runtime, metadata.authorizer, metadata.audit.done
            )
        return self._outside_registry

    def _schema_registry(self) -> str:
        return "" if self._services is None else self._services.present().sprawl_schema_registry_url

    async def _operations(self) -> list[HttpOperation]:
        """Imports and builds the operations of the HTTP API. Raises `ConfigError`."""
        assert self._services is not None, "the node has started"
        await import_in_thread(self._runtime.in_thread, "sprawl.server.http_operations")
        from sprawl.server.http_operations import all_operations  # 4 MB, and a tenth of the CPU time of a start

        made = all_operations(self._logins, self._services, self._routes, self._listeners, self._runtime)
        return [each async for each in cooperatively(made, _OPERATIONS_PER_ITERATION)]

    async def _identify(self, request: HttpRequest) -> Principal:
        return await self._logins.identify(request)

    async def _token(self, request: HttpRequest) -> str:
        return await self._logins.token(request)

    def _built(self, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners) -> None:
        config = self._config
        self._logins = HttpLogins(
            config.logins,
            lambda: services.quorum.image.security,
            self._runtime,
            LoginDelays(config.connection_failed_authentication_delay_ms / 1000),
            None if self._tls is None else self._tls.principal_of,
            required=config.http_needs_login,
            secrets=services.secrets,
            cookie=f"sprawl-{services.identity.cluster_id}",
            admission=_admission(config, services),
            insecure=config.sprawl_insecure,
        )
        self._watch.installed(services, routes, listeners)
        self._services, self._routes, self._listeners = services, routes, listeners
        self._receive_client_metrics(services.monitoring.client_telemetry)

    def _receive_client_metrics(self, telemetry: ClientTelemetry) -> None:
        """Passes the metrics that clients push to `/metrics` and OpenTelemetry, as far as the node has these."""
        registry, config = self._node.metrics, self._config
        left_out = count_left_out(registry)
        if self.service is not None:
            max_series = _CLIENT_SERIES * config.sprawl_metrics_series_max
            telemetry.add_receiver(ClientMetrics(registry, self._runtime.clock.monotonic, max_series, left_out))
        if self._environment:
            from sprawl.node.collectors.client_metrics_export import ClientMetricsExport

            try:
                export = self._watch.client_metrics_export = ClientMetricsExport(left_out, self._environment)
            except ImportError, ValueError:  # `start` logs it
                return
            telemetry.add_receiver(export)


def _admission(config: BrokerConfig, services: Services) -> ConsoleAdmission | None:
    """Returns the admission rules, or None without an identity provider."""
    rules = config.openid
    if rules is None:
        return None
    log.info("console single sign-on is enabled with %s", rules.issuer)
    return ConsoleAdmission(rules.allowed, config.super_principals, lambda: services.quorum.image.security.acls)


def _wants_otel(environment: Mapping[str, str]) -> bool:
    """Returns True if OpenTelemetry is configured. The exporter is imported only if any of its variables is set."""
    if not any(name.startswith("OTEL_") for name in environment):
        return False
    from sprawl.node.collectors.otel import wanted

    return wanted(environment)


def _otel(
    node: BrokerNode, config: BrokerConfig, runtime: Runtime, environment: Mapping[str, str]
) -> OtelExport | None:
    from sprawl.node.collectors.otel import OtelExport

    try:
        return OtelExport(node.metrics, runtime, config.id, environment)
    except ImportError as problem:
        log.warning(
            "OTEL_* variables are set, but metrics are not exported: %s. Run %s", problem, install_advice("otel")
        )
    except ValueError as problem:
        log.warning("metrics are not exported: %s", problem)
    return None


def _webhook(config: BrokerConfig, runtime: Runtime) -> Webhook:
    from sprawl.base.reporting.webhook import Webhook

    url = config.sprawl_alerts_webhook_url
    try:
        return Webhook(url, f"{config.sprawl_host}/{config.id}" if config.sprawl_host else str(config.id), runtime)
    except ValueError as problem:
        raise ConfigError("sprawl.alerts.webhook.url", "(hidden)", str(problem)) from None
