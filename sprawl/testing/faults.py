"""Fault injection, which makes brokers respond with errors, late or not at all.

A fault can be limited to an API, topic, client, broker or number of requests. An interceptor in each broker's
dispatcher applies the faults to client requests, but not to inter-broker requests or to the `Cluster`'s own. The
brokers' threads and the test's thread share this object.
"""

from __future__ import annotations

import asyncio
import threading
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, cast
from uuid import UUID

from sprawl.base.wire.dispatch import Hangup, Interceptor, Later, RequestContext, response_of
from sprawl.broker.handlers.encoded_metadata import plain
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.items import can_refuse, refused_items
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import REQUESTS

CONTROL: Final = "sprawl.testing"
"""Client id of the requests that the `Cluster` itself sends."""
_OWN_SESSION: Final = (0, -1)
"""Session epochs of a Fetch request that lists all its partitions."""
_NO_ID: Final = UUID(int=0)
_TOPIC_FIELDS: Final = ("topic_data", "topics", "topic_names", "v3_and_below_topics", "topic_partitions")
_LIST_FIELDS: Final = ("groups", "transactions")
"""Fields whose items have topics, as in requests for several groups."""

Outcome = Response | Awaitable[Response | None] | Later | None
Proceed = Callable[[RequestContext, Any], Outcome]


class _FaultKind(Enum):
    FAIL = "fail"
    DELAY = "delay"
    DROP = "drop"
    DROP_AFTER = "drop after"


@dataclass(eq=False)
class Fault:
    """An injected fault. As a context manager, it ends with the block."""

    api: ApiKey | None
    """None: all APIs."""
    topic: str | None
    node: int | None
    client_id: str | None
    times: int | None
    """Remaining hits; None: until removed."""
    what: _FaultKind
    _faults: Faults = field(repr=False)
    code: ErrorCode = ErrorCode.NONE
    seconds: float = 0.0
    hits: int = 0
    """Number of requests that the fault has affected."""

    def remove(self) -> None:
        """Removes the fault. Has no effect if it has ended."""
        self._faults._remove(self)

    def __enter__(self) -> Fault:
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    def wait_until_hit(self, times: int = 1, timeout: float = 10.0) -> None:
        """Returns once the fault has affected `times` requests. Raises `TimeoutError`."""
        with self._faults._changed:
            if not self._faults._changed.wait_for(lambda: self.hits >= times, timeout):
                raise TimeoutError(f"{self} affected {self.hits} requests in {timeout:g} s; expected at least {times}")

    async def wait_until_hit_async(self, times: int = 1, timeout: float = 10.0) -> None:
        await asyncio.to_thread(self.wait_until_hit, times, timeout)


