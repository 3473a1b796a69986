"""Registers schemas concurrently through random nodes, and retries after a timeout, as serializers do.

Raises `HistoryError` if two schemas get one ID, if one schema gets two IDs, or if an acknowledged registration is lost.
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
_REPEAT_RATE: Final = 0.3
"""The fraction of registrations that repeat a schema, often while another client registers it."""


class _SchemaClient:
    principal = ANONYMOUS
    client_host = "client"
    listener = "PLAINTEXT"


class SchemaClients(Workload):
    name = "schemas"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._cluster = stage.cluster
        self._interval = stage.pace.records
        self._registered_at: dict[int, float] = {}
        self._last = 0
        """The newest schema's number."""
        self._ids: dict[int, int] = {}
        """The acknowledged ID of each schema."""
        self._schemas: dict[int, int] = {}

    @property
    def acknowledged(self) -> int:
        return len(self._ids)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(_CLIENTS):
                group.create_task(self._register_many())

    async def check(self, losses: NamedLosses) -> None:
        for number, schema_id in self._ids.items():
            status, answer = await self._request("GET", f"/schemas/ids/{schema_id}")
            if status == 404 and not losses.keeps_schema(self._registered_at[number]):
                continue
            if status != 200 or json.loads(answer["schema"]) != _schema(number):
                raise HistoryError(f"schema {number} got id {schema_id}, which now is {answer}")
        if losses:  # a new schema must not get the id of a lost one
            await self._register(self._last + 1)

    async def _register_many(self) -> None:
        rng = self._runtime.rng
        while True:
            if not self._last or rng.random() > _REPEAT_RATE:
                self._last += 1
            await self._register(self._last)
            await asyncio.sleep(self._interval * rng.random())

    async def _register(self, number: int) -> None:
        subject = f"/subjects/s{self._runtime.rng.randrange(_SUBJECTS)}/versions"
        status, answer = await self._request("POST", subject, {"schema": json.dumps(_schema(number))})
        if status != 200:
            raise HistoryError(f"schema {number} was refused: {answer}")
        schema_id = answer["id"]
        self._registered_at.setdefault(number, self._runtime.clock.monotonic())
        if self._ids.setdefault(number, schema_id) != schema_id:
            raise HistoryError(f"schema {number} got the ids {self._ids[number]} and {schema_id}")
        if self._schemas.setdefault(schema_id, number) != number:
            raise HistoryError(f"id {schema_id} was given to the schemas {self._schemas[schema_id]} and {number}")
        status, answer = await self._request("GET", f"/schemas/ids/{schema_id}")
        if status != 200:
            raise HistoryError(f"schema {number} has just got id {schema_id}, which is {answer}")

    async def _request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> tuple[int, Any]:
        """Retries a REST request on random nodes, and returns the status and body of the first response."""
        request = RestRequest(method, path, body="" if body is None else json.dumps(body))
        while True:
            member = self._runtime.rng.choice(list(self._cluster.members.values()))
            services = member.node.services if member.ready and member.node is not None else None
            if services is not None:
                try:
                    async with asyncio.timeout(self._runtime.rng.choice(PATIENCES_MS) / 1000):
                        answer = await member.machine.run(services.registry.service.answer(_SchemaClient(), request))
                    return answer.status, json.loads(answer.body)
                except ApiError, ClientError, OSError, NodeDownError, InjectedWriteError:
                    pass
            await asyncio.sleep(PAUSE)


def _schema(number: int) -> dict[str, Any]:
    """Returns a distinct schema for each number. All of them are compatible with each other."""
    return {"type": "enum", "name": "E", "symbols": [f"S{number}"], "default": f"S{number}"}
