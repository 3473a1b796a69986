"""A compacted topic whose keys are mostly distinct.

With few keys, compaction leaves almost nothing. A log that loses the end of a compacted segment then still has the
newest record of each key. With mostly distinct keys, every lost record shows.
"""

from __future__ import annotations

import random
from typing import Final

from tools.history.ledger import HistoryError
from tools.simulate.clients import ProducerHistory, SimulatedProducer
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers
from tools.simulate.tier import TOPIC_SETTINGS
from tools.simulate.workload import ClientStage, Workload

TOPIC: Final = "profiles"
_REPEATED_KEYS: Final = (0.1, 0.1, 0.9)


class _ProfileProducer(SimulatedProducer):
    repeated_keys = 0.0

    def key_of(self, value: int) -> bytes:
        rng = random.Random(value)
        return b"%d" % (value - rng.randint(1, 5) if rng.random() < self.repeated_keys else value)


class CompactedTopic(Workload):
    name = "compacted"
    share = 0.5

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._seen = ProducerHistory()
        self._producer = _ProfileProducer(
            stage.runtime, stage.names, 0, self._seen, topic=TOPIC, pause=stage.pace.records
        )
        self._producer.repeated_keys = stage.choices.rng("repeated keys").choice(_REPEATED_KEYS)

    @property
    def acknowledged(self) -> int:
        return len(self._seen.acknowledged)

    async def begin(self) -> None:
        usual = self._stage.settings_of(TOPIC)
        settings = {
            **(TOPIC_SETTINGS if "diskless.enable" in usual else usual),  # a diskless topic cannot be compacted
            "internal.segment.bytes": "1000",
            "cleanup.policy": "compact",
            "min.cleanable.dirty.ratio": "0.01",
        }
        await self._stage.create(TOPIC, settings=settings)

    async def run(self) -> None:
        await self._producer.run()

    async def check(self, losses: NamedLosses) -> None:
        acknowledged = losses.kept_offsets(TOPIC, self._seen.journal)
        stored = await read_numbers(self._links, TOPIC)
        if moved := [value for offset, value in stored if acknowledged.get(value, -1) not in (-1, offset)]:
            raise HistoryError(f"{TOPIC}: the records {moved} are not at their acknowledged offsets")
        key_of = self._producer.key_of
        newest = {key_of(value): value for _, value in stored}
        if lost := [value for value in acknowledged if newest.get(key_of(value), -1) < value]:
            raise HistoryError(f"{TOPIC}: the records {lost} are lost, and no later ones have their keys")
