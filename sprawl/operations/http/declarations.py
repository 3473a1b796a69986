"""Declares the operations of the HTTP API, each on the method that implements it.

    class TopicRoutes(HttpRoutes):
        @route("POST", "/v1/topics/{topic}/partitions", problems=(404,))
        async def add_partitions(self, call: ApiCall, topic: str, body: PartitionCount) -> TopicDetails: ...

The method's arguments are the path parameters, the `body`, and the query parameters. `server/api/service.py` parses
requests by their annotations, and `server/api/document.py` converts the annotations to OpenAPI.
"""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property, partial
from inspect import signature
from types import NoneType
from typing import TYPE_CHECKING, Annotated, Any, Final, get_args, get_origin, get_type_hints

from msgspec import to_builtins

from sprawl.base.contract.fields import INT32, Spec
from sprawl.base.security.access import Principal
from sprawl.broker.quotas.long_requests import DEADLINE_SECONDS, LongRequestBudget, WorkKind
from sprawl.operations.http.json_types import JsonType, json_type

if TYPE_CHECKING:
    from sprawl.operations.http.asking import ClusterClient

PathNumber = Annotated[int, Spec(0, INT32)]
"""A broker or a partition in a path."""


@dataclass(frozen=True, slots=True)
class Caller:
    principal: Principal
    client_host: str
    listener: str = "HTTP"


SILENT_BROKERS: Final = "Silent-Brokers"


@dataclass(frozen=True, slots=True)
class ApiCall:
    caller: Caller
    headers: Mapping[str, str] = field(default_factory=dict)
    """Request headers, by lower-case name."""
    silent: set[int] = field(default_factory=set)
    """Brokers that did not respond, so that their part is missing. The `SILENT_BROKERS` header lists them."""
    answer_headers: list[tuple[str, str]] = field(default_factory=list)
    """The operation may add headers of the response here."""


@dataclass(frozen=True, slots=True)
class EncodedAnswer[T]:
    """A response that is already JSON, because encoding it would block the event loop."""

    json: bytes

    @classmethod
    def of(cls, answer: T) -> EncodedAnswer[T]:
        """Encodes a response. Call it in a thread."""
        return cls(f"{json_text(answer)}\n".encode())


def json_text(answer: object) -> str:
    """Encodes a response. Unlike msgspec's encoder, `json` can write half a surrogate pair, which records may have."""
    return json.dumps(answer, default=to_builtins)


@dataclass(frozen=True, slots=True)
class RouteTypes:
    """The types that an operation takes and returns."""

    path: Mapping[str, JsonType]
    query: Mapping[str, JsonType]
    defaults: Mapping[str, object]
    """Values of the query's parameters that a request leaves out."""
    body: JsonType | None
    answer: JsonType | None
    """None for an operation without a response body (status 204)."""

    @classmethod
    def of(cls, path: str, do: Callable[..., object]) -> RouteTypes:
        annotations = get_type_hints(do, include_extras=True)
        _, *parameters = signature(do).parameters.values()
        types = {parameter.name: json_type(annotations[parameter.name]) for parameter in parameters}
        in_path = {name: types.pop(name) for name in re.findall(r"{(\w+)}", path)}
        body = types.pop("body", None)
        defaults = {parameter.name: parameter.default for parameter in parameters if parameter.name in types}
        answer = annotations["return"]
        if get_origin(answer) is EncodedAnswer:
            (answer,) = get_args(answer)
        return cls(in_path, types, defaults, body, None if answer is NoneType else json_type(answer))


@dataclass(frozen=True, slots=True)
class LongRunning:
    """Declares that an operation runs within the budget for long requests, and ends when its client disconnects."""

    slot: WorkKind | None
    """The slot that the whole operation holds. None if it takes slots itself, on this broker or on others."""
    seconds: float = DEADLINE_SECONDS


@dataclass(frozen=True)
class HttpOperation:
    method: str
    path: str
    """Path with parameter names in braces: `/v1/topics/{topic}`."""
    id: str
    text: str
    do: Callable[..., Awaitable[object]]
    """Returns the answer, or an `EncodedAnswer`. Raises `Problem`, `ApiError`, `ClientError`."""
    status: int = 200
    other_query: bool = False
    """True: unknown parameters are ignored, because another program builds the address."""
    any_content_type: bool = False
    """True: programs need not declare the body as JSON. Browsers, which send `Origin`, still must."""
    needs_login: bool = True
    """False: the operation itself identifies the caller. Such a path has no parameters."""
    problems: tuple[int, ...] = ()
    """Error statuses of this operation, besides those that every operation may return."""
    long: LongRunning | None = None
    """Required if the caller or the amount of data determines how long the operation takes."""
    budget: LongRequestBudget | None = None
    """Set for all operations of a broker."""

    @cached_property
    def types(self) -> RouteTypes:
        return RouteTypes.of(self.path, self.do)


_DECLARED: Final = "declared_operation"


def route[D: Callable[..., Awaitable[Any]]](method: str, path: str, **more: Any) -> Callable[[D], D]:
    """Declares that a method does an operation. `more` are further fields of `HttpOperation`. Its id is the name of the
    method, as `listAcls` for `list_acls`. The docstring is its text in the OpenAPI document."""

    def declare(do: D) -> D:
        text = " ".join((do.__doc__ or "").split())
        first, *others = do.__name__.split("_")
        id_ = "".join((first, *map(str.capitalize, others)))
        setattr(do, _DECLARED, partial(HttpOperation, method, path, id_, text, **more))
        return do

    return declare


class HttpRoutes:
    """A family of operations: the declared methods of one object."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    def operations(self) -> list[HttpOperation]:
        declared = ((name, getattr(method, _DECLARED, None)) for name, method in vars(type(self)).items())
        return [make(getattr(self, name)) for name, make in declared if make is not None]
