"""Copies batches from a leader's log to a follower's."""

from __future__ import annotations

import random

from sprawl.storage.log.log import Log
from sprawl_protocol.records import Record, build_batch, headers, stamp


def from_leader(*batches: tuple[int, int, int], size: int = 100, producer: int = -1) -> memoryview:
    """Batches of (base offset, records, leader epoch) as one fetch brings them; timestamps are the offsets."""
    out = bytearray()
    for base, count, epoch in batches:
        records = [Record(0, base + n, b"key", random.Random(base + n).randbytes(size)) for n in range(count)]
        epoch_of_producer, sequence = (0, base) if producer >= 0 else (-1, -1)
        batch = build_batch(records, producer_id=producer, producer_epoch=epoch_of_producer, base_sequence=sequence)
        ((pos, header),) = headers(batch)
        stamp(batch, pos, base, epoch)
        assert header.record_count == count
        out += batch
    return memoryview(out)


def replicate(log: Log, *batches: tuple[int, int, int], after_gap: bool = False, producer: int = -1) -> None:
    data = from_leader(*batches, producer=producer)
    log.append_replicated(data, headers(data), after_gap=after_gap)
