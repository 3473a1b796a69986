"""Idempotent producers and their consumers. Each acknowledged record must be stored once, at its offset and
in order.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tools.history.judge import judge
from tools.history.ledger import HistoryError, Ledger
from tools.simulate.clients import SimulatedProducer, last_reading
from tools.simulate.cluster import rack_of
from tools.simulate.consumers import SimulatedReader
from tools.simulate.eager import EagerProducer
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers, write_one
from tools.simulate.workload import RECORDS, ClientStage, Workload, run_all

_KEYS: Final = 5


class OrderedRecords(Workload):
    name = "records"
    share = 1.0
    is_steady = True

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        producer = EagerProducer if stage.choices.chance("eager", 0.5) else SimulatedProducer
        keys = _KEYS if stage.choices.chance("keyed", 0.5) else 0
        self._producers: list[SimulatedProducer] = []
        self._readers: list[SimulatedReader] = []
        for index, seen in enumerate(stage.seen):
            seen.check_ack = partial(stage.invariants.check_acknowledged, RECORDS, index)
            self._producers.append(
                producer(stage.runtime, stage.names, index, seen, topic=RECORDS, pause=stage.pace.records, keys=keys)
            )
            ledger = Ledger(f"{RECORDS}-{index}")
            self._readers.append(
                SimulatedReader(stage.runtime, stage.links(), RECORDS, index, ledger, stage.pace.polls, rack_of(index))
            )

    @property
    def acknowledged(self) -> int:
        return sum(len(seen.acknowledged) for seen in self._stage.seen)

    async def begin(self) -> None:
        await self._stage.create(RECORDS, self._stage.partitions)

    async def run(self) -> None:
        await run_all(client.run() for client in (*self._producers, *self._readers))

    async def check(self, losses: NamedLosses) -> None:
        stage, began = self._stage, self._runtime.clock.monotonic()
        journals = {}
        if not losses:
            await self._run_until("all producers write", lambda: all(seen.last_ack > began for seen in stage.seen))
            journals = {f"consumer {index}": reader.journal for index, reader in enumerate(self._readers)}
        stored = {}
        for index, seen in enumerate(stage.seen):
            journals[f"producer {index}"] = losses.without_lost(RECORDS, seen.journal)
            stored[index] = await read_numbers(self._links, RECORDS, index)
            await write_one(stage, RECORDS, index)
        journals["reader"] = last_reading(self._runtime.clock.monotonic(), stored)
        if problems := judge(journals).problems:
            raise HistoryError("; ".join(problems))
