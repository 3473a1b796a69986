"""The text widget of a pane: labeled notes that wrap, followed by the highlighted lines of a record."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import ClassVar, Final

from rich.cells import cell_len, chop_cells
from rich.text import Text
from textual.binding import Binding, BindingType
from textual.geometry import Size
from textual.scroll_view import ScrollView
from textual.strip import Strip

from sprawl.admin.output import visible
from sprawl.admin.tui.cells import HighlightedText, Styled, Tone, highlighted
from sprawl.admin.tui.palette import Palette, fitted
from sprawl.admin.tui.view import Note

_MAX_LABEL: Final = 20
_MARGINS: Final = 3
"""Padding on both sides, and the scrollbar."""


class NotesText(ScrollView, can_focus=True):
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("k", "scroll_up"),
        Binding("j", "scroll_down"),
        Binding("ctrl+b", "page_up"),
        Binding("ctrl+f", "page_down"),
        Binding("g", "scroll_home"),
        Binding("G", "scroll_end"),
    ]

    def __init__(self, palette: Palette) -> None:
        super().__init__()
        self.lines: list[list[Styled]] = []
        self.essential_lines = 0
        """The number of lines up to the end of the first fix. The table below gives way to them."""
        self._palette = palette
        self._shown: object = None

    def show(self, notes: Sequence[Note], body: Sequence[str], width: int) -> None:
        if (notes, body, width) == self._shown:
            return
        self._shown, room = (notes, body, width), max(width - _MARGINS, 10)
        wrapped = list(self._record_lines(notes, room))
        self.lines = [line for _, line in wrapped]
        is_fix = [note.is_fix for note, _ in wrapped]
        self.essential_lines = [*is_fix, False].index(False, is_fix.index(True)) if any(is_fix) else 0

        if body:
            self.lines.append([Styled("─" * room, Tone.TRACK)])
        for line in body:
            self.lines += _folded(
                highlighted(visible(line)) if isinstance(line, HighlightedText) else [Styled(visible(line))], room
            )
        self.virtual_size = Size(room, len(self.lines))
        self.refresh()

    def render_line(self, y: int) -> Strip:
        index = y + self.scroll_offset.y
        spans = self.lines[index] if index < len(self.lines) else []
        return self._palette.line([Styled(" "), *spans], self.size.width, self.rich_style)

    def _record_lines(self, notes: Sequence[Note], room: int) -> Iterator[tuple[Note, list[Styled]]]:
        labels = [visible(note.name) for note in notes]
        label_width = min(max(map(cell_len, labels), default=0), _MAX_LABEL, room // 3)
        for note, label in zip(notes, labels, strict=True):
            indent = label_width + 2 if label else 0
            text = Text("\n".join(map(visible, note.text.split("\n"))))
            for number, line in enumerate(text.wrap(self.app.console, room - indent, overflow="fold")):
                name = [*fitted([Styled("" if number else label, Tone.FAINT)], label_width), Styled("  ")]
                yield note, [*(name if label else ()), Styled(line.plain, note.tone)]


def _folded(spans: Iterable[Styled], width: int) -> list[list[Styled]]:
    """Breaks one line into lines of at most `width` cells."""
    lines: list[list[Styled]] = [[]]
    used = 0
    for span in spans:
        rest = span.text
        while rest.isascii() and used + len(rest) > width:  # measuring cells would take 100 ms for a long value
            lines[-1].append(Styled(rest[: width - used], span.tone))
            lines.append([])
            rest = rest[width - used :]
            used = 0
        while used + cell_len(rest[: width + 1]) > width:
            head = chop_cells(rest[: width + 1], width - used)[0] if width - used > 1 else ""
            lines[-1].append(Styled(head, span.tone))
            lines.append([])
            rest, used = rest[len(head) :], 0
        lines[-1].append(Styled(rest, span.tone))
        used += cell_len(rest)
    return lines
