"""Finds runs of consecutive batches with contiguous offsets."""

from __future__ import annotations

import pytest

from sprawl_protocol.batches import end_of_whole, in_a_row
from sprawl_protocol.records import Record, build_batch

EPOCH = 3


def batch(base: int, epoch: int = EPOCH) -> bytes:
    records = [Record(0, 1000, None, b"x" * 20), Record(1, 1000, None, b"y" * 20)]
    return bytes(build_batch(records, base_offset=base, leader_epoch=epoch))


SIZE = len(batch(0))


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


@pytest.mark.parametrize(
    ("third", "why"),
    [
        (batch(15), "a gap"),
        (batch(12), "an offset that was there before"),
        (batch(14, epoch=4), "another leader epoch"),
        (flipped(batch(14), SIZE - 1), "a changed record"),
        (flipped(batch(14), 11), "another length"),
        (flipped(batch(14), 16), "another format"),
        (flipped(batch(14), 23), "a last offset below the first"),
        (batch(14)[:-1], "an end that is missing"),
        (b"", "nothing more"),
    ],
    ids=lambda value: value.replace(" ", "-") if isinstance(value, str) else "",
)
def test_run_of_plain_batches_ends_before_irregular_batch(third: bytes, why: str) -> None:
    data = memoryview(batch(10) + batch(12) + third)
    assert in_a_row(data, 0, len(data), 10, EPOCH, 100) == (2 * SIZE, 14), why


def test_run_of_batches_stops_at_the_offset_or_byte_limit() -> None:
    data = memoryview(b"".join(batch(base) for base in range(10, 20, 2)))
    assert in_a_row(data, 0, len(data), 10, EPOCH, 20) == (5 * SIZE, 20)
    assert in_a_row(data, 0, len(data), 10, EPOCH, 15) == (2 * SIZE, 14)
    assert in_a_row(data, 0, 3 * SIZE - 1, 10, EPOCH, 20) == (2 * SIZE, 14)
    assert in_a_row(data, SIZE, len(data), 12, EPOCH, 14) == (2 * SIZE, 14)
    assert in_a_row(data, 0, len(data), 11, EPOCH, 20) == (0, 11)


def test_partial_batch_at_end_is_excluded() -> None:
    data = batch(10) + batch(12)
    assert end_of_whole(memoryview(data), 0) == len(data)
    assert end_of_whole(memoryview(data + batch(14)[:70]), SIZE) == len(data)
    assert end_of_whole(memoryview(data[:-1]), 0) == SIZE
    assert end_of_whole(memoryview(data[:-1]), SIZE) == SIZE
