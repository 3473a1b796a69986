"""Parses records from CSV, as the console and spreadsheets export it.

The columns `key`, `value`, `value.FIELD`, `headers.NAME`, `partition` and `time` are the parts of a record. In a table
with other columns, each row holds the fields of one object. Anything that is ignored is reported in a warning.

The console's exports have an extra `record` column with the exact record, because a cell does not show whether `15` is
a number or text. That column is used wherever the other cells are unchanged. For other tables, a schema can supply the
types.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from datetime import UTC, datetime
from decimal import ROUND_DOWN, ROUND_HALF_UP, Context, Decimal
from typing import Any, Final

from sprawl.base.contract.schemas import FieldKind, SchemaField
from sprawl.operations.records.record_lines import LineError, RecordLine, Warn, record_of_json, text_of_line
from sprawl.operations.records.table_rows import TableRow, TableRows
from sprawl.records.schemas.exact_json import COMPACT, read_json, write_json

_EXACT: Final = "record"
_OTHERS: Final = "others"
"""The console's column for fields without their own column: `{COLUMN: CELL}`."""
_VALUE: Final = "value"
_FIELD: Final = "value."
_HEADER: Final = "headers."
_REPEATED: Final = re.compile(r"(.*)\[[1-9]\d*\]", re.DOTALL)
"""Matches the column of a header that a record has several times."""
_TITLES: Final = frozenset(("key", _VALUE, _EXACT, "partition", "offset", "time", "timestamp"))
_MARKED: Final = re.compile(r"'(?=\s*[-+=@\d])")
"""An apostrophe that keeps spreadsheets from changing the text after it."""
_NUMBER: Final = re.compile(r"[-+]?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]{1,3})?")
_WORDS: Final = {"TRUE": "true", "FALSE": "false"}
_MAY_BE_JSON: Final = re.compile(r"[\s\[{]|(?:-?[0-9][0-9.eE+-]*|true|false|null|TRUE|FALSE)\s*\Z")
"""Excludes quoted text, `NaN` and `Infinity`, which stay text, and saves other text the cost of a parser error."""
_LIKE_DATA: Final = re.compile(r"[-+]?\d[\d.,:/ T-]*|\S+@\S+")
"""Matches numbers, dates and mail addresses, which are seldom column headers."""
_IN_1970: Final = re.compile(r"\d{5,10}")
"""Matches seconds, and a spreadsheet's days. As milliseconds they are so old that retention deletes the record."""
_WITH_COMMA: Final = re.compile(r"-?\d[\d.]*,[\d,.]*\d")
"""Matches numbers with a decimal comma, or with commas between thousands."""
_DECIMAL_COMMA: Final = re.compile(r"-?\d+,(\d\d?|\d{4,})")
"""Matches a decimal comma, except in the ambiguous `1,234`."""
_SPREADSHEET: Final = 32_767
"""Characters that Excel keeps in a cell."""


