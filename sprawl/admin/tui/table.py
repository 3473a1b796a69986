"""The table widget. It draws only the visible rows of a `Listing`, so its cost does not grow with the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

from rich.style import Style
from textual.binding import Binding, BindingType
from textual.events import Click
from textual.geometry import Region, Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.strip import Strip

from sprawl.admin.tui.cells import Cell, Graphic, HighlightedText, Styled, Tone, highlighted, text_of
from sprawl.admin.tui.listing import GAP, Listing
from sprawl.admin.tui.palette import Palette, fitted

_MAX_GAP: Final = 6
_MARGINS: Final = 2
"""One cell for the cursor's marker on the left, and one of padding on the right."""


class Table(ScrollView, can_focus=True):
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("up,k", "go(-1)"),
        Binding("down,j", "go(1)"),
        Binding("pageup,ctrl+b", "page(-1)"),
        Binding("pagedown,ctrl+f", "page(1)"),
        Binding("home,g", "end(False)"),
        Binding("end,G", "end(True)"),
        Binding("greater_than_sign", "sort(1)"),
        Binding("less_than_sign", "sort(-1)"),
    ]

    class Moved(Message):
        """The cursor or the sort order has changed."""

    class Chosen(Message):
        """The selected row was clicked again."""

    def __init__(self, palette: Palette) -> None:
        super().__init__()
        self.listing = Listing(())
        self.keeps_cursor = False
        """True to show the cursor without the focus too, because a detail pane describes its row."""
        self._palette = palette
        self._widths: list[int] = []
        self._gap = GAP
        self._state: object = None
        self._selected: tuple[str | None, int] = None, 0
        self._base_style = Style()

    def show(self, listing: Listing) -> None:
        state = listing.shown, listing.cursor, listing.sorted_by, listing.descending, self.size, self.keeps_cursor
        if listing is self.listing and state == self._state:
            return

        # Rows that arrive above the selected row must not move it on the screen.
        key = listing.place.key
        shift = (
            listing.cursor - self._selected[1] if listing is self.listing and key and key == self._selected[0] else 0
        )
        self._selected = key, listing.cursor
        self.listing, self._state = listing, state
        has_scrollbar = len(listing.shown) + listing.header_height > self.size.height
        room = max(self.size.width - _MARGINS - has_scrollbar, 1)
        self._widths = listing.widths(room)
        gaps = max(sum(map(bool, self._widths)) - 1, 1)
        self._gap = max(GAP, min((room - sum(self._widths)) // gaps, _MAX_GAP)) if listing.header_height else GAP
        self.virtual_size = Size(room, len(listing.shown) + listing.header_height)
        self._reveal_cursor(shift if self.scroll_offset.y else 0)
        self.refresh()

    def on_resize(self) -> None:
        self.show(self.listing)

    def on_click(self, event: Click) -> None:
        if event.y >= self.listing.header_height:
            index = event.y - self.listing.header_height + self.scroll_offset.y
            if index == self.listing.cursor:
                self.post_message(self.Chosen())
            elif index < len(self.listing.shown):
                self._go(index)
            return
        right = 1
        for column, width in enumerate(self._widths):
            right += width and width + self._gap
            if event.x < right:
                self.listing.sort(column)
                self._moved()
                return

    def action_go(self, step: int) -> None:
        self._go(self.listing.cursor + step)

    def action_page(self, step: int) -> None:
        self._go(self.listing.cursor + step * max(1, self.size.height - 2))

    def action_end(self, last: bool) -> None:
        self._go(len(self.listing.shown) - 1 if last else 0)

    def action_sort(self, step: int) -> None:
        self.listing.sort_next(step)
        self._moved()

    def render_lines(self, crop: Region) -> list[Strip]:
        self._base_style = self.rich_style  # takes longer to compute than a line takes to draw
        return super().render_lines(crop)

    def render_line(self, y: int) -> Strip:
        listing, style = self.listing, self._base_style
        index = y - listing.header_height + self.scroll_offset.y
        if y < listing.header_height:
            spans = self._spans([self._title(column) for column in range(len(self._widths))], Tone.PLAIN)
            return self._palette.line([Styled(" "), *spans], self.size.width, style + self._palette[Tone.STRONG])
        if index >= len(listing.shown):
            return Strip.blank(self.size.width, style)
        row, marker = listing.shown[index], " "
        if index == listing.cursor and (self.has_focus or self.keeps_cursor):
            style += self._palette.cursor if self.has_focus else self._palette.inactive_cursor
            marker = "▌"
        spans = [Styled(marker, Tone.PRIMARY), *self._spans(row.cells, row.tone)]
        return self._palette.line(spans, self.size.width, style)

    def _title(self, column: int) -> Styled:
        title = self.listing.columns[column].title
        if column != self.listing.sorted_by:
            return Styled(title, Tone.FAINT)
        return Styled(title[: max(0, self._widths[column] - 1)] + "↑↓"[self.listing.descending], Tone.PRIMARY)

    def _spans(self, cells: Sequence[Cell], tone: Tone) -> list[Styled]:
        spans: list[Styled] = []
        for cell, width, column in zip(cells, self._widths, self.listing.columns, strict=True):
            if width:
                spans += [*fitted(_drawn(cell, width, tone), width, right=column.right), Styled(" " * self._gap)]
        return spans

    def _go(self, index: int) -> None:
        if self.listing.go(index):
            self._moved()

    def _moved(self) -> None:
        self.show(self.listing)
        self.post_message(self.Moved())

    def _reveal_cursor(self, shift: int) -> None:
        room, cursor = max(1, self.size.height - self.listing.header_height), self.listing.cursor
        top = max(0, min(max(self.scroll_offset.y + shift, cursor + 1 - room), cursor, len(self.listing.shown) - room))
        if top != self.scroll_offset.y:
            self.scroll_to(y=top, animate=False, immediate=True, force=True)


def _drawn(cell: Cell, width: int, row_tone: Tone) -> list[Styled]:
    if isinstance(cell, Graphic):
        return cell.draw(width)
    if isinstance(cell, HighlightedText) and cell.startswith(("{", "[")):
        return list(highlighted(text_of(cell)))
    if isinstance(cell, Styled) and cell.tone is not Tone.PLAIN:
        return [Styled(text_of(cell), cell.tone)]
    return [Styled(text_of(cell), Tone.FAINT if cell is None or cell == 0 else row_tone)]
