"""Prints a table for a person at a terminal: with a frame, aligned numbers, and units."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

Row = Mapping[str, str | float | None]
"""Cells by the name of their column. Text must be free of control characters."""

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
    console = Console()
    table = _table(rows, box.ROUNDED)
    if console.measure(table, options=console.options.update(width=10_000)).maximum > console.width:
        table = _table(rows, None)  # the frame costs a character per column
    console.print(table)


def _table(rows: Sequence[Row], frame: box.Box | None) -> Table:
    table = Table(box=frame, border_style="dim", header_style="bold", pad_edge=frame is not None)
    for name in rows[0]:
        is_numeric = any(type(row.get(name)) in (int, float) for row in rows)
        table.add_column(Text(_title(name)), justify="right" if is_numeric else "left", overflow="fold")
    for row in rows:
        table.add_row(*(_cell(name, value) for name, value in row.items()))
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
    if number < 0:
        return str(number)
    if column in _BYTE_RATE_COLUMNS:
        return f"{bytes_text(number)}/s"
    if column in _BYTE_COLUMNS or column.endswith("_bytes"):
        return bytes_text(number)
    if column.endswith((" ms", " p99")):
        return f"{number:,.1f} ms"
    if column in _COUNT_COLUMNS or column.endswith("/s"):
        return f"{number:,}"
    return str(number)


def bytes_text(count: float) -> str:
    """Returns a size in decimal units, such as `512 B` or `1.2 GB`."""
    for unit in ("B", "KB", "MB", "GB", "TB"):
        if count < 999.95 or unit == "TB":
            break
        count /= 1000
    return f"{count:.0f} B" if unit == "B" else f"{count:,.1f} {unit}"
