"""The certificates of a node's listeners: read at the start, and again when their files change.

A new certificate that cannot be used changes nothing: the listener keeps the present one, and the log tells the reason.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Final

from sprawl.config.broker import BrokerConfig
from sprawl.config.definitions import ConfigError
from sprawl.reporting.logs import LogLimiter
from sprawl.runtime import Runtime
from sprawl.security.listener_tls import ListenerTls

log = logging.getLogger(__name__)

LOOK_SECONDS: Final = 10.0
_LOOKS: Final = 10
"""Looks for changed settings between two looks at the files."""


class Certificates:
    def __init__(self, config: BrokerConfig, runtime: Runtime) -> None:
        self._config = config
        self.present: Callable[[], BrokerConfig] = lambda: config
        """Returns the settings with later changes."""
        self._runtime = runtime
        self._listeners: list[ListenerTls] = []
        self.refused: dict[str, str] = {}
        """Reasons why listeners keep their certificate, though its file has another one."""
        self._log_limiter = LogLimiter()

    def of_listener(self, name: str, client_auth: str) -> ListenerTls:
        """Reads the certificate of a listener. `client_auth` is its `ssl.client.auth`. Raises `ConfigError`."""

        def failed(reason: str) -> None:
            if times := self._log_limiter.due((name, reason), self._runtime.clock.monotonic()):
                again = f" ({times} times recently)" if times > 1 else ""
                log.warning("listener %s: a TLS handshake failed%s: %s", name, again, reason)

        found = ListenerTls(name, self._config.for_listener(name), client_auth, self._runtime.files, failed)
        self._listeners.append(found)
        return found

    async def run(self) -> None:
        """Looks for new certificates until the node stops."""
        while True:
            seen = self.present()
            for _ in range(_LOOKS):
                await sleep(LOOK_SECONDS / _LOOKS)
                if self.present() is not seen:
                    break
            await self.renew()

    async def renew(self) -> None:
        """Reads all certificates once, and uses those that have changed."""
        for listener in self._listeners:
            try:
                listener.configure(self.present().for_listener(listener.name))
                stores = await self._runtime.in_thread(listener.read)
                now = datetime.fromtimestamp(self._runtime.clock.wall_ms() / 1000, UTC)
                if listener.renew(stores, now):
                    log.info("listener %s: new certificate, valid until %s", listener.name, listener.expiry.date())
                self.refused.pop(listener.name, None)
            except ConfigError as problem:
                self.refused[listener.name] = str(problem)
                if self._log_limiter.due((listener.name, str(problem)), self._runtime.clock.monotonic()):
                    log.error("new certificate refused, still using the present one: %s", problem)

    def faults(self) -> Iterator[str]:
        for name, left in self.seconds_left().items():
            if left <= 0:
                yield f"the certificate of listener {name} has expired, and clients refuse it"
        for name, problem in self.refused.items():
            yield f"listener {name} keeps its certificate and refuses the new one: {problem}"

    def seconds_left(self) -> dict[str, float]:
        """Returns the time until the certificate of each listener expires."""
        now = self._runtime.clock.wall_ms() / 1000
        return {each.name: each.expiry.timestamp() - now for each in self._listeners}
