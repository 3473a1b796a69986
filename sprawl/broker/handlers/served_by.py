"""Specifies which broker serves an API, for use in handler declarations (`api.py`).

    ActiveController             the active controller
    PartitionLeaders             each partition's leader
    CoordinatorOfGroup           the coordinator of the request's single group
    CoordinatorsOfGroups         each group's coordinator
    CoordinatorOfTransaction     the coordinator of the request's single transactional ID
    CoordinatorsOfTransactions   each transactional ID's coordinator
    CoordinatorsOfShares         each share partition's coordinator
    NamedBrokers                 the broker that a resource specifies
    EveryNode                    all brokers, with their responses merged
    EveryCoordinator             the same, from their coordinators' state

Normally only controller requests are forwarded, because clients find the other brokers themselves. With
`sprawl.routing=any` and in the HTTP API, all requests are forwarded, split by broker if necessary, and the responses
are merged.
"""

from __future__ import annotations

import asyncio
import copy
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any, Final, cast

from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext, response_of
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.handlers.api import refused
from sprawl.broker.handlers.forwarder import LEADER_SECONDS, NOBODY, Forwarder, SplitRequest
from sprawl.broker.handlers.slices import in_slices
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.items import Items
from sprawl_protocol.message import Request, Response, Struct
from sprawl_protocol.messages import OffsetFetchRequest, OffsetFetchResponse
from sprawl_protocol.primitives import NO_ID
from sprawl_protocol.text import whole_number

_TIMEOUT: Final = 5.0
"""Timeout in seconds for requests that do not specify one."""
_REBALANCE_TIMEOUT: Final = 1800.0


@dataclass(frozen=True, slots=True)
class ActiveController:
    """Forwards to the active controller and, like Kafka, retries at its successor if it resigns without acting."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        def pass_on(context: RequestContext, request: Any) -> Any:
            if context.is_forwarded:
                raise ApiError(ErrorCode.NOT_CONTROLLER, "This broker is not the controller.")
            return forwarder.ask_controller(context, request)

        async def decide(context: RequestContext, request: Any) -> Any:
            try:
                answer = await response_of(handler(context, request))
            except ApiError as refusal:
                if refusal.code is not ErrorCode.NOT_CONTROLLER:
                    raise
            else:
                if answer is None or not did_nothing(answer):
                    return answer
            return await pass_on(context, request)

        def handle(context: RequestContext, request: Any) -> Any:
            return (decide if forwarder.is_controller else pass_on)(context, request)

        return handle


# -- by partition -----------------------------------------------------------------------------------------------------


def idempotent(request: object) -> bool:
    """Declares that every request of an API is safe to retry."""
    return True


@dataclass(frozen=True, slots=True)
class PartitionLeaders:
    repeatable: Callable[[Any], bool]
    """Returns True if a request may be sent again after a failure with unknown outcome."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        return _PartitionSpread(handler, forwarder, self.repeatable).handle if forwarder.any_node else handler


