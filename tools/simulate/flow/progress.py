"""The progress check, which `run.py` applies to every world.

Once faults have ended, each broker must answer every request, or close its connection, within `RESPONSE_SECONDS`. Once
the clients have disconnected, every flow control mechanism must become idle within `IDLE_SECONDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from sprawl_protocol.api import ApiKey
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.flow.broker_state import OpenRequest, open_requests, running_brokers
from tools.simulate.flow.mechanisms import MECHANISMS
from tools.simulated_runtime import Simulation

RESPONSE_SECONDS: Final = 60.0
"""Twice the default `request.timeout.ms`, which leaves room for long polls and rebalances."""
IDLE_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.25


class ProgressError(AssertionError):
    """A request got no response, or a queue or budget stayed in use without clients."""


class _BrokerRequest(NamedTuple):
    broker: str
    incarnation: int
    request: OpenRequest


class ProgressCheck:
    def __init__(self, simulation: Simulation, clusters: Callable[[], Collection[SimulatedCluster]]) -> None:
        self._simulation = simulation
        self._clusters = clusters
        self._open_since: dict[_BrokerRequest, float] = {}
        self._overdue: _BrokerRequest | None = None

    def start(self) -> None:
        """Starts to time the open requests. It polls outside all event loops, so it does not change the history."""
        self._poll()
        self._simulation.at(self._simulation.now + _POLL_SECONDS, self.start)

    async def finish(self) -> None:
        """Waits for the open requests, disconnects the clients, and waits for idle brokers. Raises `ProgressError`."""
        await self._until_answered()

        for transport in list(self._simulation.driver.process.endpoints):
            transport.abort()
        await self._until_idle()

    def _poll(self) -> None:
        now = self._simulation.now
        requests = [
            _BrokerRequest(member.name, member.lives, request)
            for member, broker in running_brokers(self._clusters())
            for request in open_requests(broker)
        ]
        self._open_since = {request: self._open_since.get(request, now) for request in requests}

        overdue = (request for request, since in self._open_since.items() if now - since > RESPONSE_SECONDS)
        self._overdue = self._overdue or next(overdue, None)

    async def _until_answered(self) -> None:
        self._poll()
        remaining = set(self._open_since)
        while remaining and self._overdue is None:
            await asyncio.sleep(_POLL_SECONDS)
            remaining.intersection_update(self._open_since)

        if self._overdue is not None:
            request = self._overdue.request
            raise ProgressError(
                f"{self._overdue.broker} did not answer a {ApiKey(request.api_key).name} request from "
                f"{request.client_host} within {RESPONSE_SECONDS:g} s"
            )

    async def _until_idle(self) -> None:
        """Waits until each mechanism has been idle once, because the brokers' own work continues to use some."""
        deadline = self._simulation.now + IDLE_SECONDS
        busy = self._busy_mechanisms()
        while busy and self._simulation.now < deadline:
            await asyncio.sleep(_POLL_SECONDS)
            busy &= self._busy_mechanisms()

        if busy:
            raise ProgressError(f"not idle {IDLE_SECONDS:g} s after the clients stopped: {', '.join(sorted(busy))}")

    def _busy_mechanisms(self) -> set[str]:
        return {
            f"{mechanism.name} on {member.name}"
            for member, broker in running_brokers(self._clusters())
            for mechanism in MECHANISMS.values()
            if not mechanism.is_idle(broker)
        }
