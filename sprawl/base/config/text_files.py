"""Decodes users' text files, which may be in UTF-8, or in UTF-16 with a byte-order mark."""

from __future__ import annotations


class EncodingError(ValueError):
    """The encoding of a text is not supported. The message has the fix."""


def decode_text(raw: bytes, *, properties: bool = False) -> str:
    """Returns the text of a file. Java's properties files may be in Latin-1 as well. Raises `EncodingError`."""
    if raw.isascii() and 0 not in raw:  # most files are, and need not wait for the import
        return raw.decode()
    from ftfy import guess_bytes

    try:
        text, encoding = guess_bytes(raw)
    except UnicodeDecodeError as problem:
        raise EncodingError(f"is in UTF-16 and damaged or cut off at byte {problem.start}: save it as UTF-8") from None
    if "\0" in text[:2]:
        raise EncodingError("is binary, UTF-32, or UTF-16 without a byte-order mark: save the file as UTF-8")
    is_latin_1 = encoding != "macroman" and raw.decode(errors="ignore").isascii()  # and no part is UTF-8
    if not encoding.startswith("utf") and not (properties and is_latin_1):
        line = raw.decode(errors="replace").partition("\ufffd")[0].count("\n") + 1
        raise EncodingError(f"line {line} is not UTF-8: save the whole file as UTF-8")
    return text.removeprefix("\ufeff")