class TableRecords:
    """A `RecordSource` for CSV."""

    def __init__(self, warn: Warn, fields: Iterable[SchemaField] = (), separator: str = "") -> None:
        """Creates a CSV reader.

        `fields` come from the value's schema. An empty `separator` is detected from the input.
        """
        self._warn = warn
        self._fields = {field.name: field for field in fields}
        self._rows = TableRows(warn, separator)
        self._title_row: list[str] = []
        self._titles: list[str] = []
        """The part of a record that each column has."""
        self._has_fields = False
        """True if all columns are fields of the value."""
        self._has_records = False
        self._has_named_comma = False
        """True after the warning about numbers with commas."""

    def read(self, line: bytes) -> Iterator[RecordLine]:
        """Consumes a line, and yields the records that it completes. Raises `LineError`."""
        return self._records(self._rows.read(text_of_line(line)))

    def end(self) -> Iterator[RecordLine]:
        """Yields the remaining records at the end of the input. Raises `LineError`."""
        yield from self._records(self._rows.end())
        if self._titles and not self._has_records:
            self._warn(f"the CSV input has no rows after its header: {', '.join(self._title_row)[:80]}")

    def _records(self, rows: Iterable[TableRow]) -> Iterator[RecordLine]:
        for line, cells in rows:
            try:
                if not self._titles:
                    self._begin(line, cells)
                elif cells == self._title_row and len(cells) > 1:
                    self._warn(f"line {line} was skipped, because it repeats the header")
                else:
                    self._has_records = True
                    yield self._record(cells)
            except LineError as problem:
                raise LineError(str(problem), line) from None

    def _begin(self, line: int, cells: list[str]) -> None:
        """Processes the header row. Raises `LineError`."""
        names = [cell.strip() for cell in cells]
        parts = list(map(_title, names))
        self._title_row = cells
        self._has_fields = self._fields.keys() >= set(names) or not _names_parts(parts)
        self._titles = [name and f"{_FIELD}{name}" for name in names] if self._has_fields else parts
        if twice := [title for title, count in Counter(self._titles).items() if title and count > 1]:
            raise LineError(f"two columns are named {names[self._titles.index(twice[0])]!r}")
        if any(map(_LIKE_DATA.fullmatch, names)) or (len(names) == 1 and not names[0].isidentifier()):
            self._warn(f"line {line} is treated as the header, not as a record: {', '.join(names)[:80]}")
        if not self._has_fields and (unused := _unused(parts)):
            self._warn(
                f"unknown columns are ignored: {', '.join(map(repr, unused))}. To keep them as fields of the value, "
                f"rename each to {_FIELD}NAME"
            )

    def _record(self, cells: Sequence[str]) -> RecordLine:
        if any(cell.strip() for cell in cells[len(self._titles) :]):
            raise LineError(f"has {len(cells)} cells, but the table has {len(self._titles)} columns")
        row: dict[str, str] = {}
        for number, (title, cell) in enumerate(zip(self._titles, cells, strict=False), 1):
            if title:
                row[title] = cell
            elif cell.strip():
                row[self._name_column(number, cell)] = cell
        if others := row.pop(_OTHERS, ""):
            row |= _object(others, _OTHERS)
        if row.get(_VALUE) and any(cell for title, cell in row.items() if title.startswith(_FIELD)):
            raise LineError(
                f"has data in both the '{_VALUE}' column and the '{_FIELD}NAME' columns: leave one or the other empty"
            )
        exact = row.pop(_EXACT, "")
        if not exact and not self._has_named_comma:
            self._warn_of_comma(row)
        return record_of_json(_changed(_object(exact, _EXACT), row) if exact else _of_row(row, self._fields))

    def _warn_of_comma(self, row: Mapping[str, str]) -> None:
        for title, cell in row.items():
            name = title.removeprefix(_FIELD)
            if "," in cell and name != title and name not in self._fields and _WITH_COMMA.fullmatch(cell):
                self._has_named_comma = True
                self._warn(
                    f"cells such as {cell[:40]!r} in {name!r} are kept as strings: write numbers with a decimal "
                    "point and without commas, or specify the types with --value-schema"
                )
                return

    def _name_column(self, number: int, cell: str) -> str:
        """Gives a title to a column that has a cell, but no title. Raises `LineError`."""
        title = f"{_FIELD}column{number}"
        if not self._has_fields or title in self._titles:
            raise LineError(f"has {cell[:80]!r} in column {number}, which has no header")
        self._warn(f"column {number} has no header, and becomes the field column{number}")
        self._titles[number - 1] = title
        return title


def _names_parts(titles: Sequence[str]) -> bool:
    """Returns True if the columns are parts of records, and False if they are fields, as in `sensor,value,unit`."""
    if any(title.startswith(_FIELD) for title in titles):
        return True
    if _VALUE not in titles and _EXACT not in titles:
        return False
    if any(title in ("key", "partition") or title.startswith(_HEADER) for title in titles):
        return True
    return not _unused(titles) and _OTHERS not in titles and bool(titles[0])


