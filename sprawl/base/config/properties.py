"""Parses Java properties files, such as Kafka's `server.properties`, into entries with their line numbers.

It follows `java.util.Properties.load`: comments start with `#` or `!`, the separator is `=`, `:` or whitespace, a
backslash continues a line, and escapes are decoded.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class PropertyLine:
    key: str
    value: str
    line: int


class PropertiesError(ValueError):
    """A syntax error in a properties file. The message has the line number."""


_BLANKS: Final = " \t\f"
_CONTINUED: Final = re.compile(r"(?<!\\)((?:\\\\)*)\\\r?\n[ \t\f]*")
"""Matches the end of a line that a backslash continues."""
_ENTRY: Final = re.compile(r"((?:\\.?|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)", re.DOTALL)
"""Matches any line: a key, a separator and a value."""
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_ESCAPES: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def parse_properties(text: str) -> Iterator[PropertyLine]:
    """Yields the entries of a Java properties file. Raises `PropertiesError`."""
    for entry in entries_and_errors(text):
        if isinstance(entry, PropertiesError):
            raise entry
        yield entry


def entries_and_errors(text: str) -> Iterator[PropertyLine | PropertiesError]:
    """Yields an entry or an error for each line, so that an invalid line does not hide the others."""
    for number, line in _logical_lines(text):
        _, key, value, _ = _ENTRY.split(line, maxsplit=1)
        try:
            yield PropertyLine(_unescape(key, number), _unescape(value, number), number)
        except PropertiesError as problem:
            yield problem


def parse_value(text: str) -> str:
    """Returns the value of a line `key=text`, but keeps line breaks in it. Raises `PropertiesError`."""
    return _unescape(_CONTINUED.sub(r"\1", text.lstrip(_BLANKS)), 1)


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yields lines with their numbers from 1, joining continuations and skipping comments and blank lines."""
    held, start = "", 0
    lines = text.replace("\r\n", "\n").replace("\r", "\n").split("\n")
    for number, raw in enumerate(lines, 1):
        line = raw.lstrip(_BLANKS)
        if not start and (not line or line[0] in "#!"):
            continue
        start = start or number
        backslashes = len(line) - len(line.rstrip("\\"))
        if backslashes % 2:
            held += line[:-1]
            continue
        if held or line:
            yield start, held + line
        held, start = "", 0
    if held:
        yield start, held


def _unescape(text: str, line: int) -> str:
    if "\\" not in text:
        return text

    def character(escape: re.Match[str]) -> str:
        if escape[1] == "u":
            raise PropertiesError(f"line {line}: \\u must be followed by four hexadecimal digits")
        return chr(int(escape[1][1:], 16)) if len(escape[1]) > 1 else _ESCAPES.get(escape[1], escape[1])

    try:  # Java writes an emoji as two escapes, one for each half of its surrogate pair
        return _ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        raise PropertiesError(f"line {line}: \\u is an unpaired surrogate") from None