class _PartitionSpread:
    def __init__(self, handler: Handler, forwarder: Forwarder, repeatable: Callable[[Any], bool]) -> None:
        self._handler = handler
        self._forwarder = forwarder
        self._repeatable = repeatable
        self._spread_now: Counter[int] = Counter()
        """Number of split requests in flight, by connection. Later records must not overtake theirs."""

    def handle(self, context: RequestContext, request: Any) -> Any:
        if context.is_inter_broker or (
            not self._spread_now.get(context.connection_id)
            and all(self._node_of(item) == self._forwarder.node_id for item in _partitions(request))
        ):
            return self._handler(context, request)
        self._spread_now[context.connection_id] += 1
        return self._in_parts(context, request)

    async def _in_parts(self, context: RequestContext, request: Any) -> Response | None:
        try:
            return await self._spread(context, request)
        finally:
            self._spread_now[context.connection_id] -= 1
            if not self._spread_now[context.connection_id]:
                del self._spread_now[context.connection_id]

    def _node_of(self, item: tuple[Any, Any]) -> int:
        topic, partition = item
        name = str(getattr(topic, "name", "") or getattr(topic, "topic", ""))
        leader = self._forwarder.leader_of(name, getattr(topic, "topic_id", NO_ID), _index(partition))
        return NOBODY if leader in self._forwarder.isolation.unreachable else leader

    async def _spread(self, context: RequestContext, request: Any) -> Response | None:
        topics, partitions = _levels(request)
        timeout = max(request.timeout_ms / 1000, 0.1) if hasattr(request, "timeout_ms") else _TIMEOUT
        kind = type(request).RESPONSE
        topic_answer = topics.element(kind)

        def refusal(item: tuple[Any, Any], error: ErrorCode) -> Any:
            return partitions.refusal(topic_answer, item[1], context.api_version, int(error), None)

        async def send(node: int, items: Sequence[tuple[Any, Any]]) -> Sequence[Any]:
            share = _share(request, topics, partitions, items)
            answer = await self._forwarder.ask(node, self._handler, context, share, timeout + _TIMEOUT)
            if answer is None:
                return [refusal(item, ErrorCode.NONE) for item in items]
            results = [
                partition
                for topic in getattr(answer, topics.answered)
                for partition in getattr(topic, partitions.answered)
            ]
            return _as_many(results, items)

        spread: SplitRequest[tuple[Any, Any], Any] = SplitRequest(
            node_of=self._node_of,
            send=send,
            error_of=lambda answer: int(answer.error_code),
            refusal=refusal,
            forwarder=self._forwarder,
            repeatable=lambda item: self._repeatable(item[1]),
        )
        parts = list(_partitions(request))
        answers = await spread.ask(parts, timeout if context.connection.is_internal else min(timeout, LEADER_SECONDS))
        if getattr(request, "acks", 1) == 0:
            return None
        response: Any = kind()
        made: dict[int, Any] = {}
        for (topic, _), answer in zip(parts, answers, strict=True):
            if id(topic) not in made:
                made[id(topic)] = topics.answer(kind, topic)
                getattr(response, topics.answered).append(made[id(topic)])
            getattr(made[id(topic)], partitions.answered).append(answer)
        assert isinstance(response, Response)
        return response


def _levels(request: Request) -> tuple[Items, Items]:
    (topics,) = type(request).ITEMS
    assert topics.within is not None, "what partition leaders answer lists topics and their partitions"
    return topics, topics.within


def _partitions(request: Request) -> Iterable[tuple[Any, Any]]:
    """Yields each requested partition, with its topic."""
    topics, partitions = _levels(request)
    return ((topic, partition) for topic in topics.of(request) for partition in partitions.of(topic))


def _index(partition: Any) -> int:
    """Returns a partition's index, whichever field name the message uses."""
    if isinstance(partition, int):
        return partition
    names = ("partition_index", "index", "partition")
    return int(next(getattr(partition, name) for name in names if hasattr(partition, name)))


def _share(request: Any, topics: Items, partitions: Items, items: Sequence[tuple[Any, Any]]) -> Any:
    """Returns a copy of the request with only some of its partitions."""
    share = copy.copy(request)
    copies: dict[int, Any] = {}
    for topic, partition in items:
        if id(topic) not in copies:
            copies[id(topic)] = copy.copy(topic)
            setattr(copies[id(topic)], partitions.asked, [])
        getattr(copies[id(topic)], partitions.asked).append(partition)
    setattr(share, topics.asked, list(copies.values()))
    return share


# -- by coordinator ---------------------------------------------------------------------------------------------------


class Coordinated(ABC):
    """Marks the APIs that are served from a coordinator's state, whose responses need a proof (`proven_answers.py`)."""

    kind: CoordinatorKind

    @abstractmethod
    def keys(self, request: Any) -> Iterable[str] | None:
        """Returns a request's keys, or None for all keys that this broker coordinates."""


def _keys(request: Any, field: str) -> list[str]:
    """Returns a request's group IDs or transactional IDs, from its list or from its single field."""
    listed = [item if isinstance(item, str) else getattr(item, field) for item in request.ITEMS[-1].of(request)]
    return listed or [getattr(request, field, "")]


@dataclass(frozen=True, slots=True)
class CoordinatorOfGroup(Coordinated):
    kind = CoordinatorKind.GROUP
    waits: bool = False
    """True if the response waits for other members."""

    def keys(self, request: Any) -> Iterable[str]:
        return (request.group_id,)

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        if not forwarder.any_node:
            return handler
        timeout = _REBALANCE_TIMEOUT if self.waits else _TIMEOUT
        return _to_coordinator(handler, forwarder, CoordinatorKind.GROUP, "group_id", timeout)


@dataclass(frozen=True, slots=True)
class CoordinatorsOfGroups(Coordinated):
    kind = CoordinatorKind.GROUP
    always: bool = False
    """True to forward requests even if clients find their coordinators themselves."""

    def keys(self, request: Any) -> Iterable[str]:
        return _keys(request, "group_id")

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        if forwarder.any_node or self.always:
            return _to_coordinators(handler, forwarder, CoordinatorKind.GROUP, "group_id")
        return in_slices(handler)


