"""Detects mirrors of compacted topics that may have missed tombstones or lost keys.

The source removes a tombstone `delete.retention.ms` after it removed the key's earlier records. A mirror that copied
one of those records but misses the tombstone would keep the key forever.
"""

from __future__ import annotations

from typing import Final

from sprawl.broker.partitions.partition import Partition
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import headers

LOST_SUCCESSORS: Final = (
    "it may lack keys, because the source lost their latest records after the mirror had compacted away the older "
    "values"
)
"""Reason after a truncation. Each replica compacts independently, so the leader cannot rule out that one
already has."""


class MirrorFreshness:
    """Tracks how recent a mirror partition is, by this broker's clock."""

    def __init__(self, log: Log) -> None:
        newest = next((segment for segment in reversed(log.segments.all) if not segment.is_empty), log.segments.active)
        self.inherited_ms: Final = newest.modified_ms
        """The time of the last write before this broker began to mirror the partition."""
        self.current_ms = 0
        """The mirror has all records that the source had at this time; 0 if no such time is known."""
        self._awaited: tuple[int, int] | None = None
        """An end offset of the source that the mirror has not reached, and the time when the source reported it."""

    def observe(self, end: int, source_end: int, now_ms: int) -> None:
        if end >= source_end:
            self.current_ms = now_ms
            self._awaited = None
        elif self._awaited is None:
            self._awaited = source_end, now_ms
        elif end >= self._awaited[0]:
            self.current_ms = self._awaited[1]
            self._awaited = source_end, now_ms


async def why_stale(partition: Partition, records: memoryview, progress: MirrorFreshness, now_ms: int) -> str | None:
    """Returns the reason why a mirror is stale once it has these records; None if it is not.

    Producers' timestamps may be in the future, so they count only if the log was also written recently, before this
    broker took it over.
    """
    log = partition.log
    config = partition.config
    limit = now_ms - config.delete_retention_ms
    if not config.compacts or config.sprawl_link_stale or max(progress.current_ms, config.sprawl_link_begun) >= limit:
        return None
    if not _lacks_offsets(records, log.log_end_offset):
        return None
    newest = await partition.unified_log.max_timestamp_offset()
    if newest is None or (progress.inherited_ms >= limit and limit <= newest[1] <= now_ms):
        return None  # no key is here yet, or a missed tombstone would be too young for its removal
    return "it may have missed deletions, because it lagged for longer than delete.retention.ms"


def _lacks_offsets(records: memoryview, due: int) -> bool:
    for _, header in headers(records):
        if header.base_offset > due or header.record_count <= header.last_offset_delta:
            return True
        due = header.next_offset
    return False
