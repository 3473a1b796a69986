"""Collects the repairs that a broker makes without the controller, until it can publish them as events.

Many happen during startup, before the broker has joined its cluster.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

_MAX_PENDING: Final = 1000


@dataclass(frozen=True, slots=True)
class FileRepair:
    path: str
    """The file or folder, relative to the data directory."""
    reason: str
    """The damage, and the source of the repair."""


class FileRepairs:
    def __init__(self) -> None:
        self.pending: deque[FileRepair] = deque(maxlen=_MAX_PENDING)
        self._deliver: Callable[[FileRepair], object] = self.pending.append

    def record(self, path: str, reason: str) -> None:
        """Records a repair. Any thread may call this."""
        self._deliver(FileRepair(path, reason))

    def publish_to(self, publish: Callable[[FileRepair], None]) -> None:
        """Passes the pending repairs and all later ones to `publish`, on the event loop."""
        loop = asyncio.get_running_loop()
        self._deliver = lambda repair: loop.call_soon_threadsafe(publish, repair)
        while self.pending:
            publish(self.pending.popleft())
