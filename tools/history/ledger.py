"""Checks the reads of one partition as they happen.

A conflict raises `HistoryError` immediately, which is closer to its cause than the result of `judge` after the run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

_MAX_EXAMPLES: Final = 5


class HistoryError(AssertionError):
    """Raised if the observations of clients contradict each other."""


def describe_problem(problem: str, cases: Iterable[object]) -> Iterator[str]:
    """Yields one message with the number of cases and the first few of them, or nothing if there are none."""
    if cases := list(cases):
        yield f"{problem}: {len(cases)}, such as {'; '.join(map(str, cases[:_MAX_EXAMPLES]))}"


@dataclass
class Ledger:
    """Contents of one partition, as read by any client."""

    name: str
    values: dict[int, int] = field(default_factory=dict)
    """Offset to value."""
    offsets: dict[int, int] = field(default_factory=dict)
    """Value to offset."""

    def record_read(self, offset: int, value: int) -> None:
        """Records a read. Raises `HistoryError` if an earlier one had another value here, or this value elsewhere."""
        known_value = self.values.setdefault(offset, value)
        if known_value != value:
            raise HistoryError(f"{self.name}: at offset {offset} there was {known_value}, now there is {value}")
        known_offset = self.offsets.setdefault(value, offset)
        if known_offset != offset:
            raise HistoryError(f"{self.name}: {value} is at offset {known_offset} and at offset {offset}")
