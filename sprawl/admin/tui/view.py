"""The interface of views. A view fetches content, names the equivalent command, and declares its keys.

`fetch` and plans run in the connection's thread. If they raise `ClusterRefusedError` or `ValueError`, the pane shows
the message and retries.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, ClassVar

from sprawl.admin.session import Session
from sprawl.admin.tui.cells import BLANK, Graphic, Samples, Styled, Tone, compact, text_of
from sprawl.admin.tui.listing import Column, CursorPlace, Row
from sprawl.admin.tui.survey import Survey
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.group_lags import GroupLagSummary
from sprawl.operations.layout import Placed
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_schemas import RecordSchemas

if TYPE_CHECKING:
    from sprawl.admin.tui.health import ClusterHealth


@dataclass(frozen=True, slots=True)
class ClusterAccess:
    """Kafka's protocol, Sprawl's HTTP API, and the shared cache. Methods raise `ClusterRefusedError`."""

    session: Session
    survey: Survey = field(default_factory=Survey)
    schemas: RecordSchemas | None = None
    """None if there is no schema registry."""

    async def layout(self) -> Sequence[Placed]:
        return await self.survey.layout.get(self.session)

    async def silent(self) -> Sequence[int]:
        """Returns the brokers that do not respond, although the metadata lists them as active."""
        return await self.survey.silent.get(self.session)

    async def begins(self) -> Mapping[Partition, int]:
        """Omits partitions whose leaders do not respond, as `ends` does."""
        return await self.survey.begins.get(self.session)

    async def ends(self) -> Mapping[Partition, int]:
        return await self.survey.ends.get(self.session)

    async def group_lags(self) -> list[GroupLagSummary]:
        return await self.survey.group_lags(self.session)

    async def get[A](self, path: str, *, answer: type[A], broker: int | None = None) -> A:
        return await self.session.http("GET", path, answer=answer, broker=broker)

    async def get_optional[A](self, path: str, *, answer: type[A]) -> A | None:
        """Returns None instead of an error, for extras such as charts that not every cluster or user can provide."""
        if not self.survey.paths:
            return None
        try:
            return await self.get(path, answer=answer)
        except ClusterRefusedError:
            return None

    async def post[A](self, path: str, body: object = None, *, answer: type[A], timeout: float | None = None) -> A:
        return await self.session.http("POST", path, body, answer=answer, timeout=timeout)


@dataclass(frozen=True, slots=True)
class Note:
    """A labeled paragraph above the table."""

    name: str
    text: str
    tone: Tone = Tone.PLAIN
    is_fix: bool = False


@dataclass(frozen=True, slots=True)
class Plot:
    title: str
    values: Samples
    step: float
    """Seconds between two values."""
    unit: Callable[[float], str] = compact
    tone: Tone = Tone.PRIMARY
    forecast: Samples = ()


@dataclass(frozen=True, slots=True)
class ViewContent:
    rows: tuple[Row, ...] = ()
    notes: tuple[Note, ...] = ()
    plots: tuple[Plot, ...] = ()
    summary: Styled = BLANK
    """The conclusion, shown next to the title. On the overview, its tone ranks the pane."""
    body: tuple[str, ...] = ()
    """Preformatted lines below the notes."""
    legend: tuple[Styled, ...] = ()
    health: ClusterHealth | None = None
    """The state that the content shows. The header adopts it, so that the two always agree."""
    follows: bool = False
    """True if a cursor on the last row moves on to the new rows of this content."""
    is_partial: bool = False
    """True while the view has more to load, so that the next fetch starts immediately."""
    created: float = field(default_factory=monotonic, compare=False)


@dataclass(frozen=True, slots=True)
class Plan:
    """Describes a change, so that the user can confirm it."""

    title: str
    content: ActionPlan
    """From `sprawl.operations.plans`, unless it only repeats the user's input."""
    command: str
    """The equivalent command."""
    do: Callable[[ClusterAccess], Awaitable[object]]
    done: str

    @property
    def lines(self) -> list[str]:
        return [*self.content.summary, *self.content.details]


@dataclass(frozen=True, slots=True)
class Change:
    """A key that changes the cluster. It may ask a question first, and always shows its plan for confirmation."""

    key: str
    label: str
    plan: Callable[[ClusterAccess, Row, str], Awaitable[Plan]]
    question: str = ""
    """`{name}` stands for the selected row."""
    default: Callable[[Row], str] = field(default=lambda row: "")
    anywhere: bool = False
    """True if the action needs no selected row."""


