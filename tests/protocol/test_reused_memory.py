"""Buffers of large frames are reused, but never while a view of them exists."""

from __future__ import annotations

import struct

from sprawl_protocol.framing import FrameReader, ReusedMemory

SIZE = 300_000


def test_released_buffer_is_reused() -> None:
    memory = ReusedMemory()
    first = memory.allocate(SIZE)
    memory.give_back(first)
    assert len(first) >= SIZE
    assert memory.allocate(SIZE - 1000) is first
    assert memory.allocate(SIZE) is not first, "it is in use"


def test_buffer_with_a_live_view_is_not_reused() -> None:
    memory = ReusedMemory()
    first = memory.allocate(SIZE)
    view = memoryview(first)[10:20]
    memory.give_back(first)
    assert memory.allocate(SIZE) is not first
    view.release()
    memory.give_back(first)
    assert memory.allocate(SIZE) is first


def test_small_frames_do_not_reuse_large_buffers() -> None:
    memory = ReusedMemory()
    first = memory.allocate(SIZE)
    memory.give_back(first)
    assert len(memory.allocate(SIZE // 2)) < SIZE
    assert len(memory.allocate(1000)) == 1000


def test_buffer_pool_size_is_bounded() -> None:
    memory = ReusedMemory(8 * 1024 * 1024)
    taken = [memory.allocate(1024 * 1024) for _ in range(20)]
    for each in taken:
        memory.give_back(each)
    again = [memory.allocate(1024 * 1024) for _ in range(20)]
    assert 0 < len({id(each) for each in taken} & {id(each) for each in again}) <= 8
    memory.give_back(bytearray(64 * 1024 * 1024))
    assert memory.size <= 8 * 1024 * 1024


def test_reused_buffer_leaks_no_bytes_of_the_previous_frame() -> None:
    memory = ReusedMemory()
    reader = FrameReader(allocate=memory.allocate)
    for filling, size in ((b"a", SIZE), (b"b", SIZE - 5000)):
        stream = struct.pack(">i", size) + filling * size
        frames: list[memoryview] = []
        while stream:
            buffer = reader.get_buffer()
            count = min(len(buffer), len(stream))
            buffer[:count] = stream[:count]
            stream = stream[count:]
            del buffer
            frames += reader.advance(count)
        (frame,) = frames
        assert bytes(frame) == filling * size
        owner = frame.obj
        assert isinstance(owner, bytearray)
        del frame, frames
        memory.give_back(owner)
    assert memory.allocate(SIZE) is owner
