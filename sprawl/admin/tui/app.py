"""The screens as one program: which are open, where they ask, and the line of `:` commands.

In: a target, a name for it, whether anything may be changed. `show` opens a view on top of the others,
`back` closes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import ClassVar, Final, TypeVar

from msgspec import Struct
from rich.segment import Segment
from textual.app import App
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.filter import LineFilter
from textual.widgets import Input

from sprawl.admin.client_settings import BadSettings, client_settings, load, profiles_file
from sprawl.admin.operations.errors import ClusterRefusedError, NoAnswerError
from sprawl.admin.operations.records.record_schemas import RecordSchemas
from sprawl.admin.operations.records.topic_registry import schemas_of
from sprawl.admin.options import target_of
from sprawl.admin.output import CONTROL_ESCAPES
from sprawl.admin.schema_settings import registry_of_profile
from sprawl.admin.session import Session, Target, connected
from sprawl.admin.tui.command_line import offered, view_of
from sprawl.admin.tui.screen import ViewScreen
from sprawl.admin.tui.survey import Survey
from sprawl.admin.tui.view import ClusterAccess, View, ViewContent
from sprawl.admin.tui.views.brokers import BrokersView
from sprawl.admin.tui.views.groups import GroupsView
from sprawl.admin.tui.views.topics import TopicsView
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.settings import RegistrySettings

T = TypeVar("T")


class _OpenApiDocument(Struct):
    paths: dict[str, object]


class _WithoutControls(LineFilter):
    """Keeps control characters in clients' names and keys from the terminal. They have no width in the layout."""

    _DROPPED: Final = dict.fromkeys(CONTROL_ESCAPES)

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        return [Segment(text.translate(self._DROPPED), style, control) for text, style, control in segments]


_WITHOUT_CONTROLS: Final = _WithoutControls()


