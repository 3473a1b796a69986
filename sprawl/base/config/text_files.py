"""Decodes users' text files: UTF-8, UTF-16 or UTF-32, with or without a byte-order mark.

It takes a whole file or a stream in chunks. An `EncodingError` gives the line and the fix. All code that reads such
files uses this module.
"""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte-order marks. UTF-32 comes first, because its mark begins with that of UTF-16."""


class EncodingError(ValueError):
    """The encoding of a text is invalid or ambiguous. The message names the line."""


def decode_text(raw: bytes, *, properties: bool = False) -> str:
    """The text of a file. Java's properties files may be in Latin-1 as well. Raises `EncodingError`."""
    mark, encoding = _encoding_of(raw)
    try:
        return raw[len(mark) :].decode(encoding)
    except UnicodeDecodeError as problem:
        if properties and encoding == "utf-8" and not mark:
            return _decode_latin(raw)
        raise _undecodable(raw, encoding, problem.start + len(mark)) from None


def encoding_at(beginning: bytes) -> str:
    """Returns the codec for a file that begins with these bytes. The codec strips the byte-order mark."""
    _, encoding = _marked(beginning)
    return "utf-8-sig" if encoding == "utf-8" else encoding.rpartition("-")[0]


class TextStream:
    """Turns a stream into UTF-8 without a byte-order mark. Without a mark, its bytes stay as they are."""

    def __init__(self) -> None:
        self._decoder: codecs.IncrementalDecoder | None = None
        self._begun = False
        self._held = b""
        """Buffered bytes that may be the start of a byte-order mark."""

    def feed(self, piece: bytes, *, last: bool = False) -> bytes:
        """Returns the text decoded so far. Raises `EncodingError`."""
        if not self._begun:
            piece = self._held + piece
            if not last and any(len(piece) < len(mark) and mark.startswith(piece) for mark, _ in _MARKS):
                self._held = piece
                return b""
            self._begun = True
            mark, encoding = _marked(piece)
            piece = piece[len(mark) :]
            if encoding != "utf-8":
                self._decoder = codecs.getincrementaldecoder(encoding)()
        if self._decoder is None:
            return piece
        try:
            return self._decoder.decode(piece, last).encode()
        except UnicodeError as problem:
            raise EncodingError(f"starts as UTF-16 or UTF-32, but is not valid in that encoding ({problem})") from None


def _encoding_of(raw: bytes) -> tuple[bytes, str]:
    mark, encoding = _marked(raw)
    if not mark and raw.count(0) * 4 > len(raw):  # ASCII has a zero for every letter in UTF-16
        if 0 not in raw[::2]:
            return b"", "utf-16-le"
        if 0 not in raw[1::2]:
            return b"", "utf-16-be"
    return mark, encoding


def _marked(raw: bytes) -> tuple[bytes, str]:
    return next(((mark, encoding) for mark, encoding in _MARKS if raw.startswith(mark)), (b"", "utf-8"))


def _decode_latin(raw: bytes) -> str:
    """Decodes Windows-1252, which has letters where Latin-1 has control characters. Raises `EncodingError`."""
    kept = raw.decode("utf-8", "surrogateescape")
    odd = [at for at, char in enumerate(kept) if char > "\x7f"]
    wrong = next(at for at in odd if "\udc80" <= kept[at] <= "\udcff")
    if not all("\udc80" <= kept[at] <= "\udcff" for at in odd):
        line = kept.count("\n", 0, wrong) + 1
        raise EncodingError(f"line {line} is not UTF-8, although other lines are: save the whole file as UTF-8")
    try:
        return raw.decode("cp1252")
    except UnicodeDecodeError as problem:
        raise _undecodable(raw, "utf-8", problem.start) from None


def _undecodable(raw: bytes, encoding: str, at: int) -> EncodingError:
    if encoding != "utf-8":
        return EncodingError(f"is in {encoding.upper()} and damaged or cut off at byte {at}: save it as UTF-8")
    line = raw.count(b"\n", 0, at) + 1
    return EncodingError(
        f"line {line} is not UTF-8 (byte 0x{raw[at]:02X}, as in Latin-1 or another code page): save the file as UTF-8"
    )
