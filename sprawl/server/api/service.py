"""Handles API requests: authenticates the caller, routes and validates the request, and returns the response.

`front.py` checks each request first. A body must also be declared as JSON, which a cross-site form cannot do.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, nullcontext
from functools import lru_cache, partial
from typing import Any, Final
from urllib.parse import parse_qsl, unquote

from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, InThread, cooperatively, without_thread
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.wire.client import ClientError
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.http.declarations import SILENT_BROKERS, ApiCall, Caller, EncodedAnswer, HttpOperation, json_text
from sprawl.operations.http.json_types import read_json, read_parameter
from sprawl.operations.http.problems import Problem, problem_of, problem_of_refusal
from sprawl.operations.retries import refusal_of, with_retries
from sprawl.records.schemas.exact_json import exact_number
from sprawl.server.api.document import document
from sprawl.server.api.front import SAFE
from sprawl_protocol.errors import ApiError
from sprawl_protocol.text import InvalidFieldError

PREFIX: Final = "/v1/"
DOCUMENT: Final = "/v1/openapi.json"
_JSON: Final = "application/json"
_PLAIN: Final = "identity"
_DOTS: Final = {"%2E": ".", "%2E%2E": ".."}
"""Names that clients encode twice, because browsers treat them as relative path segments."""
_LOGIN_SECONDS: Final = 2.0
"""A slower request, such as a long poll, is authenticated again, because the user may have been deleted."""
_WAIT_LIMIT_SECONDS: Final = 5.0
"""Seconds for which a read is retried after transient errors."""
_AT_ONCE_BYTES: Final = 16 * 1024
"""A thread reads larger bodies: 2 MiB take 0.2 s."""
Identify = Callable[[HttpRequest], Awaitable[Principal]]
"""Returns the principal of the caller. Raises `Problem` (401)."""


Renewal = Callable[[Mapping[str, str]], str]
MakeOperations = Callable[[], Awaitable[Iterable[HttpOperation]]]


async def _anonymous(_: HttpRequest) -> Principal:
    return ANONYMOUS


class ApiService:
    changes = "this cluster"

    def __init__(
        self,
        version: str,
        *,
        identify: Identify = _anonymous,
        renewal: Renewal = lambda _: "",
        in_thread: InThread = without_thread,
    ) -> None:
        """Creates the service. `renewal` returns a renewed cookie for a request's headers, or an empty string."""
        self._renewal = renewal
        self._in_thread = in_thread
        self._version = version
        self._identify = identify
        self._operations: tuple[HttpOperation, ...] | None = None
        self._make_operations: MakeOperations | None = None
        self._making = asyncio.Lock()
        self._document: EncodedAnswer[object] | None = None
        self._open: frozenset[tuple[str, str]] = frozenset()
        self._paths: dict[tuple[object, ...], list[tuple[list[str], dict[str, HttpOperation]]]] = {}
        """The segments of each path, and its operations by method."""
        self._find = lru_cache(maxsize=64)(self._search)
        """Workers repeat a few paths, and two searches took 6% of such a request."""

    def set_operations(self, operations: Iterable[HttpOperation]) -> None:
        """Sets the operations. Until this or `make_operations_when_asked` is called, every request gets status 503."""
        declared = tuple(operations)
        self._open = frozenset((route.method, route.path) for route in declared if not route.needs_login)
        by_path: dict[str, dict[str, HttpOperation]] = {}
        for operation in declared:
            assert operation.method not in by_path.setdefault(operation.path, {}), (
                f"{operation.method} {operation.path} is declared twice"
            )
            by_path[operation.path][operation.method] = operation
        self._paths = {}
        for path, by_method in by_path.items():
            steps = path.split("/")
            self._paths.setdefault(_family_of(steps), []).append((steps, by_method))
        self._operations = declared
        self._find.cache_clear()

    def make_operations_when_asked(self, make: MakeOperations) -> None:
        """Builds the operations lazily on the first request, which saves memory on the many brokers that
        never get one."""
        self._make_operations = make

    async def _known_operations(self) -> tuple[HttpOperation, ...]:
        async with self._making:
            if self._operations is None:
                if self._make_operations is None:
                    raise Problem(503, "this broker is still starting", Retry_After="1")
                self.set_operations(await self._make_operations())
        assert self._operations is not None, "they were just made"
        return self._operations

    def serves(self, path: str) -> bool:
        return path.startswith(PREFIX)

    def is_long(self, method: str, path: str) -> bool:
        if self._operations is None:
            return True  # the request waits for an import, and must not hold a slot that the registry needs
        try:
            return self._find(method, path.rstrip("/"))[0].long is not None
        except Problem:
            return False  # `respond` reports the unknown path or method

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        return problem.page(path)

    async def respond(self, request: HttpRequest) -> HttpPage:
        try:
            return await self._respond(request)
        except ApiError as error:
            raise problem_of(error) from error
        except ClusterRefusedError as refusal:
            raise problem_of_refusal(refusal) from refusal
        except ClientError as error:
            raise problem_of_refusal(refusal_of(error)) from error
        except InvalidFieldError as error:
            raise Problem(400, str(error)) from None

    async def _respond(self, request: HttpRequest) -> HttpPage:
        operations = self._operations or await self._known_operations()
        path = request.path.rstrip("/")
        is_open = (request.method, path) in self._open
        caller = Caller(ANONYMOUS if is_open else await self._identify(request), request.client_host)
        if path == DOCUMENT and request.method in ("GET", "HEAD"):
            return await _page(200, await self._encoded_document(operations))
        operation, names = self._find(request.method, path)
        arguments = _arguments(operation, names, request.query)
        call = ApiCall(caller, request.headers)
        loop = asyncio.get_running_loop()
        began = loop.time()
        async with self._admitted(operation, caller, request) as in_thread:
            read = partial(_body, operation, request)
            body = read() if len(request.body) <= _AT_ONCE_BYTES else await in_thread(read)
            if operation.types.body is not None:
                arguments["body"] = body
            if request.method in SAFE:  # a coordinator or leader may be about to become available
                answer = await with_retries(
                    lambda: operation.do(call, **arguments), _WAIT_LIMIT_SECONDS, only_reads=True
                )
            else:
                answer = await operation.do(call, **arguments)
        if not is_open and answer is not None and loop.time() - began > _LOGIN_SECONDS:
            await self._identify(request)
        if not is_open and (cookie := self._renewal(request.headers)):
            call.answer_headers.append(("Set-Cookie", cookie))
        if call.silent:
            call.answer_headers.append((SILENT_BROKERS, ", ".join(map(str, sorted(call.silent)))))
        headers = tuple(call.answer_headers)
        if operation.types.answer is None:
            return HttpPage(204 if operation.status == 200 else operation.status, _JSON, b"", headers)
        return await _page(operation.status, answer, headers)

    async def _encoded_document(self, operations: Iterable[HttpOperation]) -> EncodedAnswer[object]:
        """Builds the OpenAPI document only once, because that occupies a thread that producers need."""
        async with self._making:
            if self._document is None:
                self._document = await self._in_thread(lambda: EncodedAnswer.of(document(operations, self._version)))
            return self._document

    @asynccontextmanager
    async def _admitted(
        self, operation: HttpOperation, caller: Caller, request: HttpRequest
    ) -> AsyncIterator[InThread]:
        """Runs a long operation within the budget. Yields the threads that the request may use. Raises `ApiError`."""
        long, budget = operation.long, operation.budget
        if long is None:
            yield self._in_thread
            return
        assert budget is not None, "a long operation needs the broker's budget"
        async with budget.admit(caller, long.seconds, len(request.body)):
            request.on_admitted()
            async with nullcontext() if long.slot is None else budget.slot(long.slot, caller):
                yield partial(budget.in_thread, caller)

    def _search(self, method: str, path: str) -> tuple[HttpOperation, Mapping[str, str]]:
        steps = path.split("/")
        for declared, by_method in self._paths.get(_family_of(steps), ()):
            if (names := _names_in(steps, declared)) is not None:
                operation = by_method.get("GET" if method == "HEAD" else method)
                if operation is None:
                    allowed = ", ".join(sorted(by_method))
                    raise Problem(405, f"{method} is not supported here; use {allowed}", Allow=allowed)
                return operation, names
        raise Problem(404, f"no such path; see {DOCUMENT} for all operations")


