"""Produces to a delay topic, and checks with `read_committed` that no record arrives early, twice or never."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record
from tools.history.ledger import HistoryError
from tools.simulate.clients import ProducerHistory, SimulatedProducer
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers, write_one
from tools.simulate.transactions import read_committed
from tools.simulate.workload import SETTLING, ClientStage, Workload

TOPIC: Final = "due"
DELAY_TOPIC: Final = "due.later"
_DELAYS_MS: Final = (*(-1000, 0, 200, 1000, 5000) * 3, 30_000)
"""Some records are overdue when they are sent. A few wait so long that the copier moves them to the end of the log."""
_POLL_SECONDS: Final = 2.0


class SimulatedDelays(Workload):
    name = "delays"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._seen = ProducerHistory()
        self._due: dict[int, int] = {}
        """Due times of the records, by value."""
        self._producer = SimulatedProducer(
            stage.runtime,
            stage.names,
            0,
            self._seen,
            topic=DELAY_TOPIC,
            pause=stage.pace.records,
            headers_of=self._headers_of,
        )
        self._delivered: dict[int, float] = {}
        """The time at which each value was first read from the target."""

    @property
    def acknowledged(self) -> int:
        return len(self._seen.acknowledged)

    async def begin(self) -> None:
        stage = self._stage
        await stage.create(TOPIC)
        await stage.create(DELAY_TOPIC, settings={**stage.settings_of(DELAY_TOPIC), "sprawl.deliver.to": TOPIC})

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._producer.run())
            while True:
                await asyncio.sleep(_POLL_SECONDS)
                now_ms = self._runtime.clock.wall_ms()
                count = sum(self._due[value] <= now_ms for value in self._seen.acknowledged)
                values = await read_committed(self._links, 0, count=count, topic=TOPIC)
                self._check_deliveries([int(value) for value in values])

    async def check(self, losses: NamedLosses) -> None:
        expected = await self._expected_after(losses) if losses else set(self._seen.acknowledged)
        for _ in range(int(SETTLING / _POLL_SECONDS)):
            values = [value for _, value in await read_numbers(self._links, TOPIC)]
            self._check_deliveries(values, partial(self._may_repeat, losses))
            if not (missing := expected.difference(values)):
                return
            await asyncio.sleep(_POLL_SECONDS)
        raise HistoryError(f"the delayed records {sorted(missing)} do not arrive, though all is well")

    async def _expected_after(self, losses: NamedLosses) -> set[int]:
        """Returns the values that must arrive after a repair: those that the target kept, those not yet due, and a new
        one.
        """
        kept = {value for value, at in self._delivered.items() if losses.keeps_change(TOPIC, at)}
        not_due_ms = self._runtime.clock.wall_ms() + self._stage.wrong_ms
        waiting = {value for _, value in await read_numbers(self._links, DELAY_TOPIC) if self._due[value] > not_due_ms}
        new = len(self._due)
        self._due[new] = now_ms = self._runtime.clock.wall_ms()
        await write_one(self._stage, DELAY_TOPIC, record=Record(0, now_ms, None, b"%d" % new, self._headers_of(new)))
        return {*kept, *waiting, new}

    def _headers_of(self, value: int) -> list[tuple[str, Buffer | None]]:
        if value not in self._due:
            self._due[value] = self._runtime.clock.wall_ms() + self._runtime.rng.choice(_DELAYS_MS)
        return [("deliverAt", b"%d" % self._due[value])]

    def _may_repeat(self, losses: NamedLosses, value: int) -> bool:
        """Returns True if a repair may have lost or rewound the copier's commit for this record."""
        is_rewound = bool(losses.moved_offsets(PROGRESS_GROUP + DELAY_TOPIC, DELAY_TOPIC, 0))
        return is_rewound or not losses.keeps_commit(self._delivered[value])

    def _check_deliveries(self, values: list[int], may_repeat: Callable[[int], bool] = lambda value: False) -> None:
        """Checks that no record is early or duplicated."""
        clock = self._runtime.clock
        for value in set(values) - self._delivered.keys():
            self._delivered[value] = clock.monotonic()
            if (early_ms := self._due[value] - clock.wall_ms()) > self._stage.wrong_ms:
                raise HistoryError(f"the delayed record {value} was {early_ms} ms early")
        for value, count in Counter(values).items():
            if count > 1 and not may_repeat(value):
                raise HistoryError(f"the delayed record {value} was delivered twice")
