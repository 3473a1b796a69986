"""Base class of screens. A view fetches rows and notes, names the equivalent command, and offers actions.

Views run in the connection's own thread and never touch the terminal. If the cluster does not answer, they raise
`ClusterRefusedError`; the screen shows the error and asks again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from sprawl.admin.http_api import A
from sprawl.admin.operations.groups.group_lags import GroupLagSummary
from sprawl.admin.operations.layout import Placed
from sprawl.admin.operations.offsets import Partition
from sprawl.admin.operations.records.record_schemas import RecordSchemas
from sprawl.admin.session import Session
from sprawl.admin.tui.listing import Column, Row, Tone, header
from sprawl.admin.tui.survey import Survey


@dataclass(frozen=True, slots=True)
class ClusterAccess:
    """Ways to the cluster: Kafka's protocol, and Sprawl's HTTP API for what Kafka lacks.

    All methods raise `ClusterRefusedError`."""

    session: Session
    survey: Survey = field(default_factory=Survey)
    schemas: RecordSchemas | None = None
    """None: there is no schema registry."""

    async def layout(self) -> Sequence[Placed]:
        return await self.survey.layout.get(self.session)

    async def begins(self) -> Mapping[Partition, int]:
        """Leaves out partitions whose leaders do not answer, as `ends` does."""
        return await self.survey.begins.get(self.session)

    async def ends(self) -> Mapping[Partition, int]:
        return await self.survey.ends.get(self.session)

    async def group_lags(self) -> list[GroupLagSummary]:
        return await self.survey.group_lags(self.session)

    async def get(self, path: str, *, answer: type[A], broker: int | None = None) -> A:
        return await self.session.http("GET", path, answer=answer, broker=broker)

    async def post(self, path: str, body: object = None, *, answer: type[A], timeout: float | None = None) -> A:
        return await self.session.http("POST", path, body, answer=answer, timeout=timeout)


@dataclass(frozen=True, slots=True)
class Note:
    name: str
    text: str
    tone: Tone = Tone.PLAIN


@dataclass(frozen=True, slots=True)
class Plot:
    title: str
    values: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class ViewContent:
    rows: tuple[Row, ...]
    notes: tuple[Note, ...] = ()
    plot: Plot | None = None


@dataclass(frozen=True, slots=True)
class Plan:
    """Describes a change before it is made."""

    title: str
    lines: Sequence[str]
    command: str
    """Command that does the same."""
    do: Callable[[ClusterAccess], Awaitable[object]]
    done: str


@dataclass(frozen=True, slots=True)
class Change:
    """A key that changes the cluster: asks for a text if it needs one, shows the plan, and does it if told to."""

    key: str
    label: str
    plan: Callable[[ClusterAccess, Row, str], Awaitable[Plan]]
    question: str = ""
    """Empty: nothing needs to be asked. `{name}` stands for the row that the cursor is on."""
    given: Callable[[Row], str] = field(default=lambda row: "")
    """Returns the initial text of the answer."""
    anywhere: bool = False
    """True if the action needs no row."""


@dataclass(frozen=True, slots=True)
class FormEntry:
    """One line of a form."""

    name: str
    hint: str
    """Shown while the line is empty."""
    given: str = ""


@dataclass(frozen=True, slots=True)
class Form:
    """A key that changes the cluster and needs several answers. The form comes back with the reason if they cannot be
    used. Otherwise it shows the plan, and does it if told to."""

    key: str
    label: str
    title: str
    """`{name}` stands for the row that the cursor is on."""
    entries: Callable[[ClusterAccess, Row], Awaitable[Sequence[FormEntry]]]
    plan: Callable[[ClusterAccess, Row, Mapping[str, str]], Awaitable[Plan]]
    """Gets the answers by the names of their entries."""
    anywhere: bool = False
    """True if the action needs no row."""


@dataclass(frozen=True, slots=True)
class Turn:
    """A key that shows something else, or the same in another way. Raises `ValueError` for an answer it cannot use."""

    key: str
    label: str
    to: Callable[[Row | None, str], View]
    question: str = ""
    instead: bool = False
    """True if the view replaces this screen, so that `esc` does not return to it."""


def selected(row: Row | None) -> Row:
    if row is None:
        raise ValueError("no row is selected")
    return row


class View:
    """One screen. The same view is asked again and again; it may keep what it needs to compare."""

    name: str
    title = ""
    """Shown above the rows. Empty: the name."""
    command: str
    """The command line that shows the same, without `sprawl-admin`."""
    columns: ClassVar[Sequence[Column]]
    every: ClassVar[float] = 2.0
    """Seconds between two looks."""
    follows: ClassVar[bool] = False
    """New rows come at the end."""
    wraps: ClassVar[bool] = False
    """True if long cells take several lines. Otherwise they are cut."""
    empty: str = "nothing to show"
    profile: str | None = None
    """Profile of another cluster, to which the screens change with this view."""

    @property
    def what(self) -> str:
        """Returns a unique title. Several views may have the same command."""
        return f"{self.name}: {self.command}"

    def known(self) -> ViewContent | None:
        """Returns rows that no cluster is needed for. None: the cluster is asked. Raises `ValueError`."""
        return None

    async def look(self, access: ClusterAccess) -> ViewContent:
        raise NotImplementedError

    def open(self, row: Row) -> View | None:
        """Returns the view that `enter` opens."""
        return None

    def changes(self) -> Sequence[Change | Form]:
        return ()

    def turns(self) -> Sequence[Turn]:
        return ()


class OneRowView(View):
    """A row of a listing whose cells are too long for a line: each in full, folded."""

    every = 3600.0
    wraps = True
    columns = header("", "")

    def __init__(self, name: str, columns: Sequence[Column], row: Row, command: str) -> None:
        self.name = name
        self._titles = [column.title.lower() for column in columns]
        self._row = row
        self.command = command

    async def look(self, access: ClusterAccess) -> ViewContent:
        cells = zip(self._titles, self._row.cells, strict=True)
        return ViewContent(tuple(Row(title, (title, cell)) for title, cell in cells))
