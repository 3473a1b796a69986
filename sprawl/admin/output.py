"""Prints a command's result in the format that `--output` selects.

Machine-readable formats contain all fields. For tables, a command may select columns: `columns=lambda topic: {"name":
topic.name}`.
"""

from __future__ import annotations

import csv
import enum
import io
import json
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from os import environ
from typing import Final

import msgspec
from msgspec import UNSET, Struct, structs, to_builtins

from sprawl.admin.standard_streams import replace_closed_streams
from sprawl.records.schemas.exact_json import has_spelled_number, read_json, write_json

Cells = Mapping[str, object]
"""The values of a table's row, by the titles of their columns."""
type Columns[R] = Callable[[R], Cells] | None

_FORMULA_START: Final = re.compile(r"(?:^|(?<=;))\s*([=+@-])")


class Output(enum.StrEnum):
    TABLE = "table"
    WIDE = "wide"
    JSON = "json"
    YAML = "yaml"
    CSV = "csv"
    NAME = "name"


def show_rows[R](
    rows: Sequence[R], output: Output | None, *, columns: Columns[R] = None, narrow: Columns[R] = None
) -> None:
    """Prints rows. Tables have the `columns`, or all fields. With `narrow`, only `-o wide` has all of these."""
    match chosen(output):
        case Output.JSON:
            print_json(rows)
        case Output.YAML:
            print_yaml(rows)
        case Output.CSV:
            print_csv(list(map(all_cells, rows)))
        case Output.NAME:
            print_names(list(map(all_cells, rows)))
        case Output.WIDE:
            print_table([_joined((columns or all_cells)(row)) for row in rows], wide=True)
        case _:
            print_table([_joined((narrow or columns or all_cells)(row)) for row in rows])


def show[R](
    thing: Struct,
    output: Output | None,
    rows: Sequence[R],
    *,
    facts: Cells | None = None,
    columns: Columns[R] = None,
    narrow: Columns[R] = None,
    if_empty: str = "",
) -> None:
    """Prints a thing that has rows. A table gets the `facts` above it, or all other fields. CSV has the rows alone.

    `if_empty` replaces a table without rows."""
    if chosen(output) in (Output.JSON, Output.YAML):
        show_one(thing, output)
        return
    if for_people(output):
        _print_facts(_other_fields(thing, rows) if facts is None else facts, wide=output is Output.WIDE)
        if if_empty and not rows:
            say(if_empty)
            return
    show_rows(rows, output, columns=columns, narrow=narrow)


def show_one[R](thing: R, output: Output | None, *, columns: Columns[R] = None) -> None:
    """Prints a single thing. JSON and YAML have an object rather than a list of one."""
    match chosen(output):
        case Output.JSON:
            print_json(thing)
        case Output.YAML:
            print_yaml(thing)
        case _:
            show_rows([thing], output, columns=columns)


def all_cells(row: object) -> Cells:
    """Returns the fields of a struct, as JSON data."""
    cells: Cells = row if isinstance(row, Mapping) else to_builtins(row)
    return cells


def flat_rows[R](rows: Sequence[R], output: Output | None, cells: Callable[[R], Cells]) -> Sequence[object]:
    """Returns the structs for JSON and YAML, and their cells otherwise. Scripts rely on the order of CSV's columns."""
    return rows if chosen(output) in (Output.JSON, Output.YAML) else list(map(cells, rows))


def chosen(output: Output | None) -> Output:
    if output is not None:
        return output
    return Output.TABLE if sys.stdout.isatty() else Output.JSON


def for_people(output: Output | None) -> bool:
    """Returns False for formats that programs read."""
    return chosen(output) in (Output.TABLE, Output.WIDE)


def _other_fields(thing: Struct, rows: object) -> Cells:
    without_rows = {name: UNSET for name, value in structs.asdict(thing).items() if value is rows}
    return all_cells(structs.replace(thing, **without_rows))


def _print_facts(facts: Cells, *, wide: bool) -> None:
    if sys.stdout.isatty() and not wide:
        from sprawl.admin.terminal_table import print_terminal_facts  # imports rich, which pipes do not need

        print_terminal_facts(
            {
                name: {visible(key): visible(_nested_text(text)) for key, text in value.items()}
                if isinstance(value, dict)
                else _escaped(value)
                for name, value in _joined(facts).items()
            }
        )
        return
    for name, value in _joined(facts).items():
        lines = {name: value}
        if isinstance(value, dict) and value and all(isinstance(inner, dict) for inner in value.values()):
            lines = {f"{name} ({part})": inner for part, inner in value.items()}
        for label, line in lines.items():
            say(f"{label.replace('_', ' ')}: {visible(_nested_text(line)) or '-'}")
    say("")


