"""Line charts as SVG, for docs/: a few numbers and their axes, no library.

In: named lines of points, titles. Out: the text of an SVG file, the same for the same numbers. Not for more than what a
page of docs needs: at most six lines, scales linear or logarithmic. Colours follow the reader's choice of dark or
light.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from html import escape
from math import ceil, floor, log10
from typing import Final

Point = tuple[float, float]
Lines = Mapping[str, Sequence[Point]]

WIDTH: Final = 720
HEIGHT: Final = 400
_LEFT, _RIGHT, _TOP, _BOTTOM = 70, 20, 50, 100
_PADDING: Final = 20
"""Space between the ends of the horizontal axis and the first and last points."""
_SMALL_HEIGHT: Final = 230
_SMALL_LEFT, _SMALL_TOP, _SMALL_BOTTOM = 50, 30, 30
_LIGHT: Final = ("#0969da", "#cf222e", "#1a7f37", "#8250df", "#bf8700", "#57606a")
_DARK: Final = ("#4493f8", "#f85149", "#3fb950", "#ab7df8", "#d29922", "#9198a1")
_STEPS: Final = (1.0, 2.0, 2.5, 5.0, 10.0)
_LOG_STEPS: Final = (1.0, 2.0, 5.0)


def line_chart(title: str, x_title: str, y_title: str, lines: Lines, *, log_x: bool) -> str:
    ticks = _ticks(max((y for line in lines.values() for _, y in line), default=0.0))
    area = _Area(_LEFT, _TOP, WIDTH - _LEFT - _RIGHT, HEIGHT - _TOP - _BOTTOM)
    return _drawing(
        title,
        HEIGHT,
        [
            _text(_LEFT, 42, y_title, "start"),
            _text((_LEFT + WIDTH - _RIGHT) / 2, HEIGHT - _BOTTOM + 40, x_title, "middle"),
            *_plot(area, lines, ticks, log_x=log_x, log_y=False),
            *_legend(lines, HEIGHT - 40),
        ],
    )


def log_charts(title: str, x_title: str, charts: Mapping[str, Lines]) -> str:
    """Draws small charts, two in a row, all axes logarithmic. `charts`: the lines by the title of the vertical axis.

    The charts share their horizontal axis and the names of their lines. All numbers are above zero.
    """
    rows = ceil(len(charts) / 2)
    height = _TOP + rows * _SMALL_HEIGHT + 50
    parts = []
    for number, (y_title, lines) in enumerate(charts.items()):
        left, top = number % 2 * WIDTH // 2, _TOP + number // 2 * _SMALL_HEIGHT
        area = _Area(
            left + _SMALL_LEFT,
            top + _SMALL_TOP,
            WIDTH // 2 - _SMALL_LEFT - _RIGHT,
            _SMALL_HEIGHT - _SMALL_TOP - _SMALL_BOTTOM,
        )
        ys = [y for line in lines.values() for _, y in line]
        parts.append(_text(left + _SMALL_LEFT, top + 16, y_title, "start"))
        parts += _plot(area, lines, _log_ticks(min(ys), max(ys)), log_x=True, log_y=True)
    parts.append(_text(WIDTH / 2, height - 36, x_title, "middle"))
    return _drawing(title, height, [*parts, *_legend(next(iter(charts.values())), height - 12)])


@dataclass(frozen=True, slots=True)
class _Area:
    left: float
    top: float
    width: float
    height: float


@dataclass(frozen=True, slots=True)
class _Scale:
    """Maps the first value to 0 and the last to 1."""

    first: float
    last: float
    log: bool

    def at(self, value: float) -> float:
        start = self._scaled(self.first)
        return (self._scaled(value) - start) / (self._scaled(self.last) - start or 1.0)

    def _scaled(self, value: float) -> float:
        return log10(value) if self.log else value


def _plot(area: _Area, lines: Lines, ticks: Sequence[float], *, log_x: bool, log_y: bool) -> list[str]:
    xs = sorted({x for line in lines.values() for x, _ in line})
    across, up = _Scale(xs[0], xs[-1], log_x), _Scale(ticks[0], ticks[-1], log_y)

    def x_of(x: float) -> float:
        return area.left + _PADDING + (area.width - 2 * _PADDING) * across.at(x)

    def y_of(y: float) -> float:
        return area.top + area.height * (1 - up.at(y))

    parts = []
    for tick in ticks:
        y = y_of(tick)
        parts.append(f'<line x1="{area.left}" y1="{y:.1f}" x2="{area.left + area.width}" y2="{y:.1f}" class="grid"/>')
        parts.append(_text(area.left - 8, y + 4, _label(tick), "end"))
    parts += [_text(x_of(x), area.top + area.height + 18, _label(x), "middle") for x in xs]
    for number, line in enumerate(lines.values()):
        points = " ".join(f"{x_of(x):.1f},{y_of(y):.1f}" for x, y in line)
        parts.append(f'<polyline points="{points}" class="line{number}" fill="none" stroke-width="2"/>')
        parts += [f'<circle cx="{x_of(x):.1f}" cy="{y_of(y):.1f}" r="3" class="mark{number}"/>' for x, y in line]
    return parts


def _legend(lines: Lines, top: float) -> list[str]:
    parts = []
    for number, name in enumerate(lines):
        x, y = _LEFT + number % 2 * 320, top + number // 2 * 16
        parts.append(f'<rect x="{x}" y="{y - 9}" width="14" height="4" class="mark{number}"/>')
        parts.append(_text(x + 20, y - 3, name, "start"))
    return parts


def _drawing(title: str, height: float, parts: Sequence[str]) -> str:
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
            'font-family="sans-serif" font-size="12">',
            f"<style>{_colours('#ffffff', '#1f2328', '#57606a', '#d0d7de', _LIGHT)}",
            "@media (prefers-color-scheme: dark) {",
            _colours("#0d1117", "#f0f6fc", "#9198a1", "#3d444d", _DARK),
            "}</style>",
            f'<rect width="{WIDTH}" height="{height}" class="back"/>',
            _text(_LEFT, 24, title, "start", 'font-size="15" class="title"'),
            *parts,
            "</svg>\n",
        ]
    )


def _colours(back: str, title: str, text: str, grid: str, lines: Sequence[str]) -> str:
    """Returns rules of CSS."""
    rules = [f".back{{fill:{back}}}", f"text{{fill:{text}}}", f".title{{fill:{title}}}", f".grid{{stroke:{grid}}}"]
    rules += [f".line{n}{{stroke:{colour}}}.mark{n}{{fill:{colour}}}" for n, colour in enumerate(lines)]
    return "".join(rules)


def _ticks(top: float) -> list[float]:
    """Returns about five ticks from zero to at least `top`."""
    if top <= 0:
        return [0.0, 1.0]
    rough = top / 5
    power = 10.0 ** floor(log10(rough))
    step = next(step * power for step in _STEPS if step * power >= rough)
    return [round(step * number, 12) for number in range(ceil(top / step) + 1)]


def _log_ticks(minimum: float, maximum: float) -> list[float]:
    """Returns ticks from at most `minimum` to at least `maximum`: powers of ten, and steps between these if
    they are few.
    """
    powers = range(floor(log10(minimum)), ceil(log10(maximum)) + 1)
    steps = _LOG_STEPS if len(powers) <= 3 else _LOG_STEPS[:1]
    ticks = [round(step * 10.0**power, 12) for power in powers for step in steps]
    first = max(tick for tick in ticks if tick <= minimum)
    last = min(tick for tick in ticks if tick >= maximum)
    return [tick for tick in ticks if first <= tick <= last]


def _label(value: float) -> str:
    if value >= 1e6:
        return f"{value / 1e6:g}M"
    return f"{value / 1e3:g}k" if value >= 1e4 else f"{value:g}"


def _text(x: float, y: float, text: str, anchor: str, more: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" {more}>{escape(text)}</text>'
