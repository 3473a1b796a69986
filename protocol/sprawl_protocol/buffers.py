"""Decides when the bytes of a batch are copied, and when they are shared.

A small batch is `bytes`, because compiled code copies it faster than it can create a view. A large batch is a view of
the receive buffer, and is never copied.
"""

from __future__ import annotations

from typing import Final

from sprawl_protocol.primitives import Buffer

SMALL_BYTES: Final = 8 * 1024
"""Buffers below this size are copied."""


def cut(buffer: Buffer, start: int, end: int) -> Buffer:
    """Returns a part for reading. It may share its memory with `buffer`."""
    if end - start < SMALL_BYTES:
        if isinstance(buffer, bytes):
            return buffer[start:end]
        if isinstance(buffer, bytearray):
            return buffer[start:end]
    return memoryview(buffer)[start:end]


def window(buffer: Buffer, start: int, size: int) -> bytes:
    """Returns `bytes` that begin at `start`. They have at least `size` bytes, unless the buffer ends earlier."""
    if isinstance(buffer, bytes):
        return buffer[start : start + size] if start else buffer
    return bytes(buffer[start : start + size])


def writable(buffer: Buffer) -> memoryview:
    """Returns a view of the buffer, or of a copy if the buffer is read-only."""
    view = memoryview(buffer)
    return memoryview(bytearray(view)) if view.readonly else view