class AdminApp(App[None]):
    TITLE = "sprawl-admin"
    ENABLE_COMMAND_PALETTE = False
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+c", "quit", priority=True),
        Binding("colon", "line('command')", priority=True),
        Binding("slash", "line('filter')", priority=True),
    ]
    """Opens a line of text before other keys are handled, because the next keys belong to that line."""

    def __init__(
        self,
        target: Target,
        *,
        where: str = "",
        registry: RegistrySettings | None = None,
        readonly: bool = False,
        first: str = "pulse",
    ) -> None:
        super().__init__()
        self.where = where or ",".join(target.bootstrap)
        self.readonly = readonly
        self.connection = TuiConnection(target, registry)
        self._timeout = target.timeout
        self._former: list[asyncio.Task[None]] = []
        """Connections to earlier clusters, on their way out."""
        self.remembered: dict[str, ViewContent] = {}
        """Last content of each view, so that a screen that is opened again shows it at once."""
        self._first = first

    def get_line_filters(self) -> Sequence[LineFilter]:
        return [*super().get_line_filters(), _WITHOUT_CONTROLS]

    def on_mount(self) -> None:
        self.show(view_of(self._first))

    async def on_unmount(self) -> None:
        await asyncio.gather(self.connection.close(), *self._former)

    def screens_open(self) -> list[ViewScreen]:
        return [screen for screen in self.screen_stack if isinstance(screen, ViewScreen)]

    def show(self, view: View, *, instead: bool = False) -> None:
        if view.profile is not None:
            self._change_cluster(view, view.profile)
        elif instead:
            self.switch_screen(ViewScreen(view))
        else:
            self.push_screen(ViewScreen(view))

    def back(self) -> None:
        """The first screen stays."""
        if len(self.screens_open()) > 1:
            self.pop_screen()

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Disables keys while a line of text is open, because they are letters there."""
        return action != "line" or (isinstance(self.screen, ViewScreen) and not isinstance(self.focused, Input))

    async def action_line(self, name: str) -> None:
        """Returns when the line takes keys, because the next ones belong to it."""
        assert isinstance(self.screen, ViewScreen)
        if name == "command":
            await self.screen.open_command(self._names())
        else:
            await self.screen.open_filter()

    def begin(self, view: View) -> None:
        """Opens a view by a command. The way back leads to the first screen."""
        if view.profile is None:
            self._back_to_first()
        if view.profile is not None or view.what != self.screens_open()[0].view.what:
            self.show(view)

    def _back_to_first(self) -> None:
        while len(self.screens_open()) > 1:
            self.pop_screen()

    def _change_cluster(self, view: View, profile: str) -> None:
        """Closes all screens, and begins with this view on the cluster of the profile."""
        try:
            settings = load(profiles_file()).named(profile)
            target, registry = target_of(client_settings(settings), self._timeout), registry_of_profile(settings)
        except (BadSettings, SchemaError) as problem:
            self.notify(str(problem), title=f"profile {profile}", severity="error", timeout=10)
            return
        self._former.append(asyncio.create_task(self.connection.close()))
        self.connection = TuiConnection(target, registry)
        self.where = profile
        self.remembered.clear()
        self._back_to_first()
        self.switch_screen(ViewScreen(view))

    def _names(self) -> dict[str, list[str]]:
        """Returns the known topics and groups, for completion."""
        found = {"screen": offered(self.connection.offers), "profile": profile_names()}
        for noun, view in (("topic", TopicsView()), ("group", GroupsView()), ("broker", BrokersView())):
            found[noun] = [row.key for row in self.remembered.get(view.what, ViewContent(())).rows]
        return found


def profile_names() -> list[str]:
    """Returns none if the file cannot be read: the screen of profiles says why."""
    try:
        return sorted(load(profiles_file()).by_name)
    except BadSettings:
        return []


class TuiConnection:
    """The screens' way to the cluster: one session, in a thread with an event loop of its own.

    Answers that tell of ten thousand partitions take a while to read; the terminal must not wait for that. A connection
    that was lost is opened again by the next question.

    `ask` from the screens' loop; `close` at the end.
    """

    def __init__(self, target: Target, registry: RegistrySettings | None = None) -> None:
        self._target = target
        self._loop = asyncio.new_event_loop()
        self._thread: asyncio.Future[None] | None = None
        self._opening = asyncio.Lock()
        self._session: Session | None = None
        self._preparing: asyncio.Task[None] | None = None
        """Task that nothing waits for. `close` ends it."""
        self._paths: frozenset[str] = frozenset()
        """Paths of the HTTP API; empty without one."""
        self._survey = Survey()
        self._registry = registry
        self._schemas: RecordSchemas | None = None

    @property
    def offers(self) -> frozenset[str | int]:
        """Keys of Kafka's requests, and paths of Sprawl's HTTP API: what the cluster answers, as far as it is known."""
        return self._paths | (frozenset() if self._session is None else self._session.apis)

    @property
    def behind(self) -> bool:
        """True while newer data are being fetched."""
        return self._survey.renewing

    async def ask(self, work: Callable[[ClusterAccess], Awaitable[T]]) -> T:
        """Raises what the work raises, `ClusterRefusedError` if no broker can be reached."""
        if self._thread is None:
            self._thread = asyncio.ensure_future(asyncio.to_thread(self._loop.run_forever))
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._ask(work), self._loop))

    async def change(self, work: Callable[[ClusterAccess], Awaitable[object]]) -> None:
        """Like `ask`, but also marks all known data as outdated."""
        await self.ask(work)
        self._survey.forget()

    async def close(self) -> None:
        if self._thread is None:
            self._loop.close()
            return
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._end(), self._loop))
        self._loop.call_soon_threadsafe(self._loop.stop)
        await self._thread
        self._loop.close()

    async def _ask(self, work: Callable[[ClusterAccess], Awaitable[T]]) -> T:
        session = await self._open()
        try:
            return await work(ClusterAccess(session, self._survey, self._schemas))
        except NoAnswerError:
            if self._session is session:
                self._session = None
                await session.close()
            raise

    async def _open(self) -> Session:
        async with self._opening:
            if self._session is None:
                self._session = await connected(self._target)
                self._schemas = await self._found_schemas(self._session)
                self._preparing = asyncio.create_task(self._prepare(self._session))
            return self._session

    async def _found_schemas(self, session: Session) -> RecordSchemas | None:
        """Uses the cluster's own schemas if no registry is named."""
        if self._registry is None:
            return await schemas_of(session, RealRuntime(), self._target.timeout)
        return self._schemas or RecordSchemas(self._registry, RealRuntime(), self._target.timeout, named=True)

    async def _prepare(self, session: Session) -> None:
        with suppress(ClusterRefusedError):  # a screen that needs the HTTP API says what is wrong
            document = await session.http("GET", "/v1/openapi.json", answer=_OpenApiDocument)
            self._paths = frozenset(document.paths)
        await self._survey.prepare(session)

    async def _end(self) -> None:
        others = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
        await cancel_all(others)
        if self._session is not None:
            await self._session.close()
            self._session = None
