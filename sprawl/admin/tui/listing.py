"""The rows of a screen as they are shown: filtered, sorted, with a cursor that stays on its row while others come.

In: rows, words to filter by, a column to sort by, how wide the screen is. Out: what to draw, and where. Draws nothing.
"""

from __future__ import annotations

import enum
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from operator import attrgetter
from typing import Any, Final, NamedTuple

Cell = str | int | float | None
_GAP: Final = 2
_LAST: Final = attrgetter("last")
_LEAST: Final = 6
"""No column is squeezed below this."""


class Tone(enum.Enum):
    PLAIN = enum.auto()
    GOOD = enum.auto()
    FAINT = enum.auto()
    WARNING = enum.auto()
    BAD = enum.auto()


@dataclass(frozen=True, slots=True)
class Column:
    title: str
    right: bool = False
    """Numbers that are compared."""
    spare: bool = False
    """Left out first where there is no room."""


def header(*titles: str) -> tuple[Column, ...]:
    """Returns the columns with these titles. `LAG>` has numbers on the right, and `(RACK)` is spare."""
    bare = [title.strip("()") for title in titles]
    return tuple(
        Column(words.removesuffix(">"), words.endswith(">"), title.startswith("("))
        for title, words in zip(titles, bare, strict=True)
    )


class Row(NamedTuple):
    """A tuple, because a screen makes 10,000 of them at once, and compares them with those it shows."""

    key: str
    cells: tuple[Cell, ...]
    tone: Tone = Tone.PLAIN
    last: bool = False
    """True if the row stays at the end with every sort order."""


def text_of(cell: Cell) -> str:
    match cell:
        case None:
            return "-"
        case str():
            return cell
        case float():
            return f"{cell:,.1f}"
        case _:
            return f"{cell:,}"


class Listing:
    def __init__(self, columns: Sequence[Column], *, follows: bool = False, wraps: bool = False) -> None:
        """`follows`: new rows come at the end, and a cursor that stands there stays there.
        `wraps`: a long cell takes several lines, and is not cut."""
        self.wraps = wraps
        self.columns = tuple(columns)
        self.shown: list[Row] = []
        self.cursor = 0
        self.words = ""
        self.sorted_by: int | None = None
        self.descending = False
        self._follows = follows
        self._rows: tuple[Row, ...] = ()
        self._needed = [len(column.title) for column in self.columns]

    def __len__(self) -> int:
        """Returns the number of rows, including hidden ones."""
        return len(self._rows)

    @property
    def current(self) -> Row | None:
        return self.shown[self.cursor] if self.shown else None

    def take(self, rows: tuple[Row, ...]) -> bool:
        """Replaces the rows. Returns True if anything changed."""
        if rows == self._rows:
            return False
        self._rows = rows
        cells: Sequence[tuple[Cell, ...]] = list(zip(*(row.cells for row in rows), strict=False))
        self._needed = [
            max(len(column.title), _longest(cells[at]) if rows else 0) for at, column in enumerate(self.columns)
        ]
        self._arrange()
        return True

    def filter(self, words: str) -> None:
        """Rows that have these words."""
        self.words = words
        self._arrange()

    def sort(self, column: int | None) -> None:
        """Sorts by a column, or reverses the order if it is the same column. None restores the original order."""
        self.descending = column is not None and column == self.sorted_by and not self.descending
        self.sorted_by = column
        self._arrange()

    def sort_next(self, step: int) -> None:
        """Sorts by the next column to the right or left. Beyond the ends, restores the original order."""
        places = len(self.columns) + 1
        at = (0 if self.sorted_by is None else self.sorted_by + 1) + step
        self.sorted_by, self.descending = None, False
        self.sort(at % places - 1 if at % places else None)

    def go(self, place: int) -> bool:
        """Moves the cursor. Returns False if it stays."""
        before, self.cursor = self.cursor, max(0, min(place, len(self.shown) - 1))
        return self.cursor != before

    def widths(self, room: int) -> list[int]:
        """Returns the width of each column; 0: left out. The widest columns give up what does not fit."""
        widths = list(self._needed)

        def over() -> int:
            return sum(widths) + _GAP * (sum(width > 0 for width in widths) - 1) - room

        for at in range(len(widths) - 1, 0, -1):
            if over() > 0 and self.columns[at].spare:
                widths[at] = 0
        while over() > 0 and max(widths) > _LEAST:
            widest = widths.index(max(widths))
            others = max((width for at, width in enumerate(widths) if at != widest), default=0)
            widths[widest] -= max(1, min(over(), widths[widest] - max(others, _LEAST)))
        return widths

    def _arrange(self) -> None:
        before = self.current
        at_end = self._follows and self.cursor >= len(self.shown) - 1
        rows = having(self._rows, self.words)
        if self.sorted_by is not None:
            at = self.sorted_by
            rows.sort(key=lambda row: _rank(row.cells[at]), reverse=self.descending)
        rows.sort(key=_LAST)
        self.shown = rows
        if at_end:
            self.cursor = max(0, len(rows) - 1)
        elif before is not None and not (self.cursor < len(rows) and rows[self.cursor].key == before.key):
            place = next((at for at, row in enumerate(rows) if row.key == before.key), self.cursor)
            self.cursor = max(0, min(place, len(rows) - 1))


def wrapped(row: Row, widths: Sequence[int]) -> list[tuple[str, ...]]:
    """Returns the lines of a row whose cells are wrapped to these widths. Each line has a text for each column."""
    cells = [
        [line for part in text_of(cell).split("\n") for line in textwrap.wrap(part, width, break_on_hyphens=False)]
        if width
        else []
        for cell, width in zip(row.cells, widths, strict=True)
    ]
    return list(zip_longest(*cells, fillvalue="")) or [("",) * len(widths)]


def _longest(cells: Sequence[Cell]) -> int:
    """Returns the length of the longest cell. Among numbers of a kind, only the extremes can be the longest."""
    kinds = set(map(type, cells))
    longest = 0
    for kind in kinds:
        same: Sequence[Any] = cells if len(kinds) == 1 else [cell for cell in cells if type(cell) is kind]
        if kind is not str:
            same = [text_of(cell) for cell in ((min(same), max(same)) if kind in (int, float) else same[:1])]
        longest = max(longest, max(map(len, same)))
    return longest


def having(rows: Iterable[Row], words: str) -> list[Row]:
    """Returns the rows that contain all words. A word behind `!` must be absent."""
    wanted = words.lower().split()
    return [row for row in rows if _has(row, wanted)] if wanted else list(rows)


def _has(row: Row, words: Sequence[str]) -> bool:
    text = " ".join([text_of(cell) for cell in row.cells]).lower()
    return all((word[1:] not in text) if len(word) > 1 and word[0] == "!" else word in text for word in words)


def _rank(cell: Cell) -> tuple[int, float, str]:
    """Nothing, then numbers, then words."""
    if cell is None:
        return 0, 0, ""
    return (2, 0, cell.lower()) if isinstance(cell, str) else (1, cell, "")
