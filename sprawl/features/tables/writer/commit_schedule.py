"""Decides when a table writer commits its buffered records, and which waiting queries the commit releases.

A commit costs several objects, so records are batched until the target lag has passed.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from sprawl.features.tables.conversion import TakeRecords
from sprawl.features.tables.iceberg.table_metadata import Gap, Position, Positions
from sprawl_protocol.batches import headers

Ends = Mapping[int, int]
"""Exclusive end offsets, by partition."""

_MIN_QUERY_COMMIT_INTERVAL: Final = 5.0
"""Shortest time in seconds between two commits for queries."""
_IDLE_SHARE: Final = 0.1
"""Part of the target lag that may pass between two polls."""
_PARTITION_START: Final = Position(0, -1)
"""The beginning of a partition."""


@dataclass(slots=True)
class UnwrittenBatch:
    """Records that the converter has, and that the table lacks."""

    positions: Mapping[int, Position]
    began: float
    """Time of its first record."""
    rows: int = 0
    is_full: bool = False
    """The converter has no room for more records."""
    gaps: list[Gap] = field(default_factory=list)
    taking: TakeRecords | None = None
    """Records that were sent to the converter, and have no response yet."""
    is_suspect: bool = False
    """A record of this batch may crash the converter. So the records before it are committed first."""
    start: Mapping[int, Position] = field(init=False)

    def __post_init__(self) -> None:
        self.start = self.positions

    @property
    def has_changes(self) -> bool:
        """Returns True if there is anything to commit."""
        return bool(self.rows or self.gaps)

    def offsets(self) -> dict[int, range]:
        """Returns the offsets of all its records, by partition."""
        ends = {partition: each.offset for partition, each in self.positions.items()}
        if self.taking is not None:
            file, batches = self.taking.file, self.taking.batches
            last = max((each.next_offset for _, each in headers(batches)), default=0) if file is None else file.end
            ends[self.taking.partition] = last if self.taking.end is None else min(last, self.taking.end)
        found = {
            partition: range(self.start.get(partition, _PARTITION_START).offset, end) for partition, end in ends.items()
        }
        return {partition: each for partition, each in found.items() if each}


class CommitSchedule[Q]:
    """Decides when a table's writer commits. `Q` is the handle of a waiting query, such as a future."""

    def __init__(self, lag_seconds: float) -> None:
        self._lag_seconds = lag_seconds
        self._lead_seconds = 0.0
        self._queries: list[tuple[Ends, Q]] = []
        self._last_for_query = -math.inf

    @property
    def has_queries(self) -> bool:
        return bool(self._queries)

    def add_query(self, query: Q, ends: Ends) -> None:
        """Registers a query that waits until the table has the records before `ends`."""
        self._queries.append((ends, query))

    def is_due(self, batch: UnwrittenBatch, now: float) -> bool:
        if not batch.has_changes:
            return False
        is_late = now >= batch.began + self._lag_seconds - self._lead_seconds
        return is_late or batch.is_full or batch.is_suspect or self._is_due_for_query(batch.positions, now)

    def record_commit(self, batch: UnwrittenBatch, now: float) -> None:
        if self._is_due_for_query(batch.positions, now):
            self._last_for_query = now

    def expect_duration(self, seconds: float) -> None:
        """Records a commit's expected duration, so that slow commits start early enough to meet the target lag.

        A record that arrives during one commit also waits for the end of the next.
        """
        self._lead_seconds = min(_IDLE_SHARE * self._lag_seconds + 3 * seconds, self._lag_seconds / 2)

    def answered(self, committed: Positions) -> list[Q]:
        """Returns the queries whose records are in the table, and forgets them."""
        found = [query for ends, query in self._queries if has_reached(committed, ends)]
        self._queries = [query for query in self._queries if not has_reached(committed, query[0])]
        return found

    def _is_due_for_query(self, positions: Positions, now: float) -> bool:
        """Returns True if a waiting query's records have all been read, and a commit for queries is allowed."""
        is_late = now >= self._last_for_query + _MIN_QUERY_COMMIT_INTERVAL
        return is_late and any(has_reached(positions, ends) for ends, _ in self._queries)


def has_reached(positions: Positions, ends: Ends) -> bool:
    return all(partition in positions and positions[partition].offset >= end for partition, end in ends.items())