class CommittedOffsets(CoordinatorsOfGroups):
    """Routes requests to the group's coordinator. While it is unknown, clients get COORDINATOR_LOAD_IN_PROGRESS.

    librdkafka 2.16 retries only after this error. After NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE it drops the
    request, waits for its response forever, and never joins a rebalance again.
    """

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        routed = CoordinatorsOfGroups(always=True).route(handler, forwarder)

        async def fetch(context: RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse:
            response = cast(OffsetFetchResponse, await response_of(routed(context, request)))
            if not context.is_forwarded:
                response.error_code = _or_ask_again(response.error_code)
                for group_entry in response.groups:
                    group_entry.error_code = _or_ask_again(group_entry.error_code)
            return forwarder.isolation.send_on(context, response)

        return fetch


def _or_ask_again(error: int) -> int:
    is_moving = error in (ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR)
    return int(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS) if is_moving else error


@dataclass(frozen=True, slots=True)
class CoordinatorOfTransaction(Coordinated):
    kind = CoordinatorKind.TRANSACTION
    field: str = "transactional_id"
    """The request field with the transactional ID. The receiving broker serves requests without an ID."""

    def keys(self, request: Any) -> Iterable[str]:
        """Returns the transactional IDs. Brokers batch several transactions in one request."""
        listed = [transaction.transactional_id for transaction in getattr(request, "transactions", ())]
        key = getattr(request, self.field)
        return listed or ([] if key is None else [key])

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        if not forwarder.any_node:
            return handler
        to_coordinator = _to_coordinator(handler, forwarder, CoordinatorKind.TRANSACTION, self.field, _TIMEOUT)

        def handle(context: RequestContext, request: Any) -> Any:
            """Brokers send their requests, including the batched form, directly to the coordinator."""
            is_routed = context.peer is not None or getattr(request, "transactions", None)
            return (handler if is_routed else to_coordinator)(context, request)

        return handle


class CoordinatorsOfTransactions(Coordinated):
    kind = CoordinatorKind.TRANSACTION

    def keys(self, request: Any) -> Iterable[str]:
        return _keys(request, "transactional_id")

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        if forwarder.any_node:
            return _to_coordinators(handler, forwarder, CoordinatorKind.TRANSACTION, "transactional_id")
        return in_slices(handler)


class CoordinatorsOfShares(Coordinated):
    """Each share partition's coordinator, to which brokers send these requests directly."""

    kind = CoordinatorKind.SHARE

    def keys(self, request: Any) -> Iterable[str]:
        return [
            str(SharePartitionKey(request.group_id, topic.topic_id, partition.partition))
            for topic in request.topics
            for partition in topic.partitions
        ]

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        return handler


def _to_coordinator(
    handler: Handler, forwarder: Forwarder, kind: CoordinatorKind, field: str, timeout: float
) -> Handler:
    """Wraps a handler so that requests are forwarded to their coordinator.

    `field` is the request's field for the group ID or transactional ID.
    """

    async def passed_on(node: int, context: RequestContext, request: Any) -> Any:
        try:
            return await forwarder.ask(node, handler, context, request, timeout)
        except ClientError as problem:
            away = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"The coordinator does not respond: {problem}")
            return refused(context, request, away)
        except ApiError as refusal:
            return refused(context, request, ApiError(_retriable(refusal.code), refusal.message))

    def handle(context: RequestContext, request: Any) -> Any:
        key = getattr(request, field)
        if context.is_forwarded or key is None:
            return handler(context, request)
        node = forwarder.coordinator_of(kind, key)
        if node in (forwarder.node_id, NOBODY):
            return handler(context, request)
        return passed_on(node, context, request)

    return handle


