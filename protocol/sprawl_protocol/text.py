"""The rule for text: valid Unicode, and at most 32,767 bytes in UTF-8.

Requests that brokers forward and records that they store can hold no other text. Every entry point applies this rule:
the parsers of Kafka's messages, the HTTP API, logins and `sprawl-admin`. The module imports nothing heavy, because the
command line needs it at startup.
"""

from __future__ import annotations

from typing import Final

from sprawl_protocol.errors import ProtocolError

MAX_TEXT_BYTES: Final = 2**15 - 1
"""Longest string. Compact lengths could be larger, but Kafka rejects them too."""
MAX_UNCHECKED_BYTES: Final = MAX_TEXT_BYTES // 3
"""Up to this size, a string fits even if the three bytes of U+FFFD replace each of its bytes."""
_MAX_DIGITS: Final = 20


class InvalidFieldError(ValueError):
    """A field has a value that cannot be stored or forwarded. The message names the field."""


class ReplacementOverflowError(ProtocolError):
    """A well-formed message has a string that is too long once its invalid UTF-8 is replaced."""

    def __init__(self, data: bytes, size: int) -> None:
        super().__init__(
            f"a string has {size} bytes after its invalid UTF-8 is replaced; {MAX_TEXT_BYTES} is the limit"
        )
        self.data = data


def is_unicode(text: str) -> bool:
    """Returns False for text with a lone surrogate, which JSON escapes and undecodable arguments produce."""
    if text.isascii():
        return True
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def check_text(text: str, field: str, max_bytes: int | None = MAX_TEXT_BYTES) -> None:
    """Checks that a string is valid Unicode and fits into `max_bytes`.

    Raises `InvalidFieldError`, whose message omits the string because it may be a password.
    """
    try:
        size = len(text) if text.isascii() else len(text.encode())
    except UnicodeEncodeError as error:
        raise InvalidFieldError(
            f"{field} is not valid Unicode: character {error.start + 1} is an unpaired surrogate "
            f"(U+{ord(text[error.start]):04X}); remove it, or send the whole character"
        ) from None
    if max_bytes is not None and size > max_bytes:
        raise InvalidFieldError(f"{field} is too long: it has {size} bytes in UTF-8, and the limit is {max_bytes}")


def decode_string(data: bytes | memoryview) -> str:
    """Decodes a string of a message. Invalid UTF-8 becomes U+FFFD, as in Kafka, because some clients send Latin-1.

    Raises `ReplacementOverflowError` if the replacements make the string too long to be encoded again.
    """
    text = str(data, "utf-8", "replace")
    if len(data) > MAX_UNCHECKED_BYTES and (size := len(text.encode())) > MAX_TEXT_BYTES:
        raise ReplacementOverflowError(bytes(data), size)
    return text


def whole_number(text: str) -> int | None:
    """Parses up to 20 ASCII digits, and returns None for other text.

    `str.isdigit` is no guard for `int`, which raises `ValueError` for "²" and for more than 4,300 digits.
    """
    return int(text) if len(text) <= _MAX_DIGITS and text.isascii() and text.isdecimal() else None
