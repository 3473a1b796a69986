"""Clients of the schema registry that register schemas on any node, several at a time.

In: a cluster. Out: a `HistoryError` if one id was given to two schemas, or one schema got two ids, or an acknowledged
registration is gone. What was in doubt is sent again, as serializers do.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any, Final

from sprawl.contract.schemas import RestRequest
from sprawl.security.access import ANONYMOUS
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError
from tools.history.ledger import HistoryError
from tools.simulate.clients import PATIENCES_MS, PAUSE
from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime import NodeDownError, SimulatedRuntime

_CLIENTS: Final = 3
_SUBJECTS: Final = 4
_REPEATED: Final = 0.3
"""Share of registrations that repeat a schema, often while another client registers it."""


class _SchemaClient:
    principal = ANONYMOUS
    client_host = "client"
    listener = "PLAINTEXT"


class SchemaClients:
    def __init__(self, runtime: SimulatedRuntime, cluster: SimulatedCluster, pause: float) -> None:
        """`pause`: seconds between two requests of one client."""
        self._runtime = runtime
        self._cluster = cluster
        self._wait = pause
        self._last = 0
        """The newest schema's number."""
        self._ids: dict[int, int] = {}
        """Schema to id, of acknowledged registrations."""
        self._schemas: dict[int, int] = {}

    @property
    def registered(self) -> int:
        return len(self._ids)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(_CLIENTS):
                group.create_task(self._register_many())

    async def settle(self) -> None:
        """Looks up every id that was given. Raises `HistoryError`."""
        for number, given in self._ids.items():
            status, answer = await self._ask("GET", f"/schemas/ids/{given}")
            if status != 200 or json.loads(answer["schema"]) != _schema(number):
                raise HistoryError(f"schema {number} got id {given}, which now is {answer}")

    async def _register_many(self) -> None:
        rng = self._runtime.rng
        while True:
            if not self._last or rng.random() > _REPEATED:
                self._last += 1
            number = self._last
            subject = f"/subjects/s{rng.randrange(_SUBJECTS)}/versions"
            status, answer = await self._ask("POST", subject, {"schema": json.dumps(_schema(number))})
            if status != 200:
                raise HistoryError(f"schema {number} was refused: {answer}")
            self._note(number, answer["id"])
            await asyncio.sleep(self._wait * rng.random())

    def _note(self, number: int, given: int) -> None:
        if self._ids.setdefault(number, given) != given:
            raise HistoryError(f"schema {number} got the ids {self._ids[number]} and {given}")
        if self._schemas.setdefault(given, number) != number:
            raise HistoryError(f"id {given} was given to the schemas {self._schemas[given]} and {number}")

    async def _ask(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> tuple[int, Any]:
        """Asks any node until one answers."""
        asked = RestRequest(method, path, body="" if body is None else json.dumps(body))
        while True:
            member = self._runtime.rng.choice(list(self._cluster.members.values()))
            services = member.node.services if member.up and member.node is not None else None
            if services is not None:
                try:
                    async with asyncio.timeout(self._runtime.rng.choice(PATIENCES_MS) / 1000):
                        answer = await member.machine.run(services.registry.service.answer(_SchemaClient(), asked))
                    return answer.status, json.loads(answer.body)
                except (ApiError, ClientError, OSError, NodeDownError):
                    pass
            await asyncio.sleep(PAUSE)


def _schema(number: int) -> dict[str, Any]:
    """Each can read all others."""
    return {"type": "enum", "name": "E", "symbols": [f"S{number}"], "default": f"S{number}"}
