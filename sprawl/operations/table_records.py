"""Finds records in CSV, as the console's downloads and spreadsheets have it.

The columns `key`, `value`, `value.FIELD`, `headers.NAME`, `partition` and `time` are parts of a record. A table without
any column for a value has the fields of one object in each row.

Downloads have an additional column `record` with the exact record, because a cell does not show whether `15` is a
number or text. It counts wherever the other cells were not changed.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from sprawl.operations.record_lines import LineError, RecordLine, record_of_json
from sprawl.schemas.exact_json import COMPACT, exact_number, write_json

_SEPARATORS: Final = (",", ";", "\t", "|")
_EXACT: Final = "record"
_OTHERS: Final = "others"
"""Column of the console for what has no column of its own: `{COLUMN: CELL}`."""
_VALUE: Final = "value"
_FIELD: Final = "value."
_HEADER: Final = "headers."
_REPEATED: Final = re.compile(r"(.*)\[[1-9]\d*\]", re.DOTALL)
"""Matches the column of a header that a record has several times."""
_TITLES: Final = frozenset(("key", _VALUE, _EXACT, "partition", "offset", "time", "timestamp"))
_MARKED: Final = re.compile(r"'(?=\s*[-+=@\d])")
"""An apostrophe that keeps spreadsheets from changing the text behind it."""
_WORDS: Final = {"TRUE": "true", "FALSE": "false"}
_SPREADSHEET: Final = 32_767
"""Characters that Excel keeps in a cell."""


class TableRecords:
    """A `RecordSource`."""

    def __init__(self) -> None:
        self._begun: list[str] = []
        """Lines of a row whose quoted cell has not ended."""
        self._separator = ""
        self._titles: list[str] = []

    def read(self, line: bytes) -> Iterator[RecordLine]:
        """Raises `LineError`."""
        try:
            text = line.decode()
        except UnicodeDecodeError as problem:
            raise LineError(f"is not UTF-8: {problem}") from None
        if self._begun and '"' not in text:
            self._begun.append(text)
            return
        self._begun.append(text)
        rows = self._rows("\n".join(self._begun))
        if rows is None:
            return
        self._begun = []
        for cells in rows:
            if not any(map(str.strip, cells)):
                continue
            if self._titles:
                yield self._record(cells)
            elif not cells[0].lower().startswith("sep="):
                self._begin(cells)

    def end(self) -> None:
        """Raises `LineError`."""
        if self._begun:
            raise LineError(f'the text ends within a quoted cell: its " is missing in {self._begun[0][:80]!r}')

    def _rows(self, text: str) -> list[list[str]] | None:
        """Returns one row, or all of a file whose lines end with CR alone. Returns None if a quoted cell goes on in the
        next line. Raises `LineError`."""
        separators = (self._separator,) if self._separator else _SEPARATORS
        found: list[list[str]] = [[]]
        for separator in separators:
            lines = io.StringIO(text, newline="")
            try:
                rows = list(csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True))
            except csv.Error as problem:
                if "unexpected end" in str(problem):
                    return None
                if len(separators) == 1:
                    raise LineError(f"{text[:80]!r} is no row of CSV: {problem}") from None
                continue
            if rows and len(rows[0]) > len(found[0]):
                found = rows
                self._chosen = separator
        return found

    def _begin(self, cells: Sequence[str]) -> None:
        """Takes the titles of the columns. A heading above them has one cell. Raises `LineError`."""
        titles = [_title(each.strip()) for each in cells]
        while titles and not titles[-1]:
            titles.pop()
        if not _TITLES.intersection(titles) and sum(map(bool, titles)) == 1:
            return
        twice = next((each for at, each in enumerate(titles) if each in titles[:at]), None)
        if twice is not None or "" in titles:
            raise LineError("a column has no title" if twice is None else f"two columns have the title {twice!r}")
        self._separator = self._chosen
        of_value = any(each in (_VALUE, _EXACT) or each.startswith(_FIELD) for each in titles)
        self._titles = titles if of_value else [f"{_FIELD}{each.strip()}" for each in cells[: len(titles)]]

    def _record(self, cells: Sequence[str]) -> RecordLine:
        if len(cells) > len(self._titles) and any(cells[len(self._titles) :]):
            raise LineError(f"has {len(cells)} cells, but the table has {len(self._titles)} columns")
        row = dict(zip(self._titles, cells, strict=False))
        if others := row.pop(_OTHERS, ""):
            row |= _object(others, _OTHERS)
        exact = row.pop(_EXACT, "")
        return record_of_json(_changed(_object(exact, _EXACT), row) if exact else _of_row(row))


def _title(text: str) -> str:
    """Known titles may have capital letters."""
    if text.lower() in _TITLES:
        return text.lower()
    known = next((each for each in (_FIELD, _HEADER) if text.lower().startswith(each)), "")
    return known + text[len(known) :]


def _object(text: str, title: str) -> dict[str, Any]:
    try:
        found = json.loads(text, parse_float=exact_number)
    except ValueError:
        found = None
    if isinstance(found, dict):
        return found
    cut = ", because a spreadsheet has cut it off" if len(text) >= _SPREADSHEET else ""
    raise LineError(f"the cell {title!r} is no JSON object{cut}: delete this column to use the others alone")


def _of_row(row: Mapping[str, str]) -> dict[str, Any]:
    """Returns a record as JSON, from cells alone."""
    fields = {title.removeprefix(_FIELD): _inferred(cell) for title, cell in row.items() if title.startswith(_FIELD)}
    return {
        "key": _text(row["key"]) if row.get("key") else None,
        "value": write_json(fields, COMPACT) if fields and not row.get(_VALUE) else _text(row.get(_VALUE, "")),
        "headers": [
            {"name": _header_name(title), "value": _text(cell)}
            for title, cell in row.items()
            if title.startswith(_HEADER) and cell
        ],
        "partition": row.get("partition") or None,
        "timestamp": _moment(row),
    }


def _changed(exact: dict[str, Any], row: Mapping[str, str]) -> dict[str, Any]:
    """Returns the exact record with the cells that differ from it. Raises `LineError`."""
    shown = _row_of(exact)
    changed = {
        title: cell
        for title, cell in row.items()
        if not _same(cell, shown.get(title, ""))
        and not (title.startswith(_FIELD) if row.get(_VALUE) else title == _VALUE)
        and not (title == "time" and cell.startswith("+"))  # a year with more than four digits
    }
    if not changed:
        return exact
    made = dict(exact)
    if "partition" in changed:
        made["partition"] = changed["partition"] or None
    if "time" in changed or "timestamp" in changed:
        made["timestamp"] = _moment(changed)
    if "key" in changed:
        made["key"] = _text(changed["key"]) if changed["key"] else None
    if _VALUE in changed:
        made["value"] = _text(changed[_VALUE])
    elif any(title.startswith(_FIELD) for title in changed):
        made["value"] = _with_fields(made["value"], changed)
    if any(title.startswith(_HEADER) for title in changed):
        made["headers"] = _of_row(row)["headers"]
    return made


def _with_fields(value: Any, changed: Mapping[str, str]) -> Any:
    """Replaces fields. Text stays text, also if it looks like a number."""
    fields = dict(_fields_of(value) or {})
    for title, cell in changed.items():
        name = title.removeprefix(_FIELD)
        if title.startswith(_FIELD):
            fields[name] = _text(cell) if isinstance(fields.get(name), str) else _inferred(cell)
    return write_json(fields, COMPACT) if isinstance(value, str) else fields


def _row_of(record: Mapping[str, Any]) -> dict[str, str]:
    """Returns the cells that the console writes for a record."""
    value = record.get("value")
    row = {f"{_FIELD}{name}": _cell(each) for name, each in (_fields_of(value) or {}).items()}
    names: list[str] = []
    for header in record.get("headers") or ():
        name, before = header["name"], names.count(header["name"])
        row[f"{_HEADER}{name}" + (f"[{before}]" if before else "")] = _cell(header["value"])
        names.append(name)
    timestamp = record.get("timestamp")
    at = "" if timestamp is None or timestamp < 0 else _time_text(timestamp)
    whole = ("partition", "offset", "key", _VALUE, "timestamp")
    return {**row, **{title: _cell(record.get(title)) for title in whole}, "time": at}


def _fields_of(value: Any) -> dict[str, Any] | None:
    """Returns the fields of a value that is a JSON object, or the text of one. Bytes are no object."""
    if isinstance(value, str):
        try:
            value = json.loads(value, parse_float=exact_number)
        except (ValueError, RecursionError):
            return None
    elif isinstance(value, dict) and set(value) == {"base64"}:
        return None
    return value if isinstance(value, dict) else None


def _same(cell: str, shown: str) -> bool:
    """Spreadsheets leave out an apostrophe, write TRUE for true and 1 for 1.0, and end lines in another way."""
    if _text(cell).replace("\r\n", "\n") == shown.replace("\r\n", "\n"):
        return True
    one, other = _inferred(cell), _inferred(shown)
    return one == other and not isinstance(one, str)


def _cell(json_value: Any) -> str:
    if json_value is None:
        return ""
    return json_value if isinstance(json_value, str) else write_json(json_value, COMPACT)


def _text(cell: str) -> str:
    return _MARKED.sub("", cell, count=1) if cell.startswith("'") else cell


def _inferred(cell: str) -> Any:
    """Returns the JSON value of a cell: a number, true, false, a list or an object where it reads so. An empty cell is
    null."""
    if not cell:
        return None
    text = _text(cell)
    if text[0] in '"N' or text == "-Infinity" or text == "Infinity":
        return text
    try:
        return json.loads(_WORDS.get(text, text), parse_float=exact_number)
    except (ValueError, RecursionError):
        return text


def _header_name(title: str) -> str:
    found = _REPEATED.fullmatch(title)
    return (title if found is None else found[1]).removeprefix(_HEADER)


def _time_text(timestamp: int) -> str:
    try:
        at = datetime.fromtimestamp(timestamp // 1000, UTC)
    except (ValueError, OverflowError, OSError):
        return str(timestamp)
    return f"{at:%Y-%m-%d %H:%M:%S}.{timestamp % 1000:03}"


def _moment(row: Mapping[str, str]) -> int | str | None:
    """Returns milliseconds since 1970. Raises `LineError`."""
    text = row.get("time") or row.get("timestamp") or ""
    if not text or text.isdecimal():
        return text or None
    try:
        found = datetime.fromisoformat(text)
    except ValueError:
        raise LineError(
            f"the time is {text!r}, but must be YYYY-MM-DD HH:MM:SS in UTC, or milliseconds since 1970"
        ) from None
    return round((found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp() * 1000)
