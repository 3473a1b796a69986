"""Parses Java properties files, such as Kafka's `server.properties`, into entries with their line numbers."""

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


_CONTINUED: Final = re.compile(r"(?<!\\)((?:\\\\)*)\\\r?\n[ \t\f]*")
"""Matches the end of a line that a backslash continues."""
_INVALID_ESCAPE: Final = re.compile(r"(?<!\\)((?:\\\\)*)\\u(?![0-9a-fA-F]{4})")
_ADVICE: Final = "\\u must be followed by the four hexadecimal digits of a character"


def parse_properties(text: str) -> Iterator[PropertyLine]:
    """Yields the entries of a Java properties file. Raises `PropertiesError`."""
    for entry in entries_and_errors(text):
        if isinstance(entry, PropertiesError):
            raise entry
        yield entry


def entries_and_errors(text: str) -> Iterator[PropertyLine | PropertiesError]:
    """Yields an entry or an error for each line, so that an invalid line does not hide the others."""
    from javaproperties import KeyValue, parse  # most commands read no properties

    line = 1
    for element in parse(_INVALID_ESCAPE.sub("\\1\ud800?", text)):  # the library would stop at an invalid escape
        if isinstance(element, KeyValue):
            is_valid = not re.search("[\ud800-\udfff]", element.key + element.value)
            yield (
                PropertyLine(element.key, element.value, line)
                if is_valid
                else PropertiesError(f"line {line}: {_ADVICE}")
            )
        line += len(re.findall(r"\r\n?|\n", element.source))


def parse_value(text: str) -> str:
    """Returns the value of a line `key=text`, but keeps line breaks in it. Raises `PropertiesError`."""
    value = text.lstrip(" \t\f")
    if "\\" not in value:
        return value
    from javaproperties import unescape

    try:
        return unescape(_CONTINUED.sub(r"\1", value)).encode().decode()
    except ValueError:  # its message would quote the value, which may be a password
        raise PropertiesError(_ADVICE) from None
