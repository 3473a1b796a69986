"""A caching client for a schema registry.

If one address fails, the next is tried. An unresponsive registry costs one timeout, after which requests fail
immediately until the next retry is due. A registry that is overloaded or returns a server error is retried sooner.
"""

from __future__ import annotations

import asyncio
import json
import math
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol
from urllib.parse import SplitResult, quote
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import HttpResult, http_request
from sprawl.records.schemas.errors import RegistryError, UnknownSchema
from sprawl.records.schemas.framing import SchemaId
from sprawl.records.schemas.settings import RegistrySettings

SECONDS: Final = 5.0
"""Request timeout."""
_AGAIN_AFTER: Final = 30.0
"""Seconds before a failed request is retried, and for which a subject's latest version is cached."""
_SOON: Final = 2.0
"""Seconds before a retry after a transient error."""
_KEPT: Final = 10_000
_TYPES: Final = "/schemas/types"
"""A path that every registry has."""
_NOT_EVERYWHERE: Final = ("/schemas/guids/", "/config/")
"""Paths that some registries lack."""
_ASSOCIATIONS: Final = "/associations/"
"""Most registries and many proxies lack this path. If the registry is down, the schema request detects that."""
_MAX_BYTES: Final = 16 * 1024 * 1024
_REFUSED: Final = {
    401: "rejected the credentials: check basic.auth.user.info or bearer.auth.token",
    403: "does not allow this user to read it",
    404: "does not have it",
}


@dataclass(frozen=True, slots=True)
class Reference:
    name: str
    """The name under which the referring schema imports it."""
    subject: str
    version: int


@dataclass(frozen=True, slots=True)
class Schema:
    kind: str
    """AVRO, PROTOBUF or JSON."""
    text: str
    references: tuple[Reference, ...]
    id: int | None
    """None after a lookup by ID, because the response omits it."""
    version: int | None = None
    """None unless the lookup was by subject."""
    guid: str = ""
    """Empty if the registry reports none."""


@dataclass(frozen=True, slots=True)
class _CachedAnswer:
    until: float
    found: Any
    problem: str
    """Empty if the request succeeded."""
    is_unknown: bool = False
    """The registry does not have the schema."""


class RegistryAddress(Protocol):
    """One endpoint of a registry."""

    @property
    def name(self) -> str:
        """Returns the name for error messages, without a password."""

    async def get(self, target: str) -> HttpResult:
        """Sends a GET request.

        `target` is a path and query of Confluent's REST API. Raises `OSError`, `ValueError`.
        """


class RegistryUrl:
    def __init__(self, url: SplitResult, settings: RegistrySettings, runtime: Runtime) -> None:
        self.name = url.geturl()
        self._url = url
        self._settings = settings
        self._runtime = runtime

    async def get(self, target: str) -> HttpResult:
        """Sends a GET request.

        Returns 404 only if it comes from the registry, and not from a proxy during an outage.
        """
        answer = await self.ask("GET", target)
        if answer.status != 404 or target.startswith(_ASSOCIATIONS):
            return answer
        code = _error_code(answer)
        if code.startswith("404") and code != "404":
            return answer
        if (code or target.startswith(_NOT_EVERYWHERE)) and (await self.ask("GET", _TYPES)).status == 200:
            return await self.ask("GET", target)  # the registry may have come back just now
        raise OSError(
            "its address returned a 404 that is not from a schema registry; check the path, and any proxy in front "
            "of the registry"
        )

    async def ask(self, method: str, target: str, body: bytes = b"") -> HttpResult:
        path, _, query = target.partition("?")
        url = self._url._replace(path=self._url.path.rstrip("/") + path, query=query)
        headers, tls = self._settings.headers, self._settings.tls
        return await http_request(self._runtime, method, url, body, max_bytes=_MAX_BYTES, headers=headers, tls=tls)


