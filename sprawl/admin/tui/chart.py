"""Area charts with a scale, units and a time axis. Textual's `Sparkline` has none of these, and cannot show gaps."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from rich.segment import Segment
from textual.strip import Strip
from textual.widget import Widget

from sprawl.admin.output import visible
from sprawl.admin.tui.cells import BLOCKS, Styled, Tone, resampled, trimmed
from sprawl.admin.tui.palette import Palette, fitted
from sprawl.admin.tui.view import Plot
from sprawl.base.runtime.durations import duration_text

MIN_CHART_HEIGHT: Final = 5
_LABEL_WIDTH: Final = 9
_MIN_SCALE: Final = 10
"""Keeps a lag of one record from filling the chart."""
_ROUND_NUMBERS: Final = (1, 1.2, 1.6, 2, 3, 4, 5, 6, 8, 10)


class AreaCharts(Widget):
    """Draws plots one above the other if there is room, and otherwise side by side."""

    def __init__(self, palette: Palette) -> None:
        super().__init__()
        self._palette = palette
        self._plots: Sequence[Plot] = ()
        self._lines: list[list[tuple[Styled, float]]] = []
        """Spans with the strength of their color, which fades toward the axis."""

    def show(self, plots: Sequence[Plot]) -> None:
        if plots != self._plots:
            self._plots = plots
            self.on_resize()

    def on_resize(self) -> None:
        width, height = self.size
        count = max(len(self._plots), 1)
        if height >= count * MIN_CHART_HEIGHT and width < count * 70:
            heights = [(height + index) // count for index in range(count)]
            charts = (_shaded(plot, width, rows) for plot, rows in zip(self._plots, heights, strict=False))
            self._lines = [line for chart in charts for line in chart]
        else:
            rows = zip(*(_shaded(plot, width // count, height) for plot in self._plots), strict=True)
            self._lines = [[span for part in row for span in part] for row in rows]
        self.refresh()

    def render_line(self, y: int) -> Strip:
        base, spans = self.rich_style, self._lines[y] if y < len(self._lines) else []
        segments = [Segment(span.text, base + self._palette.shade(span.tone, strength)) for span, strength in spans]
        return Strip(segments).adjust_cell_length(self.size.width, base)


def _shaded(plot: Plot, width: int, height: int) -> list[list[tuple[Styled, float]]]:
    lines = enumerate(chart_lines(plot, width, height))
    return [[(span, 0.9 - 0.55 * row / max(height - 2, 3)) for span in line] for row, line in lines]


def chart_lines(plot: Plot, width: int, height: int) -> list[list[Styled]]:
    """Returns `height` lines of `width` cells. The last line is the time axis, which includes the title."""
    past, rows, columns = trimmed(plot.values), height - 1, max(width - _LABEL_WIDTH - 2, 4)
    ahead = round(columns * len(plot.forecast) / (len(past) + len(plot.forecast))) if plot.forecast else 0
    ahead = min(max(ahead, columns // 4), columns // 2) if ahead else 0
    measured, predicted = resampled(past, columns - ahead - bool(ahead)), resampled(plot.forecast, ahead)
    top = _round_up(max(filter(None, (*measured, *predicted)), default=0))

    def blocks(values: Sequence[float | None], row: int) -> str:
        eighths = (0 if not value else max(round(8 * rows * value / top), 1) - 8 * row for value in values)
        return "".join(BLOCKS[min(level, 8) - 1] if level > 0 else " " for level in eighths)

    labels = {rows - 1: plot.unit(top)} if top else {}
    if top and rows >= 4:
        labels[(rows - 1) // 2] = plot.unit(top / 2)
    lines = []
    for row in reversed(range(rows)):
        label = labels.get(row, "")
        line = [
            *fitted([Styled(label, Tone.FAINT)], _LABEL_WIDTH, right=True),
            Styled("┤" if label else "│", Tone.TRACK),
        ]
        if not top and row == rows // 2:
            line.append(Styled(("No activity reported" if past else "Collecting data…").center(columns), Tone.FAINT))
        else:
            line.append(Styled(blocks(measured, row), plot.tone))
            line += [Styled("┊", Tone.FAINT), Styled(blocks(predicted, row), Tone.ACCENT)] if ahead else []
        lines.append(line)
    start = f"-{duration_text(len(past) * plot.step)} " if past else ""
    axis = [Styled("0".rjust(_LABEL_WIDTH), Tone.FAINT), Styled("└", Tone.TRACK)]
    axis += _axis(start, visible(plot.title), " now", columns - ahead)
    if ahead:
        axis += _axis("", " forecast", f" +{duration_text(len(plot.forecast) * plot.step)}", ahead)
    return [fitted(line, width) for line in (*lines, axis)][:height]


def _axis(start: str, title: str, end: str, width: int) -> list[Styled]:
    """Centers the title between two labels. If it is too long, it displaces the end label, and then is cut."""
    title = f" {title.strip()} "
    if len(start + title + end) > width:
        title, end = (title, "") if start else ("", end)
    rule = max(width - len(start + title + end), 0)
    left, right = Styled("─" * (rule // 2), Tone.TRACK), Styled("─" * (rule - rule // 2), Tone.TRACK)
    return fitted([Styled(start, Tone.FAINT), left, Styled(title), right, Styled(end, Tone.FAINT)], width)


def _round_up(peak: float) -> float:
    if peak <= 0:
        return 0
    peak = max(peak, _MIN_SCALE)
    magnitude: float = 10.0 ** math.floor(math.log10(peak))
    return next((number * magnitude for number in _ROUND_NUMBERS if number * magnitude >= peak), peak)