@dataclass(frozen=True, slots=True)
class FormEntry:
    name: str
    hint: str
    """Shown while the field is empty."""
    value: str = ""
    has_focus: bool = False


@dataclass(frozen=True, slots=True)
class Form:
    """A `Change` with several fields. If its plan fails, the form reopens with the error."""

    key: str
    label: str
    title: str
    """`{name}` stands for the selected row."""
    entries: Callable[[ClusterAccess, Row], Awaitable[Sequence[FormEntry]]]
    plan: Callable[[ClusterAccess, Row, Mapping[str, str]], Awaitable[Plan]]
    anywhere: bool = False


@dataclass(frozen=True, slots=True)
class Jump:
    """A key that opens another view. `to` raises `ValueError` for an invalid answer."""

    key: str
    label: str
    to: Callable[[Row | None, str], View]
    question: str = ""
    replaces: bool = False
    """True if the new view takes the place of the current one, so that Esc does not return to it."""
    default: Callable[[Row | None], str] = field(default=lambda row: "")
    writes_file: bool = False
    """Such a key is disabled in a browser, because that page has no authentication."""


def selected(row: Row | None) -> Row:
    if row is None:
        raise ValueError("Select a row first.")
    return row


class View:
    """One instance is polled repeatedly, so it may keep state between fetches."""

    name: str
    title = ""
    """Defaults to the name."""
    command: str
    """The equivalent command, without `sprawl-admin`."""
    columns: ClassVar[Sequence[Column]] = ()
    interval: ClassVar[float] = 2.0
    """Seconds between two fetches."""
    follows: ClassVar[bool] = False
    """True if new rows arrive at the end."""
    has_detail: ClassVar[bool] = False
    """True if a detail pane previews what `open` returns for the selected row."""
    detail_beside: ClassVar[bool] = False
    """True if a wide window shows that pane beside the list instead of below it."""
    is_dashboard: ClassVar[bool] = False
    urgency: ClassVar[int] = 0
    """Ranks the panes of a dashboard while nothing is wrong."""
    is_remembered: ClassVar[bool] = True
    """True if the view shows its previous content immediately when it is reopened."""
    search_hint: ClassVar[str] = ""
    """If set, `/` calls `search` instead of filtering the loaded rows."""
    query = ""
    """The search whose results the view shows."""
    empty = "No results."
    profile: str | None = None
    """If set, opening the view switches to the cluster of this profile."""

    @property
    def identity(self) -> str:
        """Equal for views that show the same content. The command alone is not unique."""
        return f"{self.name}: {self.command}"

    @property
    def heading(self) -> str:
        return self.title or self.name.capitalize()

    def local_content(self) -> ViewContent | None:
        """Returns content that needs no cluster, or None if `fetch` provides it. May raise `ValueError`."""
        return None

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        raise NotImplementedError

    def observe_cursor(self, place: CursorPlace) -> None:
        """Receives the cursor before each fetch, so that a view can load the rows around it."""

    def search(self, query: str) -> View:
        """Returns the view with the results. Raises `FilterError`."""
        raise NotImplementedError

    @property
    def is_stoppable(self) -> bool:
        """True during long work, when Esc calls `stop` instead of leaving the view."""
        return False

    def stop(self) -> None:
        """Stops the long work after its current step."""

    def resume(self) -> None:
        """Continues the work that `stop` has stopped."""

    def companions(self) -> Sequence[View]:
        """Returns the views of further panes on the same screen."""
        return ()

    def open(self, row: Row) -> View | None:
        """Returns the view that Enter opens."""
        return None

    def detail(self, row: Row) -> View | None:
        return self.open(row)

    def changes(self) -> Sequence[Change | Form]:
        return ()

    def jumps(self) -> Sequence[Jump]:
        return ()


class TextView(View):
    """Shows fixed notes in full, such as the cells of a row that are too long for one line."""

    interval = 3600.0

    def __init__(self, name: str, notes: Sequence[Note], command: str, plots: tuple[Plot, ...] = ()) -> None:
        self.name = name
        self.command = command
        self._content = ViewContent(notes=tuple(notes), plots=plots)

    @classmethod
    def of_row(cls, name: str, columns: Sequence[Column], row: Row, command: str) -> TextView:
        cells = zip(columns, row.cells, strict=True)
        notes = [
            Note(column.title.capitalize(), text_of(cell)) for column, cell in cells if not isinstance(cell, Graphic)
        ]
        return cls(name, notes, command)

    def local_content(self) -> ViewContent:
        return self._content
