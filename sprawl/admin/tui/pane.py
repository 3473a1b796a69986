"""A pane: a bordered box with the notes, table and charts of one view."""

from __future__ import annotations

import math
from collections.abc import Sequence
from time import monotonic
from typing import Final

from rich.text import Text
from textual.app import ComposeResult
from textual.containers import Vertical
from textual.geometry import Region
from textual.widget import Widget
from textual.widgets import Static

from sprawl.admin.output import visible
from sprawl.admin.tui.cells import Styled, Tone, marked
from sprawl.admin.tui.chart import MIN_CHART_HEIGHT, AreaCharts
from sprawl.admin.tui.layout import PaneNeeds
from sprawl.admin.tui.listing import Listing
from sprawl.admin.tui.notes import NotesText
from sprawl.admin.tui.palette import Palette
from sprawl.admin.tui.table import Table
from sprawl.admin.tui.view import Note, View, ViewContent
from sprawl.base.contract.diagnosis import Level
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.errors import DENIED, USAGE

STALE_SECONDS: Final = 6.0
"""Data counts as stale once its refresh is late by this long."""
_URGENCY: Final = {Tone.BAD: 20, Tone.WARNING: 10}
_BORDER: Final = 2


class LiveView:
    """An open view with its latest content. It outlives its pane, so going back restores cursor and filter."""

    def __init__(self, view: View, content: ViewContent | None = None) -> None:
        self.view = view
        self.listing = Listing(view.columns, follows=view.follows)
        self.content: ViewContent | None = None
        self.problem = ""
        self.exit_code: int | None = None
        """The kind of the problem, as in `ClusterRefusedError`."""
        self.due = 0.0
        self._updated_at = math.inf
        self.pending_since = math.inf
        self.is_catching_up = False
        """True if the next fetch comes early, because the cache was being refreshed during the last one."""
        if content is not None:
            self.update(content)
            self._updated_at = content.created

    def update(self, content: ViewContent) -> None:
        self.content, self.problem, self.exit_code = content, "", None
        self._updated_at = monotonic()
        self.listing.follows = self.view.follows or content.follows
        self.listing.update(content.rows)

    @property
    def is_loaded(self) -> bool:
        """True once the cluster has responded, even with an error."""
        return self.content is not None or bool(self.problem)

    @property
    def is_stale(self) -> bool:
        """True after an error, and if the refresh is late, as it is when the user returns to a hidden view."""
        refresh_due = min(self.pending_since, self._updated_at + self.view.interval)
        return self.content is not None and (bool(self.problem) or monotonic() - refresh_due > STALE_SECONDS)

    @property
    def is_unsupported(self) -> bool:
        """True if the cluster cannot provide this view, as Apache Kafka cannot without Sprawl's HTTP API."""
        return self.exit_code == USAGE and self.content is None

    @property
    def summary(self) -> Styled:
        if self.content is None:
            reason = "permission denied" if self.exit_code == DENIED else "unavailable"
            return Styled(f"? {reason}" if self.problem else "", Tone.FAINT)
        if self.is_stale:
            return marked(Level.UNKNOWN, f"stale: {duration_text(monotonic() - self.content.created)} old")
        return self.content.summary

    def needs(self, width: int) -> PaneNeeds:
        content = self.content or ViewContent()
        table = len(self.listing) + self.listing.header_height if content.rows else int(not content.plots)
        room = max(width - max((len(note.name) for note in content.notes), default=0) - 7, 10)
        notes = sum(math.ceil(len(note.text) / room) for note in content.notes)  # an estimate of their wrapped lines
        height = _BORDER + notes + 2 * bool(self.problem) + table
        if content.plots and not content.rows:
            height += MIN_CHART_HEIGHT * len(content.plots)
        urgency = self.view.urgency + _URGENCY.get(content.summary.tone, 0) - 10 * (not content.rows)
        return PaneNeeds(max(height, 5), any(any(plot.values) for plot in content.plots), urgency)


class Pane(Vertical):
    def __init__(self, palette: Palette) -> None:
        super().__init__()
        self.live: LiveView | None = None
        self.notes = NotesText(palette)
        self.table = Table(palette)
        self._charts = AreaCharts(palette)
        self._placeholder = Static(classes="placeholder")
        self._palette = palette
        self._labels: list[Text] = []
        self.display = False

    def compose(self) -> ComposeResult:
        yield from (self.notes, self.table, self._placeholder, self._charts)

    @property
    def focus_target(self) -> Widget:
        return self.table if self.live is not None and self.live.view.columns else self.notes

    def show(self, live: LiveView, region: Region, *, is_compact: bool) -> None:
        """A compact pane, as on the overview, gives its table priority when it is short of room."""
        if live is not self.live:
            self.notes.scroll_to(y=0, animate=False, immediate=True)
        self.live, self.display = live, True
        self.styles.offset, self.styles.width, self.styles.height = region.offset, region.width, region.height
        self.set_class(region.height == 1, "collapsed")
        self.set_class(live.is_stale, "stale")
        content, listing = live.content or ViewContent(), live.listing
        is_error = live.problem and (live.content is not None or live.exit_code not in (DENIED, USAGE))
        problem = [Note("", marked(Level.CRITICAL, live.problem).text, Tone.BAD)] if is_error else []
        self.notes.show((*problem, *content.notes), content.body, region.width - _BORDER)

        room = max(region.height - _BORDER, 0)
        rows = len(listing.shown) + listing.header_height if listing.shown else 0
        reserved = min(rows, room if is_compact and room <= MIN_CHART_HEIGHT and not problem else room - room // 2)
        reserved = min(reserved, max(room - self.notes.essential_lines, 0))
        notes = min(len(self.notes.lines), room - reserved)
        room -= notes
        charts = room - rows if content.plots else 0
        if content.plots and rows and charts < MIN_CHART_HEIGHT - 1:
            charts = room // 3 if room >= 3 * MIN_CHART_HEIGHT and not is_compact else 0
        charts = charts if charts >= 3 else 0
        table = room - charts if rows else 0
        self.notes.styles.height, self.table.styles.height, self._charts.styles.height = notes, table, charts
        self._charts.styles.padding = (int(charts > MIN_CHART_HEIGHT and charts < room + notes), 0, 0, 0)
        self._placeholder.styles.height = room - charts - table
        if not rows and self._placeholder.content != (text := Text(_placeholder_text(live))):
            self._placeholder.update(text, layout=False)
        self.table.show(listing)
        self._charts.show(content.plots)

    def label(self, title: Sequence[Styled], footer: Sequence[Styled]) -> None:
        """Sets the text in the top and bottom borders."""
        if self.has_class("collapsed"):  # aligns the title with those of expanded panes
            title, footer = [Styled("─ ", Tone.TRACK), *title, Styled(" ")], ()
        texts = [
            Text.assemble(*((visible(span.text), self._palette[span.tone]) for span in spans))
            for spans in (title, footer)
        ]
        if texts != self._labels:  # setting them repaints the whole pane
            self.border_title, self.border_subtitle = self._labels = texts


def _placeholder_text(live: LiveView) -> str:
    if not live.is_loaded:
        return "Loading…"
    if live.content is None and live.exit_code in (DENIED, USAGE):
        return visible(live.problem[:1].upper() + live.problem[1:])
    if live.problem or not live.view.columns:
        return ""
    return "No rows match the filter. Esc clears it." if len(live.listing) else visible(live.view.empty)
