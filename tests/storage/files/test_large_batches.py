"""Batches that would block the event loop are inspected in a thread."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from sprawl.storage.files.large_batches import inspect_content
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch, read_header


@pytest.mark.parametrize(
    ("count", "size", "codec", "in_a_thread"),
    [
        (1, 1_000_000, Codec.NONE, False),
        (300, 10, Codec.LZ4, False),
        (301, 10, Codec.NONE, True),
        (1, 1_000_000, Codec.ZSTD, True),
    ],
)
async def test_only_large_batches_are_inspected_in_a_thread(
    count: int, size: int, codec: Codec, in_a_thread: bool
) -> None:
    asked = 0

    async def thread(work: Callable[[], Any]) -> Any:
        nonlocal asked
        asked += 1
        return work()

    batch = memoryview(build_batch([Record(0, 0, None, bytes(size))] * count, compression=codec))
    assert await inspect_content(batch, read_header(batch), len, thread) >= count * size
    assert asked == in_a_thread
