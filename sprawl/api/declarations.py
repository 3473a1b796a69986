"""Declares the operations of the API, each beside the method that does the work.

    class AclRoutes(HttpRoutes):
        @route("GET", "/v1/acls", array(ACL), problems=(501,))
        async def list_acls(self, call: ApiCall) -> list[dict[str, str]]: ...

`service.py` routes and validates requests by these declarations, and `document.py` converts them to OpenAPI.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sprawl.api.shapes import INT32, Schema, boolean, integer, text
from sprawl.security.access import Principal

if TYPE_CHECKING:
    from sprawl.api.asking import ClusterClient


@dataclass(frozen=True, slots=True)
class Caller:
    principal: Principal
    client_host: str
    listener: str = "HTTP"


CLIENT_ID: Final = "http"
"""The client id of all callers, for quotas and logs."""
SILENT_BROKERS: Final = "Silent-Brokers"


@dataclass(frozen=True, slots=True)
class ApiCall:
    caller: Caller
    path: Mapping[str, Any]
    """Values of the path parameters, by name."""
    query: Mapping[str, Any]
    """All declared parameters, given or default."""
    body: Any = None
    headers: Mapping[str, str] = field(default_factory=dict)
    """Request headers, by lower-case name."""
    silent: set[int] = field(default_factory=set)
    """Brokers whose part the answer lacks, because they did not answer. The header `SILENT_BROKERS` names them."""
    answer_headers: list[tuple[str, str]] = field(default_factory=list)
    """The operation may add headers of the response here."""
    begin_long_poll: Callable[[], bool] = lambda: True
    """See `HttpRequest`."""


@dataclass(frozen=True, slots=True)
class EncodedAnswer:
    """An answer that is JSON already, because encoding it would hold up the event loop."""

    json: bytes

    @classmethod
    def of(cls, answer: Any) -> EncodedAnswer:
        """Runs in a thread."""
        return cls(f"{json.dumps(answer)}\n".encode())


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    schema: Schema
    text: str
    default: Any = None


@dataclass(frozen=True, slots=True)
class HttpOperation:
    method: str
    path: str
    """Path with parameter names in braces: `/v1/topics/{topic}`."""
    id: str
    text: str
    do: Callable[[ApiCall], Awaitable[Any]]
    """Returns the answer, or an `EncodedAnswer`. Raises `Problem`, `ApiError`, `ClientError`."""
    answer: Schema | None = None
    """None for an operation without an answer (status 204)."""
    status: int = 200
    query: tuple[Parameter, ...] = ()
    body: Schema | None = None
    other_query: bool = False
    """True: unknown parameters are ignored, because another program builds the address."""
    any_content_type: bool = False
    """True: programs need not declare the body as JSON. Browsers, which send `Origin`, still must."""
    needs_login: bool = True
    """False: the operation itself identifies the caller. Such a path has no parameters."""
    problems: tuple[int, ...] = ()
    """Error statuses of this operation, besides those that every operation may return."""


def path_parameter(name: str) -> Schema:
    """Returns the schema of a parameter in paths: numbers for brokers and partitions, names for all others."""
    return integer(minimum=0, maximum=INT32) if name in ("broker", "partition") else text()


D = TypeVar("D", bound=Callable[..., Awaitable[Any]])
_DECLARED: Final = "declared_operation"


def route(method: str, path: str, answer: Schema | None = None, **more: Any) -> Callable[[D], D]:
    """Declares that a method does an operation. `more` are further fields of `HttpOperation`. Its id is the name of the
    method, as `listAcls` for `list_acls`. The docstring is its text in the OpenAPI document."""

    def declare(do: D) -> D:
        text = " ".join((do.__doc__ or "").split())
        first, *others = do.__name__.split("_")
        id_ = "".join((first, *map(str.capitalize, others)))
        setattr(do, _DECLARED, partial(HttpOperation, method, path, id_, text, answer=answer, **more))
        return do

    return declare


class HttpRoutes:
    """A family of operations: the declared methods of one object."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    def operations(self) -> list[HttpOperation]:
        declared = ((name, getattr(method, _DECLARED, None)) for name, method in vars(type(self)).items())
        return [make(getattr(self, name)) for name, make in declared if make is not None]


ONLY_PLAN: Final = {"plan": boolean("True: only return what would change.")}
"""Field of requests that can be tried without effect."""
