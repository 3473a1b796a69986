"""Maps a mirror's leader epochs to those of its source, after the topic was promoted and then returned.

While this cluster owned the topic, leader epochs increased here but not at the source. Local consumers and followers
must never see a lower epoch, so each record gets the source's epoch plus a constant.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self


@dataclass(frozen=True, slots=True)
class EpochShift:
    here: int = 0
    """First leader epoch here after the return."""
    there: int = 0
    """Leader epoch of the source at that time. Both logs were equal until then."""

    def __bool__(self) -> bool:
        return self != EpochShift()

    def to_here(self, epoch: int) -> int:
        """Converts a leader epoch of the source to the local epoch."""
        return max(epoch, self.there) - self.there + self.here

    def to_there(self, epoch: int) -> int:
        """Returns the source's epoch for a local record.

        Records from before the return get the source's epoch at the return, because that epoch ends after them.
        """
        return max(epoch, self.here) - self.here + self.there

    @classmethod
    def read(cls, text: str) -> list[Self]:
        """Reads the value of the topic setting: one shift for each partition."""
        return [cls(*map(int, pair.split(":"))) for pair in text.split(",") if pair]

    @staticmethod
    def written(shifts: Sequence[EpochShift]) -> str:
        return ",".join(f"{shift.here}:{shift.there}" for shift in shifts)
