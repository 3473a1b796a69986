"""The TUI's session with the cluster. It has its own thread and event loop, so that large responses delay no key."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from sprawl.admin.session import Session, Target, connected
from sprawl.admin.tui.survey import Survey
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.operations.errors import NoAnswerError
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.operations.records.topic_registry import schemas_of
from sprawl.records.schemas.settings import RegistrySettings


class TuiConnection:
    def __init__(self, target: Target, registry: RegistrySettings | None = None) -> None:
        self.survey = Survey()
        self._target = target
        self._registry = registry
        self._loop = asyncio.new_event_loop()
        self._thread: asyncio.Future[None] | None = None
        self._opening = asyncio.Lock()
        self._session: Session | None = None
        self._schemas: RecordSchemas | None = None

    def offers(self, requirement: str | int) -> bool:
        """Returns False if the cluster is known to lack an HTTP route or a Kafka API."""
        if isinstance(requirement, str):
            return self.survey.paths is None or requirement in self.survey.paths
        return self._session is None or requirement in self._session.apis

    async def ask[T](self, work: Callable[[ClusterAccess], Awaitable[T]], *, reconnects: bool = False) -> T:
        """Runs `work` in the connection's thread. Raises `ClusterRefusedError` if no broker can be reached.

        With `reconnects`, a request without a response closes the session. Only the health check uses that, because
        one broker that hangs must not interrupt the panes that do not depend on it.
        """
        if self._thread is None:
            self._thread = asyncio.ensure_future(asyncio.to_thread(self._loop.run_forever))
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._ask(work, reconnects), self._loop))

    async def close(self) -> None:
        if self._thread is not None:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop))
            self._loop.call_soon_threadsafe(self._loop.stop)
            await self._thread
        self._loop.close()

    async def _ask[T](self, work: Callable[[ClusterAccess], Awaitable[T]], reconnects: bool) -> T:
        session = await self._open()
        try:
            return await work(ClusterAccess(session, self.survey, self._schemas))
        except NoAnswerError:
            if reconnects and self._session is session:
                self._session = None
                await session.close()
            raise

    async def _open(self) -> Session:
        async with self._opening:
            if self._session is None:
                self._session = await connected(self._target)
                self._schemas = await self._find_schemas(self._session)
            return self._session

    async def _find_schemas(self, session: Session) -> RecordSchemas | None:
        """Uses the cluster's own schema registry unless another one is configured."""
        if self._registry is None:
            return await schemas_of(session, RealRuntime(), self._target.timeout)
        return self._schemas or RecordSchemas(self._registry, RealRuntime(), self._target.timeout, named=True)

    async def _shut_down(self) -> None:
        await cancel_all([task for task in asyncio.all_tasks() if task is not asyncio.current_task()])
        if self._session is not None:
            await self._session.close()
            self._session = None
