"""Loads the listeners' certificates at startup, and reloads them when their files change.

If a new certificate is unusable, the listener keeps the current one and logs the reason. Where brokers verify each
other's certificates, a broker tests new stores against its peers before it uses them.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.units import moment
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Runtime
from sprawl.base.security.certificate_chains import end_of
from sprawl.base.security.listener_tls import ListenerTls, TlsStores
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.base.wire.peers import CONNECT_SECONDS

log = logging.getLogger(__name__)

POLL_SECONDS: Final = 10.0
_SETTINGS_POLLS: Final = 10
"""Number of checks for changed settings between two checks of the files."""


class Certificates:
    def __init__(self, config: BrokerConfig, runtime: Runtime) -> None:
        self._config = config
        self.present: Callable[[], BrokerConfig] = lambda: config
        """Returns the current settings, including dynamic changes."""
        self.peers: Callable[[], Mapping[int, tuple[str, int]]] = dict
        """Returns the addresses of the other active nodes."""
        self._runtime = runtime
        self._started_at = self._now()
        self._listeners: list[ListenerTls] = []
        self.refused: dict[str, str] = {}
        """The reason why a new certificate was rejected, by listener."""
        self._log_limiter = LogLimiter()

    def of_listener(self, name: str, client_auth: str) -> ListenerTls:
        """Loads a listener's certificate. `client_auth` is its `ssl.client.auth`. Raises `ConfigError`."""

        def failed(reason: str) -> None:
            if times := self._log_limiter.due((name, reason), self._runtime.clock.monotonic()):
                again = f" ({times} times recently)" if times > 1 else ""
                log.warning("listener %s: a TLS handshake failed%s: %s", name, again, reason)

        tls = ListenerTls(name, self._config.for_listener(name), client_auth, self._runtime.files, failed)
        tls.check_at_start(self._now())
        self._listeners.append(tls)
        return tls

    async def run(self) -> None:
        """Polls for new certificates until the broker stops."""
        while True:
            seen = self.present()
            for _ in range(_SETTINGS_POLLS):
                await sleep(POLL_SECONDS / _SETTINGS_POLLS)
                if self.present() is not seen:
                    break
            await self.renew()

    async def renew(self) -> None:
        """Reloads all certificates once, and applies those that have changed."""
        for listener in self._listeners:
            try:
                listener.configure(self.present().for_listener(listener.name))
                stores = await self._runtime.in_thread(listener.read)
                if stores != listener.stores:
                    await self._rotate_stores(listener, stores)
                self.refused.pop(listener.name, None)
            except ConfigError as problem:
                self.refused[listener.name] = str(problem)
                if self._log_limiter.due((listener.name, str(problem)), self._runtime.clock.monotonic()):
                    log.error("new certificate rejected, still using the current one: %s", problem)

    async def _rotate_stores(self, listener: ListenerTls, new_stores: TlsStores) -> None:
        """Applies the new keystore and truststore as far as peers accept them. Raises `ConfigError` if a part is left.

        Brokers that all get a new CA simultaneously therefore first trust both CAs, then present the new certificate,
        and finally drop the old CA.
        """
        nodes = await self._try_stores(listener, new_stores)
        if not nodes:
            return

        both = tuple(dict.fromkeys((*listener.stores.trusted, *new_stores.trusted)))
        for step in (TlsStores(new_stores.key_store, both), TlsStores(listener.stores.key_store, both)):
            if step == listener.stores or not await self._try_stores(listener, step):
                break
        raise ConfigError(
            "ssl.truststore.location",
            None,
            f"listener {listener.name}: this broker and broker {', '.join(map(str, nodes))} would reject each "
            "other's certificates. Make all brokers trust both the old and the new CA until all have new "
            "certificates, and do not restart this broker until then.",
        )

    async def _try_stores(self, listener: ListenerTls, stores: TlsStores) -> list[int]:
        """Applies the stores, or returns the brokers that they would disconnect. Raises `ConfigError`."""
        context = await self._runtime.in_thread(partial(listener.checked_context, stores, self._now()))
        peers = self.peers() if listener.checks_nodes else {}
        cut_off = [
            node
            for node, address in peers.items()
            if not await self._connects(stores, address) and await self._connects(listener.stores, address)
        ]

        if not cut_off:
            listener.use(stores, context)
            end = end_of(listener.first_to_expire(self._started_at))
            log.info("listener %s: new certificate or trust store, valid until %s", listener.name, end.date())
        return cut_off

    async def _connects(self, stores: TlsStores, address: tuple[str, int]) -> bool:
        """Returns True if the peer and a broker with these stores accept each other's certificates."""
        tls = await self._runtime.in_thread(stores.verifying_context)
        client = KafkaClient(self._runtime, client_id="certificate-check", timeout=CONNECT_SECONDS, tls=tls)
        try:
            await client.connect(*address)
        except ClientError:
            return False
        await client.close()
        return True

    def _now(self) -> datetime:
        return moment(self._runtime.clock.wall_ms())

    def faults(self) -> Iterator[str]:
        for name, left in self.seconds_left().items():
            if left <= 0:
                authority = self.earliest_expiring_cas().get(name)
                certificate = f"the CA {authority}" if authority else "the certificate"
                yield f"{certificate} of listener {name} has expired, and clients reject it"
        for name, problem in self.refused.items():
            yield f"listener {name} keeps its certificate and rejects the new one: {problem}"

    def seconds_left(self) -> dict[str, float]:
        """Returns the time until each listener's certificate, or a CA that it depends on, expires."""
        now = self._runtime.clock.wall_ms() / 1000
        return {
            listener.name: end_of(listener.first_to_expire(self._started_at)).timestamp() - now
            for listener in self._listeners
        }

    def earliest_expiring_cas(self) -> dict[str, str]:
        """Returns the name of the CA that expires first, for listeners whose own certificate outlasts it."""
        return {
            listener.name: first.subject.rfc4514_string()
            for listener in self._listeners
            if (first := listener.first_to_expire(self._started_at)) != listener.stores.key_store.certificate
        }
