"""Serves the Iceberg REST catalog under `/iceberg/`."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

from sprawl.base.config.tables import can_write_tables
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.runtime.http_get import basic_authorization
from sprawl.base.security.access import Operation, Principal, Requester, topic
from sprawl.broker.routing.old_rights import OLD_RIGHTS
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.extras import why_unavailable
from sprawl.features.tables.feature import TablesFeature
from sprawl.operations.http.problems import Problem
from sprawl.registry.subject_access import RegistryCaller
from sprawl.tiers.objects.errors import StoreError

if TYPE_CHECKING:
    from sprawl.node.services import Services

_PREFIX: Final = "/iceberg/v1/"
_TOKENS: Final = f"{_PREFIX}oauth/tokens"
_NO_LOGIN: Final = "Bearer None"
"""pyiceberg sends this if it has no credentials."""


class TablesHttp:
    changes = ""

    def __init__(
        self,
        services: Callable[[], Services | None],
        identify: Callable[[HttpRequest], Awaitable[Principal]],
        token: Callable[[HttpRequest], Awaitable[str]],
    ) -> None:
        """Creates the catalog's HTTP service.

        `services` returns None while the broker starts. `identify` returns the caller, and `token` the caller's bearer
        token. Both raise `Problem`.
        """
        self._services = services
        self._identify = identify
        self._token = token

    def serves(self, path: str) -> bool:
        return path.startswith(_PREFIX)

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        kind = "ServerErrorException" if problem.status == 500 else "RESTException"
        return _refusal(problem.status, kind, problem.detail, problem.page(path).headers)

    async def respond(self, request: HttpRequest) -> HttpPage:
        services = self._services()
        if services is None:
            raise Problem(503, "this broker is still starting", Retry_After="1")
        if (request.method, request.path) == ("POST", _TOKENS):
            return await self._login(request)
        if request.headers.get("authorization") == _NO_LOGIN:
            others = {name: value for name, value in request.headers.items() if name != "authorization"}
            request = replace(request, headers=others)
        caller = RegistryCaller(await self._identify(request), request.client_host, "http")
        if services.metadata.old_rights.apply_to(caller):
            raise Problem(503, OLD_RIGHTS, Retry_After="1")
        tables = await services.feature(TablesFeature).begun()
        if tables is None:
            if not can_write_tables():
                raise Problem(503, why_unavailable("table", "tables"))
            raise Problem(503, "no tables are being written: set sprawl.table.mode on a topic")
        from sprawl.features.tables.iceberg.metadata_json import encoded
        from sprawl.features.tables.rest_catalog import CatalogError, RestCatalog  # needs an extra, as tables do

        now_ms = services.runtime.clock.agreed_ms
        image, may_read = services.image(), partial(_may_read, services, caller)
        topics = (each for each in image.configured(ConfigKind.TOPIC) if may_read(each, quiet=True))
        catalog = RestCatalog(tables.table, topics, may_read, tables.catch_up, now_ms, tables.reader_settings)
        try:
            found = await catalog.answer(request.method, request.path.removeprefix(_PREFIX), request.query)
        except CatalogError as refusal:
            headers = (("Retry-After", "1"),) if refusal.status == 503 else ()
            return _refusal(refusal.status, refusal.kind, refusal.message, headers)
        except StoreError as problem:
            return _refusal(503, "ServiceUnavailableException", str(problem))
        if "metadata" not in found:
            return HttpPage(200, "application/json", json.dumps(found).encode())
        rest = json.dumps({name: each for name, each in found.items() if name != "metadata"})
        body = f'{rest[:-1]}, "metadata": {await encoded(found["metadata"])}}}'
        return HttpPage(200, "application/json", body.encode())

    async def _login(self, request: HttpRequest) -> HttpPage:
        """Gives a client its token, as OAuth 2 does for client credentials (RFC 6749, 4.4).

        Trino and DuckDB know no other login.
        """
        asked = dict(parse_qsl(request.body.decode(errors="replace")))
        if "client_secret" in asked:
            login = basic_authorization(asked.get("client_id", ""), asked["client_secret"])
            request = replace(request, headers={**request.headers, "authorization": login})
        try:
            found = {"access_token": await self._token(request), "token_type": "bearer"}
        except Problem as problem:
            refusal = {"error": "invalid_client", "error_description": problem.detail}
            return HttpPage(problem.status, "application/json", json.dumps(refusal).encode())
        return HttpPage(200, "application/json", json.dumps(found).encode())


def _may_read(services: Services, caller: Requester, name: str, *, quiet: bool = False) -> bool:
    """Returns True if the topic has a table that the user may read.

    `quiet` means that the caller has not named the topic.
    """
    image = services.image()
    wanted = name in image.topics and topic_settings(image, name).has_table
    return wanted and services.metadata.authorizer.authorize(caller, Operation.READ, topic(name), quiet=quiet)


def _refusal(status: int, kind: str, message: str, headers: tuple[tuple[str, str], ...] = ()) -> HttpPage:
    error = {"error": {"message": message, "type": kind, "code": status}}
    return HttpPage(status, "application/json", json.dumps(error).encode(), headers)
