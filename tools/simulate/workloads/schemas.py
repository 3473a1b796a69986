"""Clients of the schema registry that register schemas on any node, several at a time.

In: a cluster. Out: a `HistoryError` if one id was given to two schemas, or one schema got two ids, or an acknowledged
registration is gone. What was in doubt is sent again, as serializers do.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any, Final

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ApiError
from tools.history.ledger import HistoryError
from tools.simulate.clients import PATIENCES_MS, PAUSE
from tools.simulate.losses import NamedLosses
from tools.simulate.workload import ClientStage, Workload
from tools.simulate.write_failures import InjectedWriteError
from tools.simulated_runtime import NodeDownError

_CLIENTS: Final = 3
_SUBJECTS: Final = 4
_REPEATED: Final = 0.3
"""Share of registrations that repeat a schema, often while another client registers it."""


class _SchemaClient:
    principal = ANONYMOUS
    client_host = "client"
    listener = "PLAINTEXT"


class SchemaClients(Workload):
    name = "schemas"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._cluster = stage.cluster
        self._wait = stage.pace.records
        self._registered_at: dict[int, float] = {}
        self._last = 0
        """The newest schema's number."""
        self._ids: dict[int, int] = {}
        """Schema to id, of acknowledged registrations."""
        self._schemas: dict[int, int] = {}

    @property
    def acknowledged(self) -> int:
        return len(self._ids)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(_CLIENTS):
                group.create_task(self._register_many())

    async def check(self, losses: NamedLosses) -> None:
        for number, given in self._ids.items():
            status, answer = await self._ask("GET", f"/schemas/ids/{given}")
            if status == 404 and not losses.keeps_schema(self._registered_at[number]):
                continue
            if status != 200 or json.loads(answer["schema"]) != _schema(number):
                raise HistoryError(f"schema {number} got id {given}, which now is {answer}")
        if losses:  # a new schema must not get the id of a lost one
            await self._register(self._last + 1)

    async def _register_many(self) -> None:
        rng = self._runtime.rng
        while True:
            if not self._last or rng.random() > _REPEATED:
                self._last += 1
            await self._register(self._last)
            await asyncio.sleep(self._wait * rng.random())

    async def _register(self, number: int) -> None:
        subject = f"/subjects/s{self._runtime.rng.randrange(_SUBJECTS)}/versions"
        status, answer = await self._ask("POST", subject, {"schema": json.dumps(_schema(number))})
        if status != 200:
            raise HistoryError(f"schema {number} was refused: {answer}")
        given = answer["id"]
        self._registered_at.setdefault(number, self._runtime.clock.monotonic())
        if self._ids.setdefault(number, given) != given:
            raise HistoryError(f"schema {number} got the ids {self._ids[number]} and {given}")
        if self._schemas.setdefault(given, number) != number:
            raise HistoryError(f"id {given} was given to the schemas {self._schemas[given]} and {number}")
        status, answer = await self._ask("GET", f"/schemas/ids/{given}")
        if status != 200:
            raise HistoryError(f"schema {number} has just got id {given}, which is {answer}")

    async def _ask(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> tuple[int, Any]:
        """Asks any node until one answers."""
        asked = RestRequest(method, path, body="" if body is None else json.dumps(body))
        while True:
            member = self._runtime.rng.choice(list(self._cluster.members.values()))
            services = member.node.services if member.ready and member.node is not None else None
            if services is not None:
                try:
                    async with asyncio.timeout(self._runtime.rng.choice(PATIENCES_MS) / 1000):
                        answer = await member.machine.run(services.registry.service.answer(_SchemaClient(), asked))
                    return answer.status, json.loads(answer.body)
                except (ApiError, ClientError, OSError, NodeDownError, InjectedWriteError):
                    pass
            await asyncio.sleep(PAUSE)


def _schema(number: int) -> dict[str, Any]:
    """Each can read all others."""
    return {"type": "enum", "name": "E", "symbols": [f"S{number}"], "default": f"S{number}"}
