"""Draws a `Listing`: only the lines that are on the screen, however many rows there are.

Keys and clicks move the cursor; a click on a column's title sorts by it. The screen decides what a selected row opens.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import ClassVar, Final

from rich.cells import set_cell_size
from rich.segment import Segment
from rich.style import Style
from textual.binding import Binding, BindingType
from textual.events import Click, Resize
from textual.geometry import Size
from textual.message import Message
from textual.scroll_view import ScrollView
from textual.strip import Strip

from sprawl.admin.tui.listing import Listing, Row, Tone, text_of, wrapped

_GAP: Final = "  "
TONES: Final = {
    Tone.PLAIN: Style(),
    Tone.GOOD: Style(color="green"),
    Tone.FAINT: Style(dim=True),
    Tone.WARNING: Style(color="yellow"),
    Tone.BAD: Style(color="red", bold=True),
}
_HEAD: Final = Style(bold=True, color="cyan")
_CURSOR: Final = Style(bgcolor="#1f4e79", bold=True)


class Table(ScrollView):
    can_focus = True
    DEFAULT_CSS = "Table { height: 1fr; overflow-x: hidden; scrollbar-size-vertical: 1; }"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("up,k", "go(-1)", show=False),
        Binding("down,j", "go(1)", show=False),
        Binding("pageup,ctrl+b", "page(-1)", show=False),
        Binding("pagedown,ctrl+f", "page(1)", show=False),
        Binding("home,g", "end(False)", show=False),
        Binding("end,G", "end(True)", show=False),
        Binding("enter", "choose", show=False),
        Binding("greater_than_sign", "sort(1)", show=False),
        Binding("less_than_sign", "sort(-1)", show=False),
    ]

    class Chosen(Message):
        def __init__(self, row: Row) -> None:
            super().__init__()
            self.row = row

    class Sorted(Message):
        """Message: the table is sorted by another column or in reverse."""

    def __init__(self, listing: Listing) -> None:
        super().__init__()
        self.listing = listing
        self._widths: list[int] = []
        self._wrapped: list[list[tuple[str, ...]]] = []
        """The lines of each row, if the listing wraps."""
        self._tops: Sequence[int] = range(1)
        """The first line of each row, and then the number of all lines."""
        self._plain: Style | None = None
        """`rich_style`, which takes longer to find than a line to draw."""

    def notify_style_update(self) -> None:
        super().notify_style_update()
        self._plain = None

    def show(self) -> None:
        """The listing has changed."""
        self._widths = self.listing.widths(max(self.size.width - 1, 1))
        if self.listing.wraps:
            self._wrapped = [wrapped(row, self._widths) for row in self.listing.shown]
            self._tops = list(accumulate(map(len, self._wrapped), initial=0))
        else:
            self._tops = range(len(self.listing.shown) + 1)
        self.virtual_size = Size(self.size.width, self._tops[-1] + 1)
        self._keep_in_sight()
        self.refresh()

    def on_resize(self, event: Resize) -> None:
        self.show()

    def on_click(self, event: Click) -> None:
        if event.y > 0:
            place = self._row_at(event.y - 1 + self.scroll_offset.y)
            if place < len(self.listing.shown):
                again = place == self.listing.cursor
                self.listing.go(place)
                self.refresh()
                if again:
                    self.action_choose()
            return
        left = 0
        for at, width in enumerate(self._widths):
            if width and left <= event.x < left + width + len(_GAP):
                self.listing.sort(at)
                self._resorted()
                return
            left += width + len(_GAP) if width else 0

    def action_go(self, step: int) -> None:
        """Scrolls through a row that is higher than the screen, before the cursor leaves it."""
        first, end = self._cursor_lines()
        top = self.scroll_offset.y
        if self.listing.wraps and (end > top + self._room() if step > 0 else first < top):
            self._scroll(top + step)
        else:
            self._go(self.listing.cursor + step)

    def action_page(self, step: int) -> None:
        place = self._row_at(self._cursor_lines()[0] + step * max(1, self.size.height - 2))
        self._go(place + step if place == self.listing.cursor else place)

    def action_end(self, last: bool) -> None:
        self._go(len(self.listing.shown) - 1 if last else 0)

    def action_choose(self) -> None:
        if self.listing.current is not None:
            self.post_message(self.Chosen(self.listing.current))

    def action_sort(self, step: int) -> None:
        self.listing.sort_next(step)
        self._resorted()

    def render_line(self, y: int) -> Strip:
        if not self._widths:
            return Strip.blank(self.size.width, self._style())
        if y == 0:
            return self._line([self._title(at) for at in range(len(self._widths))], _HEAD)
        line = y - 1 + self.scroll_offset.y
        place = self._row_at(line)
        if place >= len(self.listing.shown):
            return Strip.blank(self.size.width, self._style())
        row = self.listing.shown[place]
        style = TONES[row.tone]
        if place == self.listing.cursor:
            style += _CURSOR
        if self.listing.wraps:
            return self._line(self._wrapped[place][line - self._tops[place]], style)
        return self._line([text_of(cell) for cell in row.cells], style)

    def _row_at(self, line: int) -> int:
        return bisect_right(self._tops, line) - 1

    def _cursor_lines(self) -> tuple[int, int]:
        """Returns the first line of the cursor's row, and the line behind its last."""
        if not self.listing.shown:
            return 0, 0
        return self._tops[self.listing.cursor], self._tops[self.listing.cursor + 1]

    def _room(self) -> int:
        return max(1, self.size.height - 1)

    def _scroll(self, top: int) -> None:
        self.scroll_to(y=top, animate=False, immediate=True, force=True)

    def _style(self) -> Style:
        if self._plain is None:
            self._plain = self.rich_style
        return self._plain

    def _go(self, place: int) -> None:
        if self.listing.go(place):
            self._keep_in_sight()
            self.refresh()

    def _resorted(self) -> None:
        self.show()
        self.post_message(self.Sorted())

    def _keep_in_sight(self) -> None:
        first, end = self._cursor_lines()
        lowest, highest = sorted((end - self._room(), first))
        top = min(max(self.scroll_offset.y, lowest), highest)
        if top != self.scroll_offset.y:
            self._scroll(top)

    def _title(self, at: int) -> str:
        title = self.listing.columns[at].title
        if at != self.listing.sorted_by:
            return title
        return title[: max(0, self._widths[at] - 1)] + ("↓" if self.listing.descending else "↑")

    def _line(self, texts: Sequence[str], style: Style) -> Strip:
        parts = []
        for text, width, column in zip(texts, self._widths, self.listing.columns, strict=True):
            if not width:
                continue
            if len(text) > width:
                text = text[: width - 1] + "…"
            parts.append(text.rjust(width) if column.right else set_cell_size(text, width))
        style = self._style() + style
        return Strip([Segment(_GAP.join(parts), style)]).extend_cell_length(self.size.width, style)
