"""The flow control that all connections of a broker share."""

from __future__ import annotations

from collections.abc import Callable

from sprawl.base.wire.pacing import Pacer
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.base.wire.scheduler import WorkScheduler


class FlowControl:
    def __init__(self, now: Callable[[], float], cpu_seconds: Callable[[], float] | None = None) -> None:
        self.scheduler = WorkScheduler(now, cpu_seconds or now)
        self.pacer = Pacer()
        self.window = ProduceWindow()
        self.broker_hosts: dict[int, str] = {}
        """The address from which each other broker has last authenticated, by node ID."""

    def is_broker_host(self, host: str) -> bool:
        """Returns True if a broker has authenticated from this address. Nothing that a client sends can claim that."""
        return host in self.broker_hosts.values()
