"""Detects mirrors of compacted topics that may have missed tombstones or lost keys.

The source removes a tombstone `delete.retention.ms` after it removed the key's earlier records. A mirror that copied
one of those records but misses the tombstone would keep the key forever.
"""

from __future__ import annotations

from typing import Final

from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.batches import headers

LOST_SUCCESSORS: Final = (
    "it may lack keys, because the source lost their latest records after the mirror had compacted away the older "
    "values"
)
"""Reason after a truncation. Each replica compacts independently, so the leader cannot rule out that one
already has."""


async def why_stale(partition: Partition, records: memoryview, current_ms: int, now_ms: int) -> str | None:
    """Returns the reason why a mirror is stale once it has these records; None if it is not.

    `current_ms`: the latest time at which this node saw that nothing was missing; 0 if it never did."""
    log = partition.log
    config = partition.config
    limit = now_ms - config.delete_retention_ms
    if not config.compacts or config.sprawl_link_stale or max(current_ms, config.sprawl_link_begun) >= limit:
        return None
    if not _lacks_offsets(records, log.log_end_offset):
        return None
    newest = await partition.unified_log.max_timestamp_offset()
    if newest is None or limit <= newest[1] <= now_ms:
        return None  # no key is here yet, or a missed tombstone would be too young for its removal
    return "it may have missed deletions, because it lagged for longer than delete.retention.ms"


def _lacks_offsets(records: memoryview, due: int) -> bool:
    for _, header in headers(records):
        if header.base_offset > due or header.record_count <= header.last_offset_delta:
            return True
        due = header.next_offset
    return False