def _family_of(steps: list[str]) -> tuple[object, ...]:
    """Returns what a path shares with its route: the length, and `/v1/NOUN`, which has no parameter."""
    return len(steps), *steps[:3]


def _names_in(steps: list[str], declared: list[str]) -> dict[str, str] | None:
    """Returns the segments for parameters such as `{topic}`, or None if the path does not match."""
    if len(steps) != len(declared):
        return None
    names = {}
    for step, wanted in zip(steps, declared, strict=True):
        if step and wanted.startswith("{"):
            names[wanted[1:-1]] = step
        elif step != wanted:
            return None
    return names


def _arguments(operation: HttpOperation, in_path: Mapping[str, str], query: str) -> dict[str, object]:
    """Returns the parameters of the path and of the query, by name. Raises `Problem`."""
    types = operation.types
    arguments = {
        name: read_parameter(expected, _name(in_path[name]), f"{name} in the path")
        for name, expected in types.path.items()
    }
    for name, text in parse_qsl(query, keep_blank_values=True):
        if name in types.query:
            arguments[name] = read_parameter(types.query[name], text, f"the parameter {name}")
        elif not operation.other_query:
            raise Problem(400, f"unknown parameter {name!r}; available: {', '.join(types.query) or 'none'}")
    return arguments


def _name(encoded: str) -> str:
    name = unquote(encoded)
    return _DOTS.get(name, name)


def _body(operation: HttpOperation, request: HttpRequest) -> Any:
    if operation.types.body is None:
        if request.body:
            raise Problem(400, "this operation takes no body")
        return None
    kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if kind != _JSON and (not operation.any_content_type or "origin" in request.headers):
        raise Problem(415, f"the body must be JSON with Content-Type {_JSON}", Accept=_JSON)
    coding = request.headers.get("content-encoding", _PLAIN).strip().lower()
    if coding != _PLAIN:
        raise Problem(415, f"the body must not be compressed ({coding})", Accept_Encoding=_PLAIN)
    try:
        body = json.loads(request.body, parse_float=exact_number, parse_int=_whole_number)
    except (ValueError, RecursionError) as problem:
        raise Problem(400, f"the body is invalid JSON: {problem}") from problem
    return read_json(operation.types.body, body)


def _whole_number(digits: str) -> int:
    """Parses an integer in Python, which lets other threads run. The built-in parser of `json` would hold the GIL."""
    return int(digits)


async def _page(status: int, answer: Any, headers: tuple[tuple[str, str], ...] = ()) -> HttpPage:
    """Encodes a response.

    A long list is encoded in chunks, because 10,000 topics in one go would delay every client.
    """
    if isinstance(answer, EncodedAnswer):
        return HttpPage(status, _JSON, answer.json, headers)
    if isinstance(answer, list):
        parts = [
            json_text(answer[at : at + ITEMS_PER_ITERATION])[1:-1]
            async for at in cooperatively(range(0, len(answer), ITEMS_PER_ITERATION), 1)
        ]
        text = f"[{', '.join(parts)}]"
    else:
        text = json_text(answer)
    return HttpPage(status, _JSON, text.encode() + b"\n", headers)
