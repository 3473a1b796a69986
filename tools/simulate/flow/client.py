"""The base of the clients that generate load and measure their latency."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from dataclasses import dataclass

from tools.simulate.clients import PAUSE, ClientLinks
from tools.simulate.flow.comparison import ClientMeasurement, ClientRole
from tools.simulated_runtime import Simulation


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


@dataclass
class LoadClient(ABC):
    name: str
    role: ClientRole
    topic: str

    @abstractmethod
    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        """Sends requests until the period is over, and returns once all have their responses."""
