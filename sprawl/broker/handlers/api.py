"""Declares Kafka APIs as decorators on the methods that handle them.

    class ProducerHandlers(ApiHandlers):
        @api(ApiKey.DESCRIBE_PRODUCERS, served_by=PartitionLeaders(idempotent), access=Access.PER_ITEM)
        def describe_producers(self, context, request): ...

A declaration specifies the permitted callers, the required access, the broker that serves the API, and the advertised
versions. Routing, authorization, ApiVersions, forwarding and docs/protocol.md are derived from it. The error response
for a whole request is declared with its message (`sprawl_protocol.items`). "Adding an API" in docs/architecture.md has
an example.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Protocol

from sprawl.base.security.access import CLUSTER, NODE, Authorizer, Operation, check_access
from sprawl.base.wire.dispatch import Handler, RequestContext, response_of
from sprawl.broker.events.event_log import Audit
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response

if TYPE_CHECKING:
    from sprawl.broker.handlers.forwarder import Forwarder


class Callers(Enum):
    CLIENTS = auto()
    NODES = auto()
    """Other brokers of the cluster, after they have authenticated."""
    UNAUTHENTICATED = auto()
    """Anyone, also while the node is starting: these requests authenticate a connection."""


class Access(Enum):
    """The access that an API requires, other than an operation on the cluster resource."""

    PER_ITEM = auto()
    """The handler asks the authorizer for each item: topic, group, transactional id or resource."""
    EVERYONE = auto()
    """Every connected client may send the request."""


class ServedBy(Protocol):
    """Selects the broker that serves an API, and makes the other brokers forward requests to it."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        """Wraps `handler`, which serves requests locally, in a handler that routes them to the responsible broker."""


class ThisNode:
    """The broker that receives the request."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        return handler


@dataclass(frozen=True, slots=True)
class AdministrativeAct:
    """An action that the audit log records."""

    kind: str
    names: Callable[[Any, Any], Iterable[str]]
    """Returns the names of the resources that a request changed, given its response. It must not return passwords or
    values."""


def succeeded(items: str, name: str = "name") -> Callable[[Any, Any], Iterator[str]]:
    """Returns `AdministrativeAct.names` for a response whose `items` each have a name and an error code."""
    return lambda _, answer: (getattr(item, name) for item in getattr(answer, items) if not item.error_code)


@dataclass(frozen=True, slots=True)
class Api:
    key: ApiKey
    callers: Callers
    served_by: ServedBy
    announced_from: int | None
    announced_to: int | None
    access: Operation | Access | None
    """The required access. An `Operation` applies to the cluster resource. None for inter-broker APIs."""
    act: AdministrativeAct | None = None


THIS_NODE: Final = ThisNode()
APIS: Final[dict[ApiKey, Api]] = {}
"""All APIs that a node serves: `api` adds each one when its module is imported."""
_BY_METHOD: Final[dict[object, Api]] = {}
"""Declarations by method, because attributes cannot be set on a compiled method."""


def api[M: Callable[..., Any]](
    key: ApiKey,
    *,
    callers: Callers = Callers.CLIENTS,
    served_by: ServedBy = THIS_NODE,
    announced_from: int | None = None,
    announced_to: int | None = None,
    access: Operation | Access | None = None,
    act: AdministrativeAct | None = None,
) -> Callable[[M], M]:
    """Declares that a method handles an API. By default, the broker advertises all versions of the message.

    `access` is either a cluster operation, which is authorized before the method is called, or `Access.PER_ITEM` if the
    method calls the authorizer itself.
    """
    assert key not in APIS, f"{key.name} has two handlers"
    declared = APIS[key] = Api(key, callers, served_by, announced_from, announced_to, access, act)

    def declare(method: M) -> M:
        _BY_METHOD[method] = declared
        return method

    return declare


class ApiHandlers:
    """A family of handlers: the declared methods of one object."""

    _authorizer: Authorizer
    """Needed by families with an API that declares an operation on the cluster."""

    @classmethod
    @cache
    def apis(cls) -> tuple[tuple[str, Api], ...]:
        """The names of the declared methods, and their declarations."""
        members = ((name, getattr(cls, name)) for name in dir(cls))
        return tuple(
            (name, _BY_METHOD[member]) for name, member in members if callable(member) and member in _BY_METHOD
        )

    def routes(self) -> dict[ApiKey, Handler]:
        """The handlers that serve requests locally, without forwarding."""
        return {declared.key: self._checked(declared, getattr(self, name)) for name, declared in self.apis()}

    def _checked(self, declared: Api, handler: Handler) -> Handler:
        if isinstance(declared.access, Operation):
            return _for_permitted(self._authorizer, declared.access, handler)
        return for_callers(declared, handler)

    def routes_through(self, forwarder: Forwarder, wrapped: Callable[[Api, Handler], Handler]) -> dict[ApiKey, Handler]:
        """Returns handlers that forward a request if another broker must serve it.

        `wrapped` is applied on the serving broker only, not on one that forwards.
        """
        own = self.routes()
        return {
            declared.key: declared.served_by.route(wrapped(declared, own[declared.key]), forwarder)
            for _, declared in self.apis()
        }


def for_callers(declared: Api, handler: Handler) -> Handler:
    if declared.callers is not Callers.NODES:
        return handler

    def for_nodes(context: RequestContext, request: Any) -> Any:
        if context.peer is None:
            raise ApiError(
                ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Only brokers of this cluster may send this request."
            )
        return handler(context, request)

    return for_nodes


def _for_permitted(authorizer: Authorizer, operation: Operation, handler: Handler) -> Handler:
    def checked(context: RequestContext, request: Any) -> Any:
        try:
            if context.peer is None:
                check_access(authorizer, context, operation, CLUSTER)
        except ApiError as refusal:
            answer = request.error_response(context.api_version, int(refusal.code), refusal.message)
            return answer or type(request).RESPONSE()  # versions without a field for errors get an empty response
        return handler(context, request)

    return checked


def refused(context: RequestContext, request: Request, refusal: ApiError) -> Response:
    """Returns an error response, or raises the error if the response has no field for it."""
    answer = request.error_response(context.api_version, int(refusal.code), refusal.message)
    if answer is None:
        raise refusal
    return answer


def audited(declared: Api, handler: Handler, audit: Audit) -> Handler:
    """Wraps `handler` to write the successful parts of requests to the audit log, if the API is administrative."""
    act = declared.act
    if act is None:
        return handler

    async def handle(context: RequestContext, request: Any) -> Response | None:
        answer = await response_of(handler(context, request))
        if context.principal.kind != NODE and not getattr(request, "validate_only", False):
            names = list(act.names(request, answer))
            if names:
                audit.done(context, act.kind, names)
        return answer

    return handle
