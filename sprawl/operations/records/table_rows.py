"""Finds the header and the rows of a CSV file. It detects the separator, and skips headings above the table."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from sprawl.operations.records.record_lines import LineError, Warn

_SEPARATORS: Final = (",", ";", "\t", "|")
_NO_SEPARATOR: Final = "\x1f"
"""Stands for the separator of a table with one column, whose cells may have any of the others."""
_DECLARED: Final = re.compile(r'"?sep=(.)"?[,;]*', re.IGNORECASE)
"""Matches the first line by which a file tells Excel its separator."""
_SAMPLE_LINES: Final = 30
"""Lines that are read before an unclear layout is decided."""
_MAX_SAMPLE_LINES: Final = 10_000
"""Lines that are read while two separators fit all rows."""
_MAX_HEADINGS: Final = 10
_LONGEST_CELL: Final = 2**31 - 1


class TableRow(NamedTuple):
    line: int
    cells: list[str]


class _TableLayout(NamedTuple):
    separator: str
    headings: int
    """Rows above the titles, without empty ones."""


class _LayoutScore(NamedTuple):
    """Evidence for a layout, the strongest first."""

    splits_first_rows: bool
    fitting_rows: int
    """Rows that the separator splits, into no more cells than the titles."""
    cells_without_quotes: int
    """The negated count of cells with stray quotes, which a wrong separator leaves when it splits quoted cells."""


class TableRows:
    """Splits CSV into rows, the header first. It skips empty rows, and skips headings with a warning."""

    def __init__(self, warn: Warn, separator: str = "") -> None:
        """An empty `separator` is guessed."""
        self._warn = warn
        self._separators: Sequence[str] = (separator,) if separator else _SEPARATORS
        self._next_poll = _SAMPLE_LINES
        """Size of the sample at which all its rows are compared."""
        self._sample: list[str] = []
        """The first lines, until the layout is known."""
        self._layout: _TableLayout | None = None
        self._lines = 0
        self._rows = 0
        self._begun: list[str] = []
        """Lines of a row whose quoted cell has not ended."""
        csv.field_size_limit(_LONGEST_CELL)  # the topic limits the size of records

    def read(self, line: str) -> Iterator[TableRow]:
        """Consumes a line, and yields complete rows once the layout has been detected. Raises `LineError`."""
        if self._layout is not None:
            yield from self._rows_ending_in(line, self._layout)
            return
        if not self._sample and (declared := _DECLARED.fullmatch(line)):
            self._separators = (declared[1],)
            line = ""
        self._sample.append(line)
        size = len(self._sample)
        if size >= self._next_poll and any(self._sample):
            self._next_poll = min(2 * size, _MAX_SAMPLE_LINES)
            yield from self._decide(by_all_rows=True, must=size >= _MAX_SAMPLE_LINES)
        elif size < _SAMPLE_LINES:
            yield from self._decide(by_all_rows=False, must=False)

    def end(self) -> Iterator[TableRow]:
        """Yields the remaining rows at the end of the input. Raises `LineError`."""
        if self._layout is None:
            yield from self._decide(by_all_rows=True, must=True)
        if self._begun:
            raise LineError(f'the input ends inside a quoted cell: the closing " is missing in {self._begun[0][:80]!r}')

    def _decide(self, *, by_all_rows: bool, must: bool) -> Iterator[TableRow]:
        """Tries to detect the layout from the sampled lines, and then yields their rows. Raises `LineError`."""
        text = "\n".join(self._sample)
        tables = {separator: _filled(_parsed(text, separator, strict=False)) for separator in self._separators}
        layout = self._layout = _plain_layout(tables) or (
            _likely_layout(tables, text, must=must) if by_all_rows else None
        )
        if layout is not None:
            for line in self._sample:
                yield from self._rows_ending_in(line, layout)

    def _rows_ending_in(self, line: str, layout: _TableLayout) -> Iterator[TableRow]:
        """Yields at most one row, or all of a file whose lines end with CR alone. Raises `LineError`."""
        self._lines += 1
        self._begun.append(line)
        if len(self._begun) > 1 and '"' not in line:
            return
        text = "\n".join(self._begun)
        try:
            rows = _parsed(text, layout.separator, strict=True)
        except csv.Error as problem:
            if "unexpected end" in str(problem):
                return  # a quoted cell goes on in the next line
            if self._rows >= layout.headings:
                raise LineError(f"{text[:80]!r} is not a valid CSV row: {problem}", self._lines) from None
            rows = [[text]]
        self._begun = []
        for cells in _filled(rows):
            self._rows += 1
            if self._rows > layout.headings:
                yield TableRow(self._lines, cells)
            else:
                self._warn(f"line {self._lines} was skipped as a title above the table: {''.join(cells)[:80]!r}")


def _parsed(text: str, separator: str, *, strict: bool) -> list[list[str]]:
    """Parses CSV text into rows. Raises `csv.Error` if `strict`."""
    return list(csv.reader(io.StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=strict))


def _filled(rows: Sequence[list[str]]) -> list[list[str]]:
    return [cells for cells in rows if any(map(str.strip, cells))]


def _may_be_titles(cells: Sequence[str]) -> bool:
    """Returns False for a heading: one cell, which a spreadsheet may have padded with empty ones."""
    return sum(bool(cell.strip()) for cell in cells) > 1 or (len(cells) > 1 and bool(cells[-1].strip()))


def _plain_layout(tables: dict[str, list[list[str]]]) -> _TableLayout | None:
    """Returns the layout if the first two rows allow only one, so that most input is written as it arrives."""
    splitting = [
        separator for separator, rows in tables.items() if len(rows) > 1 and len(rows[0]) > 1 and len(rows[1]) > 1
    ]
    if len(splitting) == 1:
        titles, first, *_ = tables[splitting[0]]
        if _may_be_titles(titles) and len(titles) == len(first):
            return _TableLayout(splitting[0], 0)
    if all(rows[:1] == [["value"]] for rows in tables.values()):
        return _TableLayout(_NO_SEPARATOR, 0)
    return None


def _likely_layout(tables: dict[str, list[list[str]]], text: str, *, must: bool) -> _TableLayout | None:
    """Returns the layout that explains most of the rows. Without any, the table has one column.

    Returns None if two layouts explain as many, unless the function `must` decide. Then it may raise `LineError`.
    """
    scores: dict[_TableLayout, _LayoutScore] = {}
    for separator, rows in tables.items():
        headings = next((index for index, cells in enumerate(rows) if _may_be_titles(cells)), None)
        if headings is None or headings > _MAX_HEADINGS:
            continue
        titles, *body = rows[headings:]
        if not headings or 2 * sum(len(cells) > 1 for cells in body) > len(body):
            scores[_TableLayout(separator, headings)] = _LayoutScore(
                splits_first_rows=all(len(cells) > 1 for cells in rows[:2]),
                fitting_rows=sum(1 < len(cells) <= len(titles) for cells in rows),
                cells_without_quotes=-sum('"' in cell for cells in rows for cell in cells),
            )
    if not scores:
        padding = next((separator for separator, rows in tables.items() if rows and len(rows[0]) > 1), _NO_SEPARATOR)
        return _TableLayout(padding, 0)
    best = [layout for layout, score in scores.items() if score == max(scores.values())]
    if len(best) == 1:
        return best[0]
    return _layout_by_punctuation(best, text) if must else None


def _layout_by_punctuation(layouts: Sequence[_TableLayout], text: str) -> _TableLayout:
    """Chooses a layout by punctuation: prose has no tabs, and a space after each comma, as in `Price, EUR`.

    Raises `LineError`.
    """
    tabs = [layout for layout in layouts if layout.separator == "\t"]
    unspaced = tabs or [layout for layout in layouts if f"{layout.separator} " not in text]
    if len(unspaced) == 1:
        return unspaced[0]
    first, second, *_ = (layout.separator for layout in layouts)
    raise LineError(
        f"the delimiter is ambiguous, because both {first!r} and {second!r} match all rows: specify one, for example "
        f"with --separator {second!r}",
        1,
    )
