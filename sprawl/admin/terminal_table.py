"""Prints a table for a person at a terminal: with a frame, aligned numbers, and units."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from rich import box
from rich.cells import cell_len
from rich.console import Console, JustifyMethod
from rich.table import Table
from rich.text import Text

from sprawl.base.contract.units import byte_rate_text, size_text
from sprawl.records.schemas.exact_json import SpelledNumber

Row = Mapping[str, str | float | None]
"""Cells by the name of their column. Text must be free of control characters."""

_MAX_WORD: Final = 36
"""The length of a UUID. Longer words may be folded."""
_PERCENTAGE: Final = re.compile(r"[\d.,]+%")
_BYTE_COLUMNS: Final = frozenset(("bytes", "total", "usable", "size"))
_BYTE_RATE_COLUMNS: Final = frozenset(("bytes_in", "bytes_out", "soon"))
_COUNT_COLUMNS: Final = frozenset(("lag", "records", "objects", "segments", "partitions", "leaders"))
"""These get thousands separators. Offsets, IDs and ports do not, because users copy them into commands."""
_STATE_STYLES: Final = {
    **dict.fromkeys(("active", "online", "ok", "Stable"), "green"),
    **dict.fromkeys(("under-replicated", "PreparingRebalance", "CompletingRebalance", "Reconciling"), "yellow"),
    **dict.fromkeys(("fenced", "offline", "failed", "Dead"), "red"),
}


def print_terminal_table(rows: Sequence[Row]) -> None:
    """Prints a table.

    A narrow terminal loses the frame first, then empty columns, and then the last columns. Words stay whole.
    """
    console = _console()
    columns = [_Column.of(name, [row.get(name) for row in rows]) for name in rows[0]]
    if sum(column.width + 3 for column in columns) + 1 <= console.width:
        console.print(_table(columns, box.ROUNDED, gap=1))
        return
    hidden: list[_Column] = []
    while len(columns) > 1 and sum(column.min_width + 1 for column in columns) - 1 > console.width:
        hidden.append(next((column for column in columns if column.is_empty), columns[-1]))
        columns.remove(hidden[-1])
    has_room = sum(column.min_width + 2 for column in columns) - 2 <= console.width
    console.print(_table(columns, None, gap=2 if has_room else 1))
    if titles := [column.title for column in reversed(hidden) if not column.is_empty]:
        console.print(Text(f"Not shown at this width: {', '.join(titles)}. Use -o wide.", style="dim"))


def print_terminal_facts(facts: Mapping[str, str | float | Mapping[str, str] | None]) -> None:
    """Prints the fields above a table. Settings get one line each."""
    grid = Table.grid(padding=(0, 2))
    grid.add_column(style="bold")
    grid.add_column(overflow="fold")
    for name, value in facts.items():
        text = "\n".join(f"{key}={setting}" for key, setting in value.items()) if isinstance(value, Mapping) else value
        grid.add_row(Text(name.replace("_", " ")), _cell(name, text))
    _console().print(grid, "")


def _console() -> Console:
    """Creates a console that fully honors NO_COLOR, under which rich would still print bold and dim text."""
    console = Console()
    return Console(color_system=None) if console.no_color else console


@dataclass(frozen=True, slots=True, eq=False)
class _Column:
    title: str
    cells: Sequence[Text]
    is_numeric: bool
    is_empty: bool

    @classmethod
    def of(cls, name: str, values: Sequence[str | float | None]) -> _Column:
        is_numeric = any(
            type(value) in (int, float, SpelledNumber) or _PERCENTAGE.fullmatch(str(value)) for value in values
        )
        is_empty = all(value in (None, "") for value in values)
        return cls(_title(name), [_cell(name, value) for value in values], is_numeric, is_empty)

    @property
    def width(self) -> int:
        return max(cell_len(self.title), *(cell.cell_len for cell in self.cells))

    @property
    def min_width(self) -> int:
        texts = [cell.plain for cell in self.cells]
        words = [*self.title.split(), *(texts if self.is_numeric else " ".join(texts).split())]
        return min(max(map(cell_len, words), default=1), _MAX_WORD)


def _table(columns: Sequence[_Column], frame: box.Box | None, gap: int) -> Table:
    padding = (0, gap) if frame else (0, gap, 0, 0)
    table = Table(box=frame, padding=padding, pad_edge=frame is not None, border_style="dim", header_style="bold")
    spare = Console().width - sum(column.min_width + gap for column in columns) + gap
    for column in columns:
        extra = column.width - column.min_width if frame else min(column.width - column.min_width, max(spare, 0))
        spare -= extra
        justify: JustifyMethod = "right" if column.is_numeric else "left"
        table.add_column(Text(column.title), justify=justify, overflow="fold", width=column.min_width + extra)
    for cells in zip(*(column.cells for column in columns), strict=True):
        table.add_row(*cells)
    return table


def _title(name: str) -> str:
    return name.removesuffix("_bytes").removesuffix(" ms").replace("_", " ").upper()


def _cell(column: str, value: str | float | None) -> Text:
    if value is None or value == "":
        return Text("-", style="dim")
    if isinstance(value, bool):
        return Text("yes" if value else "no")
    if isinstance(value, str):
        return Text(value, style=_STATE_STYLES.get(value, "") if column == "state" else "")
    return Text(number_text(column, value))


def number_text(column: str, number: float) -> str:
    """Derives the unit from the column's name, which is a released JSON field. Negative numbers mean "unknown"."""
    if number < 0 or isinstance(number, SpelledNumber):
        return str(number)
    if column in _BYTE_RATE_COLUMNS:
        return byte_rate_text(number)
    if column in _BYTE_COLUMNS or column.endswith("_bytes"):
        return size_text(number)
    if column.endswith((" ms", " p99")):
        return f"{number:,.1f} ms"
    if column in _COUNT_COLUMNS or column.endswith("/s"):
        return f"{number:,}"
    return str(number)