def _unused(titles: Sequence[str]) -> list[str]:
    """Returns the columns that no part of a record takes. The exact record of a download has its offset."""
    used = {"", "key", _VALUE, _EXACT, _OTHERS, "partition", "time" if "time" in titles else "timestamp"}
    if _EXACT in titles:
        used.add("offset")
    return [title for title in titles if title not in used and not title.startswith((_FIELD, _HEADER))]


def _title(text: str) -> str:
    """Normalizes a column title. Known titles are case-insensitive."""
    if text.lower() == "time (utc)":
        return "time"
    if text.lower() in _TITLES:
        return text.lower()
    known = next((prefix for prefix in (_FIELD, _HEADER) if text.lower().startswith(prefix)), "")
    return known + text[len(known) :]


def _object(text: str, title: str) -> dict[str, Any]:
    try:
        parsed = read_json(text)
    except ValueError:
        parsed = None
    if isinstance(parsed, dict):
        return parsed
    cut = ", because a spreadsheet has truncated it" if len(text) >= _SPREADSHEET else ""
    raise LineError(f"the cell {title!r} is not a JSON object{cut}: correct it, or delete this column")


def _of_row(row: Mapping[str, str], schema: Mapping[str, SchemaField]) -> dict[str, Any]:
    """Returns a record as JSON, from cells alone."""
    cells = {title.removeprefix(_FIELD): cell for title, cell in row.items() if title.startswith(_FIELD)}
    fields = {
        name: _typed(cell, schema[name]) if name in schema else _inferred(cell)
        for name, cell in cells.items()
        if cell or name not in schema or schema[name].start is not None  # others may be missing
    }
    return {
        "key": _text(row["key"]) if row.get("key") else None,
        "value": write_json(fields, COMPACT) if cells and not row.get(_VALUE) else _text(row.get(_VALUE, "")),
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
        and (cell or not any(other.startswith(f"{title}.") for other in row if other in shown))  # has its own columns
        and not (title == "time" and cell.startswith("+"))  # a year with more than four digits
    }
    if not changed:
        return exact
    made = dict(exact)
    if "partition" in changed:
        made["partition"] = changed["partition"] or None
    if "time" in changed or "timestamp" in changed:
        moment, before = _moment(changed), exact.get("timestamp")
        is_rounded = isinstance(moment, int) and isinstance(before, int) and moment in _hundredths(before)
        made["timestamp"] = before if is_rounded else moment
    if "key" in changed:
        made["key"] = _text(changed["key"]) if changed["key"] else None
    if _VALUE in changed:
        made["value"] = _text(changed[_VALUE])
    elif any(title.startswith(_FIELD) for title in changed):
        made["value"] = _with_fields(made["value"], changed)
    if any(title.startswith(_HEADER) for title in changed):
        made["headers"] = _of_row(row, {})["headers"]
    return made


def _hundredths(timestamp: int) -> tuple[int, int]:
    """Returns what LibreOffice may save for a time, of which it keeps hundredths of a second."""
    return timestamp // 10 * 10, (timestamp + 5) // 10 * 10


def _with_fields(value: Any, changed: Mapping[str, str]) -> Any:
    """Replaces fields. Text stays text, also if it looks like a number."""
    fields = deepcopy(_fields_of(value) or {})
    places = _places(fields)
    for title, cell in changed.items():
        if title.startswith(_FIELD):
            parent, name = places.get(title, (fields, title.removeprefix(_FIELD)))
            parent[name] = _text(cell) if isinstance(parent.get(name), str) else _inferred(cell)
    return write_json(fields, COMPACT) if isinstance(value, str) else fields


def _places(fields: dict[str, Any], prefix: str = _FIELD) -> dict[str, tuple[dict[str, Any], str]]:
    """Returns the object and the name of each field by its column's title, including nested fields."""
    places = {f"{prefix}{name}": (fields, name) for name in fields}
    if not any("." in name for name in fields):  # the titles would be ambiguous
        for name, field in fields.items():
            if isinstance(field, dict):
                places |= _places(field, f"{prefix}{name}.")
    return places


