"""Builds the batches of an idempotent producer."""

from __future__ import annotations

from sprawl_protocol.records import BatchHeader, Record, build_batch, read_header


def batch(
    sequence: int, *, offset: int = 0, count: int = 1, producer: int = 9, epoch: int = 0, time: int = 1_000
) -> BatchHeader:
    records = [Record(0, time, None, b"")] * count
    header = read_header(build_batch(records, producer_id=producer, producer_epoch=epoch, base_sequence=sequence), 0)
    header.base_offset = offset
    return header