def _nested_text(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{key}={_nested_text(inner)}" for key, inner in value.items()) or "-"
    if isinstance(value, _LISTS):
        return "; ".join(map(_nested_text, value)) or "-"
    return "-" if value is None else str(value)


def _joined(cells: Cells) -> Cells:
    return {title: ",".join(map(str, cell)) if isinstance(cell, _LISTS) else cell for title, cell in cells.items()}


_LISTS: Final = (list, tuple)
_GAP: Final = "  "
CONTROL_ESCAPES: Final = {
    code: ascii(chr(code))[1:-1]
    for code in (*range(0x20), *range(0x7F, 0xA0), 0x2028, 0x2029, *range(0x202A, 0x202F), *range(0x2066, 0x206A))
}
"""Characters that move the cursor, change colors or reverse the text direction, with their escapes."""
_IN_JSON: Final = {code: f"\\u{code:04x}" for code in range(0x7F, 0xA0)}
"""Control characters that JSON allows in strings. Terminals obey them."""


def visible(value: object) -> str:
    """Returns the text of a cell. Clients choose names, so control characters in them must not reach the terminal."""
    text = "-" if value is None else str(value)
    return text if text.isprintable() else text.translate(CONTROL_ESCAPES)


def say(value: object) -> None:
    """Prints a line unchanged, and flushes it. `click.echo` would strip escape sequences."""
    sys.stdout.write(f"{value}\n")
    sys.stdout.flush()


def print_json(value: object) -> None:
    if has_spelled_number(value):
        text = msgspec.json.format(write_json(value, default=to_builtins), indent=2)
    else:
        text = json.dumps(value, indent=2, ensure_ascii=False, default=to_builtins)
    say(text.translate(_IN_JSON))


def print_yaml(value: object) -> None:
    from sprawl.operations.declared.yaml_values import yaml_of  # imports PyYAML

    say(yaml_of(read_json(write_json(value, default=to_builtins))).removesuffix("\n"))


def print_csv(rows: Sequence[Cells]) -> None:
    """Prints CSV with the first row's keys as the header, and lists joined by spaces.

    Names from clients may be formulas. An apostrophe before them keeps spreadsheets from evaluating them.
    """
    if not rows:
        return
    for cells in (rows[0], *(row.values() for row in rows)):
        line = io.StringIO()
        csv.writer(line).writerow(map(_csv_cell, cells))  # it quotes only the line breaks of its own terminator
        sys.stdout.write(line.getvalue().removesuffix("\r\n") + "\n")


def _csv_cell(cell: object) -> str:
    """Guards formulas, also after a semicolon, at which European spreadsheets split cells."""
    text = " ".join(map(str, cell)) if isinstance(cell, _LISTS) else "" if cell is None else str(cell)
    last_call = max(map(text.rfind, "(|!"))

    def guarded(start: re.Match[str]) -> str:
        is_formula = start[1] == "=" or start.end() <= last_call  # names such as @acme/billing are not formulas
        return f"'{start[0]}" if is_formula else start[0]

    return _FORMULA_START.sub(guarded, text)


def print_names(rows: Sequence[Cells]) -> None:
    """Prints the first value of each row, which identifies it."""
    for row in rows:
        say(next(iter(row.values())))


def _escaped(value: object) -> str | float | None:
    return value if value is None or isinstance(value, int | float) else visible(value)


def print_table(rows: Sequence[Cells], *, wide: bool = False) -> None:
    """Prints a table with units that fits the terminal. With `wide`, or in a pipe, it has exact values."""
    if not rows:
        say("no results")
        return
    if sys.stdout.isatty() and not wide:
        from sprawl.admin.terminal_table import print_terminal_table  # imports rich, which pipes do not need

        print_terminal_table([{title: _escaped(value) for title, value in row.items()} for row in rows])
        return
    cells = [[name.upper() for name in rows[0]], *([visible(value) for value in row.values()] for row in rows)]
    widths = [max(map(_width, column)) for column in zip(*cells, strict=True)]
    head, *lines = (
        _GAP.join(cell + " " * (width - _width(cell)) for cell, width in zip(line, widths, strict=True))
        for line in cells
    )
    say("\n".join([f"\x1b[1m{head}\x1b[0m" if sys.stdout.isatty() and shows_styles() else head, *lines]))


def _width(text: str) -> int:
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # most tables do not need rich

    return cell_len(text)


def shows_styles() -> bool:
    """Returns False if the user wants no colors (no-color.org), or if the terminal shows escapes literally."""
    return not environ.get("NO_COLOR") and environ.get("TERM") != "dumb"


def accept_all_characters() -> None:
    """Files and pipes get UTF-8, as records have it. A terminal with another encoding shows escapes for missing
    characters. Closed streams are replaced first."""
    replace_closed_streams()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding=None if sys.stdout.isatty() else "utf-8", errors="backslashreplace")