def _row_of(record: Mapping[str, Any]) -> dict[str, str]:
    """Returns the cells that the console writes for a record."""
    value = record.get("value")
    row = {title: _cell(parent[name]) for title, (parent, name) in _places(_fields_of(value) or {}).items()}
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
            value = read_json(value)
        except ValueError, RecursionError:
            return None
    elif isinstance(value, dict) and set(value) == {"base64"}:
        return None
    return value if isinstance(value, dict) else None


def _same(cell: str, shown: str) -> bool:
    """Compares cells, allowing for spreadsheets that drop an apostrophe, write TRUE for true and 1 for 1.0, and change
    line endings."""
    if _text(cell).replace("\r\n", "\n") == shown.replace("\r\n", "\n"):
        return True
    if _NUMBER.fullmatch(cell) and _NUMBER.fullmatch(shown):
        return Decimal(cell) in _as_in_spreadsheets(Decimal(shown), is_scientific="E" in cell)
    edited, original = _inferred(cell), _inferred(shown)
    return edited == original and not isinstance(edited, str)


def _as_in_spreadsheets(number: Decimal, *, is_scientific: bool) -> set[Decimal]:
    """Returns what spreadsheets save for a number: they keep 15 digits, and Excel only 6 with an exponent."""
    precisions = (15, 6) if is_scientific else (15,)
    contexts = (Context(digits, rounding) for digits in precisions for rounding in (ROUND_HALF_UP, ROUND_DOWN))
    return {number, *(context.plus(number) for context in contexts)}


def _cell(json_value: Any) -> str:
    if json_value is None:
        return ""
    return json_value if isinstance(json_value, str) else write_json(json_value, COMPACT)


def _text(cell: str) -> str:
    return _MARKED.sub("", cell, count=1) if cell.startswith("'") else cell


def _typed(cell: str, field: SchemaField) -> Any:
    """Returns the JSON value of a cell as its field needs it: `8004` is text in a column of postal codes."""
    text = _text(cell)
    if not text and field.optional:
        return None
    if field.kind is FieldKind.TEXT or text in field.choices:
        return text
    if field.kind is FieldKind.NUMBER and _DECIMAL_COMMA.fullmatch(text):
        return _inferred(text.replace(",", "."))
    return _inferred(cell.lower() if field.kind is FieldKind.BOOLEAN else cell)


def _inferred(cell: str) -> Any:
    """Returns the JSON value of a cell: a number, true, false, a list or an object where it reads so. An empty cell is
    null."""
    if not cell:
        return None
    text = _text(cell)
    if not _MAY_BE_JSON.match(text):
        return text
    try:
        return read_json(_WORDS.get(text, text))
    except ValueError, RecursionError:
        return text


def _header_name(title: str) -> str:
    repeated = _REPEATED.fullmatch(title)
    return (title if repeated is None else repeated[1]).removeprefix(_HEADER)


def _time_text(timestamp: int) -> str:
    try:
        at = datetime.fromtimestamp(timestamp // 1000, UTC)
    except ValueError, OverflowError, OSError:
        return str(timestamp)
    return f"{at:%Y-%m-%d %H:%M:%S}.{timestamp % 1000:03}"


def _moment(row: Mapping[str, str]) -> int | str | None:
    """Returns milliseconds since 1970. Raises `LineError`."""
    text = row.get("time") or row.get("timestamp") or ""
    if _IN_1970.fullmatch(text):
        raise LineError(f"the time {text} would be in 1970: use milliseconds, or YYYY-MM-DD HH:MM:SS in UTC")
    if not text or text.isdecimal():
        return text or None
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise LineError(
            f"the time is {text!r}, but must be YYYY-MM-DD HH:MM:SS in UTC, or milliseconds since 1970"
        ) from None
    return round((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)
