"""Isolates a record that crashes the converter process, so that its topic can continue without it.

The writer retries the records in a second process, so that other topics are unaffected. If that process crashes too,
the writer bisects the range and commits each part separately. The single record that remains goes to the table of
invalid records.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_PARTS_PER_RANGE: Final = 100
"""Parts into which a range is divided. Each crash costs a restart of the process."""


class ConverterEndedError(OSError):
    """The process ended while it worked on a message of this table."""


class FatalRecords:
    def __init__(self) -> None:
        self._suspects: Mapping[int, range] = {}
        """Offset ranges by partition, which contain the record that crashed the process each time."""
        self._deaths = 0
        self._found: dict[int, set[int]] = {}

    def record_death(self, uncommitted: Mapping[int, range]) -> None:
        """Records a crash of the converter, and narrows down the record that caused it.

        `uncommitted` has the offsets that the process held, by partition, and is empty if it was merging files.
        """
        if not uncommitted:
            return
        common = {
            partition: range(max(each.start, had.start), min(each.stop, had.stop))
            for partition, each in uncommitted.items()
            if (had := self._suspects.get(partition))
        }
        common = {partition: each for partition, each in common.items() if each}
        self._deaths = self._deaths + 1 if common else 1
        self._suspects = common or uncommitted
        if self._deaths > 1 and sum(map(len, self._suspects.values())) == 1:
            ((partition, (offset,)),) = self._suspects.items()
            self._found.setdefault(partition, set()).add(offset)
            self._suspects, self._deaths = {}, 0

    @property
    def is_searching(self) -> bool:
        return bool(self._suspects)

    def mark_committed(self, positions: Mapping[int, int]) -> None:
        """Ends the search if the table has all suspected records."""
        if all(positions.get(partition, 0) >= each.stop for partition, each in self._suspects.items()):
            self._suspects, self._deaths = {}, 0

    def end(self, partition: int, start: int) -> int | None:
        """Returns the end of the next range from `start`, or None if there is no limit."""
        suspects = self._suspects.get(partition, range(0))
        if self._deaths < 2 or start >= suspects.stop:
            return None
        return suspects.start if start < suspects.start else start + max(1, len(suspects) // _PARTS_PER_RANGE)

    def found(self, partition: int, start: int) -> list[int]:
        """Returns the offsets of fatal records from `start` on."""
        return sorted(each for each in self._found.get(partition, ()) if each >= start)
