"""A node's HTTP API, asked without a socket; every answer must fit what the OpenAPI document says of it."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any
from unittest.mock import patch

from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from sprawl import __version__
from sprawl.base.contract.schemas import RestRequest
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.access import Principal
from sprawl.operations.http.declarations import Caller, HttpOperation
from sprawl.server.api.document import document
from sprawl.server.api.front import HttpFront
from sprawl.server.api.service import ApiService
from sprawl.server.http_operations import operations_of
from tests.node.collectors.watched import Watched, watched

RESTRICTED = {
    "authorizer_class_name": "StandardAuthorizer",
    "super_users": "User:admin",
    "allow_everyone_if_no_acl_found": "true",
}
"""Settings of a node on which callers may do all that no rule restricts."""


@dataclass
class Asked:
    service: HttpFront
    operations: list[HttpOperation]
    world: Watched

    async def ask(
        self, method: str, target: str, body: Any = None, *, raw: bytes | None = None, **headers: str
    ) -> tuple[int, Any]:
        """Status and answer."""
        path, _, query = target.partition("?")
        given = {"host": "localhost:9644", **{name.replace("_", "-"): value for name, value in headers.items()}}
        data = raw or b""
        if body is not None:
            data = json.dumps(body).encode()
            given.setdefault("content-type", "application/json")
        page = await self.service.answer(HttpRequest(method, path, query, given, data, "127.0.0.1"))
        answer = json.loads(page.body) if page.body else None
        self._must_be_declared(method, path, page.status, page.content_type, answer)
        return page.status, answer

    async def get(self, target: str) -> Any:
        status, answer = await self.ask("GET", target)
        assert status == 200, answer
        return answer

    async def allow(self, principal: str, topic: str, *operations: str) -> None:
        rule = {"resource_type": "topic", "resource": topic, "pattern": "literal", "host": "*", "permission": "allow"}
        for operation in operations:
            given = {**rule, "principal": principal, "operation": operation}
            assert (await self.ask("POST", "/v1/acls", given))[0] == 201

    async def register(self, subject: str, schema: dict[str, Any], *references: dict[str, Any]) -> int:
        """Returns the id of the schema."""
        admin = Caller(Principal("User", "admin"), "127.0.0.1")
        body = json.dumps({"schema": json.dumps(schema), "references": references})
        request = RestRequest("POST", f"/subjects/{subject}/versions", body=body)
        answer = await self.world.built[0].registry.service.answer(admin, request)
        assert answer.status == 200, answer
        return int(json.loads(answer.body)["id"])

    @cached_property
    def _document(self) -> dict[str, Any]:
        return document(self.operations, __version__)

    def _must_be_declared(self, method: str, path: str, status: int, content_type: str, answer: Any) -> None:
        told = self._document
        for pattern, operations in told["paths"].items():
            if method.lower() in operations and re.fullmatch(re.sub(r"{\w+}", "[^/]+", pattern), path):
                responses = operations[method.lower()]["responses"]
                if str(status) in responses and answer is not None:
                    schema = {
                        **responses[str(status)]["content"][content_type]["schema"],
                        "components": told["components"],
                    }
                    Draft202012Validator(schema).validate(answer)
                else:
                    assert status in (405, 415, 421) or str(status) in responses, f"{status} is not declared: {answer}"


@asynccontextmanager
async def asked(directory: Path, **settings: str) -> AsyncIterator[Asked]:
    """Searches and decoding get much time, because a busy machine would make them return partial answers."""
    with (
        patch("sprawl.server.api.record_search._SECONDS", 60.0),
        patch.multiple("sprawl.operations.http.decoded_records", _SECONDS=60.0, _REGISTRY_SECONDS=30.0),
    ):
        async with watched(directory, **settings) as world:
            operations = list(operations_of(*world.built, world.runtime))
            service = ApiService(__version__)
            service.set_operations(operations)
            yield Asked(HttpFront(service, local=True), operations, world)
