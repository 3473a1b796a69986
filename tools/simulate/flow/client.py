"""The base of the clients that generate load and measure their latency."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from dataclasses import dataclass
from math import inf
from typing import Final

from sprawl.base.wire.client import KafkaClient
from tools.simulate.clients import PAUSE, ClientLinks
from tools.simulate.cluster import PORT
from tools.simulate.flow.comparison import ClientMeasurement, ClientRole
from tools.simulated_runtime import Simulation

API_VERSION: Final = 12
"""The last version of Produce and Fetch that identifies topics by name."""
_MAX_IN_FLIGHT: Final = 1_000_000
"""The default of librdkafka. Clients with a lower limit enforce it themselves."""


class FlowPeriod:
    """The time in which clients generate load. It starts when it is created."""

    def __init__(self, simulation: Simulation, bootstrap: str, seconds: float) -> None:
        self.simulation = simulation
        self.seconds = seconds
        self._began = simulation.now
        self._bootstrap = bootstrap

    @property
    def elapsed(self) -> float:
        return self.simulation.now - self._began

    @property
    def is_over(self) -> bool:
        return self.elapsed >= self.seconds

    async def sleep_until(self, elapsed: float) -> None:
        if elapsed > self.elapsed:
            await asyncio.sleep(elapsed - self.elapsed)

    async def leader_of(self, topic: str) -> str:
        """Returns the host that Metadata lists for the topic's first partition. All partitions have the same leader."""
        links = ClientLinks(self.simulation.driver.runtime, [self._bootstrap])
        while not (leaders := await links.leaders(topic)):
            await asyncio.sleep(PAUSE)
        return leaders[0]

    async def connect(self, topic: str, client_id: str) -> KafkaClient:
        """Connects to the topic's leader. Requests have no timeout, because a reconnect could hide a stall."""
        runtime = self.simulation.driver.runtime
        client = KafkaClient(runtime, client_id=client_id, timeout=inf, max_in_flight=_MAX_IN_FLIGHT)
        return await client.connect(await self.leader_of(topic), PORT)


@dataclass
class LoadClient(ABC):
    name: str
    role: ClientRole
    topic: str

    @abstractmethod
    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        """Sends requests until the period is over, and returns once all have their responses."""
