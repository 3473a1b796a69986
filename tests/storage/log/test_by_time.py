"""Timestamp lookup within one batch, without blocking the event loop on large batches."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from sprawl.storage.files.large_batches import TimestampMatch, first_record, max_timestamp_from
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch, read_header, stamp, stamp_log_append_time
from tests.protocol.crafting import around


class Thread:
    def __init__(self) -> None:
        self.calls = 0

    async def __call__(self, work: Callable[[], Any]) -> Any:
        self.calls += 1
        return work()


@pytest.mark.parametrize(("count", "codec", "calls"), [(9, Codec.NONE, 0), (900, Codec.NONE, 2), (900, Codec.LZ4, 2)])
async def test_timestamp_lookup_returns_first_record_at_or_after_time(count: int, codec: Codec, calls: int) -> None:
    batch = memoryview(build_batch([Record(0, 1_000 + at // 3, None, b"") for at in range(count)], compression=codec))
    stamp(batch, 0, 50, 4)
    header, thread = read_header(batch), Thread()
    assert await first_record(batch, header, 1_002, 0, thread) == TimestampMatch(56, 1_002, 4)
    assert await max_timestamp_from(batch, header, 57, thread) == 1_000 + (count - 1) // 3
    assert thread.calls == calls
    assert await first_record(batch, header, 1_000, 54, thread) == TimestampMatch(54, 1_001, 4)
    assert await first_record(batch, header, 99_999, 0, thread) is None
    assert await max_timestamp_from(batch, header, 50 + count, thread) == -1


async def test_timestamp_lookup_uses_log_append_time() -> None:
    batch = memoryview(build_batch([Record(0, at, None, b"") for at in range(5)]))
    header = read_header(batch)
    stamp_log_append_time(batch, 0, header, 9_000)
    assert await first_record(batch, header, 5, 3, Thread()) == TimestampMatch(3, 9_000, -1)


async def test_timestamp_lookup_finds_nothing_in_an_empty_batch() -> None:
    batch = memoryview(empty_batch(5, 9, 1))
    assert await first_record(batch, read_header(batch), 0, 0, Thread()) is None


async def test_timestamp_lookup_in_an_unreadable_batch_uses_its_max_timestamp() -> None:
    batch = memoryview(around(bytes(50), 3))
    header = read_header(batch)
    assert await first_record(batch, header, 0, 1, Thread()) == TimestampMatch(1, header.max_timestamp, -1)