def _to_coordinators(handler: Handler, forwarder: Forwarder, kind: CoordinatorKind, field: str) -> Handler:
    """Wraps a handler so that batched requests are served in slices, each split among its coordinators.

    All slices share one deadline for retries, after which they skip the coordinators that have not responded. A
    coordinator that is offline or hangs thus delays the response only once.

    `field` is the field for the group ID or transactional ID, in each item and in older requests.
    """

    def coordinator_of(item: Any) -> int:
        return forwarder.coordinator_of(kind, item if isinstance(item, str) else getattr(item, field))

    async def spread(context: RequestContext, request: Any, groups: Items, deadline: float, silent: set[int]) -> Any:
        def node_of(item: Any) -> int:
            node = coordinator_of(item)
            return NOBODY if node in silent and forwarder.clock.monotonic() >= deadline else node

        async def send(node: int, asked: Sequence[Any]) -> Sequence[Any]:
            share = copy.copy(request)
            setattr(share, groups.asked, list(asked))
            try:
                answer = await forwarder.ask(node, handler, context, share, _TIMEOUT)
            except ClientError:
                silent.add(node)
                raise
            silent.discard(node)
            return list(getattr(answer, groups.answered))

        def refusal(item: Any, error: ErrorCode) -> Any:
            code = ErrorCode.COORDINATOR_NOT_AVAILABLE if error is ErrorCode.REQUEST_TIMED_OUT else _retriable(error)
            return groups.refusal(response_type, item, context.api_version, int(code), None)

        response_type = type(request).RESPONSE
        split: SplitRequest[Any, Any] = SplitRequest(
            node_of=node_of,
            send=send,
            error_of=lambda answer: int(answer.error_code),
            refusal=refusal,
            forwarder=forwarder,
            repeatable=idempotent,
        )
        response: Any = response_type()
        items = list(groups.of(request))
        if isinstance(items[0], str):  # DeleteGroups answers a repeated name only once
            items = list(dict.fromkeys(items))
        setattr(response, groups.answered, await split.ask(items, deadline - forwarder.clock.monotonic()))
        return response

    single = _to_coordinator(handler, forwarder, kind, field, _TIMEOUT)

    def route(deadline: float, silent: set[int], context: RequestContext, request: Any) -> Any:
        if context.is_forwarded:
            return handler(context, request)
        groups = type(request).ITEMS[-1]
        requested = list(groups.of(request))
        if not requested and hasattr(request, field):  # older versions have a single key, which may be empty
            return single(context, request)
        if all(coordinator_of(item) in (forwarder.node_id, NOBODY) for item in requested):
            return handler(context, request)
        return spread(context, request, groups, deadline, silent)

    def handle(context: RequestContext, request: Any) -> Any:
        return in_slices(partial(route, forwarder.clock.monotonic() + _TIMEOUT, set()))(context, request)

    return handle


def _retriable(error: ErrorCode) -> ErrorCode:
    """Replaces errors that clients would not retry with COORDINATOR_NOT_AVAILABLE."""
    lost = (ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.BROKER_NOT_AVAILABLE)
    return ErrorCode.COORDINATOR_NOT_AVAILABLE if error in lost else error


