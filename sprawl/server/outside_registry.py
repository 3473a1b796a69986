"""Proxies console and CLI requests to the external schema registry at `sprawl.schema.registry.url`.

The broker authenticates with its own credentials, so it first checks the caller's subject permissions against the
cluster's ACLs, as it does for the built-in registry.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote

from sprawl.base.contract.schemas import RestRequest, RestResponse
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import Authorizer, Operation, Requester
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.registry import RegistryUrl, ask_first, first_answer, is_retriable, subjects_in
from sprawl.records.schemas.settings import registry_settings
from sprawl.registry.audited_changes import RecordAudit, audit_change
from sprawl.registry.refusals import RegistryRefusal, no_schema
from sprawl.registry.subject_access import SubjectAccess

_SUBJECT: Final = "subjects/([^/;]+)"
_VERSIONS: Final = r"versions(?:/[\w-]+)?"
_RULES: Final = tuple(
    (re.compile(pattern), operation)
    for pattern, operation in (
        ("GET /(?:subjects|schemas)", None),
        (f"GET /{_SUBJECT}/(?:metadata|{_VERSIONS}(?:/schema|/referencedby)?)", Operation.DESCRIBE),
        (f"POST /{_SUBJECT}", Operation.DESCRIBE),
        (f"POST /compatibility/{_SUBJECT}/{_VERSIONS}", Operation.DESCRIBE),
        (rf"POST /{_SUBJECT}/versions(?:/[\w-]+/tags)?", Operation.WRITE),
        (f"DELETE /{_SUBJECT}(?:/{_VERSIONS})?", Operation.DELETE),
        ("GET /(?:config|mode)(?:/([^/;]+))?", Operation.DESCRIBE_CONFIGS),
        ("(?:PUT|DELETE) /(?:config|mode)(?:/([^/;]+))?", Operation.ALTER_CONFIGS),
        ("GET /schemas/guids/[0-9a-f-]+()", Operation.DESCRIBE),
    )
)
"""Request patterns with the operation that they require on the path's subject, or else on the cluster. None means that
the listing is filtered. Patterns match whole paths, because the external registry may act on any longer path."""
_LISTS: Final = ("/subjects", "/schemas")
_BY_ID: Final = re.compile("/schemas/ids/[0-9]+")
_ASSOCIATIONS: Final = re.compile(r"/associations/resources/-/(?!\.+$)([\w.-]+)")


class OutsideRegistry:
    def __init__(self, url: str, runtime: Runtime, authorizer: Authorizer, record_act: RecordAudit) -> None:
        self._record_act = record_act
        settings = registry_settings({"schema.registry.url": url})
        assert settings is not None, "the start has checked the address"
        self._addresses = [RegistryUrl(url, settings, runtime) for url in settings.urls]
        self._authorizer = authorizer

    async def answer(self, requester: Requester, request: RestRequest) -> RestResponse:
        """Like `RegistryService.answer`."""
        method, path, query = request.method, request.path, request.query
        access = SubjectAccess(self._authorizer, requester)
        try:
            if method == "GET" and _BY_ID.fullmatch(path):
                subjects = await self._subjects_of(path, query)
                if not any(access.allows(Operation.DESCRIBE, subject) for subject in subjects):
                    access.require(Operation.DESCRIBE, next(iter(subjects), ""))
            elif method == "GET" and (associations := _ASSOCIATIONS.fullmatch(path)):
                access.require(Operation.DESCRIBE, f"{unquote(associations[1])}-value")
                return RestResponse(200, await self._associations(f"{path}?{query}"))
            else:
                _require(access, method, path)
                if method == "PUT" and _sets_alias(request.body):
                    raise RegistryRefusal(
                        403,
                        "aliases could expose other users' schemas: set the alias directly in the external registry",
                    )
            status, found = await self._ask(method, f"{path}?{query}" if query else path, request.body)
        except RegistryRefusal as refusal:
            error = {"error_code": refusal.code, "message": refusal.message}
            return RestResponse(refusal.status, json.dumps(error))
        if path in _LISTS and status == 200:
            found = [each for each in found if access.allows(Operation.DESCRIBE, _subject_of(each))]
        answer = RestResponse(status, json.dumps(found))
        audit_change(self._record_act, requester, request, answer)
        return answer

    async def _subjects_of(self, path: str, query: str) -> list[str]:
        """Returns a schema ID's subjects, in the context of the query's subject, if any. Raises `RegistryRefusal`."""
        status, versions = await self._ask("GET", f"{path}/versions?{query}" if query else f"{path}/versions")
        if status == 404:
            raise no_schema(path.rpartition("/")[2])
        try:
            return subjects_in(versions)
        except RegistryError as problem:
            raise RegistryRefusal(50003, f"HTTP status {status}: {problem}") from None

    async def _associations(self, target: str) -> str:
        """Returns the associations, or none if the registry does not report any. Raises `RegistryRefusal`."""
        try:
            answer = await first_answer(self._addresses, lambda address: address.get(target))
        except RegistryError as problem:
            raise RegistryRefusal(50003, str(problem)) from None
        if is_retriable(answer.status):
            raise RegistryRefusal(50003, f"the external schema registry returned HTTP status {answer.status}")
        return answer.body.decode(errors="replace") if answer.status == 200 else "[]"

    async def _ask(self, method: str, target: str, body: str = "") -> tuple[int, Any]:
        try:
            if method == "GET":
                answer = await first_answer(self._addresses, lambda address: address.get(target))
            else:
                answer = await ask_first(self._addresses, method, target, body.encode())
            return answer.status, json.loads(answer.body or b"null")
        except (RegistryError, ValueError) as problem:
            raise RegistryRefusal(50003, str(problem)) from None


def _require(access: SubjectAccess, method: str, path: str) -> None:
    for pattern, operation in _RULES:
        if found := pattern.fullmatch(f"{method} {path}"):
            if operation is not None:
                access.require(operation, unquote(found[1]) if found[1] else None)
            return
    raise RegistryRefusal(
        404, f"{method} {path} is not forwarded to the external schema registry: send it there directly"
    )


def _sets_alias(body: str) -> bool:
    with suppress(ValueError, RecursionError):  # the registry rejects it
        return "alias" in json.loads(body)
    return False


def _subject_of(each: Any) -> str:
    return str(each["subject"] if isinstance(each, dict) else each)
