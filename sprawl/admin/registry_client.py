"""The schema registry client of `sprawl-admin`, for the cluster's built-in registry or an external one."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

from msgspec import ValidationError, convert, to_builtins

from sprawl.admin.errors import fail
from sprawl.admin.options import target
from sprawl.admin.schema_settings import registry_for
from sprawl.admin.session import Session, run
from sprawl.base.contract.subjects import RegisteredVersion, SchemaDraft
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, REFUSED, UNREACHABLE, ClusterRefusedError
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.registry import RegistryUrl, ask_first
from sprawl.records.schemas.settings import RegistrySettings

_EXITS: Final = {401: DENIED, 403: DENIED, 404: NOT_FOUND, 409: CONFLICT}
_OF_NODES: Final = "/v1/schema-registry"
_AT_ONCE: Final = 1000


class RegistryClient:
    """A registry client that exits the command if the registry does not respond, or rejects a request."""

    def __init__(self, options: Sequence[str] | None, bootstrap: str, http: str, timeout: float) -> None:
        self._other = registry_for(options, bootstrap)
        self._where = target(bootstrap, timeout, http)

    def ask[A](
        self, method: str, path: str, body: SchemaDraft | None = None, *, answer: type[A], missing: A | None = None
    ) -> A:
        """Returns the registry's response; `missing`, if it is given and the registry does not have the subject."""
        try:
            typed: A = convert(self._json(method, path, body), answer)
        except ValidationError as problem:
            fail(f"schema registry: unrecognized response to {method} {path}: {problem}", REFUSED)
        except ClusterRefusedError as problem:
            if missing is not None and problem.exit_code == NOT_FOUND:
                return missing
            fail(str(problem), problem.exit_code)
        return typed

    def _json(self, method: str, path: str, body: SchemaDraft | None) -> object:
        """Sends a request to the registry, and returns the JSON response. Raises `ClusterRefusedError`."""
        if self._other is not None:
            return _answer_of(self._other, method, path, to_builtins(body), self._where.timeout)

        async def work(session: Session) -> object:
            try:
                return await session.http(method, _OF_NODES + path, body, answer=object)
            except ClusterRefusedError as problem:  # `run` would end the command
                return problem

        outcome = run(self._where, work, once=True)
        if isinstance(outcome, ClusterRefusedError):
            raise outcome
        return outcome

    def newest(self) -> list[RegisteredVersion]:
        """Returns the newest version of each subject."""
        by_subject: dict[str, RegisteredVersion] = {}
        while True:
            before = len(by_subject)
            path = f"/schemas?latestOnly=true&offset={before}&limit={_AT_ONCE}"
            page = self.ask("GET", path, answer=list[RegisteredVersion])
            by_subject |= {schema.subject: schema for schema in page}
            if len(page) < _AT_ONCE or len(by_subject) == before:
                return list(by_subject.values())

    def version(self, subject: str, version: int | None) -> RegisteredVersion:
        """Returns the newest version unless one is named."""
        path = f"/subjects/{quote(subject, safe='')}/versions/{version or 'latest'}"
        return self.ask("GET", path, answer=RegisteredVersion)


def _answer_of(settings: RegistrySettings, method: str, path: str, body: Any, seconds: float) -> Any:
    sent = b"" if body is None else json.dumps(body).encode()
    addresses = [RegistryUrl(url, settings, RealRuntime()) for url in settings.urls]
    try:
        answer = asyncio.run(ask_first(addresses, method, path, sent, seconds))
        content = json.loads(answer.body or b"null")
    except (RegistryError, ValueError) as problem:
        raise ClusterRefusedError(f"schema registry: {problem}", UNREACHABLE) from None
    if answer.status >= 400:
        detail = content.get("message", content) if isinstance(content, dict) else content
        raise ClusterRefusedError(f"{detail}", _EXITS.get(answer.status, REFUSED))
    return content
