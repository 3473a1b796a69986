"""The Textual application: its style sheet, its theme, and its connection to the current cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from os import environ
from typing import ClassVar, Final

from rich.segment import Segment
from textual.app import App
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.filter import LineFilter
from textual.theme import Theme

from sprawl.admin.client_settings import BadSettings, client_settings, load, profiles_file
from sprawl.admin.options import target_of
from sprawl.admin.output import CONTROL_ESCAPES
from sprawl.admin.schema_settings import registry_of_profile
from sprawl.admin.session import Target
from sprawl.admin.tui.connection import TuiConnection
from sprawl.admin.tui.names import offered, view_of
from sprawl.admin.tui.palette import Palette, theme_name
from sprawl.admin.tui.screen import FrameScreen
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.settings import RegistrySettings


class _ControlCharacterFilter(LineFilter):
    """Drops control characters from text that was not escaped, such as a record key in an input field."""

    _DROPPED: Final = dict.fromkeys(CONTROL_ESCAPES)

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        if all(segment.text.isprintable() for segment in segments):
            return segments
        return [Segment(text.translate(self._DROPPED), style, control) for text, style, control in segments]


_CONTROL_CHARACTER_FILTER: Final = _ControlCharacterFilter()


class AdminApp(App[None], inherit_bindings=False):
    TITLE = "sprawl-admin"
    ENABLE_COMMAND_PALETTE = False
    CSS_PATH = "app.tcss"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+c,ctrl+q", "quit", priority=True),
        # With priority, a prompt opens and closes before the keys that were typed ahead are dispatched.
        Binding("colon", "prompt('command')", priority=True),
        Binding("slash", "prompt('filter')", priority=True),
        Binding("enter", "submit_prompt", priority=True),
    ]

    def __init__(
        self,
        target: Target,
        *,
        where: str = "",
        registry: RegistrySettings | None = None,
        readonly: bool = False,
        first: str = "pulse",
        theme: str | None = None,
    ) -> None:
        super().__init__(ansi_color=True if environ.get("NO_COLOR") else None)  # no shades of gray either
        self.animation_level = "none"
        self.theme = theme_name(theme, environ)
        self.where = where or ",".join(target.bootstrap)
        self.readonly = readonly
        self.connection = TuiConnection(target, registry)
        self._palette = Palette(self.current_theme)
        self.frame = FrameScreen(view_of(first), self._palette)
        self._timeout = target.timeout
        self._closing_connections: list[asyncio.Task[None]] = []

    def get_default_screen(self) -> FrameScreen:
        return self.frame

    def get_line_filters(self) -> Sequence[LineFilter]:
        return [*super().get_line_filters(), _CONTROL_CHARACTER_FILTER]

    def on_mount(self) -> None:
        self.theme_changed_signal.subscribe(self, self._palette.load, immediate=True)
        self.theme_changed_signal.subscribe(self, self._repaint)

    def _repaint(self, _: Theme) -> None:
        self.frame.redraw()
        for widget in self.frame.query("Pane > *"):
            widget.refresh()

    async def on_unmount(self) -> None:
        await asyncio.gather(self.connection.close(), *self._closing_connections)

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """In a prompt or a dialog, `:` and `/` are ordinary characters."""
        if action not in ("prompt", "submit_prompt"):
            return True
        return self.screen is self.frame and self.frame.is_prompting == (action == "submit_prompt")

    async def action_submit_prompt(self) -> None:
        has_all_keys = asyncio.Event()
        if self.focused is not None and self.focused.call_later(has_all_keys.set):
            await has_all_keys.wait()
        self.frame.submit_prompt()

    def action_prompt(self, name: str) -> None:
        if name == "command":
            self.frame.open_command_line()
        else:
            self.frame.open_filter()

    def switch_cluster(self, profile: str) -> bool:
        """Connects to the cluster of a profile. Reports an invalid profile, and then returns False."""
        try:
            settings = load(profiles_file()).named(profile)
            target, registry = target_of(client_settings(settings), self._timeout), registry_of_profile(settings)
        except (BadSettings, SchemaError) as problem:
            self.notify(str(problem), title="Invalid profile", severity="error", timeout=10, markup=False)
            return False
        self._closing_connections.append(asyncio.create_task(self.connection.close()))
        self.connection, self.where = TuiConnection(target, registry), profile
        return True

    def completions(self) -> dict[str, list[str]]:
        """Returns the names that the command line completes, by kind."""
        survey = self.connection.survey
        try:
            profiles = sorted(load(profiles_file()).by_name)
        except BadSettings:  # the profiles view shows the error
            profiles = []
        return {
            "screen": offered(self.connection.offers),
            "profile": profiles,
            "topic": sorted({partition.topic for partition in survey.layout.latest or ()}),
            "group": sorted(
                {
                    *(group.name for group in survey.groups.latest or ()),
                    *(lag.group for lag in survey.lags.latest or ()),
                }
            ),
        }
