"""Derives the connection limits from the current settings and quotas."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Mapping
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.quotas import OPEN_FILES, UNLIMITED, counts_by_host, usual_address
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.broker.quotas.client_quotas import ClientQuotas
from sprawl.broker.quotas.rates import WindowedRate, Windows

log = logging.getLogger(__name__)
_RECHECK_SECONDS: Final = 60.0


class ConnectionRules:
    """Implements `sprawl.base.wire.admission.AdmissionRules`."""

    def __init__(
        self, static: BrokerConfig, present: Callable[[], BrokerConfig], quotas: ClientQuotas, runtime: Runtime
    ) -> None:
        """Takes the limits from the `static` settings, and from `present`, which includes dynamic changes."""
        self._present = present
        self._quotas = quotas
        self._now = runtime.clock.monotonic
        windows = Windows(static.quota_window_num, static.quota_window_size_seconds)
        self._all = WindowedRate(windows)
        self._by_listener = {endpoint.name: WindowedRate(windows) for endpoint in static.all_endpoints}
        self._maximum = static.max_connections if static.sources.get("max.connections") == OPEN_FILES else UNLIMITED
        self._hosts = HostAddresses(runtime)
        self.max_per_address("")  # resolves hosts with their own limits before clients connect

    async def close(self) -> None:
        await self._hosts.close()

    @property
    def total(self) -> float:
        return min(self._present().max_connections, self._maximum)

    @property
    def total_source(self) -> str:
        if self._maximum <= self._present().max_connections:
            return "half of the open file limit (ulimit -n, or LimitNOFILE in systemd)"
        return "max.connections"

    @property
    def rate_limits(self) -> object:
        config = self._present()
        own = [(name, limits.max_connection_creation_rate) for name, limits in config.listener_limits.items()]
        return config.max_connection_creation_rate, own, self._quotas.limits

    def max_per_listener(self, listener: str) -> float:
        limits = self._present().listener_limits.get(listener)
        return UNLIMITED if limits is None else limits.max_connections

    def max_per_address(self, address: str) -> float:
        config = self._present()
        overrides = counts_by_host(config.max_connections_per_ip_overrides)
        own = self._own_limit(overrides, usual_address(address) or address) if overrides else None
        return config.max_connections_per_ip if own is None else own

    def _own_limit(self, overrides: Mapping[str, int], address: str) -> int | None:
        if address in overrides:
            return overrides[address]
        hosts = [host for host in overrides if usual_address(host) is None]
        return next((overrides[host] for host in hosts if address in self._hosts.of(host)), None)

    def address_delay(self, address: str) -> float:
        return self._quotas.charge_connection(address, self._now())

    def listener_delay(self, listener: str) -> float:
        config, now = self._present(), self._now()
        limits = config.listener_limits.get(listener)
        excess = _charged(self._all, config.max_connection_creation_rate, now)
        if limits is None:
            return excess
        return max(excess, _charged(self._by_listener[listener], limits.max_connection_creation_rate, now))


def _charged(rate: WindowedRate, maximum: int, now: float) -> float:
    if maximum == UNLIMITED:
        return 0.0
    rate.add(1, now)
    return rate.excess_seconds(maximum, now)


class HostAddresses:
    """Resolves the host names in connection limits in the background, so that no connection waits for DNS."""

    def __init__(self, runtime: Runtime) -> None:
        self._network = runtime.network
        self._now = runtime.clock.monotonic
        self._found: dict[str, frozenset[str]] = {}
        self._asked: dict[str, float] = {}
        self._missing: set[str] = set()
        """Names without an address. Each is logged once."""
        self._searches: set[asyncio.Task[None]] = set()

    def of(self, name: str) -> frozenset[str]:
        """Returns the addresses that are known at present. Looks them up again if the last lookup is old."""
        if self._now() - self._asked.get(name, -math.inf) >= _RECHECK_SECONDS:
            self._asked[name] = self._now()
            search = asyncio.get_running_loop().create_task(self._search(name), name=f"addresses of {name}")
            self._searches.add(search)
            search.add_done_callback(self._searches.discard)
        return self._found.get(name, frozenset())

    async def _search(self, name: str) -> None:
        try:
            self._found[name] = frozenset(await self._network.resolver.addresses(name))
            self._missing.discard(name)
        except OSError as problem:
            if name in self._missing:
                return
            self._missing.add(name)
            log.warning(
                "max.connections.per.ip.overrides: cannot resolve host %s (%s), so its limit does not apply; correct "
                "the name, or use its IP address",
                name,
                problem,
            )

    async def close(self) -> None:
        await cancel_all(self._searches)
