"""Parses records from JSON: one object per line, objects that span lines, or an array of objects.

`topic consume --format json` prints the first form, `jq` the second, and many tools export the third.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from sprawl.operations.records.record_lines import LineError, RecordLine, Warn, record_of_json, text_of_line
from sprawl.records.schemas.exact_json import exact_number

_DECODER: Final = json.JSONDecoder(parse_float=exact_number)
_BRACKETS: Final = re.compile(r'"(?:[^"\\]|\\.)*"|[{}\[\]]')
_BLANKS: Final = re.compile(r"[ \t\r\n]*")
_DEPTH: Final = {"{": 1, "[": 1, "}": -1, "]": -1}
_PARTS: Final = frozenset(
    {"key", "value", "headers", "partition", "timestamp", "key_schema", "value_schema"}
    | {"topic", "offset", "key_problem", "value_problem"}  # `topic consume` prints these, too
)
_MAX_NAMED: Final = 20


class JsonRecords:
    """A `RecordSource` for JSON, which takes linear time even if an object spans many lines."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self._left_out: set[str] = set()
        """Fields that a warning has named."""
        self._in_list = False
        self._begun: list[str] = []
        """Lines of an object whose end is still to come."""
        self._length = 0
        self._depth = 0
        """Number of open brackets in the incomplete object."""
        self._due = 0
        """Length at which the incomplete object is parsed again, because it may be malformed and never end."""

    def read(self, line: bytes) -> Iterator[RecordLine]:
        """Consumes a line, and yields the records that it completes. Raises `LineError`."""
        text = text_of_line(line)
        if self._begun:
            self._depth += _open_brackets(text)
            self._length += len(text)
            self._begun.append(text)
            if self._depth > 0 and self._length < self._due:
                return
            text, self._begun = "\n".join(self._begun), []
        yield from self._records(text)

    def end(self) -> Iterable[RecordLine]:
        """Checks that the input does not end inside an object or array. Raises `LineError`."""
        if self._begun:
            raise LineError(f"the input ends inside a JSON object that begins with {self._begun[0][:80]!r}")
        if self._in_list:
            raise LineError("the input ends inside a JSON array: the closing ] is missing")
        return ()

    def _record(self, fields: Any) -> RecordLine:
        record = record_of_json(fields)
        if len(self._left_out) < _MAX_NAMED and (unknown := fields.keys() - _PARTS - self._left_out):
            self._left_out |= unknown
            self._warn(
                f"unknown record fields are ignored: {', '.join(map(repr, sorted(unknown)))}. To write whole objects "
                "as values, pass one on each line, without --format json"
            )
        return record

    def _records(self, text: str) -> Iterator[RecordLine]:
        at = _end_of_blanks(text, 0)
        while at < len(text):
            sign = text[at]
            if sign == "[" and not self._in_list:
                self._in_list = True
            elif sign == "]" and self._in_list:
                self._in_list = False
            elif sign != ",":
                value, at = self._value(text, at)
                if at < 0:
                    return
                yield self._record(value)
                at -= 1
            at = _end_of_blanks(text, at + 1)

    def _value(self, text: str, at: int) -> tuple[Any, int]:
        """Returns a value and its end. The end is -1 if it is on a later line."""
        try:
            return _DECODER.raw_decode(text, at)
        except json.JSONDecodeError as problem:
            if text[at] not in "{[" or problem.pos < len(text.rstrip()):
                wrong = text[problem.pos : problem.pos + 20]
                raise LineError(f"{text[at : at + 80]!r} is not valid JSON: {problem.msg}: {wrong!r}") from None
        except RecursionError:
            raise LineError("a value is nested too deeply") from None
        self._begun, self._length = [text[at:]], len(text) - at
        self._depth, self._due = _open_brackets(text[at:]), 2 * self._length
        return None, -1


def _end_of_blanks(text: str, at: int) -> int:
    blanks = _BLANKS.match(text, at)
    assert blanks is not None, "it also matches no blanks"
    return blanks.end()


def _open_brackets(text: str) -> int:
    return sum(_DEPTH.get(token, 0) for token in _BRACKETS.findall(text))
