"""Modal dialogs: a question, a form, a plan to confirm, and the list of keys."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import ClassVar, Final

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.content import Content
from textual.screen import ModalScreen
from textual.widget import Widget
from textual.widgets import Input, Static

from sprawl.admin.output import visible
from sprawl.admin.tui.view import FormEntry, Plan

_GENERAL_KEYS: Final = (
    ("1-8", "switch tabs"),
    ("[ ]", "previous or next view in the tab"),
    (":", "go to a screen by name; Tab completes"),
    ("tab", "next pane"),
    ("enter", "open the selected row"),
    ("esc", "stop a search, clear the filter, or go back"),
    ("/", "filter or search: all words must occur, !word must not"),
    ("< >", "sort by the previous or next column"),
    ("j k g G", "down, up, first row, last row"),
    ("r", "refresh now, or continue a stopped search"),
    ("ctrl+t", "choose a theme"),
    ("q", "quit (also :q and ctrl+c)"),
)


class Dialog[T](ModalScreen[T]):
    def box(self, title: str, keys: str, *children: Widget) -> Vertical:
        box = Vertical(*children)
        box.border_title, box.border_subtitle = Content(visible(title)), Content(keys)
        return box


class Question(Dialog[str | None]):
    """Asks for one line of text. Returns None if it is canceled."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "dismiss(None)")]

    def __init__(self, title: str, question: str, default: str = "") -> None:
        super().__init__()
        self._parts = title.capitalize(), question, default

    def compose(self) -> ComposeResult:
        title, question, default = self._parts
        line = Input(default, select_on_focus=False, compact=True)
        yield self.box(title, "enter continue · esc cancel", _text([question, ""]), line)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        self.dismiss(event.value.strip())


class FormDialog(Dialog[dict[str, str] | None]):
    """Returns the values by field name, or None if it is canceled."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss(None)"),
        Binding("down", "app.focus_next"),
        Binding("up", "app.focus_previous"),
    ]

    def __init__(self, title: str, entries: Sequence[FormEntry], problem: str) -> None:
        super().__init__()
        self.entries = entries
        self.problem = problem
        self._title = title
        self._inputs = {
            entry.name: Input(entry.value, placeholder=entry.hint, select_on_focus=False, compact=True)
            for entry in entries
        }

    def compose(self) -> ComposeResult:
        fields = [Horizontal(_text([name.capitalize()]), line) for name, line in self._inputs.items()]
        problem = [_text(["", f"✖ {self.problem}"], "problem")] if self.problem else []
        yield self.box(self._title, "enter continue · tab next field · esc cancel", *fields, *problem)

    def on_mount(self) -> None:
        for entry in self.entries:
            if entry.has_focus:
                self.set_focus(self._inputs[entry.name])

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self.dismiss({name: line.value for name, line in self._inputs.items()})


class PlanDialog(Dialog[bool]):
    """Only `y` confirms the plan."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("y", "dismiss(True)"), Binding("n,escape", "dismiss(False)")]

    def __init__(self, plan: Plan) -> None:
        super().__init__()
        self.plan = plan

    def compose(self) -> ComposeResult:
        lines = VerticalScroll(_text([self.plan.title], "question"), _text(["", *self.plan.lines]))
        yield self.box(
            "Confirm", "y apply · n cancel", lines, _text(["", f"$ sprawl-admin {self.plan.command}"], "command")
        )


class KeysDialog(Dialog[None]):
    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,question_mark,enter,q", "dismiss(None)")]

    def __init__(self, view_title: str, view_keys: Sequence[tuple[str, str]]) -> None:
        super().__init__()
        self._sections = [(view_title, view_keys), ("Everywhere", _GENERAL_KEYS)]

    def compose(self) -> ComposeResult:
        lines: list[Content] = []
        for title, keys in self._sections:
            if keys:
                lines += [Content(""), Content.styled(visible(title), "bold")]
                lines += [Content.assemble((f"{key:>9}", "bold $text-primary"), f"  {label}") for key, label in keys]
        yield self.box("Keys", "esc close", VerticalScroll(Static(Content("\n").join(lines[1:]))))


def _text(lines: Iterable[str], classes: str = "") -> Static:
    """Returns a widget that interprets neither markup nor control characters."""
    return Static(Content("\n".join(visible(part) for line in lines for part in line.split("\n"))), classes=classes)
