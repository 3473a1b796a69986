"""A node's part of the backup's age, for metrics, alerts, the doctor and the console."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

OVERDUE_FACTOR: Final = 2
"""A backup is overdue at this multiple of `sprawl.tier.backup.age.ms`."""


@dataclass(frozen=True, slots=True)
class NodeBackup:
    age_seconds: float
    """The highest known age of anything that the bucket lacks. The true age may be higher if `unknown` is set."""
    oldest: str
    """The partition that has this age, or the cluster's own state."""
    unknown: str
    """The reason why an age is unknown; empty if all are known."""
    target_seconds: float | None
    """None if the age has no limit."""
    left_out: tuple[str, ...]
    """Topics of users whose uploads are off or delayed. The age does not cover them."""

    @property
    def is_overdue(self) -> bool:
        return self.target_seconds is not None and self.age_seconds > OVERDUE_FACTOR * self.target_seconds
