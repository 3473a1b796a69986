"""Table cells: plain values, values with units, and small graphics that adapt to the width of their column."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final, NamedTuple

from sprawl.admin.output import visible
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.units import byte_rate_text, scaled, size_text
from sprawl.base.runtime.durations import duration_text

UNKNOWN: Final = "–"
BLOCKS: Final = "▁▂▃▄▅▆▇█"
Samples = Sequence[float | None]
"""Measurements at equal intervals. None is a gap."""


class Tone(enum.Enum):
    """The meaning of a piece of text. The theme maps it to a color."""

    PLAIN = enum.auto()
    STRONG = enum.auto()
    HEADING = enum.auto()
    FAINT = enum.auto()
    GOOD = enum.auto()
    WARNING = enum.auto()
    BAD = enum.auto()
    PRIMARY = enum.auto()
    MUTED = enum.auto()
    """A quieter primary color, for filled areas in rows."""
    SECONDARY = enum.auto()
    ACCENT = enum.auto()
    TRACK = enum.auto()
    """Axes, and the empty part of a bar."""


class Styled(NamedTuple):
    text: str
    tone: Tone = Tone.PLAIN
    order: float | None = None
    """The value to sort by, if that is not the text."""


BLANK: Final = Styled("")
_MARKS: Final = {
    Level.CRITICAL: ("✖", Tone.BAD),
    Level.WARNING: ("▲", Tone.WARNING),
    Level.UNKNOWN: ("?", Tone.WARNING),
    Level.ADVICE: ("○", Tone.PLAIN),
    Level.OK: ("●", Tone.GOOD),
}


def marked(level: Level, text: str) -> Styled:
    """Prefixes the text with the level's symbol, so that color is never the only signal."""
    mark, tone = _MARKS[level]
    return Styled(f"{mark} {text}".rstrip(), tone, level.rank)


def compact(value: float) -> str:
    """Returns at most three significant digits: `7.5`, `950`, `12k`, `3.4M`."""
    return "".join(scaled(value, ("", "k", "M", "G", "T")))


def size_cell(size: float | None) -> Cell:
    return None if size is None else Styled(size_text(size), Tone.PLAIN if size else Tone.FAINT, size)


def byte_rate_cell(rate: float | None) -> Cell:
    return None if rate is None else Styled(byte_rate_text(rate), Tone.PLAIN if rate else Tone.FAINT, rate)


def seconds_cell(seconds: float | None) -> Cell:
    return None if seconds is None else Styled(duration_text(seconds), order=seconds)


@dataclass(frozen=True, slots=True)
class GaugeBar:
    """A fraction from 0 to 1, followed by a label."""

    fraction: float
    label: str = ""
    tone: Tone = Tone.PRIMARY
    target: float | None = None
    """A second fraction, drawn as a tick."""

    def draw(self, width: int) -> list[Styled]:
        label = self.label and f" {self.label:>4}"
        length = max(width - len(label), 1)
        filled = max(0, min(round(self.fraction * length), length))
        bar = [Styled("━", self.tone)] * filled + [Styled("─", Tone.TRACK)] * (length - filled)
        if self.target is not None:
            bar[max(0, min(round(self.target * length), length) - 1)] = Styled("┃", Tone.STRONG)
        return [*bar, Styled(label)]

    @property
    def order(self) -> float:
        return self.fraction


@dataclass(frozen=True, slots=True)
class TrendLine:
    """A sparkline of past values. A forecast follows after a divider."""

    past: Samples
    forecast: Samples = ()
    scale: float = 0
    """The value at full height, so that rows can be compared. Defaults to the line's own peak."""

    def draw(self, width: int) -> list[Styled]:
        ahead = width // 3 if self.forecast else 0
        past = resampled(trimmed(self.past), width - ahead - bool(ahead))
        forecast = resampled(self.forecast, ahead)
        peak = max(filter(None, (*past, *forecast)), default=0)

        def blocks(values: Samples) -> str:
            return "".join(
                " " if value is None else BLOCKS[round(6 * value / (max(peak, self.scale) or 1))] for value in values
            )

        line = [Styled(blocks(past), Tone.MUTED if peak else Tone.TRACK)]
        return [*line, Styled("│", Tone.FAINT), Styled(blocks(forecast), Tone.ACCENT)] if ahead else line

    @property
    def order(self) -> float:
        return (self.past[-1] or 0) if self.past else 0


TIER_KEYS: Final = (Styled("░ bucket", Tone.SECONDARY), Styled("▒ disk", Tone.PRIMARY), Styled("█ memory", Tone.ACCENT))


@dataclass(frozen=True, slots=True)
class TierBar:
    """Offsets from the oldest to the newest, each under the fastest tier that has it."""

    bucket: int
    disk: int
    memory: int = 0

    def draw(self, width: int) -> list[Styled]:
        counts = (self.bucket, self.disk, self.memory)
        if not any(counts):
            return [Styled("─" * width, Tone.TRACK)]
        shared = width - sum(map(bool, counts))  # a tier with any records gets at least one cell
        ends = [round(shared * end / sum(counts)) for end in accumulate(counts, initial=0)]
        return [
            Styled(key.text[0] * (ends[tier + 1] - ends[tier] + bool(counts[tier])), key.tone)
            for tier, key in enumerate(TIER_KEYS)
        ]

    @property
    def order(self) -> float:
        return self.bucket + self.disk + self.memory


class HighlightedText(str):
    """Text that is highlighted if it looks like JSON."""

    __slots__ = ()


Graphic = GaugeBar | TrendLine | TierBar
Cell = str | int | float | Styled | Graphic | None
_JSON_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*+")(\s*:)?|(?<![\w.])(?:-?\d[\d.eE+-]*+|true|false|null)(?!\w)')


def text_of(cell: Cell) -> str:
    """Returns the text of a cell, with control characters escaped. Graphics have none."""
    match cell:
        case None:
            return UNKNOWN
        case str():
            return visible(cell)
        case int():
            return f"{cell:,}"
        case float():
            return f"{cell:,.1f}"
        case Styled():
            return visible(cell.text)
        case _:
            return ""


def highlighted(json_text: str) -> Iterator[Styled]:
    """Splits JSON into keys, strings, literals and punctuation. Incomplete JSON is fine."""
    position = 0
    for token in _JSON_TOKEN.finditer(json_text):
        yield Styled(json_text[position : token.start()])
        yield Styled(token[0], Tone.PRIMARY if token[2] else Tone.GOOD if token[1] else Tone.ACCENT)
        position = token.end()
    yield Styled(json_text[position:])


def trimmed(values: Samples) -> Samples:
    """Drops leading gaps, so that a chart starts where its data starts."""
    return values[next((index for index, value in enumerate(values) if value is not None), len(values)) :]


def resampled(values: Samples, width: int) -> list[float | None]:
    """Fits values to a width. Keeps the peaks when it shrinks them, and interpolates when it stretches them."""
    count = len(values)
    if not count:
        return [None] * width
    if count >= width:
        groups = (values[column * count // width : (column + 1) * count // width] for column in range(width))
        return [max((value for value in group if value is not None), default=None) for group in groups]
    stretched: list[float | None] = []
    for column in range(width):
        position = column * (count - 1) / (width - 1)
        left, right = values[int(position)], values[min(int(position) + 1, count - 1)]
        is_gap = left is None or right is None
        stretched.append(values[round(position)] if is_gap else left + (right - left) * (position % 1))  # type: ignore[operator]
    return stretched
