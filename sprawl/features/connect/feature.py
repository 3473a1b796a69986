"""Polls the state of Kafka Connect's connectors on the controller, for the alerts."""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.node.services import OptionalFeature, Services

_POLL_SECONDS: Final = 5.0


class ConnectFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        self.failures: Mapping[str, list[str]] = {}
        """The failed parts of each connector, as of the last successful poll."""
        self.problem = ""
        """Reason why the last poll failed."""

    def monitoring_tasks(self) -> Mapping[str, Callable[[], Coroutine[Any, Any, None]]]:
        return {"connectors": self._watch} if self.services.config.sprawl_connect_url else {}

    async def _watch(self) -> None:
        while True:
            await self.poll()
            await sleep(_POLL_SECONDS)

    async def poll(self) -> None:
        node = self.services
        if not node.quorum.leading:
            self.failures = {}
            self.problem = ""
            return
        await import_in_thread(node.runtime.in_thread, "sprawl.features.connect.workers")
        from sprawl.features.connect.workers import ConnectUnavailable, failed_connectors  # few clusters set the URL

        try:
            self.failures = await failed_connectors(node.config.sprawl_connect_url, node.runtime)
            self.problem = ""
        except ConnectUnavailable as problem:
            self.problem = str(problem)
