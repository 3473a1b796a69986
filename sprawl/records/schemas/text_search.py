"""Finds a text in the bytes of a record, however a producer has spelled it.

Python's and PHP's JSON write `Björn` as `Bj\\u00f6rn`, Go's writes `<` as `\\u003c`, and macOS writes `ö` as two
characters. Case does not matter.
"""

from __future__ import annotations

import json
import re
import unicodedata
from typing import Final

_ESCAPES: Final = re.compile(r"""(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])++""")
_NEVER_ESCAPED: Final = re.compile(r"[a-z0-9 ._:,@#-]*")
_DEEPEST: Final = 3
"""Maximum depth of JSON nested in JSON strings."""
_PART_BYTES: Final = 256 * 1024
_LONGEST_SPELLING: Final = 64
"""Bytes of one letter with its accents, as escapes at the deepest level."""


class TextSearch:
    def __init__(self, text: str) -> None:
        self._text = folded(text)
        self._bytes = text.encode("utf-8", "replace").lower()
        self._has_one_spelling = text.isascii() and _NEVER_ESCAPED.fullmatch(self._text) is not None
        self._overlap = _LONGEST_SPELLING * len(text)

    def is_in(self, data: bytes) -> bool:
        """Searches large data in parts, because undoing escapes takes 30 times the memory of a text."""
        if len(data) <= _PART_BYTES:
            return self._is_in_part(data)
        starts = range(0, len(data), _PART_BYTES)
        return any(self._is_in_part(data[start : start + _PART_BYTES + self._overlap]) for start in starts)

    def _is_in_part(self, data: bytes) -> bool:
        if self._bytes in data.lower():
            return True
        if self._has_one_spelling or (data.isascii() and b"\\" not in data and not self._text.isascii()):
            return False
        text = data.decode(errors="replace")
        for _ in range(_DEEPEST):
            if self._text in folded(text):
                return True
            if "\\" not in text:
                return False
            text = _ESCAPES.sub(_unescaped, text)
        return self._text in folded(text)


def folded(text: str) -> str:
    """Returns the form in which texts are compared."""
    return unicodedata.normalize("NFC", text.casefold())


def _unescaped(escapes: re.Match[str]) -> str:
    text: str = json.loads(f'"{escapes[0]}"')
    return text
