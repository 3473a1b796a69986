"""Asks the schema registry of a command: the cluster's, through the HTTP API of its nodes, or another one."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

from sprawl.admin.errors import fail
from sprawl.admin.options import target
from sprawl.admin.schema_settings import registry_for
from sprawl.admin.session import run
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, REFUSED, UNREACHABLE, ClusterRefusedError
from sprawl.runtime.real import RealRuntime
from sprawl.schemas.errors import RegistryError
from sprawl.schemas.registry import RegistryUrl, ask_first
from sprawl.schemas.settings import RegistrySettings

_EXITS: Final = {401: DENIED, 403: DENIED, 404: NOT_FOUND, 409: CONFLICT}
_OF_NODES: Final = "/v1/schema-registry"
_AT_ONCE: Final = 1000


class RegistryClient:
    """The methods end the command if the registry does not answer, or refuses."""

    def __init__(self, options: Sequence[str] | None, bootstrap: str, http: str, timeout: float) -> None:
        self._other = registry_for(options, bootstrap)
        self._where = target(bootstrap, timeout, http)

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        try:
            return self.answer(method, path, body)
        except ClusterRefusedError as problem:
            fail(str(problem), problem.exit_code)

    def answer(self, method: str, path: str, body: Any = None) -> Any:
        """Raises `ClusterRefusedError`."""
        if self._other is not None:
            return _answer_of(self._other, method, path, body, self._where.timeout)
        found: list[Any] = []

        async def work(session: Any) -> None:
            try:
                found.append(await session.http(method, _OF_NODES + path, body))
            except ClusterRefusedError as problem:
                found.append(problem)

        run(self._where, work, once=True)
        if isinstance(found[0], ClusterRefusedError):
            raise found[0]
        return found[0]

    def newest(self) -> list[dict[str, Any]]:
        """Returns the newest version of each subject."""
        found: dict[str, dict[str, Any]] = {}
        while True:
            page = self.ask("GET", f"/schemas?latestOnly=true&offset={len(found)}&limit={_AT_ONCE}")
            before = len(found)
            found |= {each["subject"]: each for each in page}
            if len(page) < _AT_ONCE or len(found) == before:
                return list(found.values())

    def version(self, subject: str, version: int | None) -> dict[str, Any]:
        """Returns the newest version unless one is named."""
        found: dict[str, Any] = self.ask("GET", f"/subjects/{quote(subject, safe='')}/versions/{version or 'latest'}")
        return found


def _answer_of(settings: RegistrySettings, method: str, path: str, body: Any, seconds: float) -> Any:
    sent = b"" if body is None else json.dumps(body).encode()
    addresses = [RegistryUrl(url, settings, RealRuntime()) for url in settings.urls]
    try:
        answer = asyncio.run(ask_first(addresses, method, path, sent, seconds))
        told = json.loads(answer.body or b"null")
    except (RegistryError, ValueError) as problem:
        raise ClusterRefusedError(f"schema registry: {problem}", UNREACHABLE) from None
    if answer.status >= 400:
        detail = told.get("message", told) if isinstance(told, dict) else told
        raise ClusterRefusedError(f"{detail}", _EXITS.get(answer.status, REFUSED))
    return told
