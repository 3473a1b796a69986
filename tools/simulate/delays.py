"""A delay topic of a simulated cluster, and a `read_committed` consumer of its target.

In: a cluster. Out: an error if a record is early, lost or delivered twice, whatever dies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from sprawl_protocol.primitives import Buffer
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, Seen, SimulatedProducer, create
from tools.simulate.transactions import read_committed
from tools.simulated_runtime import SimulatedRuntime

TOPIC: Final = "due"
DELAY_TOPIC: Final = "due.later"
_DELAYS_MS: Final = (*(-1000, 0, 200, 1000, 5000) * 3, 30_000)
"""Some records are overdue when they are sent. A few wait so long that the copier moves them to the end of the log."""
_READ_EVERY: Final = 2.0
_SETTLING: Final = 120.0


class SimulatedDelays:
    def __init__(
        self, runtime: SimulatedRuntime, names: list[str], pause: float, settings: Mapping[str, str], wrong_ms: int
    ) -> None:
        """`pause`: seconds between two records. `wrong_ms`: the difference of the nodes' clocks that nobody notices."""
        self._runtime = runtime
        self._links = ClientLinks(runtime, names)
        self._settings = settings
        self._wrong_ms = wrong_ms
        self._seen = Seen()
        self._due: dict[int, int] = {}
        """Due times of the records, by value."""
        self._producer = SimulatedProducer(
            runtime, names, 0, self._seen, topic=DELAY_TOPIC, pause=pause, headers_of=self._headers_of
        )
        self.delivered = 0

    async def run(self) -> None:
        """Raises `HistoryError`."""
        await self._make()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._producer.run())
            while True:
                await asyncio.sleep(_READ_EVERY)
                now_ms = self._runtime.clock.wall_ms()
                await self._read(sum(self._due[value] <= now_ms for value in self._seen.acknowledged))

    async def settle(self) -> None:
        """Waits for all records once all is well. Raises `HistoryError`."""
        await self._make()
        acknowledged = self._seen.acknowledged.keys()
        try:
            async with asyncio.timeout(_SETTLING):
                found = await self._read(len(acknowledged))
                while acknowledged - set(found):  # the others may include a record without an acknowledgement
                    found = await self._read(len(found) + 1)
        except TimeoutError:
            raise HistoryError(f"delayed records do not arrive in {_SETTLING:g} s, though all is well") from None

    async def _make(self) -> None:
        for topic, own in ((TOPIC, {}), (DELAY_TOPIC, {"sprawl.deliver.to": TOPIC})):
            settings = {**self._settings, **own}
            await create(self._links, partitions=1, replicas=3, min_isr=2, topic=topic, settings=settings)

    def _headers_of(self, value: int) -> list[tuple[str, Buffer | None]]:
        if value not in self._due:
            self._due[value] = self._runtime.clock.wall_ms() + self._runtime.rng.choice(_DELAYS_MS)
        return [("deliverAt", b"%d" % self._due[value])]

    async def _read(self, count: int) -> list[int]:
        """Reads at least `count` records from the start. Raises `HistoryError`."""
        found = [int(value) for value in await read_committed(self._links, 0, count=count, topic=TOPIC)]
        now_ms = self._runtime.clock.wall_ms()
        for value in found[self.delivered :]:
            if self._due[value] > now_ms + self._wrong_ms:
                raise HistoryError(f"the delayed record {value} was {self._due[value] - now_ms} ms early")
        if len(set(found)) < len(found):
            twice = next(value for value in found if found.count(value) > 1)
            raise HistoryError(f"the delayed record {twice} was delivered twice")
        self.delivered = len(found)
        return found
