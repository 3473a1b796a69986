"""Segment scans: I/O throttling, and reassembly of batches from chunks."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.runtime.cooperative import without_thread
from sprawl.storage.cleanup.walking import IoThrottler, whole_batches
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import Record, build_batch, headers
from tools.simulated_runtime import Simulation

SEGMENT = b"".join(build_batch([Record(0, 1000, None, b"x" * 50)], base_offset=offset) for offset in range(20))


def test_io_throttler_keeps_the_average_rate() -> None:
    async def story() -> None:
        pace, clock = IoThrottler(lambda: 1000.0), world.driver.runtime.clock
        began = clock.monotonic()
        for _ in range(100):
            await pace.throttle(50)
        assert 4.9 <= clock.monotonic() - began <= 5.1

    with Simulation(1) as world:
        world.run(story())


def test_raising_the_io_rate_shortens_a_pending_wait() -> None:
    async def story() -> None:
        rate = 1.0
        pace, clock = IoThrottler(lambda: rate), world.driver.runtime.clock
        began = clock.monotonic()
        waiting = asyncio.create_task(pace.throttle(1_000_000))
        await asyncio.sleep(10.0)
        assert not waiting.done()
        rate = 1e9
        await waiting
        assert clock.monotonic() - began < 12.0

    with Simulation(1) as world:
        world.run(story())


async def offsets_in(pieces):
    async def stream():
        for piece in pieces:
            yield piece

    wholes = whole_batches(stream(), without_thread)
    return [header.base_offset async for batches in wholes for _, header in headers(batches)]


def in_pieces(data, size):
    return (data[start : start + size] for start in range(0, len(data), size))


@pytest.mark.parametrize("size", [1, 100, len(SEGMENT)])
async def test_batches_may_span_pieces(size):
    assert await offsets_in(in_pieces(SEGMENT, size)) == list(range(20))


async def test_segment_ending_inside_a_batch_raises_protocol_error():
    with pytest.raises(ProtocolError, match="ends within a batch"):
        await offsets_in([SEGMENT[:-1]])


async def test_corrupt_header_fails_before_the_rest_is_read():
    pieces = in_pieces(bytes(100) + SEGMENT, 100)
    with pytest.raises(ProtocolError, match="magic 0"):
        await offsets_in(pieces)
    assert b"".join(pieces) == SEGMENT
