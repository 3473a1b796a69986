"""Formats keys and values for the screen, without changing their characters."""

from __future__ import annotations

import enum
import json
import re
from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.admin.tui.cells import (
    HighlightedText,
)
from sprawl_protocol.primitives import Buffer

_BYTES: Final = 16
_MAX_SHOWN_BYTES: Final = 64 * 1024
"""Longest value that is shown completely."""
_JSON_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|\{\s*}|\[\s*]|[{}[\],:]|[^\s{}[\],:"]+')
_MAX_INDENT: Final = 40
_VISIBLE_BYTES: Final = 30
"""A match within this many bytes is visible even in a narrow column."""
_CONTEXT_BYTES: Final = 14


class Shape(enum.StrEnum):
    """Shows record data as text, JSON or bytes. Data that are not UTF-8 are always shown as bytes."""

    TEXT = "text"
    JSON = "json"
    HEX = "hex"

    def next(self) -> Shape:
        shapes = list(Shape)
        return shapes[(shapes.index(self) + 1) % len(shapes)]


def line_of(data: Buffer | None, shape: Shape, limit: int = 300) -> str | None:
    """Returns the data on one shortened line; None if there are none."""
    if data is None:
        return None
    raw = bytes(data[: limit * 4])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        return raw[:limit].hex(" ") + ("…" if len(data) > limit else "")
    return HighlightedText(text[:limit] + ("…" if len(text) > limit or len(raw) < len(data) else ""))


def excerpt_of(data: Buffer | None, shape: Shape, words: Sequence[str]) -> str | None:
    """Returns a line as `line_of` does, but starts shortly before the first of the words that the data contains."""
    if data is None or not words:
        return line_of(data, shape)

    lowered = bytes(data).lower()
    positions = (lowered.find(word.encode(errors="replace").lower()) for word in words)
    position = next((position for position in positions if position >= 0), 0)
    if position <= _VISIBLE_BYTES:
        return line_of(data, shape)

    start = position - _CONTEXT_BYTES
    while start < position and data[start] & 0xC0 == 0x80:  # inside a UTF-8 sequence
        start += 1
    return f"…{line_of(memoryview(data)[start:], shape)}"


def lines_of(data: Buffer | None, shape: Shape) -> Iterator[str]:
    """Yields the whole value: text as it is, JSON indented, or a hex dump with 16 bytes per line."""
    if data is None:
        yield "null"
        return
    raw = bytes(data[:_MAX_SHOWN_BYTES])
    text = _text(raw, whole=len(raw) == len(data))
    if shape is Shape.HEX or text is None:
        yield from _dumped(raw)
    elif shape is Shape.JSON and _is_json(text):
        yield from map(HighlightedText, _indented(text))
    else:
        yield from text.split("\n")
    if len(data) > _MAX_SHOWN_BYTES:
        yield f"… {len(data) - _MAX_SHOWN_BYTES:,} more bytes. Press e to export the whole record."


def _text(raw: bytes, *, whole: bool) -> str | None:
    """Decodes text. Returns None for invalid UTF-8, and for a leading NUL as in integers and schema IDs.

    Unless the data is `whole`, its last character may be incomplete.
    """
    try:
        text = raw.decode()
    except UnicodeDecodeError as problem:
        if whole or problem.start < len(raw) - 3:
            return None
        text = raw[: problem.start].decode()
    return None if text.startswith("\0") else text


def _is_json(text: str) -> bool:
    try:
        json.loads(text, parse_int=str)  # Python limits the digits of an integer
    except ValueError, RecursionError:
        return False
    return True


def _indented(text: str) -> list[str]:
    """Indents valid JSON by changing only the whitespace between its tokens."""
    lines = [""]
    depth = 0
    for lexeme in _JSON_TOKEN.findall(text):
        if lexeme in ("}", "]"):
            depth -= 1
            lines.append("  " * min(depth, _MAX_INDENT))
        lines[-1] += ": " if lexeme == ":" else lexeme if lexeme[0] == '"' else "".join(lexeme.split())
        if lexeme in ("{", "[", ","):
            depth += lexeme != ","
            lines.append("  " * min(depth, _MAX_INDENT))
    return lines


def _dumped(raw: bytes) -> Iterator[str]:
    for at in range(0, max(1, len(raw)), _BYTES):
        part = raw[at : at + _BYTES]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield f"{at:06x}  {part.hex(' '):<{3 * _BYTES}} {letters}"
