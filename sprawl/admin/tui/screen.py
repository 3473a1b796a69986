"""One view on the terminal: keeps it fresh, filters it, and does what its keys say.

An error of the cluster appears in the last line but one, and the screen retries. The present content stays until then.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar, Final, cast

from rich.text import Text
from textual import work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.events import Key
from textual.screen import Screen
from textual.widgets import Input, Sparkline, Static

from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.tui.command_line import CommandLine, Known
from sprawl.admin.tui.dialogs import Agree, Filled, Keys, Question
from sprawl.admin.tui.listing import Listing, Row
from sprawl.admin.tui.table import TONES, Table
from sprawl.admin.tui.view import Change, Form, Plan, Plot, Turn, View, ViewContent

if TYPE_CHECKING:
    from sprawl.admin.tui.app import AdminApp

REFUSALS: Final = (ClusterRefusedError, ValueError)
"""ValueError: an answer to a question that cannot be used, or a request that an old broker does not take as it is."""
_SOON: Final = 0.5
"""Seconds until the next look where newer answers are on their way."""
ALWAYS: Final = (
    ("enter", "open the selected row"),
    ("esc", "go back, or remove the filter"),
    ("/", "filter: each word must occur, !word must not"),
    (":", "another screen; tab completes"),
    ("< >", "sort by the column to the left or right, or click on it"),
    ("j k g G", "down, up, first, last"),
    ("r", "refresh now"),
    (":q, ctrl+c", "leave"),
)


class ViewScreen(Screen[None]):
    CSS = """
    ViewScreen > Static { height: auto; }
    #head, #keys, #status { height: 1; text-wrap: nowrap; text-overflow: ellipsis; }
    #status.problem { height: auto; max-height: 4; text-wrap: wrap; }
    #notes { display: none; }
    #plot { height: 4; margin: 0 1 0 0; }
    #filter { height: 1; border: none; padding: 0; background: $boost; }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "back"),
        Binding("question_mark", "keys"),
        Binding("r", "look"),
    ]

    def __init__(self, view: View) -> None:
        super().__init__()
        self.view = view
        self.listing = Listing(view.columns, follows=view.follows, wraps=view.wraps)
        self.problem = ""
        self._table = Table(self.listing)
        self._found: ViewContent | None = None
        self._looking = False

    @property
    def looked(self) -> bool:
        """True once the cluster has answered, even with an error."""
        return self._found is not None or bool(self.problem)

    @property
    def admin(self) -> AdminApp:
        return cast("AdminApp", self.app)

    def compose(self) -> ComposeResult:
        """Yields the parts that all screens show. A plot and the lines to type in are added when they are first needed,
        because they took a third of the time in which a screen opens."""
        yield Static(id="head")
        yield Static(id="notes")
        yield self._table
        yield Static(id="status")
        yield Static(id="keys")

    def on_mount(self) -> None:
        self.set_focus(self._table)
        known = self.admin.remembered.get(self.view.what)
        if known is not None:
            self._take(known)
        self._tell()
        self.set_interval(self.view.every, self.action_look)

    def on_screen_resume(self) -> None:
        self.action_look()

    def action_look(self) -> None:
        if self._looking or not self.is_current:
            return
        self._looking = True
        self._look()

    @work
    async def _look(self) -> None:
        found, problem = None, ""
        try:
            found = self.view.known() or await self.admin.connection.ask(self.view.look)
        except REFUSALS as refusal:
            problem = str(refusal)
        except LookupError as missing:
            problem = f"the answer lacks {missing}: the broker may have another version"
        finally:
            self._looking = False
        self.answered(found, problem)

    def answered(self, found: ViewContent | None, problem: str) -> None:
        """Takes an answer of the cluster. `found` is None after an error."""
        if not self.admin.is_running or self not in self.admin.screen_stack:
            return  # the user has left the screen, which is closing
        self.problem = problem
        if found is not None:
            self.admin.remembered[self.view.what] = found
            self._take(found)
            if self.admin.connection.behind:
                self.set_timer(_SOON, self.action_look)
        self._tell()

    def _take(self, found: ViewContent) -> None:
        if self.listing.take(found.rows):
            self._table.show()
        if self._found is None or found.notes != self._found.notes:
            notes = self.query_one("#notes", Static)
            notes.display = bool(found.notes)
            lines = [Text.assemble((f"{one.name}: ", "dim"), (one.text, TONES[one.tone])) for one in found.notes]
            notes.update(Text("\n").join(lines))
        if found.plot is not None:
            self._draw(found.plot)
        self._found = found

    def _draw(self, plot: Plot) -> None:
        if not self.query("#plot"):
            self.mount(Static(id="plot_title"), Sparkline(id="plot"), before=self._table)
        self.query_one("#plot_title", Static).update(Text(plot.title, style="dim"))
        self.query_one("#plot", Sparkline).data = plot.values

    def _tell(self) -> None:
        """The lines around the table."""
        listing = self.listing
        count = f"{len(listing.shown):,}"
        if len(listing.shown) != len(listing):
            count += f" of {len(listing):,}"
        where = " > ".join(screen.view.title or screen.view.name for screen in self.admin.screens_open())
        self.query_one("#head", Static).update(
            Text.assemble(
                (f" {self.admin.where} ", "reverse"),
                f" {where} ",
                (f"[{count}]", "cyan"),
                (f"  /{listing.words}", "yellow") if listing.words else "",
                ("  readonly", "dim") if self.admin.readonly else "",
            ),
            layout=False,
        )
        self.query_one("#status").set_class(bool(self.problem), "problem")
        if self.problem:
            status = Text(self.problem.replace("\n", " "), style="bold red")
        elif self._found is None:
            status = Text("asking the cluster ...", style="dim")
        elif not self._found.rows:
            status = Text(self.view.empty, style="yellow")
        else:
            status = Text(f"$ sprawl-admin {self.view.command}", style="dim")
        self.query_one("#status", Static).update(status, layout=bool(self.problem))
        opens = [] if type(self.view).open is View.open else [("enter", "open")]
        keys = [("?", "keys"), *opens, *self._own_keys(), ("/", "filter"), (":", "screens"), ("esc", "back")]
        line = Text()
        for key, label in keys:
            line.append(f"{key} ", "bold cyan").append(f"{label}  ")
        self.query_one("#keys", Static).update(line, layout=False)

    def _changes(self) -> dict[str, Change | Form]:
        return {} if self.admin.readonly else {one.key: one for one in self.view.changes()}

    def _turns(self) -> dict[str, Turn]:
        return {one.key: one for one in self.view.turns()}

    def _own_keys(self) -> list[tuple[str, str]]:
        return [(key, one.label) for key, one in (*self._turns().items(), *self._changes().items())]

    # -- keys ---------------------------------------------------------------------------------------------------------

    def on_key(self, event: Key) -> None:
        key = event.character or event.key
        turn, change, row = self._turns().get(key), self._changes().get(key), self.listing.current
        if turn is not None:
            self._turn(turn, row)
        elif change is not None and (change.anywhere or row is not None):
            row = row or Row("", ())
            if isinstance(change, Form):
                self._fill(change, row)
            else:
                self._change(change, row)
        else:
            return
        event.stop()

    def on_table_chosen(self, event: Table.Chosen) -> None:
        further = self.view.open(event.row)
        if further is not None:
            self.admin.show(further)

    def on_table_sorted(self) -> None:
        self._tell()

    def action_keys(self) -> None:
        self.app.push_screen(Keys([*self._own_keys(), *ALWAYS]))

    async def open_command(self, known: Known) -> None:
        if not self.query(CommandLine):
            await self.mount(CommandLine())
        self.query_one(CommandLine).open(known)

    def on_command_line_said(self, event: CommandLine.Said) -> None:
        self.set_focus(self._table)
        if event.view is not None:
            self.admin.begin(event.view)

    async def open_filter(self) -> None:
        if not self.query("#filter"):
            await self.mount(Input(id="filter", placeholder="filter", compact=True), before="#status")
        line = self.query_one("#filter", Input)
        line.display = True
        line.value = self.listing.words
        self.set_focus(line)

    def on_input_changed(self, event: Input.Changed) -> None:
        if event.input.id == "filter" and event.value != self.listing.words:
            self._filter(event.value)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.input.display = False
        self.set_focus(self._table)

    def action_back(self) -> None:
        commands, filters = self.query(CommandLine), self.query("#filter")
        if any(each.display for each in commands):
            commands.first().close()
        elif self.listing.words or any(each.display for each in filters):
            filters.set(display=False)
            self.set_focus(self._table)
            self._filter("")
        else:
            self.admin.back()

    def _filter(self, words: str) -> None:
        self.listing.filter(words)
        self._table.show()
        self._tell()

    @work
    async def _turn(self, turn: Turn, row: Row | None) -> None:
        answer = ""
        if turn.question:
            given = await self.app.push_screen_wait(Question(turn.question, ""))
            if given is None:
                return
            answer = given
        try:
            further = turn.to(row, answer)
        except ValueError as problem:
            self.notify(str(problem), severity="error")
            return
        self.admin.show(further, instead=turn.instead)

    @work
    async def _change(self, change: Change, row: Row) -> None:
        """Ask, plan, show the plan, and do it if told to."""
        answer = ""
        if change.question:
            question = change.question.replace("{name}", row.key)
            given = await self.app.push_screen_wait(Question(question, change.given(row)))
            if not given:
                return
            answer = given
        try:
            plan = await self.admin.connection.ask(lambda access: change.plan(access, row, answer))
        except REFUSALS as problem:
            self._refuse(change.label, problem)
        else:
            await self._agree(change.label, plan)

    @work
    async def _fill(self, form: Form, row: Row) -> None:
        """Ask until the answers can be used, show the plan, and do it if told to."""
        ask, problem = self.admin.connection.ask, ""
        try:
            entries = await ask(lambda access: form.entries(access, row))
        except REFUSALS as refusal:
            self._refuse(form.label, refusal)
            return
        while True:
            title = form.title.replace("{name}", row.key)
            given = await self.app.push_screen_wait(Filled(title, entries, problem))
            if given is None:
                return
            entries = [replace(each, given=given[each.name]) for each in entries]
            answers = {name: text.strip() for name, text in given.items()}
            try:
                plan = await ask(lambda access, answers=answers: form.plan(access, row, answers))  # type: ignore[misc]
            except REFUSALS as refusal:
                problem = str(refusal)
            else:
                await self._agree(form.label, plan)
                return

    async def _agree(self, label: str, plan: Plan) -> None:
        if not await self.app.push_screen_wait(Agree(plan)):
            return
        try:
            await self.admin.connection.change(plan.do)
        except REFUSALS as problem:
            self._refuse(label, problem)
            return
        self.notify(plan.done)
        self.action_look()

    def _refuse(self, label: str, problem: Exception) -> None:
        self.notify(str(problem), title=label, severity="error", timeout=10)