class Faults:
    """Injects faults; available as `cluster.faults`."""

    def __init__(self) -> None:
        self._ordered: tuple[Fault, ...] = ()
        self._changed = threading.Condition()
        self._names: dict[UUID, str] = {}
        """Topic names by id."""
        self._fetched: dict[tuple[int, int], set[str | UUID]] = {}
        """Names or ids of the topics of Fetch sessions, by node and session id. Later requests list only changes."""

    def fail(
        self,
        api: str | ApiKey,
        code: str | ErrorCode,
        *,
        times: int | None = 1,
        topic: str | None = None,
        node: int | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Responds with an error code instead of executing the request. `times` None: until removed.

        `api` is the name in Kafka's documentation ("Produce"), `code` the name of the error ("NOT_LEADER_OR_FOLLOWER").
        """
        key, error = _api(api), _code(code)
        assert key is not None
        if key is not ApiKey.METADATA and not can_refuse(REQUESTS[key]):
            raise ValueError(f"{api} has no response that rejects the whole request; use drop or delay")
        return self._order(Fault(key, topic, node, client_id, times, _FaultKind.FAIL, self, code=error))

    def delay(
        self,
        api: str | ApiKey | None,
        seconds: float,
        *,
        times: int | None = None,
        topic: str | None = None,
        node: int | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Executes requests immediately but delays the responses. `api` None: all APIs."""
        if seconds < 0:
            raise ValueError(f"{seconds} s is not a valid delay")
        return self._order(Fault(_api(api), topic, node, client_id, times, _FaultKind.DELAY, self, seconds=seconds))

    def drop(
        self,
        api: str | ApiKey | None,
        *,
        times: int | None = 1,
        answer_only: bool = False,
        topic: str | None = None,
        node: int | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Closes the connection instead of responding. With `answer_only`, the request is executed first."""
        what = _FaultKind.DROP_AFTER if answer_only else _FaultKind.DROP
        return self._order(Fault(_api(api), topic, node, client_id, times, what, self))

    def clear(self) -> None:
        """Removes all faults."""
        with self._changed:
            self._ordered = ()

    @property
    def ordered(self) -> tuple[Fault, ...]:
        """Faults that may still affect requests."""
        return self._ordered

    def standing_before(self, node: int) -> Interceptor:
        """Returns the interceptor for a node's dispatcher."""

        def intercept(context: RequestContext, request: Request, proceed: Proceed) -> Outcome:
            if request.API_KEY == ApiKey.METADATA:
                proceed = self._learning(proceed)
            elif request.API_KEY == ApiKey.FETCH and context.peer is None:
                proceed = self._tracking_session(node, request, proceed)
            if not self._ordered or context.peer is not None or context.client_id == CONTROL:
                return proceed(context, request)
            fault = self._match(node, context, request)
            return proceed(context, request) if fault is None else _apply(fault, context, request, proceed)

        return intercept

    def _learning(self, proceed: Proceed) -> Proceed:
        """Records the topic ids in Metadata responses, because newer clients use ids instead of names."""

        async def learn(result: Outcome) -> Response | None:
            answer = await response_of(result)
            for topic in plain(answer).topics:
                self._names[topic.topic_id] = topic.name or ""
            return answer

        return lambda context, request: learn(proceed(context, request))

    def _tracking_session(self, node: int, request: Any, proceed: Proceed) -> Proceed:
        """Records the topics of a Fetch session that begins, and those that are added to one."""
        if request.session_epoch < 0 or (request.session_epoch and not request.topics):
            return proceed
        topics = {topic.topic or topic.topic_id for topic in request.topics}
        if request.session_epoch:
            self._fetched.setdefault((node, request.session_id), set()).update(topics)
            return proceed

        async def note(result: Outcome) -> Response | None:
            answer: Any = await response_of(result)
            if session := getattr(answer, "session_id", 0):
                self._fetched[node, session] = topics
            return cast("Response | None", answer)

        return lambda context, request: note(proceed(context, request))

    def _order(self, fault: Fault) -> Fault:
        if fault.times is not None and fault.times < 1:
            raise ValueError(f"times={fault.times} is not valid: use at least 1, or None for always")
        with self._changed:
            self._ordered = (*self._ordered, fault)
        return fault

    def _remove(self, fault: Fault) -> None:
        with self._changed:
            self._ordered = tuple(other for other in self._ordered if other is not fault)

    def _match(self, node: int, context: RequestContext, request: Request) -> Fault | None:
        """Returns the first fault that applies to this request, and counts the hit."""
        with self._changed:
            for fault in self._ordered:
                if _applies_to(fault, node, context, request) and (
                    fault.topic is None or fault.topic in self._topics(node, request)
                ):
                    if fault.what is not _FaultKind.FAIL or not _needs_whole_fetch(request):
                        self._count(fault)
                    return fault
        return None

    def _topics(self, node: int, request: Any) -> set[str | None]:
        """Returns the names of the topics in a request, or in the Fetch session that it belongs to."""
        if _needs_whole_fetch(request):
            fetched = self._fetched.get((node, request.session_id), set())
            return {topic if isinstance(topic, str) else self._names.get(topic) for topic in fetched}
        parts = [request, *(item for name in _LIST_FIELDS for item in getattr(request, name, None) or ())]
        topics = [topic for part in parts for name in _TOPIC_FIELDS for topic in getattr(part, name, None) or ()]
        return {_name(topic) or self._names.get(getattr(topic, "topic_id", _NO_ID)) for topic in topics}

    def _count(self, fault: Fault) -> None:
        fault.hits += 1
        if fault.times is not None:
            fault.times -= 1
            if fault.times == 0:
                self._ordered = tuple(other for other in self._ordered if other is not fault)
        self._changed.notify_all()


def _applies_to(fault: Fault, node: int, context: RequestContext, request: Request) -> bool:
    return (
        (fault.api is None or fault.api == request.API_KEY)
        and (fault.node is None or fault.node == node)
        and (fault.client_id is None or fault.client_id == context.client_id)
    )


def _name(topic: Any) -> str:
    return topic if isinstance(topic, str) else getattr(topic, "name", "") or getattr(topic, "topic", "") or ""


def _needs_whole_fetch(request: Any) -> bool:
    """Returns True for an incremental Fetch, which lists only changed partitions; the session holds the others."""
    return request.API_KEY == ApiKey.FETCH and request.session_id != 0 and request.session_epoch not in _OWN_SESSION


def _apply(fault: Fault, context: RequestContext, request: Any, proceed: Proceed) -> Outcome:
    if fault.what is _FaultKind.DROP:
        raise Hangup(f"injected fault: {request.API_KEY.name} dropped")
    if fault.what is _FaultKind.DROP_AFTER:
        return _dropped(request, proceed(context, request))
    if fault.what is _FaultKind.DELAY:
        return _delayed(fault.seconds, proceed(context, request))
    if request.API_KEY == ApiKey.METADATA:
        return _with_topic_errors(int(fault.code), proceed(context, request))
    if _needs_whole_fetch(request):
        again: Any = type(request).RESPONSE()  # makes the client send a full Fetch, which is then rejected
        again.error_code = int(ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
        assert isinstance(again, Response)
        return again
    if request.API_KEY == ApiKey.FETCH:  # consumers react to partition errors, not to the error of the session
        return refused_items(request, type(request).ITEMS, context.api_version, int(fault.code))
    response = request.error_response(context.api_version, int(fault.code))
    if response is None:
        raise Hangup(f"injected fault: {request.API_KEY.name} failed without a response")
    assert isinstance(response, Response)
    return response


async def _delayed(seconds: float, result: Outcome) -> Response | None:
    answer = await response_of(result)
    await sleep(seconds)
    return answer


async def _dropped(request: Request, result: Outcome) -> Response | None:
    await response_of(result)
    raise Hangup(f"injected fault: response to {request.API_KEY.name} dropped")


async def _with_topic_errors(code: int, result: Outcome) -> Response | None:
    """Sets the error code of each topic in a Metadata response."""
    answer = plain(await response_of(result))
    for topic in answer.topics:
        topic.error_code, topic.partitions = code, []
    return answer


def _api(api: str | ApiKey | None) -> ApiKey | None:
    if api is None or isinstance(api, ApiKey):
        return api
    wanted = api.replace("_", "").lower()
    for key in ApiKey:
        if key.name.replace("_", "").lower() == wanted:
            return key
    raise ValueError(f"{api!r} is not a Kafka API; examples: Produce, Fetch, OffsetCommit")


def _code(code: str | ErrorCode) -> ErrorCode:
    if isinstance(code, ErrorCode):
        return code
    try:
        return ErrorCode[code]
    except KeyError:
        raise ValueError(f"{code!r} is not a Kafka error code; example: NOT_LEADER_OR_FOLLOWER") from None
