"""The frame around every view: health and tabs at the top, panes in the middle, and keys at the bottom.

There is one Textual screen with a fixed set of panes. Navigation only changes what they show, because mounting widgets
would take longer than the 100 ms in which a key must be answered.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from time import monotonic
from typing import TYPE_CHECKING, ClassVar, Final, cast

from rich.cells import cell_len
from rich.text import Text
from textual import work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Container
from textual.events import Click, Key
from textual.geometry import Size
from textual.screen import Screen
from textual.widgets import Input, Static, Tab, Tabs

from sprawl.admin.output import visible
from sprawl.admin.tui import changes
from sprawl.admin.tui.cells import Styled, Tone, marked
from sprawl.admin.tui.command_line import CommandLine
from sprawl.admin.tui.dialogs import KeysDialog, Question
from sprawl.admin.tui.health import ClusterHealth, fetch_health
from sprawl.admin.tui.layout import TWO_COLUMNS, Placement, dashboard, list_page
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.names import NAMES, TABS, tab_views, view_of
from sprawl.admin.tui.palette import Palette, fitted, width_of
from sprawl.admin.tui.pane import STALE_SECONDS, LiveView, Pane
from sprawl.admin.tui.survey import DENIED_SECONDS
from sprawl.admin.tui.view import Change, Form, Jump, TextView, View, ViewContent
from sprawl.base.contract.diagnosis import Level
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.errors import DENIED, ClusterRefusedError
from sprawl.records.schemas.record_filter import FilterError

if TYPE_CHECKING:
    from sprawl.admin.tui.app import AdminApp

_PANES: Final = 6
_FRAME_HEIGHT: Final = 3
_TICK: Final = 0.25
_HEALTH_INTERVAL: Final = 2.0
_DETAIL_DELAY: Final = 0.15
"""The detail pane fetches only after the cursor has rested this long, so scrolling sends no requests."""
_REMEMBERED: Final = 32
_PINNED: Final = 100
_FILTER_HINT: Final = "Filter: all words must occur, !word must not"


@dataclass(slots=True)
class OpenPage:
    """An entry in the navigation history."""

    panes: list[LiveView]
    """The main view, its companions, and last the detail view, if there is one."""
    tab: str
    path: tuple[str, ...]
    """Headings of the views that led here."""
    has_detail: bool = False
    focus: int = 0
    is_focus_chosen: bool = False
    """Until the user chooses a pane, a dashboard focuses the most urgent one."""

    @property
    def main(self) -> LiveView:
        return self.panes[0]

    @property
    def focused(self) -> LiveView:
        return self.panes[self.focus]


class FrameScreen(Screen[None]):
    AUTO_FOCUS = ""
    HORIZONTAL_BREAKPOINTS = [(0, "narrow"), (90, "wide")]  # noqa: RUF012 - Textual declares it
    BINDINGS: ClassVar[list[BindingType]] = [
        *(Binding(str(number), f"tab('{tab}')") for number, tab in enumerate(TABS, 1)),
        Binding("right_square_bracket", "sibling(1)"),
        Binding("left_square_bracket", "sibling(-1)"),
        Binding("tab", "next_pane(1)"),
        Binding("shift+tab", "next_pane(-1)"),
        Binding("enter", "open"),
        Binding("escape", "back"),
        Binding("question_mark", "keys"),
        Binding("r", "reload"),
        Binding("q", "app.quit"),
        Binding("ctrl+t", "app.change_theme"),
    ]

    def __init__(self, first: View, palette: Palette) -> None:
        super().__init__()
        self.health: ClusterHealth | None = None
        self.remembered: dict[str, ViewContent] = {}
        """The latest content of recent views, which they show immediately when they are reopened."""
        self.pages = [self._page(first, None)]
        self.panes = [Pane(palette) for _ in range(_PANES)]
        self._palette = palette
        self._placement: Placement = {}
        self._health_due = 0.0
        self._has_health_failed = False
        self._header, self._keys = Static(id="header"), Static(id="keys")
        self._tabs = Tabs(*(Tab(f"{number} {tab}", id=tab) for number, tab in enumerate(TABS, 1)), active=self.page.tab)
        self._tabs.can_focus = False
        self._filter = Input(id="filter", compact=True)
        self._filter_problem = Static(id="filter-problem", classes="problem")
        self._command_line = CommandLine()

    @property
    def admin(self) -> AdminApp:
        return cast("AdminApp", self.app)

    @property
    def page(self) -> OpenPage:
        return self.pages[-1]

    def compose(self) -> ComposeResult:
        yield from (self._header, self._tabs, Container(*self.panes, id="panes"))
        yield from (self._keys, self._filter_problem, self._filter, self._command_line)

    def on_mount(self) -> None:
        self.set_interval(_TICK, self._poll)
        self.redraw()

    def on_resize(self) -> None:
        self.redraw()

    # -- navigation ---------------------------------------------------------------------------------------------------

    def show(self, view: View, *, replaces: bool = False) -> None:
        """Opens a view on top of the current one."""
        if view.profile is not None:
            self._switch_cluster(view, view.profile)
        elif replaces:
            self.pages[-1] = OpenPage([self._live(view)], self.page.tab, self.page.path)
        else:
            self.pages.append(self._page(view, self.page))
        self.redraw()

    def go_to(self, view: View) -> None:
        """Opens a view from a tab or a command. Esc then returns to the first screen."""
        if view.profile is not None:
            self._switch_cluster(view, view.profile)
        else:
            self.pages[1:] = [] if view.identity == self.pages[0].main.view.identity else [self._page(view, None)]
        self.redraw()

    def action_tab(self, tab: str) -> None:
        self.go_to(view_of(next(iter(tab_views(tab, self.admin.connection.offers)), None) or tab_views(tab)[0]))

    def on_click(self, event: Click) -> None:
        for widget in event.widget.ancestors_with_self if event.widget else ():
            if isinstance(widget, Tab) and widget.id:
                self.action_tab(widget.id)
            elif isinstance(widget, Pane) and self.panes.index(widget) in self._placement:
                self._focus_pane(self.panes.index(widget))

    def action_sibling(self, step: int) -> None:
        if names := tab_views(self.page.tab, self.admin.connection.offers):
            current = self.page.main.view.name
            self.go_to(view_of(names[(names.index(current) + step) % len(names) if current in names else 0]))

    def action_next_pane(self, step: int) -> None:
        notes = self.panes[self.page.focus].notes
        if step > 0 and self.focused is not notes and notes.max_scroll_y and notes.size.height:
            self.set_focus(notes)  # so that notes that do not fit can be scrolled
            return
        order = sorted(self._placement)
        self._focus_pane(order[(order.index(self.page.focus) + step) % len(order)])

    def action_open(self) -> None:
        live = self.page.focused
        if (row := live.listing.current) is not None and (view := live.view.open(row)) is not None:
            self.show(view)

    def on_table_chosen(self) -> None:
        self.action_open()

    def on_table_moved(self) -> None:
        self.page.is_focus_chosen = True
        if self.page.focused.view.search_hint:  # it loads the rows around the cursor
            self.page.focused.due = min(self.page.focused.due, monotonic() + _DETAIL_DELAY)
        self.redraw()

    def action_back(self) -> None:
        if self._command_line.display or self._filter.display or self.page.focused.listing.words:
            if not self._command_line.display:
                self.page.focused.listing.filter("")
            self._close_prompts()
        elif (main := self.page.main).view.is_stoppable and not main.problem:
            main.view.stop()
            main.content = replace(main.content or ViewContent(), summary=Styled("stopping…", Tone.WARNING))
        elif self.page.focus and not self.page.main.view.is_dashboard:
            self.page.focus = 0
        elif len(self.pages) > 1:
            self.pages.pop()
        self.redraw()

    def _focus_pane(self, index: int) -> None:
        self.page.focus, self.page.is_focus_chosen = index, True
        self._close_prompts()
        self.redraw()

    def _page(self, view: View, parent: OpenPage | None) -> OpenPage:
        panes = [self._live(view) for view in (view, *view.companions())]
        if parent is not None and not parent.main.view.is_dashboard:
            return OpenPage(panes, parent.tab, (*parent.path, parent.main.view.heading))
        return OpenPage(panes, NAMES[view.name].tab if view.name in NAMES else TABS[0], ())

    def _live(self, view: View) -> LiveView:
        return LiveView(
            view, view.local_content() if isinstance(view, TextView) else self.remembered.get(view.identity)
        )

    def _switch_cluster(self, view: View, profile: str) -> None:
        if self.admin.switch_cluster(profile):
            self.remembered.clear()
            self.health, self._health_due, self._has_health_failed = None, 0.0, False
            self.pages = [self._page(view, None)]

    # -- polling ------------------------------------------------------------------------------------------------------

    def action_reload(self) -> None:
        self.admin.connection.survey.expire()
        for live in self.page.panes:
            live.view.resume()
            live.due = 0.0
        self._poll()

    def _poll(self) -> None:
        now = monotonic()
        if now >= self._health_due:
            self._health_due = math.inf
            self._fetch_health()
        for index, live in enumerate(self.page.panes):
            if now >= live.due and live.pending_since == math.inf and (index in self._placement or live.is_unsupported):
                live.pending_since = now
                self._fetch(live)
            if index in self._placement and live.is_stale:
                self._draw_pane(index)  # its age has changed
        self._draw_header()

    @work
    async def _fetch(self, live: LiveView) -> None:
        connection, view, pause = self.admin.connection, live.view, live.view.interval
        view.observe_cursor(live.listing.place)
        try:
            content = view.local_content() or await connection.ask(view.fetch)
        except ClusterRefusedError as problem:
            live.problem, live.exit_code = str(problem), problem.exit_code
            pause = DENIED_SECONDS if problem.exit_code == DENIED else min(pause, 10.0)
        except ValueError as problem:
            live.problem = str(problem)
        except LookupError as missing:
            live.problem = f"The response lacks {missing}. The broker may run a different version."
        else:
            live.update(content)
            pause = 0.0 if content.is_partial else pause
            if connection is self.admin.connection and view.is_remembered:
                self.health = content.health or self.health
                self.remembered.pop(view.identity, None)
                self.remembered = dict([*self.remembered.items(), (view.identity, content)][-_REMEMBERED:])
        live.is_catching_up = not live.is_catching_up and connection.survey.is_refreshing
        live.due, live.pending_since = monotonic() + (min(pause, 1.0) if live.is_catching_up else pause), math.inf
        if live in self.page.panes:
            self.redraw()

    @work
    async def _fetch_health(self) -> None:
        connection, health = self.admin.connection, None
        with suppress(ClusterRefusedError):  # the header reports it, and the panes show the message
            health = await connection.ask(fetch_health, reconnects=True)
        if connection is self.admin.connection:
            self._has_health_failed = health is None
            if health is not None and not self._pane_shows_health():
                self.health = health
            self._health_due = monotonic() + _HEALTH_INTERVAL
            self._draw_header()

    def _pane_shows_health(self) -> bool:
        """Returns True if a visible pane supplies the header's health. Separate polls would disagree for seconds."""
        visible_panes = (live for index, live in enumerate(self.page.panes) if index in self._placement)
        shown = (live.content.health for live in visible_panes if live.content is not None and not live.is_stale)
        return self.health is not None and any(health is self.health for health in shown)

    # -- drawing ------------------------------------------------------------------------------------------------------

    def redraw(self) -> None:
        if not self.admin.is_running:
            return
        page = self.page
        self._update_detail(page)
        self._placement = self._place(page, Size(self.app.size.width, max(self.app.size.height - _FRAME_HEIGHT, 3)))
        if page.focus not in self._placement:
            page.focus = 0
        with self.app.batch_update():
            for index, pane in enumerate(self.panes):
                if index in self._placement:
                    self._draw_pane(index)
                else:
                    pane.display = False
            self._tabs.active = page.tab
            self._draw_keys()
        pane = self.panes[page.focus]
        is_scrolling_notes = self.focused is pane.notes and pane.notes.max_scroll_y
        if not (self.is_prompting or is_scrolling_notes):
            self.set_focus(pane.focus_target, scroll_visible=False)
        self._poll()

    def _update_detail(self, page: OpenPage) -> None:
        """Points the detail pane at the selected row. It stays on its row while it has the focus."""
        if page.has_detail and page.focus == len(page.panes) - 1:
            return
        main, row = page.main, page.main.listing.current
        view = main.view.detail(row) if main.view.has_detail and row is not None else None
        previous = page.panes.pop() if page.has_detail else None
        page.has_detail = view is not None
        if view is None:
            return
        if previous is None or previous.view.identity != view.identity or isinstance(view, TextView):
            previous = self._live(view)
            previous.due = math.inf if isinstance(view, TextView) else monotonic() + _DETAIL_DELAY
        page.panes.append(previous)

    def _place(self, page: OpenPage, window: Size) -> Placement:
        is_split = page.main.view.is_dashboard and window.width >= TWO_COLUMNS
        width = window.width // 2 if is_split else window.width
        needs = {
            index: live.needs(width) for index, live in enumerate(page.panes) if not (index and live.is_unsupported)
        }
        if not page.main.view.is_dashboard:
            detail = len(page.panes) - 1 if page.has_detail and len(page.panes) - 1 in needs else None
            return list_page(needs, window, detail, beside=page.main.view.detail_beside)
        if not page.is_focus_chosen:
            lists = (index for index in needs if page.panes[index].listing.shown)
            page.focus = max(lists, key=lambda index: needs[index].urgency, default=0)
        elif page.focus in needs:
            needs[page.focus] = needs[page.focus]._replace(urgency=_PINNED)
        return dashboard(needs, window)

    def _draw_pane(self, index: int) -> None:
        page, pane = self.page, self.panes[index]
        live, region = page.panes[index], self._placement[index]
        listing, summary, is_focused = live.listing, live.summary, index == page.focus
        pane.set_class(is_focused, "focused")
        pane.table.keeps_cursor = index == 0 and page.has_detail
        pane.show(live, region, is_compact=page.main.view.is_dashboard)
        heading = Styled(live.view.heading, Tone.HEADING if is_focused else Tone.STRONG)
        title = self._main_title(heading) if index == 0 else [heading]
        if listing.words:
            title.append(Styled(f" /{listing.words}", Tone.ACCENT))
        if summary.text:
            if width_of([*title, summary]) + 9 > region.width:
                title = [span for span in title if span.tone not in (Tone.FAINT, Tone.TRACK)]
            if live.view.query:  # a long query must not hide the progress
                title = fitted(title, min(width_of(title), max(region.width - width_of([summary]) - 9, 8)))
            title += [Styled(" ─ ", Tone.TRACK), summary]
        footer = [span for key in (live.content or ViewContent()).legend for span in (key, Styled("  "))]
        if len(listing) and (is_focused or len(listing) > region.height - 3):
            total = "" if len(listing.shown) == len(listing) else f" (of {len(listing):,})"
            footer.append(
                Styled(f"{min(listing.cursor + 1, len(listing.shown)):,}/{len(listing.shown):,}{total}", Tone.FAINT)
            )
        elif footer:
            footer.pop()
        command = Styled(f"$ sprawl-admin {live.view.command}{'  ' if footer else ''}", Tone.FAINT)
        if is_focused and not page.main.view.is_dashboard and width_of([command, *footer]) + 6 <= region.width:
            footer.insert(0, command)
        pane.label(title, footer)

    def _main_title(self, heading: Styled) -> list[Styled]:
        """Returns the path to the view, or else the views of its tab."""
        page = self.page
        names = tab_views(page.tab, self.admin.connection.offers)
        if (
            page.path
            or page.main.view.name not in names
            or page.main.view.command != view_of(page.main.view.name).command
        ):
            return [*(Styled(f"{step} › ", Tone.FAINT) for step in page.path[-2:]), heading]
        tabs = (heading if name == page.main.view.name else Styled(view_of(name).heading, Tone.FAINT) for name in names)
        return [span for tab in tabs for span in (Styled(" · ", Tone.TRACK), tab)][1:]

    def _draw_header(self) -> None:
        health, width = self.health, self.app.size.width
        facts, alerts = ([], Styled("")) if health is None else (list(health.facts), health.alerts)
        if health is None:
            state = marked(Level.CRITICAL, "Unreachable") if self._has_health_failed else Styled("Connecting…")
        elif (age := monotonic() - health.created) > _HEALTH_INTERVAL + STALE_SECONDS or self._has_health_failed:
            state = marked(Level.CRITICAL, "Unreachable" if self._has_health_failed else "Not responding")
            facts, alerts = (
                [Styled(fact.text, Tone.FAINT) for fact in facts],
                Styled(f"{duration_text(age)} old", Tone.WARNING),
            )
        else:
            state = health.state
        name = visible(self.admin.where)
        left = [Styled(" Sprawl ", Tone.HEADING), *fitted([Styled(name, Tone.STRONG)], min(len(name), width // 4))]
        left += [Styled(" read-only" if self.admin.readonly else "", Tone.FAINT), Styled("  "), state]
        for fact in sorted(facts[:0:-1], key=lambda fact: (fact.tone is not Tone.FAINT, fact.tone is not Tone.PLAIN)):
            if width_of([*left, *facts, alerts]) + 2 * len(facts) + 3 > width:
                facts.remove(fact)
        left += [span for fact in facts for span in (Styled("  "), fact)]
        self._update(self._header, [*fitted(left, max(width - width_of([alerts]) - 1, 1)), alerts])

    def _draw_keys(self) -> None:
        page = self.page
        own = [(key, action.label) for key, action in self._actions().items()]
        if page.focused.listing.shown and type(page.focused.view).open is not View.open:
            own.insert(0, ("enter", "open"))
        general = [("tab", "pane")] if len(self._placement) > 1 else []
        general += [("[ ]", "view")] if not page.path and len(tab_views(page.tab)) > 1 else []
        if page.main.view.search_hint:
            own.insert(0, ("/", "search"))
        else:
            general.append(("/", "filter"))
        if page.main.view.is_stoppable:
            own.insert(0, ("esc", "stop"))
        else:
            general += [(":", "go to"), ("esc", "back") if len(self.pages) > 1 else ("q", "quit")]
        line: list[Styled] = []
        for key, label in [("?", "help"), *own, *general]:
            hint = [Styled(f" {key} ", Tone.HEADING), Styled(f"{label} ")]
            if width_of([*line, *hint]) <= self.app.size.width:
                line += hint
        self._update(self._keys, line)

    def _update(self, widget: Static, spans: Sequence[Styled]) -> None:
        text = Text.assemble(*((span.text, self._palette[span.tone]) for span in spans))
        if widget.content != text:
            widget.update(text, layout=False)

    # -- prompts and the keys of views --------------------------------------------------------------------------------

    @property
    def is_prompting(self) -> bool:
        return self._filter.display or self._command_line.display

    def open_command_line(self) -> None:
        self._command_line.open(self.admin.completions())

    def open_filter(self) -> None:
        self.page.is_focus_chosen = True
        self._filter.placeholder = self.page.main.view.search_hint or _FILTER_HINT
        self._filter.value = self.page.main.view.query or self.page.focused.listing.words
        self._filter.display = True
        self.set_focus(self._filter)

    def on_input_changed(self, event: Input.Changed) -> None:
        if self.page.main.view.search_hint:
            return
        if self._filter.display and event.value != self.page.focused.listing.words:
            self.page.focused.listing.filter(event.value)
            self.redraw()

    def submit_prompt(self) -> None:
        if self._filter.display and self.page.main.view.search_hint:
            self._submit_search(self._filter.value.rstrip())
            return

        view = None
        if self._filter.display:
            self.page.focused.listing.filter(self._filter.value)
        else:
            try:
                view = self._command_line.entered_view()
            except ValueError:
                return  # the prompt stays open, and shows the error
        self._close_prompts()
        if view is None:
            self.redraw()
        else:
            self.go_to(view)

    def _submit_search(self, query: str) -> None:
        current = self.page.main.view
        try:
            results = current.search(query)
        except FilterError as problem:
            self._show_filter_problem(query, problem)
            return

        self._close_prompts()
        if query:
            self.show(results, replaces=bool(current.query))
        elif current.query:
            self.pages.pop()
            self.redraw()

    def _show_filter_problem(self, query: str, problem: FilterError) -> None:
        """Keeps the prompt open, and points at the invalid character unless the query is wider than the window."""
        lines = [f"✖ {visible(problem)}"]
        if problem.position is not None:
            self._filter.cursor_position = problem.position
            if cell_len(query) < self.app.size.width - 2:
                lines.append(" " * cell_len(query[: problem.position]) + "▼")
        self._filter_problem.update(Text("\n".join(lines)))
        self._filter_problem.display = True

    def _close_prompts(self) -> None:
        self._filter_problem.display = False
        self._filter.display = self._command_line.display = False
        self.set_focus(self.panes[self.page.focus].focus_target, scroll_visible=False)

    def _actions(self) -> dict[str, Jump | Change | Form]:
        view = self.page.focused.view
        jumps = (jump for jump in view.jumps() if not (jump.writes_file and self.app.is_web))
        return {action.key: action for action in (*jumps, *(() if self.admin.readonly else view.changes()))}

    def action_keys(self) -> None:
        own = [(key, action.label) for key, action in self._actions().items()]
        self.app.push_screen(KeysDialog(self.page.focused.view.heading, own))

    def on_key(self, event: Key) -> None:
        action = None if self.is_prompting else self._actions().get(event.character or event.key)
        row = self.page.focused.listing.current
        if isinstance(action, Jump):
            self.run_worker(self._jump(action, row))
        elif action is not None and (action.anywhere or row is not None):
            self.run_worker(self._change(action, row or Row("", ())))
        elif action is not None:
            self.notify("This key needs a selected row.", title=action.label.capitalize(), severity="warning")
        else:
            return
        event.stop()

    async def _jump(self, jump: Jump, row: Row | None) -> None:
        answer: str | None = ""
        try:
            if jump.question:
                answer = await self.app.push_screen_wait(Question(jump.label, jump.question, jump.default(row)))
            if answer is not None:
                self.show(jump.to(row, answer), replaces=jump.replaces and not self.page.focus)
        except ValueError as problem:
            self.notify(str(problem), severity="error", markup=False)

    async def _change(self, change: Change | Form, row: Row) -> None:
        if await changes.carry_out(self.app, self.admin.connection, change, row):
            self.action_reload()
