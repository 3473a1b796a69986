"""Reads standard input as lines of UTF-8, and yields them as soon as they arrive.

The input may be a pipe, a terminal or a file. No thread blocks on it, so Ctrl-C ends a command immediately.
"""

from __future__ import annotations

import asyncio
import codecs
import json
import os
import sys
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Final

from sprawl.base.config.named_files import was_read
from sprawl.base.config.text_files import EncodingError

_READ: Final = 64 * 1024
_COMPRESSED: Final = {
    b"\x1f\x8b": "gunzip -c",
    b"\x28\xb5\x2f\xfd": "zstd -dc",
    b"\xfd7zXZ": "xz -dc",
    b"PK\x03\x04": "unzip -p",
}
"""Decompression commands, by a file's magic bytes."""
_LONGEST_MARK: Final = max(map(len, _COMPRESSED))


async def input_lines(wanted: Callable[[], int] = lambda: _READ) -> AsyncGenerator[list[bytes]]:
    """Yields lines, and leaves any further input for the next program, as `head` does with a file.

    `wanted` returns the number of lines that are still due. Raises `EncodingError`.
    """
    begun: list[bytes] = []
    """A line whose end is still to come."""
    async with aclosing(_pieces(wanted)) as pieces, aclosing(_as_utf8(pieces)) as text:
        async for piece in text:
            first, *others = piece.split(b"\n")
            begun.append(first)
            if others:
                yield [line.removesuffix(b"\r") for line in (b"".join(begun), *others[:-1])]
                begun = others[-1:]
    if rest := b"".join(begun):
        yield [rest.removesuffix(b"\r")]


async def _as_utf8(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Converts input that has a byte-order mark. All other input stays bytes. Raises `EncodingError`."""
    beginning = b""
    async for piece in pieces:
        beginning += piece
        if len(beginning) >= _LONGEST_MARK or b"\n" in beginning:
            break
    for mark, program in _COMPRESSED.items():
        if beginning.startswith(mark):
            raise EncodingError(f"is compressed: pass it through `{program}` first")
    encoding = json.detect_encoding(beginning)
    if encoding not in ("utf-16", "utf-32"):  # the other results are UTF-8, or guesses without a mark
        yield beginning.removeprefix(codecs.BOM_UTF8)
        async for piece in pieces:
            yield piece
        return
    decoder = codecs.getincrementaldecoder(encoding)()
    try:
        yield decoder.decode(beginning).encode()
        async for piece in pieces:
            yield decoder.decode(piece).encode()
        yield decoder.decode(b"", True).encode()
    except UnicodeError as problem:
        raise EncodingError(f"starts as {encoding.upper()}, but is not valid in that encoding ({problem})") from None


def first_line() -> str:
    """Reads the first line without its end, for example a password, and no further. Raises `EncodingError`."""

    async def first() -> bytes:
        async with aclosing(input_lines(lambda: 1)) as found:
            return (await anext(found, [b""]))[0]

    try:
        return asyncio.run(first()).decode()
    except UnicodeDecodeError:
        raise EncodingError("is not UTF-8") from None


async def _pieces(wanted: Callable[[], int]) -> AsyncGenerator[bytes]:
    """Yields chunks of input. A line has at least one byte, so reading one byte per wanted line never reads too far."""
    try:
        source = sys.stdin.fileno()
    except OSError, ValueError:  # it is kept in memory
        yield sys.stdin.buffer.read()
        return
    if was_read(source):
        raise EncodingError(
            "is already used for the settings of an option: write the settings to a file, and pass that file to the "
            "option instead"
        )
    while True:
        await _readable(source)
        piece = os.read(source, min(wanted(), _READ))
        if not piece:
            return
        yield piece


async def _readable(source: int) -> None:
    """Returns once there is something to read. A file always has something."""
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(source, ready.set)
    except PermissionError:  # the system cannot watch this input, and reads of it never block
        return
    try:
        await ready.wait()
    finally:
        loop.remove_reader(source)
