"""Opens a broker's listeners, and provides their addresses for clients and other brokers.

The dispatcher decides which requests are served, and rejects clients until startup is complete.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from asyncio.tasks import sleep
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import PROTOCOLS, ListenerEndpoint
from sprawl.base.reporting.client_harm import ClientHarm
from sprawl.base.reporting.request_waits import RequestWaits
from sprawl.base.runtime import Runtime
from sprawl.base.security.peers import PeerSession
from sprawl.base.wire.admission import Admission, AdmissionRules, ConnectionLimits, Unlimited
from sprawl.base.wire.dispatch import Dispatcher, Throttle
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.listener import KafkaListener
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.cluster.metadata.addresses import HOST_LABEL, HTTP_LABEL, START_LABEL, WEIGHT_LABEL
from sprawl.cluster.metadata.image import ListenerImage
from sprawl.cluster.metadata.kept_settings import KEPT_LABEL, kept_label
from sprawl.cluster.metadata.voters import LISTENER as PEER_LISTENER
from sprawl.cluster.metadata.voters import Address
from sprawl_protocol.framing import ReusedMemory

if TYPE_CHECKING:
    from sprawl.base.security.listener_tls import ListenerTls
    from sprawl.base.wire.certificates import Certificates

log = logging.getLogger(__name__)

WILDCARDS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - recognised, not bound to

_STOP_FORWARDING_SECONDS: Final = 7.0
"""Maximum time for which a stopping broker waits for acks=0 producers. kafka-go refreshes its metadata within 6 s."""
_ACTIVE_SECONDS: Final = 1.5
"""Idle time after which such a producer counts as gone. kafka-go sends an incomplete batch after 1 s."""
_ACTIVITY_POLL_SECONDS: Final = 0.1


class Listeners:
    def __init__(
        self,
        config: BrokerConfig,
        runtime: Runtime,
        dispatcher: Dispatcher,
        certificates: Callable[[], Certificates],
        frames: ReusedMemory,
    ) -> None:
        """Prepares the listeners without opening them.

        `certificates` is called only if a listener uses TLS. `frames` provides the buffers for large requests.
        """
        self._config = config
        self._runtime = runtime
        self._dispatcher = dispatcher
        self._certificates = certificates
        self._listeners: list[KafkaListener] = []
        self._endpoints: list[ListenerEndpoint] = []
        """The endpoints of the open listeners."""
        self.requests = RequestMemory(config.request_memory_bytes, frames.allocate)
        self.answers = ResponseMemory(config.answer_memory_bytes)
        self._admission_rules: AdmissionRules = Unlimited()
        self.admission = Admission(lambda: self._admission_rules)
        self.harm = ClientHarm()
        self.waits = RequestWaits()
        self.flow = FlowControl(runtime.clock.monotonic, runtime.clock.cpu_seconds)
        self._draining = False

    def limit_connections(self, rules: AdmissionRules) -> None:
        """Enables connection limits. Call it once the quotas and the cluster's settings are loaded."""
        self._admission_rules = rules

    async def open(self) -> None:
        """Opens all listeners. Raises `OSError` if a client listener cannot bind; call `close` for the others."""
        ids = itertools.count(1)
        ports = [endpoint.port for endpoint in self._config.endpoints if endpoint.port]

        async def open_one(endpoint: ListenerEndpoint) -> None:
            listener = KafkaListener(
                endpoint.name,
                endpoint.host,
                endpoint.port,
                network=self._runtime.network,
                clock=self._runtime.clock,
                dispatcher=self._dispatcher,
                limits=_connection_limits(self._config, endpoint),
                memory=self.requests,
                response_memory=self.answers,
                ids=ids,
                admission=self.admission,
                tls=self._tls_of(endpoint),
                flow=self.flow,
                harm=self.harm,
                waits=self.waits,
                proxies=self._config.for_listener(endpoint.name).sprawl_trusted_proxies,
            )
            await listener.open(shares_port=ports.count(endpoint.port) > 1)
            listener.serve()
            self._listeners.append(listener)
            self._endpoints.append(endpoint)

        for endpoint in self._config.endpoints:
            await open_one(endpoint)
        for endpoint in self._config.controller_endpoints:
            try:
                await open_one(endpoint)
            except (ConfigError, OSError) as problem:  # the node can serve clients without it
                log.warning("controller listener %s was not opened: %s", endpoint.name, problem)

    def _tls_of(self, endpoint: ListenerEndpoint) -> ListenerTls | None:
        """Returns a listener's TLS configuration, or None for plaintext. Raises `ConfigError`."""
        if not endpoint.encrypted:
            return None
        return self._certificates().of_listener(endpoint.name, self._config.asks_for_certificate(endpoint))

    def throttle_clients(self, throttle: Throttle | None) -> None:
        """Charges the requests of clients from now on. None: no quota exists. Releases clients that wait for a changed
        quota."""
        self._dispatcher.throttle_clients(throttle)
        for listener in self._listeners:
            listener.end_throttling()

    def peer_sessions(self) -> list[PeerSession]:
        return self._listeners[0].peer_sessions()

    async def end_revoked_sessions(self) -> None:
        """Ends the sessions of revoked credentials. Call it whenever one may have been revoked."""
        for listener in self._listeners:
            await listener.end_revoked_sessions()

    async def until_producers_have_left(self, forwarding_seconds: float) -> None:
        """Gives producers with acks=0 a few seconds to find the new leaders.

        With `sprawl.routing=any` they never leave by themselves, because all leaders have the same address.
        """
        direct = [listener for listener in self._listeners if listener.name not in self._config.any_node_listeners]
        loop = asyncio.get_running_loop()
        deadline = loop.time() + min(forwarding_seconds, _STOP_FORWARDING_SECONDS)
        while loop.time() < deadline:
            if not any(listener.has_unacknowledged_producers(_ACTIVE_SECONDS) for listener in direct):
                break
            await sleep(_ACTIVITY_POLL_SECONDS)

    async def disconnect_producers(self) -> None:
        """Disconnects the producers of a stopping broker between two requests, so that they lose no records."""
        await asyncio.gather(*(listener.disconnect_producers() for listener in self._listeners))

    def drain(self) -> None:
        """Stops reading requests. Requests that have arrived are still answered."""
        self._draining = True
        for listener in self._listeners:
            listener.drain()

    async def drained(self) -> None:
        """Waits until all responses are sent or the drain times out. Returns immediately if `drain` was not called."""
        if self._draining:
            await asyncio.gather(*(listener.drained(self._config.drain_seconds) for listener in self._listeners))

    async def close(self) -> None:
        for listener in reversed(self._listeners):
            await listener.stop()

    @property
    def addresses(self) -> list[tuple[str, str, int]]:
        """Name, host and port of each listener."""
        return [(listener.name, listener.host, listener.port) for listener in self._listeners]

    def connections(self) -> dict[str, int]:
        """Returns the number of open connections by listener."""
        return {listener.name: listener.connections for listener in self._listeners}

    @property
    def name(self) -> str:
        """Name of the first listener."""
        return self._config.endpoints[0].name

    @property
    def port(self) -> int:
        """Port of the first listener, which other nodes use."""
        return self._listeners[0].port if self._listeners else self._config.endpoints[0].port

    @property
    def tls_for_nodes(self) -> ListenerTls | None:
        """TLS of the first listener, which other nodes use; None if it speaks plain text."""
        return self._listeners[0].tls if self._listeners else None

    @property
    def address(self) -> Address:
        """Address for other nodes. It is not the advertised one, which may be a proxy in front of all nodes."""
        endpoint = self._config.endpoints[0]
        if self._config.sprawl_peer_host:
            return Address(self._config.sprawl_peer_host, self.port)
        if endpoint.host not in WILDCARDS:
            return Address(endpoint.host, self.port)
        if endpoint.name not in self._config.any_node_listeners:
            return Address(endpoint.advertised_host, endpoint.advertised_port or self.port)
        return Address(self._config.sprawl_host, self.port)

    def images(self) -> tuple[ListenerImage, ...]:
        """Returns the addresses for clients and for other nodes, and labels that other nodes need while this one is
        down."""
        config, endpoints = self._config, self._endpoints
        labels = {
            HOST_LABEL: config.sprawl_host,
            WEIGHT_LABEL: str(config.sprawl_weight),
            KEPT_LABEL: kept_label(config),
            START_LABEL: config.sprawl_start_command,
            HTTP_LABEL: "" if config.http is None else config.http.url,
        }
        return (
            *(
                ListenerImage(
                    endpoint.name,
                    endpoint.advertised_host,
                    endpoint.advertised_port or listener.port,
                    PROTOCOLS.index(endpoint.protocol),
                )
                for endpoint, listener in zip(endpoints, self._listeners, strict=True)
            ),
            ListenerImage(PEER_LISTENER, *self.address, PROTOCOLS.index(endpoints[0].protocol)),
            *(ListenerImage(name, label, 0, 0) for name, label in labels.items() if label),
        )


def _connection_limits(config: BrokerConfig, endpoint: ListenerEndpoint) -> ConnectionLimits:
    limits = ConnectionLimits(
        max_frame=config.socket_request_max_bytes,
        max_pipelined=config.queued_max_requests,
        max_idle=config.connections_max_idle_ms / 1000 if config.connections_max_idle_ms >= 0 else math.inf,
        max_stall=config.sprawl_request_read_timeout_ms / 1000,
        backlog=config.socket_listen_backlog_size,
    )
    if not endpoint.uses_sasl:
        return limits
    maximum = config.for_listener(endpoint.name).sasl_server_max_receive_size
    return limits.with_login(maximum, config.sprawl_login_timeout_ms / 1000)
