"""Converts the locks and backoffs of a queue to stored state batches, and restores them on the next leader.

A hold is a tagged field of an available batch, so a broker that does not know the field sees Kafka's state. A locked
record is stored with the deliveries before its current one, as in Kafka, which stores no acquisitions.

The field begins with the time of its write, which increases with each write and so also orders the holds of a record.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.own_past import MAX_CLOCK_SKEW_MS
from sprawl.broker.share.offset_ranges import OffsetRanges
from sprawl.broker.share.record_states import (
    GONE,
    NEW,
    Delivery,
    HeldRange,
    Hold,
    HoldKind,
    RecordState,
    RecordStateBatch,
    RecordStatus,
)

_HEAD: Final = struct.Struct(">QIB")
"""Microseconds since 1970, the duration in ms, and the kind. The member ID follows."""
TIME_BYTES: Final = 8
_MIN_RESTORED_LOCK_MS: Final = 10_000
"""Time for which a new leader keeps an expired lock, because its owner could not renew it without a leader."""
_FINISHED_DELIVERIES: Final = 2**15 - 1
"""The stored delivery count of all finished records, so that neighbors become one range, and replace any state."""
_AVAILABLE: Final = RecordState.AVAILABLE


def stored_batches(
    batches: Iterable[RecordStateBatch], holds: Iterable[HeldRange], time_us: int
) -> list[RecordStateBatch]:
    """Returns what a queue stores for a write. Its available records are all among `holds`, which begin now."""
    stored = [
        RecordStateBatch(batch.first, batch.end, RecordState.ARCHIVED, _FINISHED_DELIVERIES)
        if batch.state.is_final
        else batch
        for batch in batches
        if batch.state is not _AVAILABLE
    ]
    for first, end, deliveries, hold in holds:
        encoded = _HEAD.pack(time_us, hold.duration_ms, hold.kind) + hold.member_id.encode()
        stored.append(RecordStateBatch(first, end, _AVAILABLE, deliveries - (hold.kind is HoldKind.LOCK), encoded))
    return stored


class RestoredQueue(NamedTuple):
    states: OffsetRanges[RecordStatus]
    finished: int
    latest_hold_us: int
    deleted_before: int = 0

    def finished_records(self) -> int:
        return self.finished


async def restored_states(
    start_offset: int, batches: Sequence[RecordStateBatch], wall_ms: int, now_ms: float
) -> RestoredQueue:
    """Returns the states of a queue's records. `now_ms` is monotonic."""
    states: OffsetRanges[RecordStatus] = OffsetRanges(start_offset)
    finished = latest_us = 0
    async for batch in cooperatively(batches):
        if batch.end <= start_offset:
            continue
        if batch.first > states.end:
            states.put(states.end, batch.first, NEW)
        if batch.state.is_final:
            status = GONE
            finished += batch.end - max(batch.first, start_offset)
        else:
            status = RecordStatus(batch.state, batch.deliveries, Delivery("", batch.end - batch.first))
        if batch.state is _AVAILABLE and len(batch.hold) >= _HEAD.size:
            time_us, duration_ms, kind = _HEAD.unpack_from(batch.hold)
            latest_us = max(latest_us, time_us)
            since_ms = now_ms - max(wall_ms - time_us / 1000, 0)
            member_id = batch.hold[_HEAD.size :].decode(errors="replace")
            if kind <= max(HoldKind):
                status = _with_hold(status, Hold(HoldKind(kind), since_ms, duration_ms, member_id), now_ms)
        states.put(max(batch.first, start_offset), batch.end, status)
    return RestoredQueue(states, finished, latest_us)


def _with_hold(status: RecordStatus, hold: Hold, now_ms: float) -> RecordStatus:
    if hold.kind is not HoldKind.LOCK:
        return status._replace(hold=hold) if status.deliveries or hold.duration_ms else NEW
    left_ms = hold.since_ms + hold.duration_ms + MAX_CLOCK_SKEW_MS - now_ms  # the former leader's clock may be behind
    locked_until_ms = now_ms + min(max(left_ms, _MIN_RESTORED_LOCK_MS), hold.duration_ms)
    delivery = Delivery(hold.member_id, 1, hold.since_ms)
    return RecordStatus(RecordState.ACQUIRED, status.deliveries + 1, delivery, locked_until_ms)