def is_retriable(status: int) -> bool:
    """Returns True for the HTTP status of a registry that is overloaded, or has an error of its own."""
    return status == 429 or (status >= 500 and status != 501)


def _error_code(answer: HttpResult) -> str:
    """Returns the registry's error code in a response body, or an empty string if there is none."""
    try:
        return str(json.loads(answer.body)["error_code"])
    except ValueError, KeyError, TypeError, RecursionError:
        return ""


async def ask_first(
    addresses: Sequence[RegistryUrl], method: str, target: str, body: bytes = b"", seconds: float = 10.0
) -> HttpResult:
    """Returns the response of the first address that responds. Raises `RegistryError`."""
    return await first_answer(addresses, lambda address: address.ask(method, target, body), seconds)


async def first_answer[Address: RegistryAddress](
    addresses: Sequence[Address], ask: Callable[[Address], Awaitable[HttpResult]], seconds: float = 10.0
) -> HttpResult:
    """Tries each address in order until one responds. Raises `RegistryError`."""
    problems = []
    for address in addresses:
        try:
            async with asyncio.timeout(seconds):
                return await ask(address)
        except (OSError, ValueError) as problem:
            problems.append(f"{address.name} {_reason(problem)}")
    raise RegistryError("; ".join(problems))


class SchemaRegistry:
    def __init__(
        self, registry: RegistrySettings | RegistryAddress, runtime: Runtime, seconds: float = SECONDS
    ) -> None:
        """Creates a client from the settings of an HTTP registry, or from any other `RegistryAddress`."""
        if isinstance(registry, RegistrySettings):
            self._addresses: list[RegistryAddress] = [RegistryUrl(url, registry, runtime) for url in registry.urls]
        else:
            self._addresses = [registry]
        self._runtime = runtime
        self._seconds = seconds
        self._answers: dict[str, _CachedAnswer] = {}
        self._asking = asyncio.Lock()
        self._silent = _CachedAnswer(-math.inf, {}, "")
        """The latest failure in which no address responded."""

    async def by_id(self, schema: SchemaId, subject: str) -> Schema:
        """Returns the schema with this ID. `subject` selects the registry context.

        Raises `RegistryError`, as does `by_subject`.
        """
        return await self._ask(schema_path(schema, subject), f"schema {schema}", math.inf)

    async def by_subject(self, subject: str, version: int | None = None, *, at_present: bool = False) -> Schema:
        """Returns the given version, or the latest.

        The result may be a few seconds stale, unless `at_present` is set.
        """
        path = subject_path(subject, version)
        kept = math.inf if version else _AGAIN_AFTER
        return await self._ask(path, f"subject {subject}", kept, at_present=at_present)

    async def find(self, path: str, *, is_optional: bool = False, at_present: bool = False) -> Any:
        """Implements `FindInRegistry`. Results may be a few seconds stale."""
        answer = await self._answer(path, path.partition("?")[0], _AGAIN_AFTER, at_present=at_present)
        if answer.problem and not answer.is_unknown and (answer is self._silent or not is_optional):
            raise RegistryError(answer.problem)
        return None if answer.problem else answer.found

    async def _ask(self, path: str, what: str, kept: float, *, at_present: bool = False) -> Schema:
        answer = await self._answer(path, what, kept, at_present=at_present)
        if answer.problem:
            raise (UnknownSchema if answer.is_unknown else RegistryError)(answer.problem)
        return _schema(answer.found)

    async def _answer(self, path: str, what: str, kept: float, *, at_present: bool) -> _CachedAnswer:
        async with self._asking:
            now = self._runtime.clock.monotonic()
            answer = self._answers.get(path)
            if answer is None or at_present or now >= answer.until:
                answer = self._silent if now < self._silent.until else await self._fetch(path, what, kept)
            return answer

    async def _fetch(self, path: str, what: str, kept: float) -> _CachedAnswer:
        problems = []
        again_after = _AGAIN_AFTER
        for address in self._addresses:
            try:
                async with asyncio.timeout(self._seconds / len(self._addresses)):
                    found = await address.get(path)
            except (OSError, ValueError) as problem:
                problems.append(f"schema registry {address.name} {_reason(problem)}")
                continue
            answer = self._read(found, f"schema registry {address.name}", what, kept, is_schema=_REFERENCES in path)
            if is_retriable(found.status):
                problems.append(answer.problem)
                again_after = _SOON
                continue
            if len(self._answers) >= _KEPT:
                del self._answers[next(iter(self._answers))]
            self._answers[path] = answer
            return answer
        self._silent = _CachedAnswer(self._runtime.clock.monotonic() + again_after, {}, "; ".join(problems))
        return self._silent

    def _read(self, answer: HttpResult, registry: str, what: str, kept: float, *, is_schema: bool) -> _CachedAnswer:
        now = self._runtime.clock.monotonic()
        if answer.status != 200:
            reason = _REFUSED.get(answer.status, f"returned HTTP status {answer.status}")
            return _CachedAnswer(now + _AGAIN_AFTER, {}, f"{what}: {registry} {reason}", answer.status == 404)
        try:
            found = json.loads(answer.body)
            if is_schema:
                _schema(found)
        except ValueError, KeyError, TypeError, AttributeError, RecursionError:
            return _CachedAnswer(now + _AGAIN_AFTER, {}, f"{what}: {registry} returned no schema; check its address")
        return _CachedAnswer(now + kept, found, "")


