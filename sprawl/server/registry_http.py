"""Serves the schema registry over HTTP, both alongside the broker's API and on a dedicated port.

Errors have the format of Confluent's registry: `{"error_code": 40401, "message": "..."}`.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol

from sprawl.base.contract.schemas import RestRequest, RestResponse
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.security.access import Principal, Requester
from sprawl.base.wire.client import ClientError
from sprawl.operations.http.problems import Problem
from sprawl.registry.subject_access import RegistryCaller
from sprawl_protocol.errors import ApiError, ErrorCode

_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_TYPES: Final = ("", "application/json", "application/octet-stream", "application/vnd.schemaregistry+json", _TYPE)
_PATHS: Final = ("subjects", "schemas", "compatibility", "config", "mode", "contexts", "associations")
_SERVER_PATHS: Final = ("/v1/metadata/id", "/v1/metadata/version", "/v1/metadata/deployment")


class AnyRegistry(Protocol):
    async def answer(self, requester: Requester, request: RestRequest) -> RestResponse:
        """As `RegistryService.answer`."""


class RegistryHttp:
    changes = "schemas"

    def __init__(
        self,
        registry: Callable[[], AnyRegistry | None],
        identify: Callable[[HttpRequest], Awaitable[Principal]],
        *,
        alone: bool = False,
        prefix: str = "",
    ) -> None:
        """Creates the registry's HTTP service, with all paths below `prefix`.

        `registry` returns None while the broker starts. `identify` raises `Problem`. `alone` means that the port serves
        nothing else.
        """
        self._registry = registry
        self._identify = identify
        self._alone = alone
        self._prefix = prefix

    def serves(self, path: str) -> bool:
        if self._prefix:
            return path.startswith(f"{self._prefix}/")
        return self._alone or path.lstrip("/").partition("/")[0] in _PATHS or path in _SERVER_PATHS

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        return _refusal(problem.status, problem.detail, problem.page(path).headers)

    async def respond(self, request: HttpRequest) -> HttpPage:
        try:
            return await self._respond(request)
        except ApiError as refusal:
            code = 50004 if refusal.code is ErrorCode.LEADER_NOT_AVAILABLE else 50001
            return _refusal(code, refusal.message)
        except ClientError as problem:
            return _refusal(50003, f"Error while forwarding the request to the leader: {problem}")

    async def _respond(self, request: HttpRequest) -> HttpPage:
        kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if request.body and kind not in _TYPES:
            raise Problem(415, f"HTTP 415 Unsupported Media Type: send the body as {_TYPE}")
        if (coding := request.headers.get("content-encoding", "identity").strip().lower()) != "identity":
            raise Problem(415, f"the body must not be compressed ({coding})", Accept_Encoding="identity")
        registry = self._registry()
        if registry is None:
            raise Problem(503, "this broker is still starting", Retry_After="1")
        caller = RegistryCaller(await self._identify(request), request.client_host, "http")
        path = request.path.removeprefix(self._prefix)
        try:
            body = request.body.decode("utf-8-sig")
        except UnicodeDecodeError:
            raise Problem(400, "the body is not UTF-8") from None
        answer = await registry.answer(caller, RestRequest(request.method, path, request.query, body))
        return _page(answer.status, answer.body, request.headers)


def _page(status: int, body: str, asked: Mapping[str, str]) -> HttpPage:
    accepted = [each.partition(";")[0].strip() for each in asked.get("accept", "").split(",")]
    kind = next((each for each in accepted if each in _TYPES[1:]), _TYPE)
    # An error may quote half a surrogate pair from an escape within a schema. JSON needs it as an escape again.
    return HttpPage(status, kind, body.encode(errors="backslashreplace"))


def _refusal(code: int, message: str, headers: tuple[tuple[str, str], ...] = ()) -> HttpPage:
    status = code if code < 1000 else code // 100
    return HttpPage(status, _TYPE, json.dumps({"error_code": code, "message": message}).encode(), headers)