# -- by broker --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class NamedBrokers:
    kinds: Container[int]
    """Resource types that only the specified broker can serve. If it is offline, this broker responds."""
    otherwise: ActiveController | None = None
    """Serves all other resource types. None means the receiving broker."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        own = handler if self.otherwise is None else self._or_controller(handler, self.otherwise, forwarder)
        return self._to_brokers(own, forwarder) if forwarder.any_node else own

    def _or_controller(self, handler: Handler, otherwise: ActiveController, forwarder: Forwarder) -> Handler:
        to_controller = otherwise.route(handler, forwarder)

        def handle(context: RequestContext, request: Any) -> Any:
            async def ask(here: bool, share: Any) -> list[Any]:
                answer = await response_of((handler if here else to_controller)(context, share))
                return list(getattr(answer, type(request).ITEMS[0].answered))

            here = [resource.resource_type in self.kinds for resource in request.resources]
            if not any(here):
                return to_controller(context, request)
            return handler(context, request) if all(here) else _in_shares(request, here, ask)

        return handle

    def _to_brokers(self, handler: Handler, forwarder: Forwarder) -> Handler:
        def node_of(resource: Any) -> int:
            named = whole_number(resource.resource_name) if resource.resource_type in self.kinds else None
            return named if named is not None and named in forwarder.alive() else forwarder.node_id

        async def ask(node: int, context: RequestContext, share: Any) -> list[Any]:
            (items,) = type(share).ITEMS
            try:
                answer = await forwarder.ask(node, handler, context, share, _TIMEOUT)
                return list(_as_many(getattr(answer, items.answered), share.resources))
            except (ClientError, ApiError) as problem:
                code, away = int(ErrorCode.BROKER_NOT_AVAILABLE), f"Broker {node} does not respond: {problem}"
                kind = type(share).RESPONSE
                return [items.refusal(kind, resource, context.api_version, code, away) for resource in share.resources]

        def handle(context: RequestContext, request: Any) -> Any:
            nodes = [node_of(resource) for resource in request.resources]
            if context.is_forwarded or all(node == forwarder.node_id for node in nodes):
                return handler(context, request)
            return _in_shares(request, nodes, lambda node, share: ask(node, context, share))

        return handle


async def _in_shares[K](request: Any, keys: Sequence[K], ask: Callable[[K, Any], Awaitable[list[Any]]]) -> Any:
    """Sends one request per group of resources with the same key. Returns all results in request order."""
    places: dict[K, list[int]] = {}
    for place, key in enumerate(keys):
        places.setdefault(key, []).append(place)

    def share_of(some: Iterable[int]) -> Any:
        share = copy.copy(request)
        share.resources = [request.resources[position] for position in some]
        return share

    outcomes = await asyncio.gather(*(ask(key, share_of(some)) for key, some in places.items()))
    answers: list[Any] = [None] * len(keys)
    for some, shares in zip(places.values(), outcomes, strict=True):
        for place, answer in zip(some, shares, strict=True):
            answers[place] = answer
    response: Any = type(request).RESPONSE()
    setattr(response, type(request).ITEMS[0].answered, answers)
    return response


# -- everywhere -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class EveryNode:
    answers: str
    """Name of the response's list that joins the lists of all nodes. Other fields come from the first response."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        answers = self.answers

        async def gather(context: RequestContext, request: Any) -> Any:
            nodes = forwarder.alive() or [forwarder.node_id]  # all are fenced after a pause of the whole cluster
            outcomes = await asyncio.gather(
                *(forwarder.ask(node, handler, context, request, _TIMEOUT) for node in nodes),
                return_exceptions=True,
            )
            response: Any = None
            for outcome in outcomes:
                if isinstance(outcome, ApiError) and not _retriable(outcome.code).retriable:
                    return refused(context, request, outcome)
                if isinstance(outcome, ClientError | ApiError):
                    away = ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"A broker does not respond: {outcome}")
                    return refused(context, request, away)
                if isinstance(outcome, BaseException):
                    raise outcome
                if outcome.error_code:
                    return outcome
                if response is None:
                    response = outcome
                else:
                    getattr(response, answers).extend(getattr(outcome, answers))
            return response

        return for_all_nodes(handler, gather, forwarder)


@dataclass(frozen=True, slots=True)
class EveryCoordinator(EveryNode, Coordinated):
    kind: CoordinatorKind

    def keys(self, request: Any) -> None:
        return None

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        """A client that queries each broker gets the full list once, from the broker that represents them all."""
        of_all = EveryNode.route(self, handler, forwarder)

        def handle(context: RequestContext, request: Any) -> Any:
            named = context.connection.target_broker_id
            is_further_broker = named >= 0 and named != min(forwarder.image.brokers)
            return type(request).RESPONSE() if is_further_broker else of_all(context, request)

        return for_all_nodes(handler, handle, forwarder)


def for_all_nodes(own: Handler, of_all: Handler, forwarder: Forwarder) -> Handler:
    """Routes client requests to `of_all` where any broker serves all requests, and forwarded requests to `own`."""
    if not forwarder.any_node:
        return own
    return lambda context, request: (own if context.is_forwarded else of_all)(context, request)


def _as_many[T](answers: Sequence[T], questions: Sequence[Any]) -> Sequence[T]:
    if len(answers) != len(questions):
        raise ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR,
            f"{len(questions)} requests were sent, but {len(answers)} responses received",
        )
    return answers


def did_nothing(answer: Response) -> bool:
    """Returns True if a former controller rejected items with NOT_CONTROLLER and processed none, so a retry is safe."""
    codes = set(_codes(answer))
    return ErrorCode.NOT_CONTROLLER in codes and ErrorCode.NONE not in codes


def _codes(answer: Struct) -> Iterator[int]:
    """Yields the error codes of all items, or the top-level code if it is an error or there are no items."""
    own, lists = getattr(answer, "error_code", 0), _lists_with_codes(type(answer))
    if own or not lists:
        yield own
        return
    for name in lists:
        for item in getattr(answer, name) or ():
            yield from _codes(item)


@lru_cache(maxsize=256)
def _lists_with_codes(kind: type[Struct]) -> tuple[str, ...]:
    lists = []
    for field in kind.FIELDS:
        item = None if field.type.element is None else field.type.element.struct
        if item is not None and (any(one.name == "error_code" for one in item.FIELDS) or _lists_with_codes(item)):
            lists.append(field.name)
    return tuple(lists)
