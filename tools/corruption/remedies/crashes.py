"""Kills a broker or a command, or cuts its host's power, before a chosen change of a damaged partition's files."""

from __future__ import annotations

import logging
import random
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from tools.corruption.simulated_site import SimulatedSite
from tools.simulated_runtime.tripwire import Tripwire

log: Final = logging.getLogger(__name__)

_MAX_CHANGES_PER_PARTITION: Final = 12


class _FolderTripwire(Tripwire):
    """Counts only the changes in some folders, so that it trips during their repair."""

    def __init__(self, at: int, trip: Callable[[], None], folders: Collection[str], *, power: bool) -> None:
        super().__init__(at, trip, power=power)
        self._folders = folders
        self.armed = True

    def touch(self, method: str, path: str) -> None:
        if not self._folders or any(f"/{folder}" in path for folder in self._folders):
            super().touch(method, path)


class RemedyCrashes:
    def __init__(self, site: SimulatedSite, rng: random.Random, budget: int) -> None:
        self._site = site
        self._rng = rng
        self._budget = budget
        self._wires: list[Tripwire] = []
        self.folders: Collection[str] = ()
        """The damaged partitions. If there are none, all changes count."""
        self.crashed: set[int] = set()
        """The brokers that have not been started since their crash."""
        self.count = 0

    def wire(self, broker: int) -> Tripwire | None:
        """Returns the crash of a broker's next process, or None if it gets none."""
        self.crashed.discard(broker)
        if self.count >= self._budget or self._rng.random() < 0.3:
            return None
        power = self._rng.random() < 0.5
        span = _MAX_CHANGES_PER_PARTITION * self._rng.randint(1, max(1, len(self.folders)))
        trip = partial(self._crash, broker, len(self._wires), power=power)
        self._wires.append(_FolderTripwire(self._rng.randrange(span), trip, self.folders, power=power))
        return self._wires[-1]

    def end(self) -> None:
        self._budget = 0
        for wire in self._wires:
            wire.armed = False

    def _crash(self, broker: int, wire: int, *, power: bool) -> None:
        log.info(
            "%s of broker %d before: %s", "power failure" if power else "kill", broker, self._wires[wire].tripped_by
        )
        self.count += 1
        self.crashed.add(broker)
        (self._site.reboot if power else self._site.kill)(broker)
