"""The state of a table: filtered and sorted rows, column widths, and a cursor that stays on its row across updates."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final, NamedTuple

from rich.cells import cell_len

from sprawl.admin.tui.cells import Cell, Graphic, Styled, Tone, text_of

GAP: Final = 2
_LAST: Final = attrgetter("last")
_MIN_WIDTH: Final = 6
_LONG_TEXT: Final = 48
"""Longer text is cut before an optional column is dropped."""
_MIN_GRAPHIC: Final = 12
_MAX_GRAPHIC: Final = 48


@dataclass(frozen=True, slots=True)
class Column:
    title: str
    right: bool = False
    optional: bool = False
    """Dropped if the table is too narrow, starting from the right."""
    graphic: bool = False
    """Grows into unused space."""


def header(*titles: str) -> tuple[Column, ...]:
    """Parses column titles: `LAG>` is right-aligned, `LOAD~` holds a graphic, and `(RACK)` is optional."""
    bare = [title.strip("()") for title in titles]
    return tuple(
        Column(words.rstrip(">~"), words.endswith(">"), title.startswith("("), words.endswith("~"))
        for title, words in zip(titles, bare, strict=True)
    )


class Row(NamedTuple):
    """A tuple, because a view builds 10,000 rows at a time and compares them with the previous ones."""

    key: str
    cells: tuple[Cell, ...]
    tone: Tone = Tone.PLAIN
    last: bool = False
    """True if the row stays at the end in every sort order."""
    source: Any = None
    """The object that the row describes, for the view's actions."""


class CursorPlace(NamedTuple):
    key: str | None = None
    """The key of the selected row. None if there are no rows, or if the user has sorted them."""
    has_moved: bool = False
    is_sorted: bool = False


class Listing:
    def __init__(self, columns: Sequence[Column], *, follows: bool = False) -> None:
        """With `follows`, a cursor on the last row moves on to new rows."""
        self.columns = tuple(columns)
        self.shown: list[Row] = []
        self.cursor = 0
        self.words = ""
        self.sorted_by: int | None = None
        self.descending = False
        self.follows = follows
        self._has_moved = False
        self._rows: tuple[Row, ...] = ()
        self._needed = [len(column.title) for column in self.columns]

    def __len__(self) -> int:
        """Returns the number of rows, including those that the filter hides."""
        return len(self._rows)

    @property
    def current(self) -> Row | None:
        return self.shown[self.cursor] if self.shown else None

    @property
    def place(self) -> CursorPlace:
        is_sorted = self.sorted_by is not None
        return CursorPlace(None if self.current is None or is_sorted else self.current.key, self._has_moved, is_sorted)

    @property
    def header_height(self) -> int:
        return int(any(column.title for column in self.columns))

    def update(self, rows: tuple[Row, ...]) -> bool:
        """Replaces the rows. Returns True if anything changed."""
        if rows == self._rows:
            return False
        self._rows = rows
        if rows:
            by_column = zip(self.columns, zip(*(row.cells for row in rows), strict=True), strict=True)
            self._needed = [_needed_width(column, cells) for column, cells in by_column]
        self._arrange()
        return True

    def filter(self, words: str) -> None:
        self.words = words
        self._arrange()

    def sort(self, column: int | None) -> None:
        """Sorts by a column, or reverses the order if it is the same column. None restores the original order."""
        self.descending = column is not None and column == self.sorted_by and not self.descending
        self.sorted_by = column
        self._arrange()

    def sort_next(self, step: int) -> None:
        """Sorts by the next column to the right or left. Past either end, restores the original order."""
        position = ((0 if self.sorted_by is None else self.sorted_by + 1) + step) % (len(self.columns) + 1)
        self.sorted_by = None
        self.sort(position - 1 if position else None)

    def go(self, index: int) -> bool:
        """Moves the cursor. Returns False if it stays."""
        before, self.cursor = self.cursor, max(0, min(index, len(self.shown) - 1))
        self._has_moved = True
        return self.cursor != before

    def widths(self, room: int) -> list[int]:
        """Returns the width of each column, or 0 for a dropped one. If they do not fit, the widest ones shrink."""
        widths = list(self._needed)

        def excess(widths: Sequence[int]) -> int:
            return sum(widths) + GAP * (sum(map(bool, widths)) - 1) - room

        for index in range(len(widths) - 1, -1, -1):
            if self.columns[index].optional and excess([min(width, _LONG_TEXT) for width in widths]) > 0:
                widths[index] = 0
        while excess(widths) > 0 and max(widths, default=0) > _MIN_WIDTH:
            widths[widths.index(max(widths))] -= 1
        graphics = [index for index, column in enumerate(self.columns) if column.graphic and widths[index]]
        spare = max(0, -excess(widths))
        for index in graphics:
            if self._needed[index] >= _MIN_GRAPHIC:
                widths[index] = min(widths[index] + spare // len(graphics), _MAX_GRAPHIC)
        return widths

    def _arrange(self) -> None:
        before = self.current
        at_end = self.follows and self.cursor >= len(self.shown) - 1
        rows = matching(self._rows, self.words)
        if (column := self.sorted_by) is not None:
            rows.sort(key=lambda row: _sort_key(row.cells[column]), reverse=self.descending)
        rows.sort(key=_LAST)
        self.shown = rows
        if at_end:
            self.cursor = max(0, len(rows) - 1)
        elif self.cursor == 0 and not self._has_moved:
            return  # the worst row comes first, and must not push an untouched cursor down
        elif before is not None and not (self.cursor < len(rows) and rows[self.cursor].key == before.key):
            self.go(next((index for index, row in enumerate(rows) if row.key == before.key), self.cursor))


def matching(rows: Iterable[Row], words: str) -> list[Row]:
    """Returns the rows that contain all words. A word that starts with `!` must be absent."""
    terms = words.lower().split()
    return [row for row in rows if _matches(row, terms)] if terms else list(rows)


def _matches(row: Row, terms: Sequence[str]) -> bool:
    text = " ".join([text_of(cell) for cell in row.cells]).lower()
    return all((term[1:] not in text) if len(term) > 1 and term[0] == "!" else term in text for term in terms)


def _needed_width(column: Column, cells: Sequence[Cell]) -> int:
    """Returns 0 for an optional column without values."""
    distinct: Any = {cell for cell in cells if cell is not None and not isinstance(cell, Graphic)}
    if column.graphic and any(isinstance(cell, Graphic) for cell in cells):
        return max(len(column.title), _MIN_GRAPHIC)
    if column.optional and not distinct:
        return 0
    if distinct and set(map(type, distinct)) in ({int}, {float}):
        distinct = min(distinct), max(distinct)
    return max(len(column.title), 1, *(cell_len(text_of(cell)) for cell in distinct))


def _sort_key(cell: Cell) -> tuple[int, float, str]:
    """Orders unknown values first, then numbers, then text."""
    match cell:
        case None:
            return 0, 0, ""
        case int() | float():
            return 1, cell, ""
        case str():
            return (1, int(cell), "") if cell.isdecimal() and len(cell) < 20 else (2, 0, cell.lower())
        case Styled(order=None):
            return 2, 0, cell.text.lower()
        case _:
            return 1, cell.order or 0, ""