_REFERENCES: Final = "referenceFormat=qualified"
"""References name the context of their subjects."""


def schema_path(schema: SchemaId, subject: str) -> str:
    """Returns the REST path of a schema. `subject`: see `SchemaRegistry.by_id`."""
    path = f"guids/{schema}" if isinstance(schema, UUID) else f"ids/{schema}"
    return f"/schemas/{path}?subject={quote(subject, safe='')}&{_REFERENCES}"


def versions_path(schema: int, subject: str) -> str:
    """Returns the REST path for the subjects and versions of a schema. Karapace has no list of subjects alone."""
    return f"/schemas/ids/{schema}/versions?subject={quote(subject, safe='')}"


def subjects_in(versions: Any) -> list[str]:
    """Returns the subjects in a response from `versions_path`. Raises `RegistryError` for any other response."""
    if not isinstance(versions, list) or not all(isinstance(item, dict) and "subject" in item for item in versions):
        raise RegistryError("the schema registry returned no list of versions; check its address")
    return list(dict.fromkeys(str(version["subject"]) for version in versions))


def subject_path(subject: str, version: int | None = None) -> str:
    """Returns the REST path of a subject's version, or of its latest version."""
    return f"/subjects/{quote(subject, safe='')}/versions/{version or 'latest'}?{_REFERENCES}"


def references_of(given: list[dict[str, Any]] | None) -> tuple[Reference, ...]:
    """Parses the JSON list of a schema's references. Raises `KeyError`, `TypeError`, `ValueError`."""
    return tuple(Reference(str(each["name"]), str(each["subject"]), int(each["version"])) for each in given or ())


def _schema(found: Mapping[str, Any]) -> Schema:
    """Parses a registry response. Raises `KeyError`, `TypeError` or `ValueError` if it is not a schema."""
    references = references_of(found.get("references"))
    number = found.get("id")
    version = found.get("version")
    kind = found.get("schemaType") or "AVRO"
    guid = str(found.get("guid") or "")
    return Schema(kind, str(found["schema"]), references, number and int(number), version and int(version), guid)


def _reason(problem: Exception) -> str:
    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"has a certificate that is not trusted ({problem.verify_message}): specify its CA with {_CA}"
    if isinstance(problem, TimeoutError):
        return "does not respond in time"
    return f"cannot be reached: {str(problem) or repr(problem)}"


_CA: Final = "schema.registry.ssl.truststore.location"
