"""The prompt that `:` opens, as in k9s. It lists and completes the names of screens, topics and groups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from textual.app import ComposeResult
from textual.containers import Vertical
from textual.content import Content
from textual.events import Key
from textual.suggester import Suggester
from textual.widgets import Input, Static

from sprawl.admin.output import visible
from sprawl.admin.tui.names import NAMES, completed, view_of
from sprawl.admin.tui.view import View

_QUIT: Final = ("q", "quit", "exit")
_MAX_CHOICES: Final = 8
_NAME_WIDTH: Final = 14


class _NameSuggester(Suggester):
    def __init__(self) -> None:
        super().__init__(use_cache=False, case_sensitive=True)
        self.known: Mapping[str, Sequence[str]] = {"screen": ()}

    async def get_suggestion(self, value: str) -> str | None:
        return next(iter(completed(value, self.known)), None)


class _CommandInput(Input):
    def __init__(self) -> None:
        self.names = _NameSuggester()
        super().__init__(suggester=self.names, compact=True)

    def on_key(self, event: Key) -> None:
        """Completes on Tab. A binding would overtake the characters that were typed before it."""
        if event.key != "tab":
            return
        event.stop()
        event.prevent_default()
        if self.value and (choices := completed(self.value, self.names.known)):
            name = choices[0]
            self.value = f"{name} " if len(choices) == 1 and name in NAMES and NAMES[name].argument else name
            self.cursor_position = len(self.value)


class CommandLine(Vertical):
    def __init__(self) -> None:
        super().__init__()
        self.border_title, self.border_subtitle = "Go to", "tab complete · enter open · esc cancel"
        self._choices = Static()
        self._input = _CommandInput()
        self._invalid: str | None = None
        """The line whose error is shown. Change events that arrive after Enter must not replace the error."""

    def compose(self) -> ComposeResult:
        yield from (self._choices, self._input)

    def open(self, known: Mapping[str, Sequence[str]]) -> None:
        self._input.names.known, self._input.value = known, ""
        self._list_choices("")
        self.display = True
        self.screen.set_focus(self._input)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        if self._input.value != self._invalid:
            self._list_choices(self._input.value)

    def entered_view(self) -> View | None:
        """Returns None for an empty line, and for `q`, which quits. Raises `ValueError` after showing it."""
        text = self._input.value.strip()
        if text in _QUIT:
            self.app.exit()
        try:
            return view_of(text) if text and text not in _QUIT else None
        except ValueError as problem:
            self._invalid = self._input.value
            self._choices.add_class("problem").update(Content(f"✖ {visible(problem)}"))
            raise

    def _list_choices(self, text: str) -> None:
        """Lists all screens in columns while the line is empty, and then the matches with their descriptions."""
        choices = completed(text, self._input.names.known)
        if text:
            rows = [(name, NAMES[name].description if name in NAMES else "") for name in choices[:_MAX_CHOICES]]
        else:
            across = max((self.app.size.width - 4) // _NAME_WIDTH, 1)
            padded = [name.ljust(_NAME_WIDTH) for name in choices]
            rows = [("".join(padded[first : first + across]), "") for first in range(0, len(padded), across)]
        lines = (Content.assemble((visible(name).ljust(_NAME_WIDTH), "$text-primary"), about) for name, about in rows)
        self._choices.remove_class("problem").update(Content("\n").join(lines))
