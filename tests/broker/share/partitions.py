"""A log of small batches, and shorthands for share partitions."""

from __future__ import annotations

from collections.abc import Iterable

from sprawl.broker.share.open_delivery import AcquiredRange, FetchedRecords
from sprawl.broker.share.record_states import Acknowledgement, AcknowledgeType, DeliverySettings, RecordStateBatch
from sprawl.broker.share.share_partition import SharePartition

BATCH = 4


def fetched(first: int, end: int, missing: Iterable[int] = (), batch: int = BATCH) -> FetchedRecords:
    """Reads the log from `first` up to `end`. `missing` are the first offsets of batches without records."""
    gone = frozenset(missing)
    spans: list[tuple[int, int]] = []
    ends = []
    for begins in range(first // batch * batch, end, batch):
        until = min(begins + batch, end)
        if begins in gone:
            continue
        ends.append(until)
        spans.append((max(begins, first), until))
    return FetchedRecords(first, spans, ends)


def share_partition(
    start: int = 0, batches: Iterable[RecordStateBatch] = (), settings: DeliverySettings | None = None
) -> SharePartition:
    chosen = settings or DeliverySettings()
    return SharePartition(lambda: chosen, start, batches)


def acquire(
    partition: SharePartition,
    member: str = "m1",
    *,
    end: int = 100,
    maximum: int = 500,
    batch_size: int = 500,
    exact: bool = False,
    now_ms: float = 0.0,
    missing: Iterable[int] = (),
    batch: int = BATCH,
) -> list[AcquiredRange]:
    """Reads from the partition's next offset up to `end`, and acquires."""
    offset = partition.next_offset()
    if offset is None or offset >= end:
        return []
    return partition.acquire(
        member,
        fetched(offset, end, missing, batch),
        max_records=maximum,
        batch_size=batch_size,
        exact=exact,
        now_ms=now_ms,
    )


def acknowledge(
    partition: SharePartition,
    kind: AcknowledgeType,
    first: int,
    end: int,
    member: str = "m1",
    *,
    now_ms: float = 0.0,
    store: bool = True,
) -> None:
    """Acknowledges records, and stores the new states."""
    write = partition.acknowledge(member, [Acknowledgement(first, end, kind)], now_ms)
    if write is not None and store:
        partition.written(write)
