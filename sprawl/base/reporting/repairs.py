"""Collects the repairs that a broker makes without the controller, until it can publish them as events.

Many happen during startup, before the broker has joined its cluster.
"""

from __future__ import annotations

from collections import deque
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

    def record(self, path: str, reason: str) -> None:
        self.pending.append(FileRepair(path, reason))
