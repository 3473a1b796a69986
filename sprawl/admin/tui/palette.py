"""Maps tones to the colors of a Textual theme, and turns styled text into terminal lines."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from rich.cells import cell_len, set_cell_size
from rich.segment import Segment
from rich.style import Style
from textual.color import Color
from textual.strip import Strip
from textual.theme import BUILTIN_THEMES, Theme

from sprawl.admin.tui.cells import Styled, Tone

_ALIASES: Final = {"dark": "tokyo-night", "light": "catppuccin-latte"}
_LIGHT_BACKGROUNDS: Final = ("7", "15")


def theme_name(choice: str | None, environment: Mapping[str, str]) -> str:
    """Resolves `--theme`. Without it, follows `TEXTUAL_THEME`, and then the background that `COLORFGBG` reports.

    `NO_COLOR` selects a theme that leaves the terminal's own colors alone. Raises `ValueError` for an unknown name.
    """
    is_light = environment.get("COLORFGBG", "").rpartition(";")[2] in _LIGHT_BACKGROUNDS
    name = choice or environment.get("TEXTUAL_THEME") or ("light" if is_light else "dark")
    if name not in _ALIASES and name not in BUILTIN_THEMES:
        raise ValueError(f"Unknown theme {name!r}. Choose one of: {', '.join([*_ALIASES, *BUILTIN_THEMES])}.")
    return "ansi-dark" if environment.get("NO_COLOR") else _ALIASES.get(name, name)


class Palette:
    """The styles of the current theme. Widgets share one instance, which `load` updates."""

    def __init__(self, theme: Theme) -> None:
        self.load(theme)

    def load(self, theme: Theme) -> None:
        variables = theme.to_color_system().generate()
        names = {Tone.GOOD: "success", Tone.WARNING: "warning", Tone.BAD: "error"}
        names |= {Tone.PRIMARY: "primary", Tone.SECONDARY: "secondary", Tone.ACCENT: "accent", Tone.MUTED: "primary"}
        self._is_ansi = theme.ansi
        self._background = Color.parse(variables["background"])
        self._colors = {tone: Color.parse(variables[name]) for tone, name in names.items()}
        self._styles = {Tone.PLAIN: Style(), Tone.STRONG: Style(bold=True)}
        if theme.ansi:
            self._styles |= {tone: Style(color=color.rich_color) for tone, color in self._colors.items()}
            self._styles |= dict.fromkeys((Tone.FAINT, Tone.TRACK), Style(dim=True))
            self.cursor, self.inactive_cursor = Style(reverse=True), Style(bold=True)
            return
        foreground = Color.parse(variables["foreground"])
        for tone, color in self._colors.items():  # light themes have accents that are too pale for text
            self._styles[tone] = Style(color=(color if theme.dark else color.blend(foreground, 0.3)).rich_color)
        self._styles[Tone.MUTED] = self.shade(Tone.PRIMARY, 0.6)
        self._styles[Tone.FAINT] = Style(color=self._background.blend(foreground, 0.65).rich_color)
        self._styles[Tone.TRACK] = Style(color=self._background.blend(foreground, 0.33).rich_color)
        self.cursor = Style(bgcolor=self._background.blend(self._colors[Tone.PRIMARY], 0.22).rich_color, bold=True)
        self.inactive_cursor = Style(bgcolor=self._background.blend(foreground, 0.08).rich_color)

    def __getitem__(self, tone: Tone) -> Style:
        return self._styles[Tone.PRIMARY] + Style(bold=True) if tone is Tone.HEADING else self._styles[tone]

    def shade(self, tone: Tone, strength: float) -> Style:
        """Returns the tone's color, faded toward the background."""
        if self._is_ansi or tone not in self._colors:
            return self[tone]
        return Style(color=self._background.blend(self._colors[tone], strength).rich_color)

    def line(self, spans: Iterable[Styled], width: int, base: Style) -> Strip:
        """Merges spans into as few segments as possible, because Textual's cost of painting is per segment."""
        texts, tones = [""], [Tone.PLAIN]
        for text, tone, _ in spans:
            if tone is tones[-1] or not text.strip():
                texts[-1] += text
            else:
                texts.append(text)
                tones.append(tone)
        segments = [Segment(text, base + self[tone]) for text, tone in zip(texts, tones, strict=True)]
        return Strip(segments).adjust_cell_length(width, base)


def width_of(spans: Iterable[Styled]) -> int:
    return sum(cell_len(span.text) for span in spans)


def fitted(spans: list[Styled], width: int, *, right: bool = False) -> list[Styled]:
    """Pads the spans to a width, or cuts them with an ellipsis."""
    if (spare := width - width_of(spans)) >= 0:
        return [Styled(" " * spare), *spans] if right else [*spans, Styled(" " * spare)]
    kept: list[Styled] = []
    for span in spans:
        if cell_len(span.text) >= width:
            return [*kept, Styled(set_cell_size(span.text, max(width - 1, 0)) + "…", span.tone)]
        kept.append(span)
        width -= cell_len(span.text)
    return kept
